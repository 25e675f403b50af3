//! The decisions of the control plane: which node is the active of each partition, and which nodes are its standbys.
//!
//! The crate uses no Kafka, no clock and no async runtime. Its caller, `hotspare-cluster-agent`, passes the time and does the IO.
//!
//! ```text
//! observations of peers --> detector --> verdicts --+
//! reports of the nodes -----------------------------+--> survey --> planner --> commands --> (Raft log) --> state --> assignments
//!                                                                      ^                                      |
//!                                                                      +--------------------------------------+
//! ```
//!
//! Begin with `plan` in `planner.rs`. Only the Raft leader runs the planner. A failover takes these steps:
//!
//! 1. `detector.rs` decides from evidence that a node is dead. `planner/stall.rs` finds an active that is alive but does not work.
//! 2. `choose` in `planner/candidates.rs` **chooses the successor** among the standbys. `Rank` lists the criteria in order.
//! 3. `planner/withhold.rs` may block the change, as during a pause. Otherwise `planner.rs` orders the promotion with a higher epoch.
//! 4. `state/promotions.rs` applies the committed order on every node, unless the order is outdated.
//!
//! This crate fences nothing. The successor fences the old active, in `src/replication/replica/active/promotion.rs`.
//!
//! - [`state`] is the Raft state: nodes, partitions and operations. [`operation`] defines what operators can request.
//! - `planner/placement/` computes the wanted layout of the replicas, and a safe step towards that layout.
//! - [`condition`] alone decides whether a partition works, and [`health`] whether a replica may take over.
//! - [`blame`] decides whether trouble with Kafka is a node's fault or Kafka's.
//! - [`quorum`] decides which voters count towards a quorum. [`probation`] decides which nodes get no partition back yet.
//! - [`downtime`] turns evidence into the time for which a partition was down.
//! - [`history`] keeps bounded lists of promotions, standstills and incidents, and derives the outages from them.
//! - [`compat`] has the format levels and version checks that make a rolling upgrade safe.

pub mod assignment;
pub mod blame;
pub mod can_stop;
pub mod capacity;
pub mod compat;
pub mod condition;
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
pub mod state;
pub mod tuning;
pub mod view;
