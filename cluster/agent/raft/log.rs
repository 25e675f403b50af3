//! The openraft log store. It keeps all entries in memory and acknowledges each one after it is durable.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use hotspare_os::sync::{Mutex, MutexGuard};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend, RaftLogReader};
use tokio::sync::{Semaphore, oneshot};

use super::backoff::ElectionBackoff;
use super::log_file::{self, LogFile, QUEUE_MAX, Record};
use super::types::{Entry, LogId, Types, Vote, WireEntry, WireLogId, WireVote, wire_log_id};

/// The log of one node; cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Log {
    pub(super) file: Arc<LogFile>,
    /// Learns of each vote.
    pub(super) backoff: Option<Arc<Mutex<ElectionBackoff>>>,
    /// Appends wait here for a hung disk, because a full queue would block the thread.
    room: Arc<Semaphore>,
    cache: Arc<Mutex<LogCache>>,
}

/// The contents of the log file, in memory.
#[derive(Debug, Default)]
struct LogCache {
    vote: Option<Vote>,
    committed: Option<LogId>,
    /// The commit index need not be durable, so it is written with the next append.
    committed_unwritten: bool,
    purged: Option<LogId>,
    entries: BTreeMap<u64, Entry>,
}

impl LogCache {
    fn replay(&mut self, record: Record) {
        match record {
            Record::Vote(vote) => self.vote = Some(vote.into()),
            Record::Committed(id) => self.committed = id.map(LogId::from),
            Record::Entry(wire) => {
                let entry = Entry::from(wire);
                self.entries.insert(entry.log_id.index, entry);
            }
            Record::TruncateAfter(last) => self.truncate_after(last),
            Record::PurgeUpTo(id) => self.purge(id.into()),
        }
    }

    fn truncate_after(&mut self, last: Option<u64>) {
        match last {
            None => self.entries.clear(),
            Some(last) => drop(self.entries.split_off(&last.saturating_add(1))),
        }
    }

    fn purge(&mut self, id: LogId) {
        self.entries = self.entries.split_off(&id.index.saturating_add(1));
        self.purged = Some(id);
    }

    fn last(&self) -> Option<LogId> {
        self.entries.last_key_value().map(|(_, e)| e.log_id).or(self.purged)
    }

    fn to_records(&self) -> Vec<Record> {
        let vote = self.vote.as_ref().map(|v| Record::Vote(WireVote::from(v)));
        let purged = self.purged.as_ref().map(|id| Record::PurgeUpTo(WireLogId::from(id)));
        let committed = Record::Committed(wire_log_id(self.committed.as_ref()));
        let entries = self.entries.values().map(|e| Record::Entry(WireEntry::from(e)));
        vote.into_iter().chain(purged).chain([committed]).chain(entries).collect()
    }
}

impl Log {
    /// Opens the log at `path`, or makes an empty one.
    pub(crate) fn open(path: &Path, fsync_warn: Duration) -> io::Result<Self> {
        let (file, records) = log_file::open(path, fsync_warn)?;
        let mut cache = LogCache::default();
        for record in records {
            cache.replay(record);
        }
        let room = Arc::new(Semaphore::new(QUEUE_MAX / 2));
        Ok(Self { file: Arc::new(file), backoff: None, room, cache: Arc::new(Mutex::new(cache)) })
    }

    /// Reads the entries and the vote of a stopped node.
    pub(super) fn read(path: &Path) -> io::Result<(BTreeMap<u64, Entry>, Option<Vote>)> {
        let log = Self::open(path, Duration::MAX)?;
        let mut cache = log.cache();
        Ok((std::mem::take(&mut cache.entries), cache.vote))
    }

    /// A weak reference that stays alive until the log's writer thread has ended.
    pub(super) fn storage_guard(&self) -> Weak<()> {
        self.file.storage_guard.clone()
    }

    fn cache(&self) -> MutexGuard<'_, LogCache> {
        self.cache.lock()
    }

    /// Appends a record and waits until it is durable.
    async fn write(&self, record: Record) -> io::Result<()> {
        let (tx, rx) = oneshot::channel();
        self.file.append(vec![record], Box::new(move |result| drop(tx.send(result))));
        rx.await.map_err(|_| io::Error::other("the writer of the raft log has stopped"))?
    }
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        Ok(self.cache().entries.range(range).map(|(_, entry)| entry.clone()).collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.cache().vote)
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let cache = self.cache();
        Ok(LogState { last_purged_log_id: cache.purged, last_log_id: cache.last() })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let begin = Instant::now();
        self.write(Record::Vote(WireVote::from(vote))).await?;
        if let Some(backoff) = &self.backoff {
            backoff.lock().voted(vote.leader_id.term, begin.elapsed(), Instant::now());
        }
        self.cache().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let mut cache = self.cache();
        cache.committed = committed;
        cache.committed_unwritten = true;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        // The stored commit index may point at an entry that a crash truncated.
        let cache = self.cache();
        Ok(cache.committed.min(cache.last()))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let permit = self.room.clone().acquire_owned().await;
        let mut records = Vec::new();
        {
            let mut cache = self.cache();
            if std::mem::take(&mut cache.committed_unwritten) {
                records.push(Record::Committed(wire_log_id(cache.committed.as_ref())));
            }
            for entry in entries {
                records.push(Record::Entry(WireEntry::from(&entry)));
                cache.entries.insert(entry.log_id.index, entry);
            }
        }
        let done = move |result| {
            drop(permit);
            callback.io_completed(result);
        };
        self.file.append(records, Box::new(done));
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        let last = last_log_id.map(|id| id.index);
        self.cache().truncate_after(last);
        self.write(Record::TruncateAfter(last)).await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        let records = {
            let mut cache = self.cache();
            cache.purge(log_id);
            cache.to_records()
        };
        let (tx, rx) = oneshot::channel();
        self.file.rewrite(records, Box::new(move |result| drop(tx.send(result))));
        rx.await.map_err(|_| io::Error::other("the writer of the raft log has stopped"))?
    }
}
