//! Decodes readings and aggregates them into event-time windows. Results depend on the input alone: this crate uses no
//! Kafka, no clock and no async runtime.

mod aggregates;
pub mod changelog;
mod checks;
mod fingerprint;
pub mod formats;
pub mod infer;
mod scan;
pub mod settings;
pub mod store;
pub mod text;
pub mod window;
mod zones;
