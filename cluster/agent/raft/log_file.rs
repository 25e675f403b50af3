//! The append-only Raft log file.
//!
//! Each write is one checksummed frame of records, followed by an fsync. A torn final frame was never acknowledged and
//! is dropped. A damaged frame before a valid one is corruption, and opening fails. After a failed fsync the file's
//! contents are unknown, so all writes fail until `rewrite_log` replaces the file.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::mpsc::SendError;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use hotspare_os::mpsc::{Receiver, SyncSender, sync_channel};
use hotspare_os::{atomic_file, disk, services};
use serde::{Deserialize, Serialize};

use super::StorageGuard;
use super::disk::DiskWatch;
use super::types::{WireEntry, WireLogId, WireVote};
use crate::framing;
use crate::framing::ReadResult;

/// The format version, which is the first byte of each frame.
const FORMAT: u8 = 1;

/// The maximum number of queued writes.
pub(super) const QUEUE_MAX: usize = 1024;

/// One record of the log file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Record {
    Vote(WireVote),
    Entry(WireEntry),
    Committed(Option<WireLogId>),
    /// Discards the entries after this index, or all entries for `None`.
    TruncateAfter(Option<u64>),
    /// Discards the entries up to this log id, because a snapshot covers them.
    PurgeUpTo(WireLogId),
}

/// Called when a write is durable or has failed.
pub(crate) type WriteCallback = Box<dyn FnOnce(io::Result<()>) + Send>;

enum Job {
    Append(Vec<Record>, WriteCallback),
    /// Replaces the contents of the log file with these records.
    Rewrite(Vec<Record>, WriteCallback),
    Probe,
}

/// The writing end of the log file; its thread ends when this is dropped.
#[derive(Debug)]
pub(crate) struct LogFile {
    jobs: SyncSender<Job>,
    pub(super) storage_guard: Weak<()>,
    pub(super) disk: Arc<DiskWatch>,
}

/// Opens or creates the log file and returns its records.
pub(crate) fn open(path: &Path, fsync_warn: Duration) -> io::Result<(LogFile, Vec<Record>)> {
    let created = !path.exists();
    let mut file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
    if created {
        file.sync_all()?;
        atomic_file::sync_folder(path.parent().unwrap_or(Path::new(".")))?;
    }
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    let (records, good) = decode(&bytes, path)?;
    if good < bytes.len() {
        tracing::warn!(file = %path.display(), dropped_bytes = bytes.len() - good, "raft_log_tail_dropped");
        file.set_len(good as u64)?;
        file.sync_all()?;
    }
    file.seek(SeekFrom::Start(good as u64))?;
    let (jobs, queue) = sync_channel(QUEUE_MAX);
    let disk = Arc::<DiskWatch>::default();
    let guard = StorageGuard::default();
    let storage_guard = Arc::downgrade(&guard);
    let writer = Writer { path: path.to_owned(), file, failed: None, fsync_warn, disk: disk.clone(), _guard: guard };
    services::spawn_thread("raft-log", move || writer.run(&queue))?;
    Ok((LogFile { jobs, storage_guard, disk }, records))
}

fn decode(bytes: &[u8], path: &Path) -> io::Result<(Vec<Record>, usize)> {
    let damaged = |why: String| io::Error::new(io::ErrorKind::InvalidData, format!("{}: {why}", path.display()));
    let mut records = Vec::new();
    let mut at = 0;
    loop {
        let rest = bytes.get(at..).unwrap_or_default();
        match framing::unframe(rest) {
            ReadResult::End => return Ok((records, at)),
            ReadResult::Torn if followed_by_valid_record(rest) => {
                return Err(damaged(format!(
                    "the record at byte {at} is damaged but later records are intact; the disk has lost data. \
                     Repair: give this node an empty folder so that it joins under a new id"
                )));
            }
            ReadResult::Torn => return Ok((records, at)),
            ReadResult::Record(payload, taken) => {
                let json = match payload.split_first() {
                    Some((&FORMAT, json)) => json,
                    Some((newer, _)) => {
                        return Err(damaged(format!(
                            "format {newer}, but this version reads {FORMAT}; run a newer version"
                        )));
                    }
                    None => return Err(damaged(format!("the record at byte {at} is empty"))),
                };
                let group: Vec<Record> =
                    serde_json::from_slice(json).map_err(|e| damaged(format!("the record at byte {at}: {e}")))?;
                records.extend(group);
                at += taken;
            }
        }
    }
}

/// Whether a valid record follows a damaged one, assuming that the damaged record's length is intact.
fn followed_by_valid_record(torn: &[u8]) -> bool {
    let length = torn.get(..4).and_then(|b| b.try_into().ok()).map(u32::from_be_bytes);
    let next = length.and_then(|l| torn.get(framing::RECORD_HEADER_BYTES + l as usize..));
    next.is_some_and(|rest| matches!(framing::unframe(rest), ReadResult::Record(payload, _) if !payload.is_empty()))
}

fn encode(records: &[Record]) -> io::Result<Vec<u8>> {
    let mut payload = vec![FORMAT];
    serde_json::to_writer(&mut payload, records).map_err(io::Error::other)?;
    let mut bytes = Vec::with_capacity(payload.len() + framing::RECORD_HEADER_BYTES);
    framing::frame(&payload, &mut bytes)?;
    Ok(bytes)
}

impl LogFile {
    /// Appends records; `done` is called when they are durable, in the order of the calls.
    pub(crate) fn append(&self, records: Vec<Record>, done: WriteCallback) {
        self.send(Job::Append(records, done));
    }

    /// Atomically replaces the file's contents with `records`.
    pub(crate) fn rewrite(&self, records: Vec<Record>, done: WriteCallback) {
        self.send(Job::Rewrite(records, done));
    }

    /// Proves that an idle disk still accepts writes.
    pub(crate) fn probe(&self) {
        if self.disk.needs_probe() {
            self.send(Job::Probe);
        }
    }

    fn send(&self, job: Job) {
        if let Err(SendError(Job::Append(_, done) | Job::Rewrite(_, done))) = self.jobs.send(job) {
            done(Err(io::Error::other("the writer of the raft log has stopped")));
        }
    }
}

struct Writer {
    path: PathBuf,
    file: File,
    failed: Option<String>,
    fsync_warn: Duration,
    disk: Arc<DiskWatch>,
    _guard: StorageGuard,
}

impl Writer {
    fn run(mut self, queue: &Receiver<Job>) {
        let mut next = queue.recv().ok();
        while let Some(job) = next.take() {
            match job {
                Job::Probe => self.probe(),
                Job::Rewrite(records, done) => {
                    let result = self.guarded(|w| w.replace(&records));
                    done(result);
                }
                Job::Append(mut records, done) => {
                    // Group commit: all queued appends share one fsync.
                    let mut waiting = vec![done];
                    loop {
                        match queue.try_recv() {
                            Ok(Job::Append(more, done)) => {
                                records.extend(more);
                                waiting.push(done);
                            }
                            Ok(other) => {
                                next = Some(other);
                                break;
                            }
                            Err(_) => break,
                        }
                    }
                    let result = self.guarded(|w| w.write(&records));
                    for done in waiting {
                        done(result.as_ref().copied().map_err(|e| io::Error::new(e.kind(), e.to_string())));
                    }
                }
            }
            if next.is_none() {
                next = queue.recv().ok();
            }
        }
    }

    /// Runs a write unless an earlier write has failed.
    fn guarded(&mut self, action: impl FnOnce(&mut Self) -> io::Result<()>) -> io::Result<()> {
        if let Some(why) = &self.failed {
            return Err(io::Error::other(format!("the raft log failed before: {why}")));
        }
        self.disk.begin_write();
        let result = action(self);
        self.disk.end_write(None);
        if let Err(e) = &result {
            tracing::error!(file = %self.path.display(), error = %e, "raft_log_failed");
            self.failed = Some(e.to_string());
        }
        result.map_err(|e| io::Error::new(e.kind(), format!("{}: {e}", self.path.display())))
    }

    fn write(&mut self, records: &[Record]) -> io::Result<()> {
        self.file.write_all(&encode(records)?)?;
        let took = self.sync(&self.file)?;
        if took > self.fsync_warn {
            tracing::warn!(took_us = u64::try_from(took.as_micros()).ok(), "raft_fsync_slow");
        }
        Ok(())
    }

    fn sync(&self, file: &File) -> io::Result<Duration> {
        let begin = Instant::now();
        disk::sync_data(file)?;
        let took = begin.elapsed();
        self.disk.record_fsync(took);
        Ok(took)
    }

    /// Writes and syncs a new block beside the log, which itself stays untouched.
    fn probe(&self) {
        let path = self.path.with_file_name("probe");
        self.disk.begin_write();
        let result = OpenOptions::new().create(true).append(true).open(&path).and_then(|mut file| {
            file.write_all(&[0xff; 512])?;
            self.sync(&file)?;
            file.set_len(0)
        });
        self.disk.end_write(result.err().map(|error| format!("{}: {error}", path.display())));
    }

    fn replace(&mut self, records: &[Record]) -> io::Result<()> {
        atomic_file::write(&self.path, &encode(records)?)?;
        let mut file = OpenOptions::new().read(true).write(true).open(&self.path)?;
        file.seek(SeekFrom::End(0))?;
        self.file = file;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn purge(index: u64) -> Record {
        let id = serde_json::from_value(serde_json::json!({"term": 1, "node": 1, "index": index})).unwrap();
        Record::PurgeUpTo(id)
    }

    fn append(log: &LogFile, record: Record) -> io::Result<()> {
        let (tx, rx) = std::sync::mpsc::channel();
        log.append(vec![record], Box::new(move |r| tx.send(r).unwrap()));
        rx.recv().unwrap()
    }

    fn reopen(path: &Path) -> io::Result<Vec<Record>> {
        open(path, Duration::from_secs(1)).map(|(_, records)| records)
    }

    #[test]
    fn a_torn_tail_of_any_length_is_dropped() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("log");
        let (log, _) = open(&path, Duration::from_secs(1)).unwrap();
        append(&log, purge(1)).unwrap();
        let first = fs::metadata(&path).unwrap().len();
        append(&log, purge(2)).unwrap();
        let whole = fs::read(&path).unwrap();
        for cut in first as usize..whole.len() {
            fs::write(&path, &whole[..cut]).unwrap();
            let (log, records) = open(&path, Duration::from_secs(1)).unwrap();
            assert_eq!(records, vec![purge(1)], "cut at {cut}");
            append(&log, purge(3)).unwrap();
            assert_eq!(reopen(&path).unwrap(), vec![purge(1), purge(3)]);
        }
    }

    #[test]
    fn damage_before_good_records_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("log");
        let (log, _) = open(&path, Duration::from_secs(1)).unwrap();
        append(&log, purge(1)).unwrap();
        append(&log, purge(2)).unwrap();
        let mut bytes = fs::read(&path).unwrap();
        bytes[12] ^= 1;
        fs::write(&path, &bytes).unwrap();
        assert!(reopen(&path).unwrap_err().to_string().contains("is damaged but later records are intact"));
        assert_eq!(fs::read(&path).unwrap(), bytes, "nothing was changed");
    }

    #[test]
    fn a_rewritten_log_has_the_new_records_only() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("log");
        let (log, _) = open(&path, Duration::from_secs(1)).unwrap();
        append(&log, purge(1)).unwrap();
        let (tx, rx) = std::sync::mpsc::channel();
        log.rewrite(vec![purge(5)], Box::new(move |r| tx.send(r).unwrap()));
        rx.recv().unwrap().unwrap();
        append(&log, purge(6)).unwrap();
        assert_eq!(reopen(&path).unwrap(), vec![purge(5), purge(6)]);
    }

    #[test]
    fn a_newer_format_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("log");
        let mut bytes = Vec::new();
        framing::frame(&[FORMAT + 1, b'[', b']'], &mut bytes).unwrap();
        fs::write(&path, &bytes).unwrap();
        assert!(reopen(&path).unwrap_err().to_string().contains("format 2"));
    }
}
