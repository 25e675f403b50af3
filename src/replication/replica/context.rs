//! What a node provides to all its partitions.

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hotspare_kafka::Log;
use hotspare_machine::record::InputRecord;
use hotspare_machine::state_machine::StateMachine;
use hotspare_types::{Epoch, Offset, PartitionId, ProblemReport, PromotionPoint};

use crate::control::PartitionEvent;
use crate::fetch::Peers;
use crate::machine::StateObserver;
use crate::options::{ActiveOptions, CheckpointOptions};
use crate::pacer::Situation;
use crate::scheduler::Scheduler;
use crate::status::{Statuses, log_ends, offset_watch, witness};

pub type GateFactory<M> = Box<dyn Fn(PartitionId) -> Box<dyn InputGate<M>> + Send + Sync>;

pub struct Context<M: StateMachine> {
    pub log: Arc<dyn Log>,
    /// The settings in this node's configuration.
    pub settings: Arc<M::Settings>,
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
        let (workers, log) = (&self.scheduler.workers, Arc::downgrade(&self.log));
        workers.spawn_service("offset-watch", offset_watch::run(log.clone(), self.statuses.clone()));
        workers.spawn_service("log-ends", log_ends::run(log.clone(), self.statuses.clone()));
        workers.spawn_service("witness", witness::run(log, self.statuses.clone()));
        Arc::new(self)
    }

    /// Has the standbys of the partitions in doubt judge them by Kafka alone. `doubt` returns the least commit interval of such a partition.
    /// Call it several times a second.
    pub fn watch_partitions(&self, doubt: impl Fn(PartitionId) -> Option<Duration>) {
        // The active may have nothing to publish, and shares its brokers with this node.
        let pace = self.scheduler.pacer().pace(&self.options, Situation::default(), Instant::now());
        self.statuses.set_witnesses(|partition| Some(doubt(partition)?.max(pace.interval.length)));
    }
}

/// Gives an active the data from other services that its state or its input records refer to.
#[async_trait]
pub trait InputGate<M: StateMachine>: Send + Sync {
    /// Supplies what the state needs for any work, without blocking. Until this returns true, the active only calls [`Self::wait`].
    fn supply(&mut self, _state: &mut M) -> bool {
        true
    }

    /// An operation that is due before this offset. All records that the input had at `consumed_as_of` precede it.
    fn due_operation(&mut self, _next_input: Offset, _consumed_as_of: Option<Instant>) -> Option<M::Operation> {
        None
    }

    /// Whether records have to pass the gate under the current settings.
    fn is_needed(&self, state: &M) -> bool;

    /// Prepares the state for the record, without blocking. If this returns false, the active calls [`Self::wait`] until the
    /// gate is open, and then reads the record again.
    fn admit(&mut self, state: &mut M, record: &InputRecord<'_>) -> bool;

    async fn wait(&mut self, timeout: Duration) -> GateState;
}

/// Two gates in a row.
#[async_trait]
impl<M: StateMachine, A: InputGate<M>, B: InputGate<M>> InputGate<M> for (A, B) {
    fn supply(&mut self, state: &mut M) -> bool {
        self.0.supply(state) && self.1.supply(state)
    }

    fn due_operation(&mut self, next_input: Offset, consumed_as_of: Option<Instant>) -> Option<M::Operation> {
        self.0.due_operation(next_input, consumed_as_of).or_else(|| self.1.due_operation(next_input, consumed_as_of))
    }

    fn is_needed(&self, state: &M) -> bool {
        self.0.is_needed(state) || self.1.is_needed(state)
    }

    fn admit(&mut self, state: &mut M, record: &InputRecord<'_>) -> bool {
        let (first, second) = self;
        (!first.is_needed(state) || first.admit(state, record))
            && (!second.is_needed(state) || second.admit(state, record))
    }

    async fn wait(&mut self, timeout: Duration) -> GateState {
        match self.0.wait(timeout).await {
            GateState::Open => self.1.wait(timeout).await,
            closed => closed,
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub enum GateState {
    Open,
    /// The data has not arrived. There is a problem if a request has failed or is overdue.
    Closed(Option<ProblemReport>),
}
