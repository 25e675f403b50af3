//! Why topics could not be looked at or changed.

use hotspare_config::{Config, SecretError};
use hotspare_kafka::LogError;

/// Why topics could not be looked at or changed.
#[derive(Debug, thiserror::Error)]
pub enum TopicsError {
    /// A secret could not be read.
    #[error(transparent)]
    Secret(#[from] SecretError),
    /// No broker answered.
    #[error(
        "Kafka at {servers} does not answer within {timeout_ms} ms: {reason}. Check kafka.properties \"bootstrap.servers\", the network and the brokers"
    )]
    Unreachable {
        /// The addresses tried.
        servers: String,
        /// How long.
        timeout_ms: u64,
        /// The client's words.
        reason: String,
    },
    /// The broker refused to let us in, or to tell or change something; with the repair.
    #[error("{0}")]
    Refused(String),
}

impl TopicsError {
    pub fn new(config: &Config, error: LogError) -> Self {
        match error {
            LogError::Unavailable(reason) => Self::Unreachable {
                servers: config.kafka.servers(),
                timeout_ms: config.kafka.operation_timeout.as_ms(),
                reason,
            },
            LogError::Configuration(text) => Self::Refused(text),
            other => Self::Refused(other.to_string()),
        }
    }
}
