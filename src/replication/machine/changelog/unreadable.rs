//! Tracks unreadable changelog records until a later record with the same key supersedes them.
//!
//! Entries are always written in full, so skipping a superseded record has the same effect as compaction.

use std::collections::BTreeMap;

use hotspare_types::Offset;

use super::error::ChangelogError;
use super::progress::PROGRESS_KEY;

/// The maximum number of tracked keys. Beyond it, the whole changelog counts as unreadable.
const KEYS_MAX: usize = 1000;
/// The maximum number of key bytes in an error message.
const SHOWN_BYTES: usize = 64;

/// The unreadable records that have not been superseded.
#[derive(Debug)]
pub struct UnreadableRecords {
    by_key: BTreeMap<Box<[u8]>, (Offset, ChangelogError)>,
    too_many: bool,
    describe_key: fn(&[u8]) -> Option<String>,
}

impl UnreadableRecords {
    /// `describe_key` explains the key of an entry in messages.
    #[must_use]
    pub fn new(describe_key: fn(&[u8]) -> Option<String>) -> Self {
        Self { by_key: BTreeMap::new(), too_many: false, describe_key }
    }

    /// Records the result of applying a changelog record. Returns `true` if the record is unreadable.
    #[inline]
    pub fn track(&mut self, offset: Offset, key: &[u8], value: Option<&[u8]>, error: Option<ChangelogError>) -> bool {
        // A tombstone supersedes an unreadable record even if the key is malformed.
        let error = error.filter(|_| value.is_some() || key == PROGRESS_KEY);
        let Some(error) = error else {
            if !self.by_key.is_empty() {
                self.by_key.remove(key);
            }
            return false;
        };
        if self.by_key.len() >= KEYS_MAX && !self.by_key.contains_key(key) {
            self.too_many = true;
        } else {
            self.by_key.insert(key.into(), (offset, error));
        }
        true
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.by_key.len()
    }

    /// Whether the key limit was exceeded, so that some unreadable records are not tracked.
    #[must_use]
    pub fn has_overflowed(&self) -> bool {
        self.too_many
    }

    /// Whether the latest progress record is unreadable, which leaves the input position unknown.
    #[must_use]
    pub fn has_progress(&self) -> bool {
        self.by_key.contains_key(PROGRESS_KEY)
    }

    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.by_key.keys().map(|key| &**key)
    }

    /// Returns the offset and error of the earliest unreadable record.
    #[must_use]
    pub fn first(&self) -> Option<(Offset, &ChangelogError)> {
        self.by_key.values().min_by_key(|(offset, _)| *offset).map(|(offset, error)| (*offset, error))
    }

    pub fn clear(&mut self) {
        *self = Self::new(self.describe_key);
    }
}

/// Shows the offset, key and error of the earliest record, and the number of other records.
impl std::fmt::Display for UnreadableRecords {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let first = self.by_key.iter().min_by_key(|(_, (offset, _))| *offset);
        let Some((key, (offset, error))) = first else { return out.write_str("no unreadable changelog record") };
        write!(out, "changelog offset {offset}, key ")?;
        write_key(out, key)?;
        if **key == *PROGRESS_KEY {
            out.write_str(" (progress record)")?;
        } else if let Some(description) = (self.describe_key)(key) {
            write!(out, " ({description})")?;
        }
        write!(out, ": {error}")?;
        match self.by_key.len() - 1 {
            0 => Ok(()),
            more if self.too_many => write!(out, " (and more than {more} others)"),
            more => write!(out, " (and {more} others)"),
        }
    }
}

fn write_key(out: &mut std::fmt::Formatter<'_>, key: &[u8]) -> std::fmt::Result {
    for byte in key.iter().take(SHOWN_BYTES) {
        write!(out, "{byte:02x}")?;
    }
    if key.len() > SHOWN_BYTES {
        write!(out, "… ({} bytes)", key.len())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn newer() -> ChangelogError {
        ChangelogError::Newer { kind: 1, version: 9 }
    }

    #[test]
    fn a_record_is_tracked_until_it_is_superseded() {
        let mut unreadable = UnreadableRecords::new(|_| None);
        assert!(unreadable.track(Offset(7), b"\x01no key", Some(b"x"), Some(newer())));
        assert!(unreadable.track(Offset(8), PROGRESS_KEY, Some(b"\x09"), Some(newer())));
        assert!(!unreadable.track(Offset(9), b"another", Some(b"x"), None));
        let message = unreadable.to_string();
        for part in ["offset 7", "016e6f206b6579", "version 9", "1 others"] {
            assert!(message.contains(part), "{part}: {message}");
        }
        // Only another progress record supersedes a progress record. A tombstone does not.
        assert!(unreadable.track(Offset(10), PROGRESS_KEY, None, Some(newer())));
        assert!(unreadable.has_progress());
        assert!(!unreadable.track(Offset(11), PROGRESS_KEY, Some(b"x"), None));
        assert!(!unreadable.track(Offset(12), b"\x01no key", None, Some(newer())));
        assert!(unreadable.is_empty() && unreadable.first().is_none());
    }

    #[test]
    fn overflow_is_permanent() {
        let mut unreadable = UnreadableRecords::new(|_| None);
        for number in 0..=KEYS_MAX {
            unreadable.track(Offset(0), &number.to_be_bytes(), Some(b"x"), Some(newer()));
        }
        for number in 0..=KEYS_MAX {
            unreadable.track(Offset(1), &number.to_be_bytes(), Some(b"x"), None);
        }
        assert!(unreadable.is_empty() && unreadable.has_overflowed());
    }
}
