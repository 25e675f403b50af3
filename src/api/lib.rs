//! The HTTP API: the request and response types that the server and its clients share.

pub mod client;
pub mod document;
mod exit;
#[cfg(any(test, feature = "testing"))]
pub mod fixture;
pub mod health;
pub mod operations;
mod request;
pub mod status;

pub use exit::Exit;
