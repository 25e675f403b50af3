//! Messages for downloading a checkpoint from a peer in chunks.

use serde::{Deserialize, Serialize};

use crate::{Offset, PartitionId};

/// Chunks are small so that they do not delay heartbeats on the same connection.
pub const CHUNK_BYTES_MAX: u32 = 256 * 1024;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkRequest {
    pub partition: PartitionId,
    /// The file name from an earlier response, or `None` for the newest checkpoint.
    pub file: Option<String>,
    /// The byte offset in the file.
    pub at: u64,
    /// Capped at [`CHUNK_BYTES_MAX`]. Use 0 to request only the metadata.
    pub bytes_max: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckpointChunk {
    pub file: String,
    /// The checkpoint's changelog offset, taken from the file name.
    pub changelog_offset: Offset,
    /// The file size in bytes.
    pub total: u64,
    /// The byte offset of this chunk in the file.
    pub at: u64,
    #[serde(with = "as_base64")]
    pub bytes: Vec<u8>,
}

mod as_base64 {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(bytes))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        let text = String::deserialize(deserializer)?;
        STANDARD.decode(text).map_err(serde::de::Error::custom)
    }
}
