//! Checkpoints from peers: a replica without one asks for it piece by piece.

use serde::{Deserialize, Serialize};

use crate::{Offset, PartitionId};

/// The longest piece, in bytes: between two of them heartbeats get through on the same connection.
pub const PIECE_BYTES_MAX: u32 = 256 * 1024;

/// What is asked of a peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PieceAsk {
    /// The partition.
    pub partition: PartitionId,
    /// The file, as an earlier answer named it; none: the newest.
    pub file: Option<String>,
    /// From this byte on.
    pub at: u64,
    /// At most so many bytes, and never more than [`PIECE_BYTES_MAX`]; 0 asks only what there is.
    pub bytes_max: u32,
}

/// A piece of a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Piece {
    /// The file.
    pub file: String,
    /// Its changelog offset, by its name.
    pub changelog_offset: Offset,
    /// Its length in bytes.
    pub total: u64,
    /// The piece begins at this byte.
    pub at: u64,
    /// The bytes.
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
