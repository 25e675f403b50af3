//! The demonstration: nodes as child processes on a real Kafka, real readings, and a SIGKILL every few seconds; measured
//! is what a `read_committed` reader of the output sees, and in the end everything is verified.

mod broker;
mod load;
mod nodes;
mod prometheus;
mod report;
mod run;
mod screen;
mod status;
mod victim;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

pub use broker::{BrokerRestart, RestartPlan};
use hotspare_config::KafkaSection;
use hotspare_kafka::{Admin, LogError, NewTopic};
pub use report::{Kill, Report};
pub use run::run;

use crate::generate::replay::ReplayError;
use crate::verify::VerifyError;

/// Nodes end with the demonstration when this is in their environment; also when that is killed.
pub const DIE_WITH_PARENT: &str = "HOTSPARE_DIE_WITH_PARENT";

const KAFKA_TIMEOUT: Duration = Duration::from_secs(5);

/// What to show.
#[derive(Clone, Debug)]
pub struct Options {
    /// Where Kafka is.
    pub kafka: KafkaSection,
    /// Number of nodes.
    pub nodes: u32,
    /// Partitions of the input topic.
    pub partitions: u32,
    /// Standbys of each partition.
    pub standbys: u32,
    /// Shortest time between two kills.
    pub kill_every: Duration,
    /// Number of kills.
    pub kills: u32,
    /// Restarts of the broker after the kills; `None` leaves the broker alone.
    pub broker_restarts: Option<RestartPlan>,
    /// Records a second.
    pub rate: f64,
    /// From which the choice of victims comes.
    pub seed: u64,
    /// File with the readings to replay; none: those that the program has.
    pub data: Option<PathBuf>,
    /// Whether a Prometheus runs beside it.
    pub prometheus: bool,
    /// Whether folder and topics are kept.
    pub keep: bool,
    /// Name of the cluster; see [`unique_name`].
    pub name: String,
    /// Set by whoever wants it to end.
    pub stop: Arc<AtomicBool>,
}

impl Options {
    /// The input topic.
    #[must_use]
    pub fn input(&self) -> String {
        format!("{}-readings", self.name)
    }

    /// A property of the Kafka clients that is no secret.
    fn kafka_property(&self, name: &str) -> Option<String> {
        self.kafka.properties.get(name).map(|property| property.redacted(name))
    }

    /// All topics of the demonstration.
    #[must_use]
    pub fn topics(&self) -> Vec<String> {
        let ours = ["changelog", "windows", "dead-letters"].map(|topic| format!("{}-{topic}", self.name));
        std::iter::once(self.input()).chain(ours).collect()
    }
}

/// Why there is no result.
#[derive(Debug, thiserror::Error)]
pub enum DemoError {
    /// Somebody asked for the end.
    #[error("interrupted; there is no verdict")]
    Interrupted,
    /// No broker.
    #[error(
        "no Kafka broker answers at {servers} ({reason}).\nStart one with: deploy/kafka/kafka start\nor run everything with: \
         deploy/demo"
    )]
    Unreachable {
        /// Its address.
        servers: String,
        /// What the client says.
        reason: String,
    },
    /// The broker refuses something.
    #[error("kafka: {0}")]
    Kafka(String),
    /// The readings cannot be replayed.
    #[error(transparent)]
    Data(#[from] ReplayError),
    /// A file or process.
    #[error("cannot {what}: {source}")]
    Io {
        /// What was tried.
        what: String,
        /// What the system says.
        source: io::Error,
    },
    /// The cluster does not do what it should.
    #[error("waited {waited_s} s in vain until {what}\n{facts}")]
    Stuck {
        /// What was waited for.
        what: String,
        /// For how long.
        waited_s: u64,
        /// Status and ends of logs.
        facts: String,
    },
    /// No verdict.
    #[error("cannot verify: {0}")]
    Verify(#[from] VerifyError),
    /// Anything else.
    #[error("{0}")]
    Other(String),
}

impl DemoError {
    /// An error of the system, with what was tried.
    pub fn io(what: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { what: what.into(), source }
    }
}

/// A cluster name that no other demonstration has.
#[must_use]
pub fn unique_name() -> String {
    let now_s = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |age| age.as_secs());
    format!("demo-{:06x}{:x}", now_s & 0xff_ffff, std::process::id())
}

fn admin(options: &Options) -> Admin {
    Admin::new(&options.kafka.clients(&options.name), KAFKA_TIMEOUT)
}

/// Creates the input topic; the nodes create theirs. Blocks.
///
/// # Errors
/// No broker answers, or it refuses.
pub fn create_input(options: &Options) -> Result<(), DemoError> {
    let topic =
        NewTopic { name: options.input(), partitions: options.partitions, replication_factor: 1, settings: Vec::new() };
    let created = admin(options).create(&[topic], false).and_then(|created| created.into_iter().collect());
    created.map(|_: Vec<bool>| ()).map_err(|error| match error {
        LogError::Unavailable(reason) => DemoError::Unreachable { servers: options.kafka.servers(), reason },
        LogError::Configuration(text) => DemoError::Kafka(text),
        other => DemoError::Kafka(other.to_string()),
    })
}

/// Deletes all topics of the demonstration; those that cannot be deleted stay. Blocks.
pub fn delete_topics(options: &Options) {
    let topics = options.topics();
    let topics: Vec<&str> = topics.iter().map(String::as_str).collect();
    if let Err(error) = admin(options).delete(&topics) {
        tracing::warn!(%error, "topics of the demonstration not deleted");
    }
}
