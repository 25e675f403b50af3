//! The changelog record of the settings. It is written when they change, and commits name it by its hash and its offset.

use hotspare_types::Offset;
use serde::{Deserialize, Serialize};

use super::error::VERSION;

/// Compaction keeps the newest settings, which include their recent history. The record is not an entry of the state.
pub const SETTINGS_KEY: &[u8] = &[8];

/// Where the settings of a commit are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingsPointer {
    /// The record is at or shortly after this offset, unless the changelog is a copy.
    pub from: Offset,
    /// The number of changes that led to the settings.
    pub number: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SettingsRecord {
    pub hash: u64,
    pub text: String,
}

impl SettingsRecord {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        [&[VERSION][..], &self.hash.to_be_bytes(), self.text.as_bytes()].concat()
    }

    #[must_use]
    pub fn decode(value: &[u8]) -> Option<Self> {
        let (hash, text) = value.strip_prefix(&[VERSION])?.split_first_chunk()?;
        Some(Self { hash: u64::from_be_bytes(*hash), text: str::from_utf8(text).ok()?.to_owned() })
    }
}
