//! What a node provides to all its partitions.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use hotspare_kafka::Log;
use hotspare_types::record::InputRecord;
use hotspare_types::state_machine::StateMachine;
use hotspare_types::{Epoch, PartitionId, ProblemReport, PromotionPoint};

use crate::control::PartitionEvent;
use crate::fetch::Peers;
use crate::machine::StateObserver;
use crate::options::{ActiveOptions, CheckpointOptions};
use crate::scheduler::Scheduler;
use crate::status::{Statuses, offset_watch};

pub type GateFactory<M> = Box<dyn Fn(PartitionId) -> Box<dyn InputGate<M>> + Send + Sync>;

pub struct Context<M: StateMachine> {
    pub log: Arc<dyn Log>,
    /// The settings in this node's configuration.
    pub semantics: Arc<M::Settings>,
    pub options: ActiveOptions,
    pub checkpoints: CheckpointOptions,
    pub storage: M::Storage,
    /// This node's slot and address, which each commit records.
    pub node_name: String,
    pub observer: Option<Arc<dyn StateObserver<M>>>,
    /// The peers to download checkpoints from, or `None` to disable downloads.
    pub peers: Option<Arc<dyn Peers>>,
    pub gate: Option<GateFactory<M>>,
    pub report: Box<dyn Fn(PartitionId, PartitionEvent) + Send + Sync>,
    /// Called as a promotion advances, so that a drill can end the process there.
    pub on_promotion: fn(PromotionPoint, PartitionId, Epoch),
    pub statuses: Statuses<M>,
    pub scheduler: Scheduler,
}

impl<M: StateMachine> Context<M> {
    /// Starts the periodic offset lookups, which end with the context.
    #[must_use]
    pub fn start(self) -> Arc<Self> {
        self.scheduler
            .workers
            .spawn_service("offset-watch", offset_watch::run(Arc::downgrade(&self.log), self.statuses.clone()));
        Arc::new(self)
    }
}

/// Fetches the data that input records refer to, and stores it in the state, where it is replicated like any other entry.
#[async_trait]
pub trait InputGate<M>: Send + Sync {
    /// Whether records have to pass the gate under the current settings.
    fn is_needed(&self, state: &M) -> bool;

    /// Prepares the state for the record, without blocking. If this returns false, the active calls [`Self::wait`] until the
    /// gate is open, and then reads the record again.
    fn admit(&mut self, state: &mut M, record: &InputRecord<'_>) -> bool;

    async fn wait(&mut self, timeout: Duration) -> GateState;
}

#[derive(Debug, PartialEq, Eq)]
pub enum GateState {
    Open,
    /// The data has not arrived. There is a problem if a request has failed or is overdue.
    Closed(Option<ProblemReport>),
}
