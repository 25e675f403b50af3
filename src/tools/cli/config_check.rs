//! `hotspare config check`.

use std::fmt::Write as _;
use std::io::Write;
use std::path::PathBuf;

use hotspare_api::client::{Client, ClientArgs, ClientError, Format};
use hotspare_api::document::StatusDoc;
use hotspare_api::responses::HistoryDoc;
use hotspare_api::status::prediction::{BUILT_IN_FROM, PROMOTION_MS, queueing_ms};
use hotspare_cluster_core::history::{HistoryEvent, Outage};
use hotspare_config::Config;
use hotspare_drill::outage::percentile;
use hotspare_maintenance::repairs::failover_time::{Estimate, phases};
use hotspare_types::units::Timespan;

use crate::failure::{CommandResult, fail_if_strict};
use crate::sizing::{FleetArgs, estimate};
use crate::table::Align::{Left, Right};
use crate::table::table;

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct CheckArgs {
    /// Also list every setting with its value and where it was set.
    #[arg(long)]
    pub show_origin: bool,
    /// Exit with 1 if there is a warning.
    #[arg(long)]
    pub strict: bool,
    /// Base the prediction on the failovers of this running cluster.
    #[arg(long, value_name = "URL")]
    pub live: Option<String>,
    /// File whose first line is your token. Required if the cluster protects its status.
    #[arg(long, value_name = "FILE", env = "HOTSPARE_TOKEN_FILE")]
    pub token_file: Option<PathBuf>,
    /// PEM file of the certificate authority that signed the nodes' certificates. Required for https.
    #[arg(long, value_name = "FILE", env = "HOTSPARE_CA")]
    pub ca: Option<PathBuf>,
    #[command(flatten)]
    pub fleet: FleetArgs,
}

/// The time from the failover decision to the successor's first output, and the source of that figure.
struct Promotion {
    span: Estimate,
    measured: String,
}

pub(crate) fn run(args: &CheckArgs, config: &Config, out: &mut dyn Write) -> CommandResult {
    let promotion = promotion(args, config)?;
    let (cluster, standbys) = (&config.cluster, config.replication.standbys);
    writeln!(out, "good: cluster {}, voters {}, standbys of each partition {standbys}", cluster.name, cluster.voters)?;
    if args.show_origin {
        for setting in config.effective_settings() {
            writeln!(out, "  {} = {}  # {}", setting.key, setting.value, setting.origin)?;
        }
    }
    for setting in config.without_effect() {
        writeln!(out, "{}: {} has no effect; remove it", setting.origin, setting.key)?;
    }
    let mut risks = config.risks();
    risks.extend(hotspare_delivery::Receiver::all(config).iter().filter_map(|receiver| receiver.check_files().err()));
    risks.dedup();
    risks.iter().try_for_each(|risk| writeln!(out, "warning: {risk}"))?;
    config.settings().notes().iter().try_for_each(|note| writeln!(out, "note: {note}"))?;
    out.write_all(estimate(&args.fleet, config).unwrap_or_default().as_bytes())?;
    if cluster.voters == 1 || standbys == 0 {
        let why = if standbys == 0 { "replication.standbys is 0" } else { "cluster.voters is 1" };
        writeln!(out, "no failover: {why}, so no node can take over when a node dies")?;
    } else {
        out.write_all(prediction(config, &promotion).as_bytes())?;
    }
    fail_if_strict(args.strict, &risks)
}

/// The built-in time until the last of a node's actives is back.
fn built_in(actives: u32) -> Promotion {
    let (one, queueing) = (PROMOTION_MS.iter().map(|(_, ms)| ms).sum::<f64>(), queueing_ms(actives));
    let many =
        if queueing > 0.0 { format!("; {queueing:.0} ms more for {actives} actives on a node") } else { String::new() };
    Promotion {
        span: Estimate { typical: one + queueing, worst: BUILT_IN_FROM.max_ms + 2.0 * queueing },
        measured: format!("{}{many}", BUILT_IN_FROM.text),
    }
}

fn promotion(args: &CheckArgs, config: &Config) -> Result<Promotion, ClientError> {
    let nodes = u32::try_from(config.cluster.expected_slots.len()).unwrap_or(u32::MAX).max(1);
    let planned = args.fleet.partitions.map(|partitions| partitions.div_ceil(nodes));
    let Some(server) = &args.live else { return Ok(built_in(planned.unwrap_or(1))) };
    let client = Client::new(&ClientArgs {
        cluster: None,
        servers: vec![server.clone()],
        timeout: Timespan::from_secs(10),
        token_file: args.token_file.clone(),
        ca: args.ca.clone(),
        format: Format::Json,
    });
    let history: HistoryDoc = client.get("/v1/history?limit=1000&kind=failover")?.document()?;
    let failovers = Outage::all(&history.events, []);
    let slowest = failovers
        .iter()
        .filter_map(|outage| history.events.iter().find(|event| outage.events.first() == Some(&event.seq)));
    let mut times: Vec<f64> = slowest.map(HistoryEvent::promotion_ms).collect();
    times.sort_by(f64::total_cmp);
    let status: StatusDoc = client.get("/v1/status")?.document()?;
    let busiest = status.nodes.iter().map(|node| node.actives).max().unwrap_or(1);
    let actives = planned.unwrap_or(busiest);
    let last = percentile(&times, 0.5).map(|median| median + (queueing_ms(actives) - queueing_ms(busiest)).max(0.0));
    Ok(match (last, times.last()) {
        (Some(typical), Some(&worst)) => Promotion {
            span: Estimate { typical, worst: worst.max(typical) },
            measured: format!("{} failovers of the cluster at {server}", times.len()),
        },
        _ => {
            let Promotion { span, measured } = built_in(actives);
            Promotion { span, measured: format!("the cluster at {server} has had no failover; {measured}") }
        }
    })
}

fn prediction(config: &Config, promotion: &Promotion) -> String {
    let failover = &config.failover;
    let rows = phases(config, promotion.span);
    let [.., (_, killed, silent)] = rows;
    let columns = [
        ("a failover takes", Left),
        ("process killed", Right),
        ("at most", Right),
        ("node frozen or cut off", Right),
        ("at most", Right),
    ];
    let row = |(name, killed, silent): (&str, Estimate, Estimate)| {
        let times = [killed.typical, killed.worst, silent.typical, silent.worst].map(|ms| format!("{ms:.0} ms"));
        [name.to_owned()].into_iter().chain(times).collect()
    };
    let mut text = table(&columns, &rows.map(row));
    writeln!(text, "source of the promotion time: {}", promotion.measured).ok();
    for (key, objective, found) in
        [("objective", failover.objective, killed), ("objective_silent", failover.objective_silent, silent)]
    {
        let verdict = found.verdict(objective);
        writeln!(text, "failover.{key} = {objective}: {verdict}").ok();
    }
    text
}

#[cfg(test)]
mod tests {
    use hotspare_api::Exit;
    use hotspare_config::load;

    use super::*;

    fn checked(sets: &[&str]) -> String {
        checked_for(FleetArgs::default(), sets)
    }

    fn checked_for(fleet: FleetArgs, sets: &[&str]) -> String {
        let minimal = [
            "cluster.name=plant",
            "cluster.expected_slots=a,b,c",
            "kafka.properties.bootstrap.servers=k:9092",
            "input.topic=iot",
        ];
        let sets: Vec<String> = minimal.iter().chain(sets).map(|set| (*set).to_owned()).collect();
        let config = load(None, std::iter::empty(), &sets).unwrap();
        let args = CheckArgs { show_origin: true, strict: false, live: None, token_file: None, ca: None, fleet };
        let (exit, out, err) = crate::failure::capture(|out| run(&args, &config, out));
        assert_eq!((exit, err.as_str()), (Exit::Done, ""));
        out
    }

    #[test]
    fn a_fleet_is_sized_and_compared_with_the_limits() {
        let fleet = FleetArgs { devices: Some(600), rate: Some(20.0), metrics: Some(2), partitions: Some(4) };
        let text = checked_for(fleet, &["window.size=1m", "window.grace=9m", "input.limits.max_entries=3500"]);
        assert!(
            text.contains("nothing limits the series of a partition. Repair: input.limits.max_series = 600"),
            "{text}"
        );
        assert!(text.contains("a partition needs about 3300 entries, and the limit is 3500"), "{text}");
    }

    #[test]
    fn many_partitions_lengthen_the_prediction() {
        let text = checked_for(FleetArgs { partitions: Some(480), ..FleetArgs::default() }, &[]);
        assert!(text.contains("ms more for 160 actives on a node\n"), "{text}");
        assert!(text.contains("failover.objective = 250ms: missed"), "{text}");
    }

    #[test]
    fn origins_and_ineffective_settings_are_listed() {
        let text = checked(&["failover.fence_handles=2"]);
        assert!(text.starts_with("good: cluster plant, voters 3, standbys of each partition 1\n"), "{text}");
        assert!(text.contains("  input.topic = \"iot\"  # --set input.topic\n"), "{text}");
        assert!(text.contains("--set failover.fence_handles: failover.fence_handles has no effect"), "{text}");
    }

    #[test]
    fn it_warns_of_tokens_in_plain_http() {
        let text = checked(&["auth.tokens_file=/nowhere", "http.listen=0.0.0.0:7401"]);
        assert!(text.contains("\nwarning: http.listen: tokens are sent to 0.0.0.0:7401 in plain HTTP"), "{text}");
    }

    #[test]
    fn the_prediction_follows_the_timers() {
        let line = |text: &str, begin: &str| {
            let line = text.lines().find(|line| line.starts_with(begin)).unwrap_or_else(|| panic!("{text}"));
            line.split_whitespace().map(str::to_owned).collect::<Vec<_>>().join(" ")
        };
        let text = checked(&[]);
        assert_eq!(line(&text, "detected"), "detected 0 ms 70 ms 310 ms 360 ms");
        assert_eq!(line(&text, "leader elected"), "leader elected 5 ms 300 ms 0 ms 0 ms");
        assert!(line(&text, "failover.objective = 250ms").contains(": met, with 24 ms; up to"), "{text}");
        let text = checked(&["failover.suspect_after=1s"]);
        assert_eq!(line(&text, "detected"), "detected 0 ms 70 ms 1010 ms 1060 ms");
        assert!(line(&text, "failover.objective_silent").ends_with(": missed"), "{text}");
    }

    #[test]
    fn no_failover_is_predicted_without_standbys() {
        let text = checked(&["replication.standbys=0"]);
        assert!(text.contains("no failover: replication.standbys is 0") && !text.contains("process killed"), "{text}");
    }
}
