//! The task of one partition on one node. It executes the commands of its `Lifecycle`, and feeds their results back as events.

mod lifecycle;

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use hotspare_machine::state_machine::StateMachine;
use hotspare_os::{services, task};
use hotspare_types::{EventId, PartitionId, Problem, Role};
use tokio::sync::watch;

use self::lifecycle::{Command, Event, Lifecycle};
use crate::active::Tenure;
use crate::context::Context;
use crate::control::{Directive, Directives, Duty, PartitionEvent, TenureEnd};
use crate::standby::{Dropped, Standby};
use crate::status::{Backlog, Published, Waiting};

/// How often an idle standby looks whether a checkpoint is due.
const IDLE_MAX: Duration = Duration::from_millis(500);

/// The node's side of a partition's task. Dropping it releases the replica.
pub struct PartitionHandle<M: StateMachine>(watch::Sender<Directive<M::Operation>>);

impl<M: StateMachine> PartitionHandle<M> {
    #[must_use]
    pub fn start(context: &Arc<Context<M>>, partition: PartitionId) -> Self {
        let (sender, receiver) = watch::channel(Directive::default());
        let status = context.statuses.publish(partition);
        let directives = Directives(receiver);
        let lifecycle = Lifecycle::default();
        let task = Partition { context: Arc::clone(context), directives, lifecycle, status, standby: None };
        context.scheduler.workers.spawn_service("partition", task.run());
        Self(sender)
    }

    /// Changes the directive. The task wakes only if the result differs.
    pub fn direct(&self, change: impl FnOnce(&mut Directive<M::Operation>)) {
        self.0.send_if_modified(|directive| {
            let before = directive.clone();
            change(directive);
            *directive != before
        });
    }
}

impl<M: StateMachine> Drop for PartitionHandle<M> {
    fn drop(&mut self) {
        self.direct(|directive| directive.duty = Duty::Release);
    }
}

struct Partition<M: StateMachine> {
    context: Arc<Context<M>>,
    directives: Directives<M::Operation>,
    lifecycle: Lifecycle,
    status: Arc<Published<M>>,
    /// The replica, unless it is being restored or a tenure has it.
    standby: Option<Standby<M>>,
}

impl<M: StateMachine> Partition<M> {
    async fn run(mut self) {
        loop {
            let is_assigned = self.directives.read(Directive::is_to_lead);
            let is_barred = self.status.update(|status| {
                if is_assigned && status.barred.is_none() {
                    status.waiting.commit_due(Instant::now());
                } else {
                    status.waiting = Waiting::default();
                    status.backlog = Backlog::default();
                }
                status.barred.is_some()
            });
            let Some(command) =
                self.directives.read(|directive| self.lifecycle.next(directive, is_barred, Instant::now()))
            else {
                break;
            };
            let result = AssertUnwindSafe(self.execute(command)).catch_unwind().await;
            match result.unwrap_or_else(|panic| Err(self.on_panic(&*panic))) {
                Err(dropped) => self.on_dropped(dropped).await,
                Ok(()) if self.standby.is_some() => self.lifecycle.on(Event::Following, Instant::now()),
                Ok(()) => {}
            }
            self.context.scheduler.yield_now().await;
        }
        self.standby = None;
        self.status.withdraw();
        self.report(PartitionEvent::Ended);
    }

    fn report(&self, event: PartitionEvent) {
        (self.context.report)(self.status.partition, event);
    }

    async fn execute(&mut self, command: Command) -> Result<(), Dropped> {
        match (command, self.standby.take()) {
            (Command::Restore { is_distrusted }, _) => {
                let wanted = || self.directives.read(Directive::keeps_replica);
                if let Some(owned) = self.context.restore(&self.status, is_distrusted, wanted).await {
                    self.standby = Some(Standby::start(owned, &self.context, &self.status).await?);
                }
            }
            (Command::Wait(time), None) => _ = task::timeout(time.unwrap_or(IDLE_MAX), self.directives.changed()).await,
            (Command::Wait(time), Some(mut standby)) => {
                let idle = self.context.scheduler.until_tick(IDLE_MAX);
                standby.follow(time.map_or(idle, |time| time.min(idle)), &mut self.directives).await?;
                self.standby = Some(standby);
            }
            (Command::Lead { order, is_renewed }, Some(standby)) => {
                let context = self.context.clone();
                let status = self.status.clone();
                let directives = self.directives.clone();
                let tenure = Tenure { partition: status.partition, order, is_renewed, context, status, directives };
                let (end, standby) = tenure.run(standby).await;
                self.end_tenure(end, standby.is_ok());
                self.standby = Some(standby?);
            }
            (Command::Lead { .. }, None) => unreachable!("only a partition that follows leads"),
        }
        Ok(())
    }

    /// The state is lost with the command that had it. A tenure fails, so that another node takes over.
    fn on_panic(&mut self, panic: &(dyn std::any::Any + Send)) -> Dropped {
        let error = format!("internal error: {}; the replica is rebuilt", services::panic_message(panic));
        tracing::error!(partition = %self.status.partition, error, "replica failed");
        self.status.fail(Role::Restoring, Problem::TenureFailed.report(&error));
        self.end_tenure(TenureEnd::Failed(error), false);
        Dropped::Rebuild { distrust: false, was_in_sync: false }
    }

    async fn on_dropped(&mut self, dropped: Dropped) {
        self.lifecycle.on(Event::Dropped(dropped), Instant::now());
        let Dropped::Rebuild { distrust, .. } = dropped else { return };
        self.report(PartitionEvent::Rebuilding(self.lifecycle.rebuild_backoff));
        let context = &self.context;
        let partition = self.status.partition;
        let set_aside = || context.checkpoint_directory(partition).map(|directory| directory.set_all_aside());
        if distrust && let Err(error) = context.scheduler.block(set_aside).await {
            tracing::error!(%partition, %error, "checkpoints cannot be set aside");
        }
    }

    /// Does nothing unless a tenure was running.
    fn end_tenure(&mut self, end: TenureEnd, has_replica: bool) {
        let partition = self.status.partition;
        let now = Instant::now();
        let Some((epoch, had_lasted)) = self.lifecycle.tenure(now) else { return };
        self.lifecycle.on(Event::TenureEnded(&end), now);
        self.context.scheduler.pacer().end_tenure(partition);
        tracing::info!(event_id = %EventId(partition, epoch), %partition, %epoch, ?end, "tenure over");
        let is_assigned =
            self.directives.read(|directive| matches!(&directive.duty, Duty::Lead(order) if order.epoch == epoch));
        self.status.update(|status| match &end {
            TenureEnd::Interrupted(reason) | TenureEnd::TimedOut(reason) => status.failure = Some(reason.clone()),
            // A dropped replica has a more precise problem.
            TenureEnd::Failed(error) if has_replica => status.failure = Some(error.clone()),
            TenureEnd::Fenced { reason, timed_out: false } if is_assigned => {
                status.failure = Some(format!("kafka refused the active's writer: {reason}"));
            }
            TenureEnd::Barred(bar) => status.barred = Some(bar.clone()),
            _ => {}
        });
        self.report(PartitionEvent::TenureEnded { epoch, end, had_lasted });
    }
}
