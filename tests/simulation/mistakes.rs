//! Well-known bugs, injected between a node and its topics. The simulation must detect each of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hotspare_kafka::{
    BrokerTime, Chunk, CommitError, CommitResult, Event, FenceResult, FetchStatus, Log, LogEntry, LogError,
    LogIdentity, Message, OffsetSpec, OwnedRecord, ProbeRound, ProbeTarget, Reader, Refusal, Replication, Sink, Topic,
    Topics, Writer,
};
use hotspare_types::{Offset, PartitionId};

/// The first key byte of a series entry in the changelog.
const SERIES: u8 = 2;

/// An injected bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Mistake {
    /// The state is committed in one transaction, the outputs in one after it.
    StateBeforeOutputs,
    /// The outputs are committed in one transaction, the state in one after it.
    OutputsBeforeState,
    /// Input offsets are counted instead of read, though control records take offsets too.
    OffsetsCounted,
    /// A reader that times out is assumed to be caught up.
    CaughtUpByTimeout,
    /// Writers of other nodes are not fenced.
    NoFencing,
    /// A promotion does not wait until the changelog is applied to its end.
    NotCaughtUp,
    /// The watermark of a series is not written to the changelog.
    WatermarkNotReplicated,
    /// Every second update of an entry is dropped.
    EntriesLeftOut,
    /// Uncommitted input is not rolled back when a tenure ends.
    UndoForgotten,
    /// A batch that Kafka rejected is not rolled back when a tenure ends.
    RefusedKept,
    /// The planner ignores pauses.
    PauseForgotten,
    /// The active checkpoints state that is not committed yet.
    CheckpointBeforeCommit,
    /// The end of the input that the last fetch found is assumed to be the end still.
    SilenceAssumed,
    /// A high watermark that stands still is taken for silence.
    LogEndIgnored,
    /// A partition that waits for a follower is assumed to block no other partition of its broker.
    BlocksOnlyItself,
    /// Fetches of the input that get no response are not noticed: not by the reader, a probe or an offset lookup.
    OutageUnnoticed,
    /// The timestamps that producers set are taken for the broker's.
    DeviceClocksTrusted,
    /// A writer keeps its epoch after an unanswered request.
    EpochKept,
    /// An active that waits for Kafka is not replaced.
    StallIgnored,
    /// An idle disk is assumed to work.
    DiskNotProbed,
    /// The backoff for false failovers also delays the failover after a proven death.
    ProofIgnored,
    /// Each report of a lasting standstill adds its whole duration.
    DowntimeCountedTwice,
    /// Only promotions are recorded as downtime.
    StandstillUnrecorded,
    /// A partition whose active is not heard is never taken to have stopped.
    WitnessIgnored,
}

impl Mistake {
    /// A seed whose faults reveal the mistake. The search tries it first, which usually saves the others.
    pub fn likely_seed(self) -> Option<u64> {
        match self {
            Self::NoFencing | Self::SilenceAssumed => Some(4),
            Self::ProofIgnored => Some(6),
            Self::DiskNotProbed => Some(1),
            Self::DowntimeCountedTwice | Self::StandstillUnrecorded => Some(3),
            Self::StallIgnored => Some(9),
            Self::StateBeforeOutputs | Self::DeviceClocksTrusted => Some(8),
            Self::NotCaughtUp | Self::RefusedKept => Some(11),
            Self::OutageUnnoticed => Some(26),
            Self::PauseForgotten => Some(32),
            Self::LogEndIgnored => Some(44),
            Self::BlocksOnlyItself => Some(80),
            _ => None,
        }
    }

    /// The scenario that reveals the mistake, unless a storm does.
    pub fn scenario(self) -> Option<&'static str> {
        match self {
            Self::StallIgnored | Self::DiskNotProbed | Self::ProofIgnored => Some("availability"),
            Self::WitnessIgnored => Some("no-failover"),
            _ => None,
        }
    }

    /// Enables the bug's failpoint, if it has one.
    pub fn arm(self) {
        let point = match self {
            Self::UndoForgotten => "stand_by_without_undo",
            Self::RefusedKept => "stand_by_without_taking_back",
            Self::PauseForgotten => "pause_forgotten",
            Self::CheckpointBeforeCommit => "checkpoint_before_commit",
            Self::StallIgnored => "stall_ignored",
            Self::DiskNotProbed => "disk_not_probed",
            Self::ProofIgnored => "proof_ignored",
            Self::DowntimeCountedTwice => "downtime_counted_twice",
            Self::StandstillUnrecorded => "standstill_unrecorded",
            Self::WitnessIgnored => "witness_ignored",
            _ => return,
        };
        fail::cfg(point, "return").expect("a valid action");
    }
}

/// A wrapper around the topics that injects a bug.
pub struct Mistaken {
    pub log: Arc<dyn Log>,
    pub mistake: Mistake,
}

#[async_trait]
impl Topics for Mistaken {
    fn reader(&self, topic: Topic, name: &str) -> Result<Box<dyn Reader>, LogError> {
        let reader = self.log.reader(topic, name)?;
        Ok(match self.mistake {
            Mistake::CaughtUpByTimeout if topic == Topic::Changelog => Careless::wrap(reader, self.mistake),
            _ => reader,
        })
    }

    fn inputs(&self) -> &hotspare_kafka::InputMap {
        self.log.inputs()
    }

    fn input_topic_reader(&self, topic: &str, name: &str) -> Result<Box<dyn Reader>, LogError> {
        self.log.input_topic_reader(topic, name)
    }

    async fn range(&self, topic: Topic, partition: PartitionId) -> Result<(Offset, Offset), LogError> {
        self.log.range(topic, partition).await
    }

    fn offset_for_time(&self, topic: Topic, partition: PartitionId, time_ms: i64) -> Result<Offset, LogError> {
        self.log.offset_for_time(topic, partition, time_ms)
    }

    fn partitions(&self, topic: Topic) -> Result<Option<u32>, LogError> {
        self.log.partitions(topic)
    }
}

#[async_trait]
impl Log for Mistaken {
    async fn input_reader(&self, partition: PartitionId) -> Result<Box<dyn Reader>, LogError> {
        let reader = self.log.input_reader(partition).await?;
        Ok(if self.mistake == Mistake::CaughtUpByTimeout { reader } else { Careless::wrap(reader, self.mistake) })
    }

    async fn fence_topics(&self, partition: PartitionId, has_alarms: bool) -> Result<FenceResult, LogError> {
        let fenced = self.log.fence_topics(partition, has_alarms).await?;
        let changelog_end = if self.mistake == Mistake::NotCaughtUp { Offset(0) } else { fenced.changelog_end };
        let writer = Box::new(Sloppy { writer: fenced.writer, mistake: self.mistake, written: BTreeMap::new() });
        Ok(FenceResult { writer, changelog_end })
    }

    fn list_topics(&self, names: Option<&[&str]>) -> Result<BTreeMap<String, u32>, LogError> {
        self.log.list_topics(names)
    }

    async fn offsets(&self, partitions: &[(Topic, PartitionId)], spec: OffsetSpec) -> Vec<Result<Offset, LogError>> {
        if spec == OffsetSpec::LogEnd && matches!(self.mistake, Mistake::SilenceAssumed | Mistake::LogEndIgnored) {
            return vec![Ok(Offset(0)); partitions.len()];
        }
        let mut offsets = self.log.offsets(partitions, spec).await;
        for ((topic, _), offset) in partitions.iter().zip(&mut offsets) {
            if matches!((self.mistake, topic, spec), (Mistake::OutageUnnoticed, Topic::Input, OffsetSpec::Stable)) {
                *offset = Ok(Offset(0));
            }
        }
        offsets
    }

    fn input_replication(&self) -> BTreeMap<PartitionId, Replication> {
        let mut found = self.log.input_replication();
        if self.mistake == Mistake::BlocksOnlyItself {
            found.values_mut().for_each(|replication| replication.has_followers = false);
        }
        found
    }

    async fn prepare(&self, partition: PartitionId) -> Result<(), LogError> {
        self.log.prepare(partition).await
    }

    async fn read_back(&self, partition: PartitionId, from: &[(Topic, Offset)]) -> Result<Vec<Chunk>, LogError> {
        let mut chunks = self.log.read_back(partition, from).await?;
        for ((topic, _), chunk) in from.iter().zip(&mut chunks) {
            // Reading back would show the later commits, and so correct the mistake.
            if (self.mistake, *topic) == (Mistake::NotCaughtUp, Topic::Changelog)
                && let Some(marker) = chunk.entries.iter().position(|entry| matches!(entry, LogEntry::Marker { .. }))
            {
                chunk.entries.truncate(marker + 1);
                chunk.next = chunk.end;
            }
        }
        Ok(chunks)
    }

    async fn append(&self, topic: Topic, records: &[OwnedRecord]) -> Result<(), LogError> {
        self.log.append(topic, records).await
    }

    fn keep_warm(&self, partitions: &[PartitionId], has_alarms: bool) {
        self.log.keep_warm(partitions, has_alarms);
    }

    async fn probe(&self, targets: &[ProbeTarget], within: Duration) -> ProbeRound {
        self.log.probe(if self.mistake == Mistake::OutageUnnoticed { &[] } else { targets }, within).await
    }

    fn refusal(&self, partition: PartitionId) -> Option<Refusal> {
        self.log.refusal(partition)
    }

    async fn identity(&self) -> Result<LogIdentity, LogError> {
        self.log.identity().await
    }
}

struct Sloppy {
    writer: Box<dyn Writer>,
    mistake: Mistake,
    /// How often each entry was written.
    written: BTreeMap<Vec<u8>, u64>,
}

impl Sloppy {
    /// Commits the state and the outputs in separate transactions.
    async fn in_two(&mut self, messages: &[Message<'_>], state_first: bool) -> Result<CommitResult, CommitError> {
        let (state, outputs): (Vec<_>, Vec<_>) = messages.iter().partition(|message| message.topic == Topic::Changelog);
        if state_first {
            let committed = self.writer.transact(&state).await?;
            if !outputs.is_empty() {
                self.writer.transact(&outputs).await?;
            }
            return Ok(committed);
        }
        if !outputs.is_empty() {
            self.writer.transact(&outputs).await?;
        }
        self.writer.transact(&state).await
    }

    fn without<'a>(
        &mut self,
        messages: &[Message<'a>],
        mut is_left_out: impl FnMut(&mut Self, &[u8]) -> bool,
    ) -> Vec<Message<'a>> {
        let mut kept = messages.to_vec();
        kept.retain(|message| {
            let is_entry = message.topic == Topic::Changelog && message.value.is_some();
            !(is_entry && message.key.is_some_and(|key| is_left_out(self, key)))
        });
        kept
    }
}

#[async_trait]
impl Writer for Sloppy {
    async fn add_urgent_topic(&mut self) -> Result<(), LogError> {
        self.writer.add_urgent_topic().await
    }

    fn end(&self, topic: Topic) -> Offset {
        self.writer.end(topic)
    }

    fn broker_time(&self) -> Option<BrokerTime> {
        self.writer.broker_time()
    }

    fn producer_id(&self) -> i64 {
        self.writer.producer_id()
    }

    async fn transact(&mut self, messages: &[Message<'_>]) -> Result<CommitResult, CommitError> {
        match self.mistake {
            Mistake::StateBeforeOutputs => self.in_two(messages, true).await,
            Mistake::OutputsBeforeState => self.in_two(messages, false).await,
            Mistake::WatermarkNotReplicated => {
                let kept = self.without(messages, |_, key| key.first() == Some(&SERIES));
                self.writer.transact(&kept).await
            }
            Mistake::EntriesLeftOut => {
                let is_progress = |key: &[u8]| key == hotspare_windows::changelog::Progress::key();
                let kept = self.without(messages, |this, key| {
                    let count = this.written.entry(key.to_vec()).or_default();
                    *count += 1;
                    !is_progress(key) && *count % 2 == 0
                });
                self.writer.transact(&kept).await
            }
            _ => self.writer.transact(messages).await,
        }
    }
}

/// A reader with one of the bugs.
struct Careless {
    reader: Box<dyn Reader>,
    mistake: Mistake,
    /// The assigned partitions, each with the offset after the last record.
    next: BTreeMap<PartitionId, Offset>,
}

impl Careless {
    fn wrap(reader: Box<dyn Reader>, mistake: Mistake) -> Box<dyn Reader> {
        Box::new(Self { reader, mistake, next: BTreeMap::new() })
    }
}

#[async_trait]
impl Reader for Careless {
    fn resume(&mut self, partition: PartitionId, next: Offset, leader_epoch: Option<i32>) -> Result<(), LogError> {
        self.next.insert(partition, next);
        if self.mistake == Mistake::OffsetsCounted {
            self.reader.unassign(partition)?;
        }
        self.reader.resume(partition, next, leader_epoch)
    }

    fn leader_epoch(&self, partition: PartitionId, next: Offset) -> Option<i32> {
        self.reader.leader_epoch(partition, next)
    }

    fn assign(&mut self, partition: PartitionId, offset: Offset) -> Result<(), LogError> {
        self.next.insert(partition, offset);
        self.reader.assign(partition, offset)
    }

    fn unassign(&mut self, partition: PartitionId) -> Result<(), LogError> {
        self.next.remove(&partition);
        self.reader.unassign(partition)
    }

    fn poll(&mut self, timeout: Duration, sink: &mut dyn FnMut(Event<'_>)) {
        self.reader.poll(timeout, sink);
    }

    async fn recv(&mut self, timeout: Duration, pause: &AtomicBool, sink: &mut Sink<'_>) {
        let mut heard = Vec::new();
        let mut careless = |mut event: Event<'_>| {
            match &mut event {
                Event::Record(partition, record) => {
                    let next = self.next.entry(*partition).or_default();
                    if self.mistake == Mistake::OffsetsCounted {
                        record.offset = *next;
                    }
                    *next = Offset(record.offset.0 + 1);
                    record.is_append_time |= self.mistake == Mistake::DeviceClocksTrusted;
                    heard.push(*partition);
                }
                Event::End(partition, _) | Event::Undecided(partition, _) | Event::Error(partition, _) => {
                    heard.push(*partition);
                }
            }
            sink(event);
        };
        self.reader.recv(timeout, pause, &mut careless).await;
        for partition in self.next.keys().filter(|_| self.mistake == Mistake::CaughtUpByTimeout) {
            if !heard.contains(partition)
                && let Ok((_, end)) = self.reader.bounds(*partition)
            {
                sink(Event::End(*partition, end));
            }
        }
    }

    fn fetch_status(&self, partition: PartitionId) -> Option<FetchStatus> {
        let mut status = self.reader.fetch_status(partition)?;
        match (self.mistake, &mut status.observed) {
            (Mistake::SilenceAssumed, Some(observed)) => observed.sent_at = Instant::now(),
            (Mistake::OutageUnnoticed, _) => status.next_due_at = Instant::now(),
            _ => {}
        }
        Some(status)
    }

    fn bounds(&mut self, partition: PartitionId) -> Result<(Offset, Offset), LogError> {
        self.reader.bounds(partition)
    }

    fn note_progress(&mut self, partition: PartitionId, next: Offset) {
        self.reader.note_progress(partition, next);
    }

    fn topic_id(&self) -> String {
        self.reader.topic_id()
    }
}
