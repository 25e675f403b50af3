//! The demo's options and the load that follows from them.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use hotspare_config::KafkaSection;

/// Names the script that has started the demo and its broker.
const SCRIPT_VARIABLE: &str = "DEMO_SCRIPT";

#[derive(Clone, Debug, Default)]
pub struct Options {
    pub kafka: KafkaSection,
    /// The cluster name, which is also the prefix of all topics.
    pub name: String,
    pub nodes: u32,
    pub partitions: u32,
    pub standbys: u32,
    /// The minimum time between two kills.
    pub kill_every: Duration,
    pub kills: u32,
    /// A shell command that restarts the broker and exits when the broker responds.
    pub broker_restart_command: String,
    pub broker_restarts: u32,
    /// Records per second.
    pub rate: f64,
    /// Seeds the choice of nodes to kill.
    pub seed: u64,
    /// Readings to replay instead of the built-in sample.
    pub data: Option<PathBuf>,
    pub prometheus: bool,
    /// Keeps the topics and the nodes' files after a successful run.
    pub keep: bool,
    /// Keeps the cluster and its load running after a successful run.
    pub stay: bool,
    /// Set this flag to cancel.
    pub stop: Arc<AtomicBool>,
}

impl Options {
    pub(super) fn input(&self) -> String {
        format!("{}-readings", self.name)
    }

    pub(super) fn topics(&self) -> [String; 5] {
        ["readings", "changelog", "windows", "dead-letters", "alarms"].map(|topic| format!("{}-{topic}", self.name))
    }

    /// Returns a Kafka property for display, with secrets masked.
    pub(super) fn kafka_property(&self, name: &str) -> Option<String> {
        self.kafka.properties.get(name).map(|property| property.redacted(name))
    }

    pub(super) fn security(&self) -> String {
        self.kafka_property("security.protocol").unwrap_or_else(|| "plaintext".to_owned())
    }

    /// The command that repeats this demo.
    pub(super) fn command(&self) -> String {
        let Self { nodes, partitions, standbys, kills, rate, seed, broker_restarts, .. } = self;
        let plan = format!(
            "--nodes {nodes} --partitions {partitions} --standbys {standbys} --kills {kills} --kill-every {}s --rate {rate} --seed {seed}",
            self.kill_every.as_secs()
        );
        let Ok(script) = std::env::var(SCRIPT_VARIABLE) else {
            return format!("hotspare demo --kafka {} {plan}", self.kafka.servers());
        };
        let optional = [
            (*broker_restarts != 1).then(|| format!(" --broker-restarts {broker_restarts}")),
            self.kafka_property("security.protocol").map(|protocol| format!(" --security {protocol}")),
            self.kafka_property("sasl.mechanism").map(|mechanism| format!(" --mechanism {mechanism}")),
            self.kafka_property("ssl.certificate.location").map(|_| " --client-certificates".to_owned()),
        ];
        format!("{script} {plan}{}", optional.map(Option::unwrap_or_default).concat())
    }
}

/// Scales a small sample up to the requested rate: first with more devices, then with faster event time.
#[derive(Clone, Copy, Default)]
pub(super) struct LoadPlan {
    /// The number of devices that replay each reading.
    pub(super) copies: u32,
    /// The number of simulated devices: `copies` for each device of the sample.
    pub(super) devices: usize,
    /// The speed of event time as a multiple of real time.
    pub(super) speed: f64,
}

impl LoadPlan {
    pub(super) fn new(readings: usize, sample_devices: usize, span_ms: i64, rate: f64) -> Self {
        const PREFERRED_SPEED: f64 = 30.0;
        let sample_rate = readings as f64 * 1000.0 / (span_ms.max(1) as f64);
        let copies = (rate / (sample_rate * PREFERRED_SPEED)).clamp(20.0, 200.0).round();
        Self { copies: copies as u32, devices: copies as usize * sample_devices, speed: rate / (sample_rate * copies) }
    }

    /// A window size with which each series closes a window every few seconds.
    pub(super) fn window(self) -> &'static str {
        match self.speed {
            ..60.0 => "1m",
            60.0..600.0 => "10m",
            _ => "1h",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::LoadPlan;

    #[test]
    fn the_rate_is_reached_with_many_devices_and_then_with_faster_time() {
        let plans = [10.0, 2000.0, 50_000.0].map(|rate| LoadPlan::new(5000, 7, 10_000_000, rate));
        assert_eq!(plans[0].devices, 140);
        let plans = plans.map(|plan| (plan.copies, plan.speed.round(), plan.window()));
        assert_eq!(plans, [(20, 1.0, "1m"), (133, 30.0, "1m"), (200, 500.0, "10m")]);
    }
}
