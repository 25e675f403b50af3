//! Errors from describing or changing topics.

use hotspare_config::{Config, SecretError};
use hotspare_kafka::LogError;

#[derive(Debug, thiserror::Error)]
pub enum TopicsError {
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error(
        "Kafka at {servers} does not respond within {timeout_ms} ms: {reason}. Check kafka.properties \"bootstrap.servers\", the network and the brokers"
    )]
    Unreachable { servers: String, timeout_ms: u64, reason: String },
    /// The broker refused the login or the request. The message says how to fix it.
    #[error("{0}")]
    Refused(String),
}

impl TopicsError {
    pub fn new(config: &Config, error: LogError) -> Self {
        match error {
            LogError::Unavailable { reason, .. } => Self::Unreachable {
                servers: config.kafka.servers(),
                timeout_ms: config.kafka.operation_timeout.as_ms(),
                reason,
            },
            LogError::Configuration(text) => Self::Refused(text),
            other => Self::Refused(other.to_string()),
        }
    }
}
