//! A model of the promotion protocol: nodes, one partition, Kafka's transactions and fencing, and Raft as a log that
//! cannot fork.

pub mod properties;
mod recovery;
pub mod steps;
pub mod world;
