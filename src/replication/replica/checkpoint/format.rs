//! The bytes of a checkpoint file: header, blocks, trailer.

use hotspare_kafka::LogIdentity;
use hotspare_machine::changelog::{Origin, Progress, ProgressCounters};
use hotspare_types::{Offset, PartitionId};
use serde::{Deserialize, Serialize};

/// The newest format version. A checkpoint without an origin is written in format 1.
pub const FORMAT: u32 = 2;
/// Oldest format version read.
pub(super) const FORMAT_OLDEST: u32 = 1;

pub(super) const MAGIC: [u8; 8] = *b"hsckpt\r\n";
pub(super) const END_MAGIC: [u8; 8] = *b"hsckend\n";
pub(super) const KIND_BLOCK: u32 = 0x6b6c_6200;
pub(super) const KIND_TRAILER: u32 = 0x646e_6500;

/// The size of the magic, the format version and the header length.
pub(super) const PREFIX_BYTES: usize = 16;
/// The size of the prefix of a block or trailer: kind, payload length and item count.
pub(super) const FRAME_HEAD_BYTES: usize = 12;
/// The size of the two lengths that precede an entry.
pub(super) const ENTRY_HEAD_BYTES: usize = 8;
/// The trailer payload holds the entry count and the checksum of the whole file.
pub(super) const TRAILER_PAYLOAD_BYTES: usize = 24;
/// Limits the allocation that a corrupt header length can cause.
pub(super) const HEADER_BYTES_MAX: usize = 1024 * 1024;
/// A block is closed when its payload has reached this size.
pub(super) const BLOCK_BYTES: usize = 256 * 1024;
/// Longest payload of a block; one entry must fit.
pub(super) const BLOCK_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Hashes and bytes are hex strings on disk, because many JSON readers round numbers above 2^53.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Header {
    /// Name of the hotspare cluster.
    pub cluster: String,
    /// Id of the Kafka cluster; empty if it was not known.
    pub kafka_cluster_id: String,
    /// The id of the changelog topic, or empty if unknown. A recreated topic has a new id.
    pub changelog_topic_id: String,
    pub partition: PartitionId,
    /// The hash of the settings with which the state was computed.
    #[serde(with = "hex_number")]
    pub semantics_hash: u64,
    /// Changelog offset to read next: everything before it is in the entries.
    pub changelog_offset: Offset,
    /// The last progress record, as encoded in the changelog; may be empty.
    #[serde(with = "hex")]
    pub progress: Vec<u8>,
    pub entries: u64,
    /// 128-bit wrapping sum of `xxh3_128(key ++ value)` over the entries.
    #[serde(with = "hex_number")]
    pub digest: u128,
    /// When the replica was last caught up with the changelog, in Unix milliseconds. For a lagging replica this is
    /// earlier than the write. The checkpoint's age counts from here, because any later tombstone may expire unread.
    pub created_at_ms: i64,
    /// The origin of the commit: settings, input topic id and receipts. `None` in format 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
}

impl Header {
    /// The header for the state of a commit, dated now and without an origin.
    #[must_use]
    pub fn new<C: ProgressCounters>(
        cluster: &str,
        identity: &LogIdentity,
        partition: PartitionId,
        changelog_offset: Offset,
        progress: &Progress<C>,
    ) -> Header {
        Header {
            cluster: cluster.to_owned(),
            kafka_cluster_id: identity.kafka_cluster_id.clone(),
            changelog_topic_id: identity.changelog_topic_id.clone(),
            partition,
            semantics_hash: progress.semantics_hash,
            changelog_offset,
            progress: progress.encode(),
            entries: progress.entries,
            digest: progress.digest,
            created_at_ms: hotspare_os::wall_clock_ms(),
            origin: None,
        }
    }

    /// The oldest format version that can hold this header.
    #[must_use]
    pub fn format(&self) -> u32 {
        if self.origin.is_some() { FORMAT } else { FORMAT_OLDEST }
    }

    /// Whether both checkpoints belong to the same changelog partition, so that their offsets are comparable.
    pub(super) fn same_history(&self, other: &Header) -> bool {
        self.cluster == other.cluster
            && self.kafka_cluster_id == other.kafka_cluster_id
            && self.changelog_topic_id == other.changelog_topic_id
            && self.partition == other.partition
    }
}

mod hex_number {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<T: std::fmt::LowerHex, S: Serializer>(number: &T, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&format_args!("{number:0digits$x}", digits = 2 * size_of::<T>()))
    }

    pub(super) fn deserialize<'de, T: TryFrom<u128>, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
        let number = u128::from_str_radix(&String::deserialize(from)?, 16).map_err(Error::custom)?;
        T::try_from(number).map_err(|_| Error::custom("the number is too large"))
    }
}

/// Appends an entry to the payload of a block.
pub(super) fn put_entry(payload: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    for part in [&length(key)[..], &length(value), key, value] {
        payload.extend_from_slice(part);
    }
}

/// Takes the first entry off the payload of a block. Returns the key followed by the value, and the length of the key.
pub(super) fn take_entry<'a>(payload: &mut &'a [u8]) -> Option<(&'a [u8], usize)> {
    let lengths = payload.split_off(..ENTRY_HEAD_BYTES)?;
    let key_bytes = u32_at(lengths, 0) as usize;
    Some((payload.split_off(..key_bytes.checked_add(u32_at(lengths, 4) as usize)?)?, key_bytes))
}

pub(super) fn length(bytes: &[u8]) -> [u8; 4] {
    u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_le_bytes()
}

pub(super) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    bytes[at..].first_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes))
}
