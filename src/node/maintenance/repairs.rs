//! The logic of the commands that work on Kafka, a data folder or the configuration instead of through a node.

pub mod adoption;
pub mod amend;
pub mod failover_time;
pub mod owner;
pub mod recover;
pub mod repair;
pub mod settings;

use hotspare_cluster_agent::RecoverError;
use hotspare_cluster_agent::tls::TlsError;
use hotspare_kafka::LogError;

use crate::topics::TopicsError;

#[derive(Debug, thiserror::Error)]
pub enum MaintenanceError {
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Topics(#[from] TopicsError),
    #[error(transparent)]
    Recover(#[from] RecoverError),
    #[error("cannot check that the lost nodes are down: {0}")]
    Tls(#[from] TlsError),
}

fn refuse<T>(why: impl Into<String>) -> Result<T, MaintenanceError> {
    Err(MaintenanceError::Refused(why.into()))
}
