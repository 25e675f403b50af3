//! The one place that classifies what brokers and connections answer.

use std::io;

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;

/// What went wrong on a topic.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LogError {
    /// A property is wrong, or the broker refuses this client: trying again helps only after somebody mended it.
    #[error("kafka: {0}")]
    Configuration(String),
    /// No answer, or an answer that time may change.
    #[error("kafka: {0}")]
    Unavailable(String),
    /// The offset to read from is not in the log any more.
    #[error("offset {offset} is not in the log any more")]
    OffsetOutOfRange {
        /// The offset asked for, -1 if it is not known.
        offset: i64,
    },
    /// The log has lost records that were read, and may hold others at their offsets.
    #[error("the log has lost its records from offset {offset} on")]
    Truncated {
        /// The first offset at which the log differs from what was read.
        offset: i64,
    },
    /// The topic is not the one whose offsets were read.
    #[error("topic \"{topic}\" was deleted and created anew")]
    CreatedAnew {
        /// Its name.
        topic: String,
    },
    /// Another writer has fenced this one.
    #[error("fenced: another writer of this partition has begun")]
    Fenced,
}

impl LogError {
    /// `retriable` or `fatal`: the label `class` of the metric.
    #[must_use]
    pub fn class(&self) -> &'static str {
        match self {
            Self::Unavailable(_) => "retriable",
            Self::Configuration(_)
            | Self::OffsetOutOfRange { .. }
            | Self::Truncated { .. }
            | Self::CreatedAnew { .. }
            | Self::Fenced => "fatal",
        }
    }
}

/// Why a transaction is not committed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum CommitError {
    /// Nothing of it is visible; the same messages may be written again.
    #[error("transaction aborted: {0}")]
    Aborted(String),
    /// One message is larger than the broker takes; nothing is visible.
    #[error("message {index} of the transaction is larger than the broker takes ({bytes} bytes)")]
    TooLarge {
        /// Its place in the transaction.
        index: usize,
        /// Bytes of key, value and headers.
        bytes: usize,
    },
    /// The writer is of no use any more. Whether the last transaction was committed is not known.
    #[error("writer is fenced: {0}")]
    Fenced(String),
    /// The writer is broken in another way; a new one is needed. Whether the last transaction was committed is not known.
    #[error("writer is broken: {0}")]
    Fatal(String),
}

/// Why a request to a broker failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum RequestError {
    /// Nobody listens there, or does not answer.
    #[error("no connection to the broker {address}: {source}")]
    Unreachable { address: String, source: io::Error },
    /// The same of an address that Kafka itself gave.
    #[error(
        "no connection to the broker {address}, which is the address that Kafka gives for it: {source}. Repair: that broker's \
         advertised.listeners must name an address that this host reaches"
    )]
    Misadvertised { address: String, source: io::Error },
    #[error("connection to the broker {address}: {source}")]
    Broken { address: String, source: io::Error },
    /// No answer for as long as one is waited for.
    #[error("the broker {0} does not answer")]
    Silent(String),
    #[error("the broker {address} answers what cannot be read: {what}")]
    Protocol { address: String, what: String },
    #[error("the broker refused {what} for \"{of}\": {error} (error code {}){}", error.code(), repair(what, of, *error))]
    Refused { what: &'static str, of: String, error: ResponseError },
    /// The same, with the broker's own words.
    #[error("the broker refused {what} for \"{of}\": {words}{}", repair(what, of, *error))]
    Told { what: &'static str, of: String, error: ResponseError, words: String },
    #[error("{what} for \"{of}\" not done within {waited_ms} ms: {error}")]
    TooSlow { what: &'static str, of: String, waited_ms: u128, error: ResponseError },
    #[error(
        "the broker {address} speaks {what} in the versions {theirs}, and hotspare in {ours}. Repair: Kafka 2.8 or newer"
    )]
    Versions { address: String, what: &'static str, ours: String, theirs: String },
    /// A property, a certificate or a login: somebody has to mend it.
    #[error("{0}")]
    Access(String),
    /// Nobody leads a partition, or it does not exist.
    #[error("partition {partition} of topic \"{topic}\" has no leader")]
    NoLeader { topic: String, partition: i32 },
}

impl RequestError {
    /// Whether another broker may lead soon, or this one answer again.
    pub(super) fn may_pass(&self) -> bool {
        match self {
            Self::Unreachable { .. }
            | Self::Misadvertised { .. }
            | Self::Broken { .. }
            | Self::Silent(_)
            | Self::NoLeader { .. } => true,
            Self::Refused { error, .. } => {
                is_moved(*error)
                    || matches!(
                        error,
                        ResponseError::NotEnoughReplicas
                            | ResponseError::NotEnoughReplicasAfterAppend
                            | ResponseError::RequestTimedOut
                    )
            }
            _ => false,
        }
    }

    /// The same, where the address is not the user's but Kafka's.
    pub(super) fn advertised(self) -> Self {
        match self {
            Self::Unreachable { address, source } => Self::Misadvertised { address, source },
            other => other,
        }
    }
}

impl From<RequestError> for LogError {
    fn from(error: RequestError) -> Self {
        match &error {
            RequestError::Access(_) | RequestError::Versions { .. } => Self::Configuration(error.to_string()),
            RequestError::Refused { error: refused, .. } | RequestError::Told { error: refused, .. }
                if !refused.is_retriable()
                    && (is_forbidden(*refused) || matches!(error, RequestError::Told { .. })) =>
            {
                Self::Configuration(error.to_string())
            }
            _ => Self::Unavailable(error.to_string()),
        }
    }
}

impl From<RequestError> for CommitError {
    fn from(error: RequestError) -> Self {
        match &error {
            RequestError::Refused { error: refused, .. } if is_fencing(*refused) => Self::Fenced(error.to_string()),
            _ => Self::Aborted(error.to_string()),
        }
    }
}

/// The error of an answer about something.
pub(super) fn check(what: &'static str, of: &str, code: i16) -> Result<(), RequestError> {
    let refused = |error| Err(RequestError::Refused { what, of: of.to_owned(), error });
    ResponseError::try_from_code(code).map_or(Ok(()), refused)
}

/// The same of an answer that may say more than a number.
pub(super) fn check_told(what: &'static str, of: &str, code: i16, words: Option<StrBytes>) -> Result<(), RequestError> {
    check(what, of, code).map_err(|error| match (error, words) {
        (RequestError::Refused { what, of, error }, Some(words)) => {
            RequestError::Told { what, of, error, words: words.trim_end_matches('.').to_owned() }
        }
        (error, _) => error,
    })
}

/// Another writer took over.
pub(super) fn is_fencing(error: ResponseError) -> bool {
    matches!(
        error,
        ResponseError::InvalidProducerEpoch | ResponseError::ProducerFenced | ResponseError::InvalidProducerIdMapping
    )
}

/// Another broker leads, or will.
pub(super) fn is_moved(error: ResponseError) -> bool {
    matches!(
        error,
        ResponseError::NotLeaderOrFollower
            | ResponseError::LeaderNotAvailable
            | ResponseError::FencedLeaderEpoch
            | ResponseError::UnknownLeaderEpoch
            | ResponseError::ReplicaNotAvailable
            // It has not heard of the topic yet, or the topic is gone.
            | ResponseError::UnknownTopicId
            | ResponseError::InconsistentTopicId
    )
}

fn is_forbidden(error: ResponseError) -> bool {
    matches!(
        error,
        ResponseError::TopicAuthorizationFailed
            | ResponseError::TransactionalIdAuthorizationFailed
            | ResponseError::GroupAuthorizationFailed
            | ResponseError::ClusterAuthorizationFailed
    )
}

/// The missing right, if a broker has refused a request with this code.
pub fn forbidden(what: &'static str, of: &str, code: i32) -> Option<LogError> {
    let error = ResponseError::try_from_code(i16::try_from(code).ok()?).filter(|error| is_forbidden(*error))?;
    Some(RequestError::Refused { what, of: of.to_owned(), error }.into())
}

/// The command that grants what a broker refused.
fn repair(what: &str, of: &str, error: ResponseError) -> String {
    let grant = match error {
        ResponseError::TopicAuthorizationFailed => {
            let operation = match what {
                "Fetch" => "Read",
                "Produce" | "AddPartitionsToTxn" => "Write",
                "DescribeConfigs" => "DescribeConfigs",
                "CreateTopics" => "Create",
                "IncrementalAlterConfigs" => "AlterConfigs",
                "CreatePartitions" => "Alter",
                "DeleteTopics" => "Delete",
                _ => "Describe",
            };
            format!("--operation {operation} --topic {of}")
        }
        ResponseError::TransactionalIdAuthorizationFailed => {
            // One for each partition: the cluster's name and a number.
            let prefix = of.trim_end_matches(|letter: char| letter.is_ascii_digit());
            format!("--operation Write --transactional-id {prefix} --resource-pattern-type prefixed")
        }
        ResponseError::GroupAuthorizationFailed => format!("--operation Read --group {of}"),
        ResponseError::ClusterAuthorizationFailed => "--operation IdempotentWrite --cluster".to_owned(),
        _ => return String::new(),
    };
    format!(". Repair: kafka-acls.sh --bootstrap-server BROKER --add --allow-principal User:NAME {grant}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_missing_is_named_with_the_command_that_grants_it() {
        let text = |what, of, error: ResponseError| check(what, of, error.code()).unwrap_err().to_string();
        let error = text("InitProducerId", "plant-17", ResponseError::TransactionalIdAuthorizationFailed);
        assert!(
            error.ends_with("--operation Write --transactional-id plant- --resource-pattern-type prefixed"),
            "{error}"
        );
        let error = text("Fetch", "readings", ResponseError::TopicAuthorizationFailed);
        assert!(error.contains("kafka-acls.sh") && error.ends_with("--operation Read --topic readings"), "{error}");
        let error = text("Produce", "readings", ResponseError::NotLeaderOrFollower);
        assert!(!error.contains("Repair"), "{error}");
    }
}
