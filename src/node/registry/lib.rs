//! Fetches schemas from a schema registry and adds them to a store.
//!
//! An active uses a [`SchemaGate`], which never blocks. Commands use a [`SchemaSource`], which does.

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
