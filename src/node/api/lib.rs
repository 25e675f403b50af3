//! The HTTP API: the request and response types that the server and its clients share, and the functions that compute the status.
//!
//! The routes are served by `hotspare-server`. The command line and the drills call them through the blocking [`client`].
//!
//! ```text
//! operation:  arguments --> Request --client--> server --resolve--> OperationKind --> Raft leader
//! status:     view of the cluster --> Snapshot --status--> StatusDoc --> server --client--> command line, drill
//! ```
//!
//! Begin with [`operations`], which has one request type for each operation. Its doc comments are both the `--help` text and the
//! OpenAPI description. `request.rs` has the trait that gives a request its path, the role that it needs, and its validation.
//!
//! - [`document`] has the documents of `/v1/status`. Fields may be added, but never renamed or removed.
//! - [`status`] computes the status document, and `status/verdict.rs` derives its problems, health and summary.
//! - [`health`] decides the liveness, start-up and readiness probes. Both `status` and `health` use no Kafka, clock or async runtime.
//! - [`responses`] has the other response bodies, and [`devices`] has the requests and responses of the device table.
//! - [`openapi`] generates the OpenAPI document from these types.
//! - [`upgrade`] chooses the next step of a rolling upgrade.
//! - [`Exit`] lists the exit codes of the `hotspare` command. Scripts depend on the numbers.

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
