//! Estimates the duration of a failover from the configured timers, for `hotspare config check`.

use hotspare_api::status::prediction::{DETECT_KILLED_MS, ELECT_MS, silence_ms};
use hotspare_config::Config;
use hotspare_types::units::Timespan;

/// A typical and a worst-case duration, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Estimate {
    pub typical: f64,
    pub worst: f64,
}

impl Estimate {
    /// Compares the estimate with a failover objective.
    #[must_use]
    pub fn verdict(self, objective: Timespan) -> String {
        let Self { typical, worst } = self;
        match ms(objective) {
            limit if worst <= limit => "met".to_owned(),
            limit if typical <= limit => {
                format!("met, with {typical:.0} ms; up to {worst:.0} ms only if every step runs into its timeout")
            }
            _ => "missed".to_owned(),
        }
    }
}

fn ms(span: Timespan) -> f64 {
    f64::from(u32::try_from(span.as_ms()).unwrap_or(u32::MAX))
}

/// The name of each phase with its duration for a killed process and for a silent node. The last row is the total.
#[must_use]
pub fn phases(config: &Config, promotion: Estimate) -> [(&'static str, Estimate, Estimate); 4] {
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
        ("standby promoted", promotion, promotion),
    ];
    let sum = |of: fn(&(&str, Estimate, Estimate)) -> Estimate| {
        rows.iter().map(of).fold(Estimate::default(), |all, one| Estimate {
            typical: all.typical + one.typical,
            worst: all.worst + one.worst,
        })
    };
    [rows[0], rows[1], rows[2], ("total", sum(|row| row.1), sum(|row| row.2))]
}
