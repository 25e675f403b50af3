//! Fetches schemas from a schema registry and adds them to a store.
//!
//! The store keeps each schema in its state (`src/sensors/windows/store/schemas.rs`). So only the first use of a schema in a partition
//! needs the registry, and a standby gets the schema from the changelog.
//!
//! ```text
//! record with a new schema id --> gate.rs --> cache.rs --> api.rs --> http.rs --> schema registry
//!                                    |
//!                                    +--> adds the schema to the store, and admits the record
//! ```
//!
//! Begin with `gate.rs`. An active uses a [`SchemaGate`], which holds the input at that record and never blocks a thread.
//! If a request fails, the gate retries and reports a problem. The record waits, and is not rejected.
//! Commands use a [`SchemaSource`], which blocks. It takes a schema from a partition's state, or else from the registry.
//!
//! - [`Registry`] shares the lookups of a process, and sends one request at a time.
//! - `api.rs` fetches a schema with its references through Confluent's API, or through Apicurio's for a global id.
//! - `unknown.rs` decides for which records an id is unknown without another request. The store rejects those records.

mod api;
mod cache;
mod gate;
mod http;
mod source;
#[cfg(test)]
mod tests;
mod unknown;

pub use cache::Registry;
pub use gate::SchemaGate;
pub use http::RegistryError;
pub use source::SchemaSource;
