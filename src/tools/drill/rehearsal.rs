//! Judges the plan of an import against the operator's limits. It writes nothing to Kafka.

mod estimate;
mod page;

use std::time::Duration;

use hotspare_cluster_core::drill::Verdict;
use hotspare_config::Config;
use hotspare_kafka::Topics;
use hotspare_maintenance::backup::{Findings, Plan};
use hotspare_os::wall_clock_ms;
use hotspare_types::WallTime;
use hotspare_types::units::{Timespan, age};
use serde::Serialize;

/// With --dry-run, the command exits with 6 if one of these is missed.
#[derive(Clone, Copy, Debug, clap::Args)]
#[group(requires = "dry_run", multiple = true)]
#[command(next_help_heading = "Limits of a dry run")]
pub struct Limits {
    /// How old the backup may be, such as 25h.
    #[arg(long, value_name = "DURATION")]
    max_backup_age: Option<Timespan>,
    /// How old the newest input record may be.
    #[arg(long, value_name = "DURATION")]
    max_mirror_lag: Option<Timespan>,
    /// How many records there may be to replay.
    #[arg(long, value_name = "COUNT")]
    max_records: Option<u64>,
    /// How long the restore may take.
    #[arg(long, value_name = "DURATION")]
    max_restore_time: Option<Timespan>,
    /// How long the replay may take.
    #[arg(long, value_name = "DURATION")]
    max_replay_time: Option<Timespan>,
}

#[derive(Debug, Serialize)]
pub struct Check {
    pub name: &'static str,
    pub verdict: Verdict,
    /// In the unit that the name ends with. `None` if it is unknown.
    pub value: Option<u64>,
    pub limit: Option<u64>,
    pub detail: String,
}

impl Check {
    fn new(name: &'static str, value: Option<u64>, limit: Option<u64>, detail: String) -> Self {
        let verdict = match (value, limit) {
            (Some(value), Some(limit)) if value > limit => Verdict::Fail,
            (None, Some(_)) => Verdict::Unknown,
            _ => Verdict::Pass,
        };
        Self { name, verdict, value, limit, detail }
    }

    fn of_time(name: &'static str, value_ms: Option<u64>, limit: Option<Timespan>, detail: String) -> Self {
        let detail = limit.iter().fold(detail, |detail, limit| format!("{detail}; the limit is {limit}"));
        Self::new(name, value_ms, limit.map(Timespan::as_ms), detail)
    }

    fn of_fault(name: &'static str, fault: Option<String>, otherwise: &str) -> Self {
        let verdict = if fault.is_some() { Verdict::Fail } else { Verdict::Pass };
        Self { name, verdict, value: None, limit: None, detail: fault.unwrap_or_else(|| otherwise.to_owned()) }
    }
}

#[derive(Debug, Serialize)]
pub struct Report {
    pub cluster: String,
    pub at: WallTime,
    pub verdict: Verdict,
    pub checks: Vec<Check>,
    /// What the import would print.
    pub plan: Vec<String>,
}

impl Report {
    fn new(config: &Config, at: WallTime, checks: Vec<Check>, plan: Vec<String>) -> Self {
        let has = |verdict: &Verdict| checks.iter().any(|check| check.verdict == *verdict);
        let verdict = [Verdict::Fail, Verdict::Unknown].into_iter().find(has).unwrap_or(Verdict::Pass);
        Self { cluster: config.cluster.name.clone(), at, verdict, checks, plan }
    }

    /// The report of an import that cannot be planned.
    #[must_use]
    pub fn refused(config: &Config, why: String) -> Self {
        Self::new(config, WallTime(wall_clock_ms()), vec![Check::of_fault("import", Some(why), "")], Vec::new())
    }
}

/// `planning` is the time that the plan has just taken.
pub fn run(
    log: &dyn Topics,
    config: &Config,
    (mut plan, findings): (Plan, Findings),
    planning: Duration,
    limits: Limits,
) -> Report {
    let now = WallTime(wall_clock_ms());
    let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let about = |ms: u64| Timespan::from_secs(ms.div_ceil(1000));
    let backup_ms = now.ms_since(findings.exported_at);
    let backup = format!("the backup is {} old", age(backup_ms));
    // The input was read up to where it ended when the planning reached each partition.
    let lag_ms = findings.newest.map(|newest| now.before(ms(planning)).ms_since(newest));
    let lag = findings.newest.zip(lag_ms).map_or_else(
        || "the input has no record since the backup".to_owned(),
        |(newest, lag_ms)| format!("the newest input record is of {newest}, and was {} old", age(lag_ms)),
    );
    let records = findings.backlogs.iter().map(|backlog| backlog.records).sum();
    let to_replay = format!("there are {records} records to replay");
    let to_replay = limits.max_records.iter().fold(to_replay, |text, limit| format!("{text}; the limit is {limit}"));
    let restore_ms = ms(estimate::restore(planning, &findings));
    let restore = format!("the restore would take about {}, without the start of the nodes", about(restore_ms));
    let (replay_ms, replay) = match estimate::replay(log, config, &mut plan, &findings.backlogs) {
        Ok((time, basis)) => (Some(ms(time)), format!("the replay would take about {} {basis}", about(ms(time)))),
        Err(error) => (None, format!("the replay cannot be timed: {error}")),
    };
    let checks = vec![
        Check::of_time("backup_age_ms", Some(backup_ms), limits.max_backup_age, backup),
        Check::of_time("mirror_lag_ms", lag_ms, limits.max_mirror_lag, lag),
        Check::of_fault("copied_once", findings.counted_twice, "no copy of a mirror would count twice"),
        Check::new("records", Some(records), limits.max_records, to_replay),
        Check::of_time("restore_ms", Some(restore_ms), limits.max_restore_time, restore),
        Check::of_time("replay_ms", replay_ms, limits.max_replay_time, replay),
    ];
    Report::new(config, now, checks, plan.lines)
}
