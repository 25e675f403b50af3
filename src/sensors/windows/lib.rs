//! Aggregates readings into event-time windows, and raises alarms. Results depend on the input alone: this crate uses no Kafka,
//! no clock and no async runtime.

pub mod aggregates;
pub mod alarms;
pub mod changelog;
pub mod devices;
pub mod settings;
pub mod store;
pub mod window;
