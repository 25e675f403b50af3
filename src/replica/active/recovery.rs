//! How an active notices and repairs what Kafka has lost.
//!
//! Only a promotion repairs, right after its fence. A running active that finds damage ends with [`TenureEnd::Interrupted`], and its node
//! promotes it again in the same epoch.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use hotspare_kafka::{Chunk, Event, LogError, Topic, Writer};
use hotspare_system::thread;
use hotspare_types::changelog::Origin;
use hotspare_types::state_machine::{MachineSettings, StateMachine};
use hotspare_types::{IncidentKind, Offset, Problem, Role};

use super::{ActiveLoop, Tenure, TenureEnd};
use crate::audit::{Auditor, Expectation};
use crate::last_commit::highest_epoch;
use crate::machine::Replica;
use crate::offset_watch::{CheckRequest, Watched};
use crate::publisher::IdentifyOutput;
use crate::reseed::{Limits, RewriteError, reseed};
use crate::standby::OwnedReplica;
use crate::status::PromotionBar;

/// The pause between requests while Kafka is unavailable.
const PROBE_EVERY: Duration = Duration::from_millis(100);
/// A transaction marker may be this many times the pacer's slowdown late.
const MARKER_DELAY_FACTOR: u32 = 6;

/// An active's side of the periodic check of topic offsets.
#[derive(Default)]
pub(super) struct EndWatch {
    /// The end offset of each topic after the writer's last commit.
    pub(super) ends: Vec<(Topic, Offset)>,
    /// The end offsets at the previous check. Their transaction markers have had time to arrive since.
    earlier: Vec<(Topic, Offset)>,
    pub(super) shared: Arc<Watched>,
}

/// The offsets of a read that came with the fence, and its result.
pub(super) type EarlyRead = (Vec<(Topic, Offset)>, Vec<Chunk>);

/// Ends the tenure unless Kafka has kept the last commit. `slowdown` is how much the broker's load currently stretches commits.
pub(super) fn check(auditor: Auditor<'_>, expected: &Expectation, slowdown: Duration) -> Result<(), TenureEnd> {
    // Check more than once, because the coordinator writes the markers after it responds. A busy one takes seconds.
    let (mut pause, mut patience) = (PROBE_EVERY, PROBE_EVERY + MARKER_DELAY_FACTOR * slowdown);
    loop {
        let Some(damage) = auditor.find_damage(expected).unwrap_or_else(|error| Some(error.to_string())) else {
            return Ok(());
        };
        patience = patience.checked_sub(pause).ok_or(TenureEnd::Interrupted(damage))?;
        thread::sleep(pause);
        pause *= 2;
    }
}

impl<M: StateMachine> Tenure<M> {
    /// Checks after the fence that Kafka has kept the last commit. Reseeds the changelog if it lacks the state, and plans the
    /// repair of the output and dead-letter topics.
    pub(super) fn recover(
        &self,
        owned: &mut OwnedReplica<M>,
        writer: &mut dyn Writer,
        early: Option<EarlyRead>,
    ) -> Result<(), TenureEnd> {
        let (replica, checkpoints) = &mut *owned;
        if replica.progress().is_none() && (self.had_state || checkpoints.had_state()) {
            let why = "the changelog is empty, but this partition had state: its open windows would be lost. Repair: hotspare state \
                       reseed writes a checkpoint to the changelog, hotspare state import FOLDER writes a backup; \
                       hotspare state discard --from end starts empty";
            return Err(TenureEnd::Barred(PromotionBar {
                why: why.to_owned(),
                code: Problem::ChangelogLost,
                origin: None,
                next_input: None,
            }));
        }
        let interrupted = |error: LogError| TenureEnd::Interrupted(error.to_string());
        let receipts = replica.origin().map(|origin| origin.receipts.clone()).unwrap_or_default();
        replica.publisher.start(receipts, writer);
        let expected = replica.expectation();
        let auditor = Auditor { log: &*self.log, partition: self.partition, writer };
        let mut chunks = match early {
            Some((offsets, chunks)) if offsets == expected.offsets() => chunks,
            _ => self.log.read_back(self.partition, &expected.offsets()).map_err(interrupted)?,
        };
        let changelog = chunks.pop().unwrap_or_default();
        let (is_trimmed, topic_id) = (expected.is_trimmed(&changelog), changelog.topic_id.clone());
        if !replica.is_detached() && !auditor.has_last_commit(&expected, changelog).map_err(interrupted)? {
            // Return the replica to the standby thread, which rereads the changelog to see whether it holds a newer state.
            replica.detach();
            return Err(TenureEnd::Interrupted("the changelog does not end with this replica's commit".to_owned()));
        }
        let (is_detached, settings) = (replica.is_detached(), Arc::clone(replica.settings()));
        let identify: IdentifyOutput = Arc::new(move |value| settings.identify_output(value));
        let findings = replica.publisher.recover(auditor, chunks, is_detached, &identify).map_err(interrupted)?;
        if let Some(older) = replica.take_fallback()
            && findings.iter().any(|(kind, _)| *kind == IncidentKind::OutputsLost)
            && self.can_replay(&older, replica).map_err(interrupted)?
        {
            // Fall back to the changelog's older state, and replay the input to recompute the lost outputs. This needs a new
            // epoch, or standbys would keep their newer states.
            if replica.epoch_seen() >= self.epoch {
                return Err(TenureEnd::Overtaken(replica.epoch_seen()));
            }
            checkpoints.save_aside(replica);
            checkpoints.changelog_changed(&topic_id);
            let from = older.next_input().unwrap_or_default();
            let detail = format!("Kafka lost commits with their outputs; the input is replayed from offset {from}");
            self.statuses.report_incident(self.partition, IncidentKind::OutputsRewritten, detail);
            let newer = std::mem::replace(replica, older);
            replica.replace(*newer);
            return self.recover(owned, writer, None);
        }
        if is_trimmed || is_detached {
            self.statuses.update(self.partition, |status| (status.role, status.reseeding) = (Role::Promoting, true));
            let result = self.reseed(owned, writer, &topic_id);
            self.statuses.update(self.partition, |status| status.reseeding = false);
            result.map_err(|error| TenureEnd::Failed(format!("the changelog was not reseeded: {error}")))?;
        }
        findings.into_iter().for_each(|(kind, detail)| self.statuses.report_incident(self.partition, kind, detail));
        Ok(())
    }

    /// Whether the input still holds all records between two states, and the output and dead-letter topics are readable for
    /// deduplication.
    fn can_replay(&self, older: &Replica<M>, newer: &Replica<M>) -> Result<bool, LogError> {
        let (from, to) = (older.next_input().unwrap_or_default(), newer.next_input().unwrap_or_default());
        let (start, end) = self.log.bounds(Topic::Input, self.partition)?;
        if from < start || to > end || newer.publisher.readable_topics().count() < newer.publisher.receipts().count() {
            return Ok(false);
        }
        // Check the leader epoch too, because the input may have been truncated and have grown again.
        let mut input = self.log.reader(Topic::Input, "replay")?;
        input.resume(self.partition, to, newer.origin().and_then(|origin| origin.input_leader_epoch))?;
        let mut is_intact = None;
        input.poll(self.rules.promote_timeout, &mut |event| {
            is_intact.get_or_insert(!matches!(event, Event::Error(..)));
        });
        is_intact.ok_or_else(|| LogError::Unavailable(format!("the input returns nothing at offset {to}")))
    }

    fn reseed(
        &self,
        (replica, checkpoints): &mut OwnedReplica<M>,
        writer: &mut dyn Writer,
        topic_id: &str,
    ) -> Result<(), RewriteError> {
        checkpoints.save_aside(replica);
        let origin =
            Origin { node: self.writer.node.clone(), ..replica.origin().map(Arc::as_ref).cloned().unwrap_or_default() };
        let limits = Limits { entries: self.rules.reseed_entries_max, bytes: self.rules.commit_bytes_max };
        let done = reseed(&*self.log, writer, replica.state(), self.epoch, origin, limits)?;
        let commit = replica.progress().map_or(0, |progress| progress.commit);
        if done.records > 0 || done.found_commit != commit {
            let damage = match done.found_commit {
                0 => "had no commit".to_owned(),
                found if found < commit => format!("ended at commit {found}"),
                _ => "lacked entries".to_owned(),
            };
            let detail = format!(
                "the changelog {damage}; the state of commit {commit} was written again in {} records",
                done.records
            );
            self.statuses.report_incident(self.partition, IncidentKind::ChangelogReseeded, detail);
        }
        replica.reseeded(done);
        checkpoints.changelog_changed(topic_id);
        Ok(())
    }

    /// Waits until all topics are available again. This replica thus stays the active through a Kafka outage, because only it has
    /// copies of the recent outputs that Kafka may have lost.
    pub(super) fn await_kafka(&self, reason: String) -> TenureEnd {
        let partition = self.partition;
        tracing::warn!(%partition, epoch = %self.epoch, reason, "interrupted, reading back when kafka is available");
        self.statuses.update(partition, |status| {
            (status.in_kafka_call, status.problem) = (true, Some(Problem::KafkaError.report(&reason)));
            status.waiting_since.get_or_insert_with(Instant::now);
        });
        let end = loop {
            if self.control.ending() {
                break TenureEnd::Stopped;
            }
            let available = [Topic::Output, Topic::DeadLetters]
                .into_iter()
                .try_for_each(|it| self.log.bounds(it, partition).map(drop));
            match available.and_then(|()| highest_epoch::<M::Counters>(&*self.log, partition)) {
                Ok(epoch) if epoch > self.epoch => break TenureEnd::Fenced { reason, timed_out: false },
                Ok(_) => break TenureEnd::Interrupted(reason),
                Err(error) => self
                    .statuses
                    .update(partition, |status| status.problem = Some(Problem::KafkaError.report(error.to_string()))),
            }
            thread::sleep(PROBE_EVERY);
        };
        self.statuses.update(partition, |status| (status.in_kafka_call, status.looped_at) = (false, Instant::now()));
        end
    }
}

impl<M: StateMachine> ActiveLoop<M> {
    /// Requests a check of whether the topics' offset ranges still cover what the writer has committed.
    pub(super) fn watch_ends(&mut self) {
        let expected = self.owned.0.expectation();
        let request = CheckRequest {
            watched: Arc::downgrade(&self.watch.shared),
            ends: std::mem::replace(&mut self.watch.earlier, self.watch.ends.clone()),
            changelog_start: expected.progress.and(Some(expected.changelog_start)),
        };
        let Some(check) = self.tenure.statuses.offset_watch().add(self.tenure.partition, request) else { return };
        let (log, statuses) = (Arc::clone(&self.tenure.log), self.tenure.statuses.clone());
        thread::spawn(move || {
            check.run(&*log, |partition, lag| {
                statuses.update(partition, |status| {
                    status.input_lag_records = Some(lag.records);
                    status.waiting_since = status.waiting_since.or_else(|| lag.is_waiting.then(Instant::now));
                });
            });
        });
    }

    /// Reads the last commit back from Kafka if the check of `watch_ends` found an unexpected offset.
    pub(super) fn check_if_suspicious(&mut self) -> Result<(), TenureEnd> {
        if !self.watch.shared.is_suspicious.swap(false, Ordering::Relaxed) {
            return Ok(());
        }
        self.await_commit()?;
        let (Tenure { log, partition, statuses, .. }, Some(writer)) = (&self.tenure, &self.writer) else {
            return Ok(());
        };
        let (auditor, expected) =
            (Auditor { log: &**log, partition: *partition, writer: &**writer }, self.owned.0.expectation());
        statuses.update(*partition, |status| status.in_kafka_call = true);
        let slowdown = statuses.pacer().slowdown();
        let result = check(auditor, &expected, slowdown);
        statuses.update(*partition, |status| (status.in_kafka_call, status.looped_at) = (false, Instant::now()));
        result
    }

    /// Resumes the input at the offset from which it has lost records. The readings that were already consumed stay in the state.
    pub(super) fn resume_truncated_input(&mut self, offset: Offset) -> Result<(), TenureEnd> {
        self.commit(true)?;
        let (partition, consumed) = (self.tenure.partition, self.next_input);
        self.seek(offset.min(consumed))?;
        self.replica().restart_input();
        self.commit(true)?;
        let detail = format!(
            "the input lost its records from offset {offset} on, and had been read up to {consumed}. Those readings stay counted; \
             reading resumes at offset {offset}. Lost records that had not been read are missing from their windows"
        );
        self.tenure.statuses.report_incident(partition, IncidentKind::InputTruncated, detail);
        Ok(())
    }
}
