//! `hotspare config check`.

use std::fmt::Write as _;
use std::io::{self, Write};
use std::path::PathBuf;

use hotspare_api::client::{Client, ClientArgs, ClientError, EXIT_DONE, Format};
use hotspare_api::status::prediction::{BUILT_IN_FROM, DETECT_KILLED_MS, ELECT_MS, PROMOTION_MS, silence_ms};
use hotspare_cluster::{EventResult, Phases};
use hotspare_config::Config;
use hotspare_types::units::Timespan;
use hotspare_validation::outage::percentile;

use crate::history::History;

#[derive(Clone, Debug, clap::Args)]
pub struct CheckArgs {
    /// Also list every setting with its value and where it was set.
    #[arg(long)]
    pub show_origin: bool,
    /// Base the prediction on the failovers of this running cluster.
    #[arg(long, value_name = "URL")]
    pub live: Option<String>,
    /// File whose first line is your token. Required if the cluster protects its status.
    #[arg(long, value_name = "FILE", env = "HOTSPARE_TOKEN_FILE")]
    pub token_file: Option<PathBuf>,
    /// PEM file of the certificate authority that signed the nodes' certificates. Required for https.
    #[arg(long, value_name = "FILE", env = "HOTSPARE_CA")]
    pub ca: Option<PathBuf>,
}

/// A typical and a worst-case duration, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Estimate {
    typical: f64,
    worst: f64,
}

/// The time from the failover decision to the successor's first output, and the source of that figure.
struct Promotion {
    span: Estimate,
    measured: String,
}

pub fn run(args: &CheckArgs, config: &Config, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<u8> {
    let promotion = match promotion(args) {
        Ok(promotion) => promotion,
        Err(error) => {
            writeln!(err, "{error}")?;
            return Ok(error.exit_code());
        }
    };
    let (cluster, standbys) = (&config.cluster, config.replication.standbys);
    writeln!(out, "good: cluster {}, voters {}, standbys of each partition {standbys}", cluster.name, cluster.voters)?;
    if args.show_origin {
        for setting in config.effective_settings() {
            writeln!(out, "  {} = {}  # {}", setting.key, setting.value, setting.origin)?;
        }
    }
    for setting in config.without_effect() {
        writeln!(out, "{}: {} has no effect; take it out", setting.origin, setting.key)?;
    }
    for risk in config.risks() {
        writeln!(out, "warning: {risk}")?;
    }
    if cluster.voters == 1 || standbys == 0 {
        let why = if standbys == 0 { "replication.standbys is 0" } else { "cluster.voters is 1" };
        writeln!(out, "no failover: {why}, so nobody can take over when a node dies")?;
        return Ok(EXIT_DONE);
    }
    out.write_all(prediction(config, &promotion).as_bytes())?;
    Ok(EXIT_DONE)
}

fn promotion(args: &CheckArgs) -> Result<Promotion, ClientError> {
    let built_in = || Promotion {
        span: Estimate { typical: PROMOTION_MS.iter().map(|(_, ms)| ms).sum(), worst: BUILT_IN_FROM.max_ms },
        measured: BUILT_IN_FROM.text.to_owned(),
    };
    let Some(server) = &args.live else { return Ok(built_in()) };
    let client = Client::new(&ClientArgs {
        servers: vec![server.clone()],
        timeout: Timespan::from_secs(10),
        token_file: args.token_file.clone(),
        ca: args.ca.clone(),
        format: Format::Json,
    });
    let history: History = client.get("/v1/history?limit=1000&kind=failover")?.document()?;
    let ended = history.events.iter().filter(|event| event.result == EventResult::Success);
    let mut times: Vec<f64> = ended.map(|event| promotion_ms(&event.phases_ms)).collect();
    times.sort_by(f64::total_cmp);
    Ok(match (percentile(&times, 0.5), times.last()) {
        (Some(usual), Some(most)) => Promotion {
            span: Estimate { typical: usual, worst: *most },
            measured: format!("{} failovers of the cluster at {server}", times.len()),
        },
        _ => Promotion {
            measured: format!("the cluster at {server} has had no failover; {}", BUILT_IN_FROM.text),
            ..built_in()
        },
    })
}

fn promotion_ms(phases: &Phases) -> f64 {
    phases.decide + phases.fence + phases.catch_up + phases.first_output
}

fn prediction(config: &Config, promotion: &Promotion) -> String {
    let ms = |span: Timespan| f64::from(u32::try_from(span.as_ms()).unwrap_or(u32::MAX));
    let (failover, raft) = (&config.failover, &config.raft);
    let confirm = ms(failover.confirm_timeout);
    let silence = silence_ms(ms(failover.suspect_after), ms(failover.heartbeat_interval));
    let rows = [
        (
            "detected",
            Estimate { typical: DETECT_KILLED_MS, worst: ms(failover.probe_timeout) + confirm },
            Estimate { typical: silence, worst: silence + confirm },
        ),
        // For a silent node, the election overlaps with the detection timeout.
        (
            "leader elected",
            Estimate { typical: ELECT_MS, worst: 2.0 * ms(raft.election_timeout_max) },
            Estimate { typical: 0.0, worst: (2.0 * ms(raft.election_timeout_max) - silence).max(0.0) },
        ),
        ("standby promoted", promotion.span, promotion.span),
    ];
    let sum = |of: fn(&(&str, Estimate, Estimate)) -> Estimate| {
        rows.iter().map(of).fold(Estimate::default(), |all, one| Estimate {
            typical: all.typical + one.typical,
            worst: all.worst + one.worst,
        })
    };
    let (killed, silent) = (sum(|row| row.1), sum(|row| row.2));
    let mut text = String::new();
    writeln!(text, "{:<18}{:>20}{:>24}", "a failover takes", "process killed", "node frozen, cut off").ok();
    writeln!(text, "{:<18}{:>10}{:>10}{:>14}{:>10}", "", "usual", "at most", "usual", "at most").ok();
    for (name, killed, silent) in rows.into_iter().chain([("in all", killed, silent)]) {
        let [a, b, c, d] = [killed.typical, killed.worst, silent.typical, silent.worst].map(|ms| format!("{ms:.0} ms"));
        writeln!(text, "{name:<18}{a:>10}{b:>10}{c:>14}{d:>10}").ok();
    }
    writeln!(text, "the promotion was measured: {}", promotion.measured).ok();
    for (key, objective, found) in
        [("objective", failover.objective, killed), ("objective_silent", failover.objective_silent, silent)]
    {
        let verdict = match ms(objective) {
            most if found.worst <= most => "met",
            usual if found.typical <= usual => "met as usual, missed at worst",
            _ => "missed",
        };
        writeln!(text, "failover.{key} = {objective}: {verdict}").ok();
    }
    text
}

#[cfg(test)]
mod tests {
    use hotspare_config::load;

    use super::*;

    fn checked(sets: &[&str]) -> String {
        let minimal = [
            "cluster.name=plant",
            "cluster.expected_slots=a,b,c",
            "kafka.properties.bootstrap.servers=k:9092",
            "input.topic=iot",
        ];
        let sets: Vec<String> = minimal.iter().chain(sets).map(|set| (*set).to_owned()).collect();
        let config = load(None, std::iter::empty(), &sets).unwrap();
        let args = CheckArgs { show_origin: true, live: None, token_file: None, ca: None };
        let (mut out, mut err) = (Vec::new(), Vec::new());
        assert_eq!(run(&args, &config, &mut out, &mut err).unwrap(), EXIT_DONE);
        assert!(err.is_empty());
        String::from_utf8(out).unwrap()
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
        assert!(text.contains("\nwarning: http.listen: tokens come to 0.0.0.0:7401 in plain HTTP"), "{text}");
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
        assert!(line(&text, "failover.objective = 250ms").ends_with("met as usual, missed at worst"), "{text}");
        let text = checked(&["failover.suspect_after=1s"]);
        assert_eq!(line(&text, "detected"), "detected 0 ms 70 ms 1010 ms 1060 ms");
        assert!(line(&text, "failover.objective_silent").ends_with(": missed"), "{text}");
    }

    #[test]
    fn no_failover_is_predicted_without_standbys() {
        let text = checked(&["replication.standbys=0"]);
        assert!(text.contains("no failover: replication.standbys is 0") && !text.contains("in all"), "{text}");
    }
}
