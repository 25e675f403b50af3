//! The `read_committed` consumer. All readers of a kind of topic, such as all inputs, share one session, which fetches for them.

pub(crate) mod leader_epochs;
mod pace;
pub(crate) mod read_back;
pub(crate) mod reader;
pub(crate) mod request;
pub(crate) mod session;
mod subscription;
mod volume;
