//! The HTTP API: the request and response types that the server and its clients share.

pub mod client;
pub mod document;
mod exit;
pub mod operations;
mod request;

pub use exit::Exit;
