//! Writes a checkpoint file.

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use hotspare_os::atomic_file::AtomicFile;
use hotspare_os::thread;
use xxhash_rust::xxh3::Xxh3;

use super::format::{
    BLOCK_BYTES, BLOCK_BYTES_MAX, END_MAGIC, ENTRY_HEAD_BYTES, Header, KIND_BLOCK, KIND_TRAILER, MAGIC, length,
    put_entry, take_entry,
};
use super::refusal::RefusalReason;

/// A failed checkpoint write. Earlier checkpoints are unaffected.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    #[error("cannot {action} \"{}\": {source}. Earlier checkpoints are intact; free space or check the disk", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
    #[error("checkpoint \"{}\" not written: reading it back failed: {reason}", path.display())]
    ReadBack { path: PathBuf, reason: RefusalReason },
}

/// Takes the key and the value of an entry. Keys must be unique and may come in any order.
pub type EntrySink<'a> = &'a mut dyn FnMut(&[u8], &[u8]);

/// Writes a whole file and returns its size. The rate limit keeps checkpoints from starving the Raft log of disk bandwidth.
pub(super) fn write(
    file: &mut AtomicFile,
    header: &Header,
    bytes_per_s_max: u64,
    fill: impl FnOnce(EntrySink<'_>),
) -> io::Result<u64> {
    let mut out = Output { file, bytes: 0, whole: Xxh3::new(), blocks: 0 };
    let json = serde_json::to_vec(header)?;
    out.put_with_checksum(&[&MAGIC, &header.format().to_le_bytes(), &length(&json), &json])?;
    let begin = Instant::now();
    let mut block = Block::default();
    let mut entries = 0_u64;
    let mut result = Ok(());
    let mut close = |block: Block| -> io::Result<()> {
        out.put_block(&block)?;
        thread::sleep(pause(out.bytes, bytes_per_s_max, begin.elapsed()));
        Ok(())
    };
    fill(&mut |key, value| {
        let bytes = block.payload.len() + ENTRY_HEAD_BYTES + key.len() + value.len();
        if block.payload.len() >= BLOCK_BYTES || bytes > BLOCK_BYTES_MAX {
            let full = std::mem::take(&mut block);
            result = std::mem::replace(&mut result, Ok(())).and_then(|()| close(full));
        }
        put_entry(&mut block.payload, key, value);
        block.entries += 1;
        entries += 1;
    });
    result.and_then(|()| close(block))?;
    let trailer = [&entries.to_le_bytes()[..], &out.whole.digest128().to_le_bytes()].concat();
    out.put_with_checksum(&[&KIND_TRAILER.to_le_bytes(), &length(&trailer), &out.blocks.to_le_bytes(), &trailer])?;
    out.put(&END_MAGIC).map(|()| out.bytes)
}

#[derive(Default)]
struct Block {
    entries: u32,
    payload: Vec<u8>,
}

/// A file, and what its trailer needs to know about it.
struct Output<'a> {
    file: &'a mut AtomicFile,
    bytes: u64,
    whole: Xxh3,
    blocks: u32,
}

impl Output<'_> {
    fn put_block(&mut self, Block { entries, payload }: &Block) -> io::Result<()> {
        if *entries == 0 {
            return Ok(());
        }
        self.blocks += 1;
        self.put_with_checksum(&[&KIND_BLOCK.to_le_bytes(), &length(payload), &entries.to_le_bytes(), payload])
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
pub(crate) struct Snapshot(Vec<Vec<u8>>);

impl Snapshot {
    pub(crate) fn entry(&mut self, key: &[u8], value: &[u8]) {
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
    pub(crate) fn drain(self, sink: EntrySink<'_>) {
        for chunk in self.0 {
            let mut rest = &chunk[..];
            while let Some((both, key_bytes)) = take_entry(&mut rest) {
                sink(&both[..key_bytes], &both[key_bytes..]);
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
