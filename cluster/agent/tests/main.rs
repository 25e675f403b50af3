//! The control plane with real sockets and files.

mod addresses;
mod common;
mod golden;
mod in_process;
mod incidents;
mod membership;
mod operators;
mod processes;
mod raft_restart;
mod tls;
