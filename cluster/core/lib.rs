//! The decisions of the control plane.

pub mod assignment;
pub mod blame;
pub mod can_stop;
pub mod capacity;
pub mod compat;
pub mod detector;
pub mod downtime;
pub mod drill;
pub mod health;
pub mod history;
pub mod kafka_outage;
pub mod operation;
pub mod paths;
pub mod planner;
pub mod probation;
pub mod quorum;
pub mod raft_status;
pub mod readings;
pub mod report;
pub mod settings;
pub mod state;
pub mod view;
