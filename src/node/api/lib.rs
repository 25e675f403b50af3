//! The HTTP API: the request and response types that the server and its clients share.

pub mod client;
pub mod devices;
pub mod document;
mod exit;
#[cfg(any(test, feature = "testing"))]
pub mod fixture;
pub mod health;
pub mod input_lag;
pub mod openapi;
pub mod operations;
mod request;
pub mod responses;
pub mod status;
pub mod time;
pub mod upgrade;

pub use exit::Exit;
