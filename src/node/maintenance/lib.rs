//! What works without a running node: topics, backups and the offline repairs.
//!
//! The command line calls this crate directly, with a configuration. A node uses the same code to check and create its topics,
//! and to adopt new partitions. Import, reseed and discard first make a plan, which changes nothing:
//!
//! ```text
//! backup folder, checkpoint, or an empty state --> Plan --> the operator confirms --> execute --> changelog
//! ```
//!
//! Begin with `topics.rs`, which says what each topic must look like. For backups, begin with `backup/plan.rs`.
//!
//! - [`topics`] compares the existing topics with the required ones. `topics/admin.rs` describes, creates and repairs topics.
//! - [`backup`] has export, import, reseed and discard. A backup is a folder with one checkpoint for each partition, the device table
//!   if there is one, and a manifest. The export only reads from Kafka, so the cluster may run.
//! - [`repairs`] has the other offline commands. `repairs/amend.rs` amends the last progress record, `repairs/adoption.rs` plans the
//!   adoption of input partitions, and `repairs/recover.rs` rebuilds a cluster from one stopped node.
//!   `repairs/settings.rs` compares the configured settings with those in the changelog.
//! - [`recorded_settings`] reads the settings in force from the changelog.
//! - [`peer_tls`] loads the certificates for connections to other nodes.

pub mod backup;
pub mod peer_tls;
pub mod recorded_settings;
pub mod repairs;
pub mod topics;
