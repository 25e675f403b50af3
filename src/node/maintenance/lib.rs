//! What works without a running node: topics, backups and the offline repairs. A node uses the same code.

pub mod backup;
pub mod peer_tls;
pub mod recorded_settings;
pub mod repairs;
pub mod topics;
