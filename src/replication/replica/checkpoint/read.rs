//! Reads and verifies checkpoint files.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek};
use std::path::{Path, PathBuf};

use hotspare_machine::changelog::{Progress, ProgressCounters};
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use super::format::{
    BLOCK_BYTES, BLOCK_BYTES_MAX, END_MAGIC, FORMAT, FORMAT_OLDEST, FRAME_HEAD_BYTES, HEADER_BYTES_MAX, Header,
    KIND_BLOCK, KIND_TRAILER, MAGIC, PREFIX_BYTES, TRAILER_PAYLOAD_BYTES, take_entry, u32_at,
};
use super::refusal::{RefusalReason, RefusedCheckpoint};

/// A checkpoint whose header was checked. The file stays readable even if it is deleted meanwhile.
#[derive(Debug)]
pub struct CheckpointFile {
    pub header: Header,
    pub path: PathBuf,
    pub bytes: u64,
    pub(super) file: File,
}

impl CheckpointFile {
    /// Opens a checkpoint and verifies its contents. Does not check which cluster or partition owns the file.
    pub fn open(path: &Path) -> Result<Self, RefusedCheckpoint> {
        Self::open_header(path)?.check()
    }

    /// Opens a checkpoint and verifies only its header, so that a large file of another cluster is refused quickly.
    pub fn open_header(path: &Path) -> Result<Self, RefusedCheckpoint> {
        let open = || {
            let file = File::open(path)?;
            let bytes = file.metadata()?.len();
            Ok(Self { header: Source::new(&file, bytes).header()?, path: path.to_owned(), bytes, file })
        };
        open().map_err(|reason| RefusedCheckpoint { path: path.to_owned(), reason })
    }

    /// Verifies all checksums and the digest of the entries.
    pub(super) fn check(mut self) -> Result<Self, RefusedCheckpoint> {
        let mut digest = 0_u128;
        self.scan(|entry, _| digest = digest.wrapping_add(xxh3_128(entry)))?;
        self.check_digest(digest).map(|()| self)
    }

    /// Visits all entries and verifies the checksums. The caller must also call `check_digest`, and must
    /// discard the entries after an error.
    pub fn for_each_entry(&mut self, mut entry: impl FnMut(&[u8], &[u8])) -> Result<(), RefusedCheckpoint> {
        let half = self.header.entries / 2;
        let mut seen = 0;
        self.scan(|both, key_bytes| {
            if seen == half {
                fail::fail_point!("restore_mid");
            }
            seen += 1;
            entry(&both[..key_bytes], &both[key_bytes..]);
        })
    }

    /// Compares the digest of the restored state with the digest in the header.
    pub(crate) fn check_digest(&self, found: u128) -> Result<(), RefusedCheckpoint> {
        let wanted = self.header.digest;
        if found == wanted {
            return Ok(());
        }
        Err(self.refused(RefusalReason::damage(format!(
            "its entries have the digest {found:032x}, its header says {wanted:032x}: the state was damaged before it was \
             written; check the memory of the host that wrote it"
        ))))
    }

    /// Decodes the progress record in the header.
    pub fn progress<C: ProgressCounters>(&self) -> Result<Progress<C>, RefusedCheckpoint> {
        Progress::decode(&self.header.progress).map_err(|error| self.refused(error.into()))
    }

    #[must_use]
    pub fn refused(&self, reason: RefusalReason) -> RefusedCheckpoint {
        RefusedCheckpoint { path: self.path.clone(), reason }
    }

    fn scan(&mut self, entry: impl FnMut(&[u8], usize)) -> Result<(), RefusedCheckpoint> {
        self.file.rewind().map_err(|error| self.refused(error.into()))?;
        let source = Source::new(BufReader::with_capacity(BLOCK_BYTES, &self.file), self.bytes);
        source.scan(entry).map_err(|reason| self.refused(reason))
    }
}

/// A reader that tracks its position and the checksum of the whole file. `part` names a section of the file in errors.
struct Source<R> {
    inner: R,
    position: u64,
    length: u64,
    whole: Xxh3,
    /// What was read of the current section.
    section: Vec<u8>,
}

impl<R: Read> Source<R> {
    fn new(inner: R, length: u64) -> Self {
        Self { inner, position: 0, length, whole: Xxh3::new(), section: Vec::new() }
    }

    /// Begins a section with this many bytes.
    fn begin(&mut self, bytes: usize, part: &str) -> Result<&[u8], RefusalReason> {
        self.whole.update(&self.section);
        self.section.clear();
        self.extend(bytes, part).map(|()| &self.section[..])
    }

    /// Checks the length of the file before it allocates.
    fn extend(&mut self, bytes: usize, part: &str) -> Result<(), RefusalReason> {
        let from = self.section.len();
        if self.length.saturating_sub(self.position) < bytes as u64 {
            return Err(truncated(self.length, part));
        }
        self.section.resize(from + bytes, 0);
        match self.inner.read_exact(&mut self.section[from..]) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Err(truncated(self.position, part)),
            result => result?,
        }
        self.position += bytes as u64;
        Ok(())
    }

    /// Reads the payload that ends the section, and verifies the checksum that follows it.
    fn payload(&mut self, bytes: usize, part: &str) -> Result<&[u8], RefusalReason> {
        let head_bytes = self.section.len();
        let at_byte = self.position - head_bytes as u64;
        self.extend(bytes + 4, part)?;
        let (checked, stored) = self.section.split_at(head_bytes + bytes);
        if crc32fast::hash(checked) != u32_at(stored, 0) {
            return Err(checksum(at_byte, part));
        }
        Ok(&checked[head_bytes..])
    }

    fn header(&mut self) -> Result<Header, RefusalReason> {
        let prefix = self.begin(PREFIX_BYTES, "the header")?;
        let format = u32_at(prefix, 8);
        let bytes = u32_at(prefix, 12) as usize;
        if !prefix.starts_with(&MAGIC) {
            return Err(malformed(0, "the magic bytes are missing"));
        }
        // Check the version first, because another format may store the checksum elsewhere.
        if !(FORMAT_OLDEST..=FORMAT).contains(&format) {
            let problem = format!("it has format {format}, this version reads {FORMAT_OLDEST} to {FORMAT}");
            let text = format!("{problem}: it was written by another version of hotspare");
            return Err(RefusalReason { label: "format", text });
        }
        if bytes > HEADER_BYTES_MAX {
            return Err(malformed(12, format!("a header of {bytes} bytes")));
        }
        let json = self.payload(bytes, "the header")?;
        serde_json::from_slice(json).map_err(|_| malformed(PREFIX_BYTES as u64, "the header is invalid"))
    }

    /// Verifies everything except the state digest. Calls `entry` with the key followed by the value, and the length of the key.
    fn scan(mut self, mut entry: impl FnMut(&[u8], usize)) -> Result<(), RefusalReason> {
        let wanted = self.header()?.entries;
        let mut blocks = 0_u32;
        let mut found = 0_u64;
        loop {
            let at_byte = self.position;
            let part = format!("block {blocks}");
            let head = self.begin(FRAME_HEAD_BYTES, &part)?;
            let kind = u32_at(head, 0);
            let bytes = u32_at(head, 4) as usize;
            let count = u32_at(head, 8);
            let mut payload = match kind {
                KIND_BLOCK if bytes <= BLOCK_BYTES_MAX => self.payload(bytes, &part)?,
                KIND_TRAILER if bytes == TRAILER_PAYLOAD_BYTES => {
                    break self.trailer(at_byte, count, (blocks, found))?;
                }
                KIND_BLOCK | KIND_TRAILER => return Err(malformed(at_byte + 4, format!("a length of {bytes} bytes"))),
                _ => return Err(malformed(at_byte, format!("a section of unknown kind {kind:08x}"))),
            };
            let visit = |_| take_entry(&mut payload).map(|(both, key_bytes)| entry(both, key_bytes));
            if (0..count).try_for_each(visit).is_none() || !payload.is_empty() {
                return Err(malformed(at_byte, format!("{count} entries do not add up to the block's length")));
            }
            found += u64::from(count);
            blocks = blocks.saturating_add(1);
        }
        let problem = || format!("it holds {found} entries, its header says {wanted}: the file is corrupt");
        if found == wanted { Ok(()) } else { Err(RefusalReason::damage(problem())) }
    }

    /// Verifies the trailer and the checksum of the file, and that no bytes follow. `seen` counts the blocks and the entries.
    fn trailer(&mut self, at_byte: u64, blocks: u32, seen: (u32, u64)) -> Result<(), RefusalReason> {
        let whole = self.whole.digest128().to_le_bytes();
        let payload = self.payload(TRAILER_PAYLOAD_BYTES, "the trailer")?;
        let entries = payload.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
        if !payload.ends_with(&whole) {
            return Err(checksum(0, "the whole file"));
        }
        if (blocks, entries) != seen {
            let counted = format!("the trailer counts {blocks} blocks and {entries} entries");
            return Err(malformed(at_byte, format!("{counted}, the file has {} and {}", seen.0, seen.1)));
        }
        let end_at = self.position;
        if self.begin(END_MAGIC.len(), "the trailer")? != END_MAGIC {
            return Err(checksum(end_at, "the end mark"));
        }
        match self.length - self.position {
            0 => Ok(()),
            bytes => Err(malformed(self.position, format!("{bytes} bytes follow the end"))),
        }
    }
}

fn checksum(at_byte: u64, part: &str) -> RefusalReason {
    let problem = format!("{part} beginning at byte {at_byte} fails its checksum");
    RefusalReason::damage(format!("{problem}: the file is damaged; check the disk"))
}

fn truncated(length: u64, part: &str) -> RefusalReason {
    RefusalReason::damage(format!("the file ends at byte {length}, in the middle of {part}: it was cut off"))
}

fn malformed(at_byte: u64, what: impl std::fmt::Display) -> RefusalReason {
    RefusalReason::damage(format!("invalid checkpoint structure at byte {at_byte}: {what}"))
}
