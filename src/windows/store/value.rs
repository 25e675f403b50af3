//! The kinds of entries that a series holds, and their changelog records.

use super::ids::{EntryId, Lane};
use crate::changelog::{
    ChangelogError, EntryKey, SeriesKey, WindowKey, WindowValue, decode_window, read_window_value, write_window_value,
};
use crate::settings::Semantics;
use crate::window::Accumulator;

/// A decoded entry.
#[derive(Clone, Debug)]
pub(super) enum Value {
    Window(Accumulator),
}

impl Value {
    /// Decodes a value that has already been validated.
    pub(super) fn decode((_, start_ms): EntryId, bytes: &[u8]) -> Option<Self> {
        read_window_value(bytes, start_ms).map(Self::Window)
    }

    pub(super) fn encode(&self, (_, start_ms): EntryId, out: &mut Vec<u8>) {
        write_window_value(out, start_ms, self.accumulator());
    }

    pub(super) fn accumulator(&self) -> &Accumulator {
        let Self::Window(accumulator) = self;
        accumulator
    }
}

pub(super) fn entry_key(SeriesKey { device, metric }: SeriesKey<'_>, (lane, start_ms): EntryId) -> EntryKey<'_> {
    EntryKey::Window(WindowKey { definition: lane.definition, device, metric, start_ms })
}

/// A valid changelog record of an entry.
pub(super) struct CheckedEntry<'a> {
    pub(super) names: SeriesKey<'a>,
    pub(super) id: EntryId,
    /// The time of the entry's latest reading.
    pub(super) last_ms: Option<i64>,
}

/// Validates a changelog record. Returns `None` if it changes nothing.
#[inline]
pub(super) fn check_entry<'a>(
    semantics: &Semantics,
    entry: &EntryKey<'a>,
    key: &[u8],
    value: Option<&[u8]>,
) -> Result<Option<CheckedEntry<'a>>, ChangelogError> {
    let EntryKey::Window(WindowKey { definition, device, metric, start_ms }) = *entry else { return Ok(None) };
    let rules = semantics.windows().get(usize::from(definition)).filter(|rules| rules.shape.is_start(start_ms));
    let rules = match (rules, value) {
        (Some(rules), _) => rules,
        // Accept a tombstone for an unconfigured window: a reseed from an older state deletes the windows that newer settings
        // created.
        (None, None) => return Ok(None),
        (None, Some(_)) => return Err(ChangelogError::corrupt(key, value, "the configuration has no such window")),
    };
    let parts = semantics.aggregates().parts_of(metric);
    let decoded = value.map(|value| decode_window(key, value, start_ms, &rules.shape, parts)).transpose()?;
    let (names, id) = (SeriesKey { device, metric }, (Lane::windows(definition), start_ms));
    Ok(Some(CheckedEntry { names, id, last_ms: decoded.as_ref().map(WindowValue::last_ms) }))
}
