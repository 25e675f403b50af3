//! The Kafka client of the replicas: `read_committed` consumers and transactional producers with fast fencing.
//!
//! Replicas use the [`Log`] trait. [`KafkaLog`] implements it for a real cluster, and `model` (feature `simulation`) in
//! memory. Its futures run on any executor: the connections have a runtime of their own.

mod admin;
mod auth;
mod client;
mod consumer;
mod error;
mod log;
#[cfg(any(test, feature = "simulation"))]
pub mod model;
mod producer;
mod properties;
mod record;
mod refusals;
mod wire;

pub use admin::{Admin, ClusterDescription, NewTopic, TopicDescription};
pub use auth::oauth::token;
pub use auth::tls::client_certificates;
pub use client::KafkaLog;
pub use client::options::KafkaOptions;
pub use error::{CommitError, LOGIN, LogError, forbidden};
pub use log::{
    BrokerResponse, BrokerTime, Chunk, CommitResult, Event, FenceResult, FetchStatus, FirstReads, Linger, Log,
    LogEntry, LogIdentity, NoInput, ObservedEnd, OffsetSpec, ProbeFault, ProbeRound, ProbeTarget, Reader, Sink, Topics,
    Writer,
};
pub use properties::{ClientKind, Properties, PropertySource};
pub use record::{InputMap, Message, OwnedRecord, Producer, Record, Topic, TopicNames};
pub use refusals::Refusal;
pub use wire::cut::cut;
pub use wire::groups::GroupOffset;
