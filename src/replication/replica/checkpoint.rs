//! Checkpoints: snapshot files of one partition's state together with the changelog offset they belong to.
//!
//! This module treats keys and values as opaque bytes. It refuses a file that is truncated, corrupt or too old, or that
//! belongs to another cluster, topic, partition or configuration.
//!
//! Numbers are little-endian. Format 2 differs from format 1 only in the header, which also holds the origin of the commit.
//!
//! ```text
//! magic 8 | format u32 | header length u32 | header (JSON) | crc32 of all before u32
//! block:    kind u32 | length u32 | entries u32 | payload | crc32 of kind .. payload u32     (any number of them)
//!           payload = entries of: key length u32 | value length u32 | key | value
//! trailer:  kind u32 | length u32 | blocks u32 | entries u64 | xxh3_128 of the file up to the trailer u128
//!           | crc32 of the trailer so far u32 | end magic 8
//! ```
//!
//! The digest in the header is the 128-bit wrapping sum of `xxh3_128(key ++ value)` over all entries. Each file is read
//! back before it gets its name, so a checkpoint cannot differ from the state on which the active and the standbys agreed.

mod directory;
mod format;
mod read;
mod refusal;
mod serve;
mod write;

#[cfg(test)]
mod tests;

pub(crate) use directory::parse_name;
pub use directory::{Directory, DirectoryOptions, ListedFile, WrittenFile};
pub use format::{FORMAT, Header};
pub use read::CheckpointFile;
pub use refusal::{FUTURE_TOLERANCE_MS, RefusalReason, RefusedCheckpoint, Requirements};
pub use serve::CheckpointServer;
pub(crate) use write::Snapshot;
pub use write::{CheckpointError, EntrySink};
