//! The arguments of `hotspare state import`, and its rehearsal.

use std::io::Write;
use std::path::PathBuf;
use std::time::Instant;

use hotspare_config::Config;
use hotspare_drill::rehearsal::{self, Limits, Report};
use hotspare_kafka::KafkaLog;
use hotspare_maintenance::backup::{self, BackupError, Findings, ImportOptions, Plan, ResumeAt};
use hotspare_os::wall_clock_ms;
use hotspare_types::{Offset, PartitionId, WallTime};

use crate::confirm_arguments::ConfirmArgs;
use crate::failure::{CommandResult, Failure};
use crate::report_files::{self, ReportFiles};

/// How far the clock that gave a time may be ahead of this machine's.
const CLOCK_SKEW_MS: u64 = 60_000;

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ImportArgs {
    /// The folder that `hotspare state export` wrote, or a folder of such folders. Of those, the newest is taken that is whole and
    /// that the input reaches.
    folder: PathBuf,
    /// When the backed-up cluster was lost: a time such as 2026-03-01T14:00:00Z, or a duration before now. Alarms that had ended by then
    /// page nobody again, and the new nodes end that cluster's alerts. Never use it for a copy beside a running cluster.
    #[arg(long, value_name = "TIME", value_parser = parse_past)]
    lost_at: Option<WallTime>,
    /// Resume these partitions at these offsets, for example 0=1500,1=1320.
    #[arg(long, value_name = "P=OFFSET", value_delimiter = ',', value_parser = parse_offset)]
    offsets: Vec<(PartitionId, Offset)>,
    /// Resume at the first record of this time or later, for example 2026-03-01T00:00:00Z.
    #[arg(long, conflicts_with = "group")]
    time: Option<jiff::Timestamp>,
    /// Resume at the offsets of this consumer group, for example offsets that a mirror has translated.
    #[arg(long)]
    group: Option<String>,
    #[command(flatten)]
    pub(crate) confirm: ConfirmArgs,
    /// Write the result of the dry run into this folder, as report.html, report.json and junit.xml.
    #[arg(long, value_name = "DIR", requires = "dry_run")]
    out: Option<PathBuf>,
    /// Keep earlier reports: write into a subfolder of --out that is named after the time.
    #[arg(long, requires = "out")]
    archive: bool,
    #[command(flatten)]
    limits: Limits,
}

fn parse_offset(text: &str) -> Result<(PartitionId, Offset), &'static str> {
    let parse =
        |(partition, offset): (&str, &str)| Some((PartitionId(partition.parse().ok()?), Offset(offset.parse().ok()?)));
    text.split_once('=').and_then(parse).ok_or("write the partition and the offset, for example 0=1500")
}

fn parse_past(text: &str) -> Result<WallTime, &'static str> {
    let time = hotspare_api::time::parse(text)?;
    if time > WallTime(wall_clock_ms()).after(CLOCK_SKEW_MS) {
        return Err("this time is in the future; check its offset from UTC");
    }
    Ok(time)
}

fn resume_at(args: &ImportArgs, config: &Config) -> Result<ResumeAt, BackupError> {
    let with_offsets = |group: &String| {
        let admin = config.kafka_admin();
        let mut all = std::collections::BTreeMap::new();
        for topic in config.find_inputs(&config.input, |names| admin.list_topics(names))?.keys() {
            let offsets = admin.group_offsets(group, topic)?.into_iter();
            all.extend(offsets.map(|(number, offset)| (hotspare_types::InputPartition::new(topic, number.0), offset)));
        }
        Ok::<_, hotspare_kafka::LogError>((group.clone(), all))
    };
    Ok(ResumeAt {
        offsets: args.offsets.iter().copied().collect(),
        time_ms: args.time.map(jiff::Timestamp::as_millisecond),
        group: args.group.as_ref().map(with_offsets).transpose()?,
    })
}

impl ImportArgs {
    pub(crate) fn plan(&self, log: &KafkaLog, config: &Config) -> Result<(Plan, Findings), BackupError> {
        let options = ImportOptions {
            resume: resume_at(self, config)?,
            lost_at: self.lost_at,
            is_rehearsal: self.confirm.dry_run,
        };
        backup::plan_import(log, config, &self.folder, &options)
    }

    pub(crate) fn rehearse(
        &self,
        log: &KafkaLog,
        config: &Config,
        out: &mut dyn Write,
        err: &mut dyn Write,
    ) -> CommandResult {
        let began_at = Instant::now();
        let planned = match self.plan(log, config) {
            Ok(planned) => planned,
            Err(error) => {
                // The report of an earlier rehearsal must not remain the newest.
                self.write_files(&Report::refused(config, error.to_string()), err)?;
                return Err(error.into());
            }
        };
        planned.0.lines.iter().try_for_each(|line| writeln!(out, "{line}"))?;
        let report = rehearsal::run(log, config, planned, began_at.elapsed(), self.limits);
        report.checks.iter().try_for_each(|check| writeln!(out, "{}: {}", check.verdict.name(), check.detail))?;
        writeln!(out, "dry run: nothing was changed")?;
        self.write_files(&report, err)?;
        Ok(report_files::exit(report.verdict))
    }

    fn write_files(&self, report: &Report, err: &mut dyn Write) -> Result<(), Failure> {
        let Some(folder) = &self.out else { return Ok(()) };
        let json = serde_json::to_string_pretty(report).map_err(Failure::other)?;
        let files = ReportFiles { json, html: report.page(), junit: report.junit() };
        Ok(files.write(folder, self.archive.then_some(report.at), err)?)
    }
}
