//! [`Log`] on a real Kafka.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use hotspare_system::sync::Mutex;
use hotspare_types::{Offset, PartitionId};

use crate::access::Access;
use crate::brokers::{Brokers, Coordinated, Edge, found};
use crate::fetcher::{Fetcher, Progress};
use crate::lines::Lines;
use crate::read_back::read_back;
use crate::setting::unheeded;
use crate::transaction::{OURS, TransactionWriter};
use crate::warm::{Pool, Warm};
use crate::{Chunk, Fenced, KafkaOptions, Kind, Log, LogError, LogIdentity, Reader, Topic, Topics, number, warm};

/// So often what is open is aborted before the promotion is tried anew.
const SETTLE_TRIES: usize = 5;

/// The topics of one cluster on a real Kafka.
pub struct KafkaLog {
    clients: Arc<Clients>,
    warm: Arc<Pool>,
    /// Connections for fences that were announced: no wish for other warm ones takes them away.
    prepared: Mutex<BTreeMap<PartitionId, Lines>>,
    /// One thread at a time warms up; what it wants is the newest wish.
    warming: Arc<Mutex<()>>,
}

/// What readers and writers are made of. They may have different logins.
pub(super) struct Clients {
    options: KafkaOptions,
    reading: Arc<Brokers>,
    writing: Arc<Brokers>,
    progress: Progress,
}

impl Clients {
    pub(super) fn new(options: KafkaOptions) -> Result<Self, LogError> {
        let brokers = |kind| Brokers::new(Access::new(Arc::clone(&options.clients), kind), options.operation_timeout);
        let (reading, writing) = (brokers(Kind::Consumer), brokers(Kind::Producer));
        for brokers in [&reading, &writing] {
            brokers.access.settings()?.check()?;
        }
        options.packer()?;
        Ok(Self { options, reading, writing, progress: Progress::default() })
    }

    pub(super) fn reader(&self, topic: Topic) -> Result<Fetcher, LogError> {
        Ok(Fetcher::new(self.options.source(topic, &self.reading, &self.progress)?))
    }

    /// A reader of the input that is connected.
    pub(super) fn input_reader(&self, partition: PartitionId) -> Result<Fetcher, LogError> {
        let mut reader = self.reader(Topic::Input)?;
        reader.connect(partition)?;
        Ok(reader)
    }

    /// Looks up the leaders and ids of the topics that are read back.
    pub(super) fn refresh_metadata(&self) -> Result<(), LogError> {
        self.reading.metadata(&OURS.map(|topic| self.options.topics.of(topic)))?;
        Ok(())
    }

    pub(super) fn lines(&self, partition: PartitionId) -> Lines {
        let topics = OURS.map(|topic| self.options.topics.of(topic));
        let (id, timeout) = (self.options.transactional_id(partition), self.options.transaction_timeout);
        Lines::new(Arc::clone(&self.writing), id, &topics, number(partition), timeout)
    }

    /// Measures how far the brokers are, and tells them how far the input was read: for people only, nothing rests on it.
    fn keep_up(clients: &Weak<Self>, interval: Duration) {
        let mut said = false;
        while let Some(clients) = clients.upgrade() {
            clients.reading.measure();
            let progress = std::mem::take(&mut *clients.progress.lock());
            if !progress.is_empty() {
                let Clients { options, reading, .. } = &*clients;
                let told = reading.commit_offsets(&options.group_id, &options.topics.input, &progress);
                if let Err(error) = told
                    && !std::mem::replace(&mut said, true)
                {
                    tracing::info!(%error, "lag tools do not learn how far the input was read");
                }
            }
            drop(clients);
            std::thread::sleep(interval);
        }
    }
}

fn warn_of_unheeded(options: &KafkaOptions) -> Result<(), LogError> {
    let mut names = BTreeSet::new();
    for kind in [Kind::Consumer, Kind::Producer] {
        let properties = (options.clients)(kind).map_err(LogError::Configuration)?;
        names.extend(unheeded(&properties).into_iter().map(str::to_owned));
    }
    if !names.is_empty() {
        let names = Vec::from_iter(names).join(", ");
        tracing::warn!(names, "these Kafka properties have no effect on replicas; docs/KAFKA.md names those that have");
    }
    Ok(())
}

impl KafkaLog {
    /// Connects to nobody yet.
    ///
    /// # Errors
    /// A property has a value that cannot be used.
    pub fn new(options: KafkaOptions) -> Result<Self, LogError> {
        let interval = options.statistics_interval;
        warn_of_unheeded(&options)?;
        let clients = Arc::new(Clients::new(options)?);
        if !interval.is_zero() {
            let weak = Arc::downgrade(&clients);
            std::thread::spawn(move || Clients::keep_up(&weak, interval));
        }
        Ok(Self { clients, warm: Arc::default(), prepared: Mutex::default(), warming: Arc::default() })
    }

    /// Takes one of the warm handles of a partition, if it is there.
    fn take_warm<T>(&self, partition: PartitionId, take: impl FnOnce(&mut Warm) -> Option<T>) -> Option<T> {
        let mut pool = self.warm.lock();
        pool.get_mut(&partition).and_then(take)
    }
}

impl Topics for KafkaLog {
    fn reader(&self, topic: Topic, _name: &str) -> Result<Box<dyn Reader>, LogError> {
        Ok(Box::new(self.clients.reader(topic)?))
    }

    fn bounds(&self, topic: Topic, partition: PartitionId) -> Result<(Offset, Offset), LogError> {
        let Clients { options, reading, .. } = &*self.clients;
        let edges = [Edge::Start, Edge::Stable];
        let [start, stable] = reading.bounds(options.topics.of(topic), number(partition), edges)?;
        Ok((Offset(start), Offset(stable)))
    }

    fn before(&self, topic: Topic, partition: PartitionId, time_ms: i64) -> Result<Offset, LogError> {
        let Clients { options, reading, .. } = &*self.clients;
        let edges = [Edge::Stable, Edge::Since(time_ms)];
        let [stable, since] = reading.bounds(options.topics.of(topic), number(partition), edges)?;
        Ok(Offset(if since < 0 { stable } else { since.min(stable) }))
    }

    fn partitions(&self, topic: Topic) -> Result<Option<u32>, LogError> {
        let Clients { options, reading, .. } = &*self.clients;
        let count = reading.partitions(options.topics.of(topic))?;
        if let Some(count) = count.filter(|_| topic == Topic::Input) {
            options.input_partitions.store(count, Ordering::Relaxed);
        }
        Ok(count)
    }
}

impl Log for KafkaLog {
    fn input_reader(&self, partition: PartitionId) -> Result<Box<dyn Reader>, LogError> {
        let Clients { options, reading, .. } = &*self.clients;
        let id = reading.topic_id(&options.topics.input);
        let warm = self.take_warm(partition, |warm| warm.input.take().filter(|input| input.is_of(id)));
        Ok(Box::new(warm.map_or_else(|| self.clients.input_reader(partition), Ok)?))
    }

    fn prepare(&self, partition: PartitionId) -> Result<(), LogError> {
        let lines = match self.take_warm(partition, |warm| warm.lines.take()) {
            Some(lines) => lines,
            None => {
                let mut lines = self.clients.lines(partition);
                lines.warm_up()?;
                lines
            }
        };
        drop(self.prepared.lock().insert(partition, lines));
        Ok(())
    }

    /// One request, also where the broker has to abort what the dead active left open.
    ///
    /// A broker that stalled was seen to complete a fence without the abort marker of the open transaction: the records of
    /// the dead active stood there undecided, and the first commit of its successor, which has the same producer id,
    /// would have published them too, twice. So the ends are compared, and what is open is aborted.
    fn fence(&self, partition: PartitionId) -> Result<Fenced, LogError> {
        let options = &self.clients.options;
        let prepared = self.prepared.lock().remove(&partition);
        let lines = prepared.or_else(|| self.take_warm(partition, |warm| warm.lines.take()));
        let lines = lines.unwrap_or_else(|| self.clients.lines(partition));
        let (timeout, within) = (options.transaction_timeout, options.operation_timeout);
        let (mut writer, mut ends) = TransactionWriter::fence(lines, partition, options.packer()?, timeout, within)?;
        for _ in 0..SETTLE_TRIES {
            let open: Vec<_> =
                OURS.iter().zip(&ends).filter(|(_, end)| end.stable < end.all).map(|(topic, _)| *topic).collect();
            if open.is_empty() {
                let changelog_end = Offset(ends[0].stable);
                return Ok(Fenced { writer: Box::new(writer), changelog_end, method: "direct" });
            }
            tracing::warn!(%partition, ?open, "the dead active's transaction is still open, aborting it");
            ends = writer.abort_leftovers(&open).map_err(|error| LogError::Unavailable(error.to_string()))?;
        }
        let id = options.transactional_id(partition);
        Err(LogError::Unavailable(format!(
            "fencing {id}: a transaction stays open. Repair: if it does not end, find it with kafka-transactions.sh find-hanging \
             and abort it"
        )))
    }

    fn read_back(&self, partition: PartitionId, from: &[(Topic, Offset)]) -> Result<Vec<Chunk>, LogError> {
        let Clients { options, reading, .. } = &*self.clients;
        let wanted: Vec<_> = from.iter().map(|(topic, offset)| (options.topics.of(*topic), *offset)).collect();
        read_back(reading, number(partition), &wanted).or_else(|_| {
            // The cached leaders or topic ids may be stale.
            self.clients.refresh_metadata()?;
            read_back(reading, number(partition), &wanted)
        })
    }

    fn input_ends(&self, partition: PartitionId) -> Result<(Offset, Offset), LogError> {
        let Clients { options, reading, .. } = &*self.clients;
        let [stable, all] = reading.bounds(&options.topics.input, number(partition), [Edge::Stable, Edge::End])?;
        Ok((Offset(stable), Offset(all)))
    }

    fn keep_warm(&self, partitions: &[PartitionId]) {
        let (clients, pool, warming) = (Arc::clone(&self.clients), Arc::clone(&self.warm), Arc::clone(&self.warming));
        let wanted: Vec<_> = partitions.iter().copied().take(clients.options.warm_handles_max).collect();
        // Connecting and closing take their time, and nobody waits for either.
        std::thread::spawn(move || {
            let _one_at_a_time = warming.lock();
            warm::keep(&clients, &pool, &wanted);
            // This only saves a promotion some requests; the promotion reports any error.
            let _ = clients.refresh_metadata();
        });
    }

    fn admission(&self) -> Result<(), LogError> {
        let Clients { options, reading, writing, .. } = &*self.clients;
        reading.admit(&[Topic::Input, Topic::Changelog].map(|topic| options.topics.of(topic)), false)?;
        writing.admit(&OURS.map(|topic| options.topics.of(topic)), true)?;
        let _first = writing.coordinator(Coordinated::Transactions, &options.transactional_id(PartitionId(0)))?;
        Ok(())
    }

    fn throttled(&self) -> BTreeMap<String, Duration> {
        let Clients { reading, writing, .. } = &*self.clients;
        let mut throttled = reading.access.throttled();
        throttled.append(&mut writing.access.throttled());
        throttled
    }

    fn round_trips(&self) -> BTreeMap<String, Duration> {
        self.clients.reading.round_trips()
    }

    fn identity(&self) -> Result<LogIdentity, LogError> {
        let Clients { options, reading, .. } = &*self.clients;
        let name = &options.topics.changelog;
        let answer = reading.metadata(&[name])?;
        // Brokers of before 2.8 have no ids of topics.
        let id = found(&answer, name).map(|found| found.topic_id).filter(|id| !id.is_nil());
        Ok(LogIdentity {
            kafka_cluster_id: answer.cluster_id.as_deref().unwrap_or_default().to_owned(),
            changelog_topic_id: id.map(|id| id.to_string()).unwrap_or_default(),
        })
    }
}
