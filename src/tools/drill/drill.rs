//! Drills inject faults into a running cluster, measure the outages, and give a verdict. A drill writes nothing to Kafka.
//!
//! A drill uses the same HTTP API as operators. Injected faults and the drill's lease expire, so a crashed drill needs
//! no cleanup.

pub(crate) mod client;
pub(crate) mod engine;
mod lease;
mod page;
pub(crate) mod preflight;
mod progress;
mod protection;
mod remote;
pub(crate) mod report;
mod results;
mod run;
mod scenario;
mod settings;
mod zone;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use hotspare_api::client::ClientError;
use hotspare_kafka::LogError;
use hotspare_types::PartitionId;
pub use report::{Baseline, Report, Sample, ScenarioReport};
pub use run::{dry_run, run};
pub use scenario::{Measure, Scenario};

use hotspare_verify::verify::VerifyError;

#[derive(Clone, Debug)]
pub struct Options {
    pub scenarios: Vec<Scenario>,
    /// How many times each scenario runs.
    pub repeat: u32,
    /// Targets the active of this partition. `None` rotates through all partitions.
    pub partition: Option<PartitionId>,
    /// Recorded in the cluster's history.
    pub reason: String,
    /// How long to wait for a successor after a fault before aborting.
    pub abort_after: Duration,
    /// How long to wait for a terminated node to restart.
    pub back_within: Duration,
    /// The objective of [`Scenario::StayAway`].
    pub protected_within: Duration,
    /// Whether each successor sends one test event.
    pub sends_tests: bool,
    /// A scratch folder for each partition's state before the drill. Verification starts from these states.
    pub states: PathBuf,
    /// Set this flag to cancel.
    pub stop: Arc<AtomicBool>,
}

#[derive(Debug, thiserror::Error)]
pub enum DrillError {
    /// The preflight checks failed, for these reasons.
    #[error("refused: {}", .0.join("\n  "))]
    Refused(Vec<String>),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("cannot read from Kafka: {0}")]
    Kafka(#[from] LogError),
    #[error(transparent)]
    Verify(#[from] VerifyError),
    #[error("cannot start a thread: {0}")]
    Thread(#[from] std::io::Error),
    #[error("interrupted")]
    Interrupted,
    /// The cluster broke a guarantee, so the verdict is `fail`.
    #[error("{0}")]
    Failed(String),
    /// The drill cannot continue, so the verdict is `unknown`.
    #[error("{0}")]
    Inconclusive(String),
}

/// Converts to milliseconds with one decimal place.
pub(crate) fn ms(time: std::time::Duration) -> f64 {
    (time.as_secs_f64() * 10_000.0).round() / 10.0
}
