//! Writes a checkpoint file.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use hotspare_system::atomic_file::AtomicFile;
use hotspare_system::thread;
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use super::error::CheckpointError;
use super::format::{
    BLOCK_BYTES, BLOCK_BYTES_MAX, END_MAGIC, ENTRY_HEAD_BYTES, Header, KIND_BLOCK, KIND_TRAILER, MAGIC, length,
    put_entry, take_entry,
};

/// Writes the entries of a checkpoint to a temporary file.
///
/// After the first error the sink ignores further entries, and [`super::Directory::write`] returns the error.
pub struct EntrySink {
    path: PathBuf,
    file: AtomicFile,
    result: Result<(), CheckpointError>,
    /// The payload of the open block, and the number of its entries.
    payload: Vec<u8>,
    entries_in_block: u32,
    blocks: u32,
    entries: u64,
    digest: u128,
    bytes: u64,
    whole: Xxh3,
    /// The limit on the average rate, which keeps checkpoints from starving the Raft log of disk bandwidth.
    bytes_per_s_max: u64,
    started_at: Instant,
}

impl EntrySink {
    pub(super) fn create(path: &Path, header: &Header, bytes_per_s_max: u64) -> io::Result<Self> {
        let mut sink = Self {
            path: path.to_owned(),
            file: AtomicFile::create(path)?,
            result: Ok(()),
            payload: Vec::new(),
            entries_in_block: 0,
            blocks: 0,
            entries: 0,
            digest: 0,
            bytes: 0,
            whole: Xxh3::new(),
            bytes_per_s_max,
            started_at: Instant::now(),
        };
        let json = serde_json::to_vec(header)?;
        sink.put_with_checksum(&[&MAGIC, &header.format().to_le_bytes(), &length(&json), &json])?;
        Ok(sink)
    }

    /// Adds an entry. Keys must be unique and may come in any order.
    pub fn entry(&mut self, key: &[u8], value: &[u8]) {
        let bytes = ENTRY_HEAD_BYTES + key.len() + value.len();
        if self.result.is_ok() {
            self.result = if bytes > BLOCK_BYTES_MAX {
                Err(CheckpointError::EntryTooLarge { path: self.path.clone(), bytes })
            } else {
                self.add(key, value, bytes).map_err(CheckpointError::writing(&self.path))
            };
        }
    }

    fn add(&mut self, key: &[u8], value: &[u8], bytes: usize) -> io::Result<()> {
        if self.payload.len() >= BLOCK_BYTES || self.payload.len() + bytes > BLOCK_BYTES_MAX {
            self.close_block()?;
        }
        let key_at = self.payload.len() + ENTRY_HEAD_BYTES;
        put_entry(&mut self.payload, key, value);
        self.digest = self.digest.wrapping_add(xxh3_128(&self.payload[key_at..]));
        self.entries += 1;
        self.entries_in_block += 1;
        Ok(())
    }

    fn close_block(&mut self) -> io::Result<()> {
        let (payload, count) = (std::mem::take(&mut self.payload), std::mem::take(&mut self.entries_in_block));
        if count > 0 {
            self.put_with_checksum(&[&KIND_BLOCK.to_le_bytes(), &length(&payload), &count.to_le_bytes(), &payload])?;
            self.blocks += 1;
            thread::sleep(pause(self.bytes, self.bytes_per_s_max, self.started_at.elapsed()));
        }
        Ok(())
    }

    /// Compares the entries with the header, and ends the file. Returns it under its temporary name, and its size.
    pub(super) fn finish(mut self, header: &Header) -> Result<(AtomicFile, u64), CheckpointError> {
        std::mem::replace(&mut self.result, Ok(()))?;
        if (self.entries, self.digest) != (header.entries, header.digest) {
            return Err(CheckpointError::EntriesDiffer {
                path: self.path,
                found_entries: self.entries,
                found_digest: self.digest,
                wanted_entries: header.entries,
                wanted_digest: header.digest,
            });
        }
        self.put_trailer().map_err(CheckpointError::writing(&self.path))?;
        Ok((self.file, self.bytes))
    }

    fn put_trailer(&mut self) -> io::Result<()> {
        self.close_block()?;
        let payload = [&self.entries.to_le_bytes()[..], &self.whole.digest128().to_le_bytes()].concat();
        self.put_with_checksum(&[
            &KIND_TRAILER.to_le_bytes(),
            &length(&payload),
            &self.blocks.to_le_bytes(),
            &payload,
        ])?;
        self.put(&END_MAGIC)
    }

    fn put_with_checksum(&mut self, parts: &[&[u8]]) -> io::Result<()> {
        fail::fail_point!("checkpoint_write_error", |_| Err(io::Error::other("failpoint checkpoint_write_error")));
        let mut crc = crc32fast::Hasher::new();
        for part in parts {
            crc.update(part);
            self.put(part)?;
        }
        self.put(&crc.finalize().to_le_bytes())
    }

    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.whole.update(bytes);
        self.bytes += bytes.len() as u64;
        self.file.write_all(bytes)
    }
}

/// A copy of a state, about as large as its file. A replica takes it between two commits, and a background task writes it.
#[derive(Debug, Default)]
pub struct Snapshot(Vec<Vec<u8>>);

impl Snapshot {
    pub fn entry(&mut self, key: &[u8], value: &[u8]) {
        let bytes = ENTRY_HEAD_BYTES + key.len() + value.len();
        let chunk = self.0.pop_if(|last| last.capacity() - last.len() >= bytes);
        let mut chunk = chunk.unwrap_or_else(|| Vec::with_capacity(BLOCK_BYTES.max(bytes)));
        put_entry(&mut chunk, key, value);
        self.0.push(chunk);
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.0.iter().map(|chunk| chunk.len() as u64).sum()
    }

    /// Frees the memory as the entries are written.
    pub fn drain(self, sink: &mut EntrySink) {
        for chunk in self.0 {
            let mut rest = &chunk[..];
            while let Some((both, key_bytes)) = take_entry(&mut rest) {
                sink.entry(&both[..key_bytes], &both[key_bytes..]);
            }
        }
    }
}

/// The delay that keeps the write within the rate limit, capped at one second per block. A rate of 0 disables the limit.
fn pause(bytes: u64, bytes_per_s_max: u64, elapsed: Duration) -> Duration {
    let due_ms = bytes.saturating_mul(1000).checked_div(bytes_per_s_max).unwrap_or(0);
    Duration::from_millis(due_ms).saturating_sub(elapsed).min(Duration::from_secs(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_are_throttled_to_the_rate_limit() {
        assert_eq!(pause(50, 100, Duration::from_millis(200)), Duration::from_millis(300));
        assert_eq!(pause(50, 100, Duration::from_millis(500)), Duration::ZERO);
        assert_eq!(pause(50, 100, Duration::from_secs(9)), Duration::ZERO);
        assert_eq!(pause(u64::MAX, 1, Duration::ZERO), Duration::from_secs(1));
        assert_eq!(pause(u64::MAX, 0, Duration::ZERO), Duration::ZERO);
    }
}
