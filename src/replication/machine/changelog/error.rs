//! Errors of decoding changelog records.

/// The initial format version of changelog values, stored in their first byte.
pub const VERSION: u8 = 1;

/// A changelog record that cannot be applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangelogError {
    /// A newer version of hotspare wrote the record.
    #[error(
        "changelog record of kind {kind} has format version {version}, which this version of hotspare does not know: \
         upgrade this node"
    )]
    Newer {
        /// The first byte of the key.
        kind: u8,
        /// The first byte of the value.
        version: u8,
    },
    /// The record is invalid in every version.
    #[error("corrupt changelog record of kind {kind} ({key_bytes} bytes key, {value_bytes} bytes value): {what}")]
    Corrupt {
        /// The first byte of the key, or 255 if the key is empty.
        kind: u8,
        key_bytes: usize,
        value_bytes: usize,
        what: &'static str,
    },
}

impl ChangelogError {
    pub fn corrupt(key: &[u8], value: Option<&[u8]>, what: &'static str) -> Self {
        Self::Corrupt {
            kind: key.first().copied().unwrap_or(255),
            key_bytes: key.len(),
            value_bytes: value.map_or(0, <[u8]>::len),
            what,
        }
    }
}

/// Checks the version byte of a value and returns the bytes after it.
#[inline]
pub fn strip_version<'a>(key: &[u8], value: &'a [u8], newest: u8) -> Result<&'a [u8], ChangelogError> {
    let kind = key.first().copied().unwrap_or(255);
    match value.split_first() {
        Some((version, rest)) if (VERSION..=newest).contains(version) => Ok(rest),
        Some((&version, _)) if version > newest => Err(ChangelogError::Newer { kind, version }),
        _ => Err(ChangelogError::corrupt(key, Some(value), "it has no version")),
    }
}
