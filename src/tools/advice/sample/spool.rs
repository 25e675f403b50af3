//! Buffers text that arrives in any order and writes it out sorted by group.

use std::collections::BTreeMap;
use std::io::{self, Read, Seek as _, SeekFrom, Write};
use std::ops::Range;

use tempfile::SpooledTempFile;

/// Text beyond this size spills to a temporary file.
const MEMORY_BYTES_MAX: usize = 8 * 1024 * 1024;

pub(super) struct Spool<K> {
    text: SpooledTempFile,
    bytes: u64,
    /// The byte ranges of `text` that belong to each group.
    chunks: BTreeMap<K, Vec<Range<u64>>>,
}

impl<K: Ord> Default for Spool<K> {
    fn default() -> Self {
        Self { text: SpooledTempFile::new(MEMORY_BYTES_MAX), bytes: 0, chunks: BTreeMap::new() }
    }
}

impl<K: Ord> Spool<K> {
    pub(super) fn append(&mut self, group: K, text: &[u8]) -> io::Result<()> {
        if text.is_empty() {
            return Ok(());
        }
        self.text.write_all(text)?;
        let begin = self.bytes;
        self.bytes += text.len() as u64;
        let pieces = self.chunks.entry(group).or_default();
        match pieces.last_mut() {
            Some(last) if last.end == begin => last.end = self.bytes,
            _ => pieces.push(begin..self.bytes),
        }
        Ok(())
    }

    /// Writes the text of all groups in key order.
    pub(super) fn write_to(mut self, out: &mut dyn Write) -> io::Result<()> {
        for piece in self.chunks.values().flatten() {
            self.text.seek(SeekFrom::Start(piece.start))?;
            io::copy(&mut Read::take(&mut self.text, piece.end - piece.start), out)?;
        }
        Ok(())
    }
}
