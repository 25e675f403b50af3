//! The task of one partition on one node. It executes the commands of its `Lifecycle`, and feeds their results back as events.

mod lifecycle;

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use hotspare_system::task;
use hotspare_types::state_machine::StateMachine;
use hotspare_types::{Epoch, EventId, PartitionId, Problem};
use tokio::sync::watch;

use self::lifecycle::{Command, Event, Lifecycle};
use crate::active::{ActiveOptions, InputGate, Tenure, TenureEnd};
use crate::control::{Directive, Directives, Duty, Order, TenureEvent};
use crate::restore::Restorer;
use crate::standby::{Dropped, Standby};
use crate::status::Published;

/// How often an idle standby looks whether a checkpoint is due.
const IDLE_MAX: Duration = Duration::from_millis(500);

pub type GateFactory<M> = Box<dyn Fn(PartitionId) -> Box<dyn InputGate<M>> + Send + Sync>;

/// What all partitions of a node have in common.
pub struct Context<M: StateMachine> {
    pub restorer: Restorer<M>,
    pub options: ActiveOptions,
    /// This node's slot and address, which each commit records.
    pub node_name: String,
    pub gate: Option<GateFactory<M>>,
    pub report: Box<dyn Fn(PartitionId, PartitionEvent) + Send + Sync>,
}

#[derive(Debug)]
pub enum PartitionEvent {
    Tenure(Epoch, TenureEvent),
    /// `had_lasted` is false if the tenure ended right after it began.
    TenureEnded {
        epoch: Epoch,
        end: TenureEnd,
        had_lasted: bool,
    },
    /// The replica was dropped, and is restored again after this time.
    Rebuilding(Duration),
    /// The task has ended and its status is gone. Until then the node must not start another one for the partition.
    Ended,
}

/// The node's side of a partition's task. Dropping it releases the replica.
pub struct PartitionHandle(watch::Sender<Directive>);

impl PartitionHandle {
    #[must_use]
    pub fn start<M: StateMachine>(context: &Arc<Context<M>>, partition: PartitionId) -> Self {
        let (sender, receiver) = watch::channel(Directive::default());
        let status = context.restorer.statuses.publish(partition);
        let task = Partition { context: Arc::clone(context), directives: Directives(receiver), status, standby: None };
        context.restorer.scheduler.workers.spawn(task.run()).detach();
        Self(sender)
    }

    /// Changes the directive. The task wakes only if the result differs.
    pub fn direct(&self, change: impl FnOnce(&mut Directive)) {
        self.0.send_if_modified(|directive| {
            let before = directive.clone();
            change(directive);
            *directive != before
        });
    }
}

impl Drop for PartitionHandle {
    fn drop(&mut self) {
        self.direct(|directive| directive.duty = Duty::Release);
    }
}

struct Partition<M: StateMachine> {
    context: Arc<Context<M>>,
    directives: Directives,
    status: Arc<Published<M>>,
    /// The replica, unless it is being restored or a tenure has it.
    standby: Option<Standby<M>>,
}

impl<M: StateMachine> Partition<M> {
    async fn run(mut self) {
        let mut lifecycle = Lifecycle::default();
        loop {
            let is_barred = self.status.update(|status| status.barred.is_some());
            let Some(command) = self.directives.read(|it| lifecycle.next(it, is_barred, Instant::now())) else { break };
            let epoch = if let Command::Lead { order, .. } = &command { Some(order.epoch) } else { None };
            let outcome = AssertUnwindSafe(self.execute(command)).catch_unwind().await;
            let Outcome { end, dropped } = outcome.unwrap_or_else(|panic| self.on_panic(&*panic));
            if let Some((epoch, end)) = epoch.zip(end) {
                let had_lasted = lifecycle.has_lasted(Instant::now());
                lifecycle.on(Event::TenureEnded(&end), Instant::now());
                self.context.restorer.scheduler.pacer().end_tenure(self.status.partition);
                self.publish_end(epoch, &end);
                self.report(PartitionEvent::TenureEnded { epoch, end, had_lasted });
            }
            match dropped {
                Some(dropped) => self.on_dropped(dropped, &mut lifecycle).await,
                None if self.standby.is_some() => lifecycle.on(Event::Following, Instant::now()),
                None => {}
            }
            self.context.restorer.scheduler.yield_now().await;
        }
        self.standby = None;
        self.status.withdraw();
        self.report(PartitionEvent::Ended);
    }

    fn report(&self, event: PartitionEvent) {
        (self.context.report)(self.status.partition, event);
    }

    async fn execute(&mut self, command: Command) -> Outcome {
        let Restorer { log, scheduler, .. } = &self.context.restorer;
        let (end, standby) = match (command, self.standby.take()) {
            (Command::Restore { is_distrusted }, _) => {
                let directives = &self.directives;
                let wanted = || directives.read(Directive::keeps_replica);
                let restored = self.context.restorer.run(&self.status, is_distrusted, wanted).await;
                let Some(owned) = restored else { return Outcome::default() };
                (None, Standby::start(owned, log, &self.status, scheduler).await)
            }
            (Command::Wait(time), None) => {
                task::timeout(time.unwrap_or(IDLE_MAX), self.directives.changed()).await;
                return Outcome::default();
            }
            (Command::Wait(time), Some(mut standby)) => {
                let time = time.map_or(IDLE_MAX, |time| time.min(IDLE_MAX));
                (None, standby.follow(time, &mut self.directives).await.map(|()| standby))
            }
            (Command::Lead { order, is_renewed }, Some(standby)) => {
                let (end, standby) = self.tenure(order, is_renewed).run(standby).await;
                (Some(end), standby)
            }
            (Command::Lead { .. }, None) => unreachable!("only a partition that follows leads"),
        };
        let dropped = standby.as_ref().err().copied();
        self.standby = standby.ok();
        Outcome { end, dropped }
    }

    fn tenure(&self, order: Order, is_renewed: bool) -> Tenure<M> {
        let (context, partition, epoch) = (Arc::clone(&self.context), self.status.partition, order.epoch);
        tracing::info!(event_id = %EventId(partition, epoch), %partition, %epoch, renewed = is_renewed, "promoting");
        Tenure {
            partition,
            order,
            is_renewed,
            node_name: context.node_name.clone(),
            log: Arc::clone(&context.restorer.log),
            options: context.options,
            status: Arc::clone(&self.status),
            scheduler: Arc::clone(&context.restorer.scheduler),
            directives: self.directives.clone(),
            turn: None,
            gate: context.gate.as_ref().map(|gate| gate(partition)),
            report: Box::new(move |event| (context.report)(partition, PartitionEvent::Tenure(epoch, event))),
        }
    }

    /// The state is lost with the command that had it. A tenure fails, so that another node takes over.
    fn on_panic(&self, panic: &(dyn std::any::Any + Send)) -> Outcome {
        let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref().copied());
        let error = format!("internal error: {}; the replica is rebuilt", text.unwrap_or("a panic"));
        tracing::error!(partition = %self.status.partition, error, "replica failed");
        self.status.reset();
        self.status.update(|status| status.problem = Some(Problem::TenureFailed.report(&error)));
        let dropped = Dropped::Rebuild { distrust: false, was_in_sync: false };
        Outcome { end: Some(TenureEnd::Failed(error)), dropped: Some(dropped) }
    }

    async fn on_dropped(&mut self, dropped: Dropped, lifecycle: &mut Lifecycle) {
        lifecycle.on(Event::Dropped(dropped), Instant::now());
        let Dropped::Rebuild { distrust, .. } = dropped else { return };
        self.report(PartitionEvent::Rebuilding(lifecycle.rebuild_backoff()));
        let (restorer, partition) = (&self.context.restorer, self.status.partition);
        if distrust {
            restorer.scheduler.block(|| restorer.set_checkpoints_aside(partition)).await;
        }
    }

    fn publish_end(&self, epoch: Epoch, end: &TenureEnd) {
        let partition = self.status.partition;
        tracing::info!(event_id = %EventId(partition, epoch), %partition, %epoch, ?end, "tenure over");
        let is_assigned = self.directives.read(|it| matches!(&it.duty, Duty::Lead(order) if order.epoch == epoch));
        self.status.update(|status| match end {
            TenureEnd::Interrupted(reason) => status.failure = Some(reason.clone()),
            // A dropped replica has a more precise problem.
            TenureEnd::Failed(error) if self.standby.is_some() => status.failure = Some(error.clone()),
            TenureEnd::Fenced { reason, timed_out: false } if is_assigned => {
                status.failure = Some(format!("kafka refused the active's writer: {reason}"));
            }
            TenureEnd::Barred(bar) => status.barred = Some(bar.clone()),
            _ => {}
        });
    }
}

/// What a command has led to.
#[derive(Default)]
struct Outcome {
    end: Option<TenureEnd>,
    dropped: Option<Dropped>,
}
