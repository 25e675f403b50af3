//! Drills: failures on purpose in a running cluster, measured by a reader of its output, and a verdict.
//!
//! The cluster is asked over HTTP, by the same paths that operators use. What a node does to itself ends by itself, and the cluster
//! keeps a drill only as long as somebody runs it, so a drill that dies leaves nothing behind.

mod hold;
mod nodes;
mod page;
mod preflight;
mod probe;
mod report;
mod run;
mod scenario;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use hotspare_api::client::ClientError;
use hotspare_kafka::LogError;
use hotspare_types::PartitionId;
pub use preflight::{Redundancy, objections};
pub use report::{Baseline, Report, Sample, ScenarioReport};
pub use run::{run, would};
pub use scenario::{Measure, Scenario};

use crate::verify::VerifyError;

/// What to do.
#[derive(Clone, Debug)]
pub struct Options {
    /// One after the other.
    pub scenarios: Vec<Scenario>,
    /// How often each.
    pub repeat: u32,
    /// The active of this partition is the one that fails; none: those of all partitions take turns.
    pub partition: Option<PartitionId>,
    /// Why, for the history.
    pub reason: String,
    /// If no active gives an output after so long, the drill ends.
    pub abort_after: Duration,
    /// A process that was ended must be back within so long.
    pub back_within: Duration,
    /// Folder in which the states of the beginning are kept until the end.
    pub states: PathBuf,
    /// Set by whoever wants it to end.
    pub stop: Arc<AtomicBool>,
}

/// Why a drill did not come to its end, or did not begin.
#[derive(Debug, thiserror::Error)]
pub enum DrillError {
    /// The cluster should not be drilled now.
    #[error("refused: {}", .0.join("\n  "))]
    Refused(
        /// Every reason.
        Vec<String>,
    ),
    /// No node answers, or one refuses.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The output cannot be read.
    #[error("cannot read the output: {0}")]
    Output(#[from] LogError),
    /// There is nothing to compare with in the end.
    #[error(transparent)]
    Verify(#[from] VerifyError),
    /// The drill's own readings cannot be sent.
    #[error("drill.probe: {0}")]
    Probe(String),
    /// Somebody asked for the end.
    #[error("interrupted")]
    Interrupted,
    /// A promise was broken.
    #[error("{0}")]
    Broken(String),
    /// It is not known how it would have gone on.
    #[error("{0}")]
    Unknown(String),
}
