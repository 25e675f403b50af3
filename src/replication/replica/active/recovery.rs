//! How an active notices and repairs what Kafka has lost.
//!
//! Only a promotion repairs, right after its fence. A running active that finds damage ends with [`TenureEnd::Interrupted`], and its node
//! promotes it again in the same epoch.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use hotspare_kafka::{Chunk, Event, LogError, Topic, Writer};
use hotspare_machine::changelog::Origin;
use hotspare_machine::state_machine::{MachineSettings, StateMachine};
use hotspare_os::task;
use hotspare_types::{IncidentKind, Offset, Problem};

use self::plan::{Losses, Repair, plan};
use super::{ActiveLoop, Tenure, TenureEnd};
use crate::audit::{Auditor, Damage, Expectation, published};
use crate::checkpointer::OwnedReplica;
use crate::last_commit::highest_epoch;
use crate::machine::Replica;
use crate::publisher::{Finding, IdentifyOutput, Recovery};
use crate::reseed::{Limits, RewriteError, reseed};
use crate::status::PromotionBar;
use crate::status::offset_watch::CHECK_INTERVAL;

mod plan;

/// The pause between requests while Kafka is unavailable.
const PROBE_EVERY: Duration = Duration::from_millis(100);
/// A busy broker is asked less often for late markers.
const PROBES_PER_PATIENCE: u32 = 12;

/// The offsets of a read that came with the fence, and its result.
pub(super) type EarlyRead = (Vec<(Topic, Offset)>, Vec<Chunk>);

#[derive(Default)]
struct Inspection {
    losses: Losses,
    /// What the other topics have lost.
    findings: Vec<Finding>,
    /// The id of the changelog topic.
    topic_id: String,
}

/// Ends the tenure unless Kafka has kept the last commit. `slowdown` is how much the broker's load currently stretches commits.
/// Returns how long it has waited for markers.
pub(super) async fn check(
    auditor: Auditor<'_>,
    expected: &Expectation,
    patience: Duration,
) -> Result<Duration, TenureEnd> {
    // Check more than once, because the coordinator writes the markers after it responds. A busy one takes seconds.
    let mut waited = Duration::ZERO;
    loop {
        let damage = match auditor.find_damage(expected).await {
            Ok(None) => return Ok(waited),
            Ok(Some(Damage::Certain(damage))) => return Err(TenureEnd::Interrupted(damage)),
            Ok(Some(Damage::Suspected(damage))) => damage,
            Err(error) => error.to_string(),
        };
        let pause = (PROBE_EVERY + waited).max(patience / PROBES_PER_PATIENCE).min(CHECK_INTERVAL);
        waited += pause;
        if waited > PROBE_EVERY + patience {
            return Err(TenureEnd::Interrupted(damage));
        }
        task::sleep(pause).await;
    }
}

impl<M: StateMachine> Tenure<M> {
    /// Checks after the fence that Kafka has kept the last commit. Reseeds the changelog if it lacks the state, and plans the
    /// repair of the other topics.
    pub(super) async fn recover(
        &self,
        owned: &mut OwnedReplica<M>,
        mut fallback: Option<Box<Replica<M>>>,
        writer: &mut dyn Writer,
        mut early: Option<EarlyRead>,
    ) -> Result<(), TenureEnd> {
        loop {
            let replay_from = fallback.as_ref().map(|older| older.next_input().unwrap_or_default());
            let inspected = self.inspect(owned, replay_from, writer, early.take()).await;
            let Inspection { losses, findings, topic_id } =
                inspected.map_err(|error| TenureEnd::Interrupted(error.to_string()))?;
            match (plan(losses, self.epoch()), fallback.take()) {
                (Some(Repair::Bar), _) => return Err(TenureEnd::Barred(changelog_lost())),
                (Some(Repair::Reread), _) => {
                    owned.replica.is_detached = true;
                    return Err(TenureEnd::Interrupted(
                        "the changelog does not end with this replica's commit".to_owned(),
                    ));
                }
                (Some(Repair::NewEpoch), _) => return Err(TenureEnd::Overtaken(losses.epoch_seen)),
                (Some(Repair::FallBack), Some(older)) => {
                    let owned = &mut *owned;
                    self.context.scheduler.block(move || self.fall_back(owned, older, &topic_id)).await;
                    continue;
                }
                (Some(Repair::Reseed | Repair::FallBack), _) => {
                    self.status.update(|status| status.reseeding = true);
                    let result = self.context.scheduler.block(move || self.reseed(owned, writer, &topic_id)).await;
                    self.status.update(|status| status.end_reseeding());
                    result.map_err(|error| TenureEnd::Failed(format!("the changelog was not reseeded: {error}")))?;
                }
                (None, _) => {}
            }
            findings.into_iter().for_each(|(kind, detail)| self.status.report_incident(kind, detail));
            return Ok(());
        }
    }

    /// Reads the last commit back. Stops at the first fact that makes the later ones irrelevant.
    async fn inspect(
        &self,
        OwnedReplica { replica, checkpoints }: &mut OwnedReplica<M>,
        replay_from: Option<Offset>,
        writer: &mut dyn Writer,
        early: Option<EarlyRead>,
    ) -> Result<Inspection, LogError> {
        let mut found = Inspection::default();
        let losses = &mut found.losses;
        losses.has_lost_all = replica.progress().is_none() && (self.order.had_state || checkpoints.had_state());
        if losses.has_lost_all {
            return Ok(found);
        }
        let receipts = replica.origin().map(|origin| origin.receipts.clone()).unwrap_or_default();
        let has_urgent_topic = replica.needs_urgent_topic();
        if has_urgent_topic {
            // The fence lacks the topic if the commit that added it came with the catch-up.
            writer.add_urgent_topic().await?;
        }
        replica.publisher.start(receipts, writer, has_urgent_topic);
        let expected = replica.expectation();
        let is_detached = replica.is_detached;
        let auditor = Auditor { log: &*self.context.log, partition: self.partition, writer };
        let mut chunks = match early {
            Some((offsets, chunks)) if offsets == expected.offsets() => chunks,
            _ => self.context.log.read_back(self.partition, &expected.offsets()).await?,
        };
        let changelog = chunks.pop().unwrap_or_default();
        found.topic_id.clone_from(&changelog.topic_id);
        losses.lacks_state = is_detached || expected.is_trimmed(&changelog);
        losses.ends_elsewhere = !is_detached && !auditor.has_last_commit(&expected, changelog).await?;
        if losses.ends_elsewhere {
            return Ok(found);
        }
        let settings = Arc::clone(replica.settings());
        let identify: IdentifyOutput = Arc::new(move |message| settings.identify(published(message)));
        let recovery =
            Recovery { auditor, is_detached, identify, clock: replica.state().clock(), findings: Vec::new() };
        found.findings = replica.publisher.recover(recovery, chunks).await?;
        let has_lost_outputs = found.findings.iter().any(|(kind, _)| *kind == IncidentKind::OutputsLost);
        losses.can_replay_outputs = has_lost_outputs && self.can_replay(replica, replay_from).await?;
        losses.epoch_seen = replica.epoch_seen();
        Ok(found)
    }

    /// Whether the input still holds all records between the fallback's offset and the replica, and the published
    /// topics are readable for deduplication.
    async fn can_replay(&self, newer: &mut Replica<M>, from: Option<Offset>) -> Result<bool, LogError> {
        let Some(from) = from else { return Ok(false) };
        let to = newer.next_input().unwrap_or_default();
        let (start, end) = self.context.log.range(Topic::Input, self.partition).await?;
        if from < start || to > end || newer.publisher.readable_topics().count() < newer.publisher.receipts().count() {
            return Ok(false);
        }
        // Check the leader epoch too, because the input may have been truncated and have grown again.
        let mut input = self.context.log.partition_reader(Topic::Input, self.partition, "replay")?;
        input.resume(self.partition, to, newer.origin().and_then(|origin| origin.input_leader_epoch))?;
        let mut is_intact = None;
        let mut sink = |event: Event<'_>| _ = is_intact.get_or_insert(!matches!(event, Event::Error(..)));
        input.recv(self.context.options.promote_timeout, &AtomicBool::new(false), &mut sink).await;
        is_intact.ok_or_else(|| LogError::unavailable(format!("the input returns nothing at offset {to}")))
    }

    /// Continues with the changelog's older state, so that replaying the input computes the lost outputs again. Blocks.
    fn fall_back(
        &self,
        OwnedReplica { replica, checkpoints }: &mut OwnedReplica<M>,
        older: Box<Replica<M>>,
        topic_id: &str,
    ) {
        checkpoints.save_aside(replica);
        checkpoints.changelog_changed(topic_id);
        let from = older.next_input().unwrap_or_default();
        let detail = format!("Kafka lost commits with their outputs; the input is replayed from offset {from}");
        self.status.report_incident(IncidentKind::OutputsRewritten, detail);
        let newer = std::mem::replace(replica, older);
        replica.replace(*newer);
    }

    /// Blocks.
    fn reseed(
        &self,
        OwnedReplica { replica, checkpoints }: &mut OwnedReplica<M>,
        writer: &mut dyn Writer,
        topic_id: &str,
    ) -> Result<(), RewriteError> {
        checkpoints.save_aside(replica);
        let origin = Origin {
            node: self.context.node_name.clone(),
            ..replica.origin().map(Arc::as_ref).cloned().unwrap_or_default()
        };
        let limits =
            Limits { entries: self.context.options.reseed_entries_max, bytes: self.context.options.commit_bytes_max };
        let done = reseed(&*self.context.log, writer, replica.state(), self.epoch(), origin, limits)?;
        let commit = replica.progress().map_or(0, |progress| progress.commit);
        if done.records > 0 || done.found_commit != commit {
            let damage = match done.found_commit {
                0 => "had no commit".to_owned(),
                found if found < commit => format!("ended at commit {found}"),
                _ => "lacked entries".to_owned(),
            };
            let detail = format!(
                "the changelog {damage}; the state of commit {commit} was rewritten in {} records",
                done.records
            );
            self.status.report_incident(IncidentKind::ChangelogReseeded, detail);
        }
        replica.reseeded(done);
        checkpoints.changelog_changed(topic_id);
        Ok(())
    }

    /// Waits until all topics are available again. This replica thus stays the active through a Kafka outage, because only it has
    /// copies of the recent outputs that Kafka may have lost.
    pub(super) async fn await_kafka(&self, reason: String, has_urgent_topic: bool) -> TenureEnd {
        let partition = self.partition;
        tracing::warn!(%partition, epoch = %self.epoch(), reason, "interrupted, reading back when kafka is available");
        self.status.update(|status| {
            status.set_in_kafka_call(true);
            status.problem = Some(Problem::KafkaError.report(&reason));
            status.waiting.commit_due(Instant::now());
        });
        let end = loop {
            if self.ending().is_some() {
                break TenureEnd::Stopped;
            }
            let highest = async {
                for topic in Topic::written(has_urgent_topic).iter().filter(|topic| **topic != Topic::Changelog) {
                    self.context.log.range(*topic, partition).await?;
                }
                highest_epoch::<M::Counters>(&*self.context.log, partition).await
            };
            match highest.await {
                Ok(epoch) if epoch > self.epoch() => break TenureEnd::Fenced { reason, timed_out: false },
                Ok(_) => break TenureEnd::Interrupted(reason),
                Err(error) => {
                    self.status.update(|status| status.problem = Some(Problem::KafkaError.report(error.to_string())))
                }
            }
            task::sleep(PROBE_EVERY).await;
        };
        self.status.update(|status| status.set_in_kafka_call(false));
        end
    }
}

fn changelog_lost() -> PromotionBar {
    let why = "the changelog is empty, but this partition had state: its open windows would be lost. Repair: hotspare state reseed \
               writes a checkpoint to the changelog, hotspare state import FOLDER writes a backup; hotspare state discard --from end \
               starts empty";
    PromotionBar { why: why.to_owned(), code: Problem::ChangelogLost, origin: None, next_input: None }
}

impl<M: StateMachine> ActiveLoop<M> {
    /// Publishes the input lag that the last lookup has found. Reads the last commit back if that lookup found an unexpected offset.
    pub(super) async fn check_offsets(&mut self) -> Result<(), TenureEnd> {
        let found = std::mem::take(&mut self.tenure.status.watched.lock().found);
        let next = self.next_input;
        if !self.owned.replica.settings().is_retired()
            && let Some((stable, end)) = found.input_ends
        {
            self.tenure.status.update(|status| {
                status.input_lag_records = Some((end.0 - next.0).max(0));
                // Records in a producer's open transaction cannot be read, so they do not wait.
                status.waiting.set_unread(stable > next, Instant::now());
            });
        }
        if !found.is_suspicious {
            return Ok(());
        }
        self.await_commit().await?;
        let Tenure { context, status, .. } = &self.tenure;
        let Some(writer) = self.writer.as_deref() else {
            return Ok(());
        };
        let auditor = Auditor { log: &*context.log, partition: status.partition, writer };
        status.update(|status| status.set_in_kafka_call(true));
        let patience = context.scheduler.pacer().marker_patience();
        let expected = self.owned.replica.expectation();
        let result = check(auditor, &expected, patience).await;
        if let Some(waited) = result.as_ref().copied().ok().filter(|waited| !waited.is_zero()) {
            // The lookup only expects the markers of commits before its previous round.
            context.scheduler.pacer().record_late_markers(CHECK_INTERVAL + waited);
            // Otherwise this active would look fast, and one that waits for its markers within a commit would look stalled.
            status.update(|status| status.activity.waited.record(Instant::now(), CHECK_INTERVAL + waited));
        }
        status.update(|status| status.set_in_kafka_call(false));
        result.map(drop)
    }

    /// Resumes the input at the offset from which it has lost records. The readings that were already consumed stay in the state.
    pub(super) async fn resume_truncated_input(&mut self, offset: Offset) -> Result<(), TenureEnd> {
        self.commit(true).await?;
        let consumed = self.next_input;
        self.seek(offset.min(consumed))?;
        self.replica().tenure_origin.begun_anew_at = self.replica().next_commit();
        self.commit(true).await?;
        let detail = format!(
            "the input lost its records from offset {offset} on, and had been read up to {consumed}. Those readings stay counted; \
             reading resumes at offset {offset}. Lost records that had not been read are missing from their windows"
        );
        self.tenure.status.report_incident(IncidentKind::InputTruncated, detail);
        Ok(())
    }
}
