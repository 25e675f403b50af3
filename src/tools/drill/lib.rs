//! Tests a cluster from the outside: generated load, drills, local clusters and the demo.

pub mod demo;
pub mod drill;
pub mod generate;
pub mod html;
pub mod local;
pub mod outage;
pub mod period;
