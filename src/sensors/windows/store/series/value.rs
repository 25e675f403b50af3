//! The kinds of entries that a series holds, and their changelog records.

use std::borrow::Cow;

use hotspare_types::bytes::Reader;

use super::definition::{Definition, lane};
use crate::aggregates::Timeline;
use crate::changelog::{
    Bookmark, ChangelogError, Codec, EntryKey, FoldState, PendingPoint, SeriesKey, Subtotal, VERSION, WindowKey,
    decode_window, read_window_value, write_window_value,
};
use crate::settings::Settings;
use crate::store::ids::{EntryId, Lane};
use crate::window::{Accumulator, Hops};

/// A decoded entry. Its lane determines the variant.
#[derive(Clone, Debug)]
pub(crate) enum Value {
    /// A window or a pane.
    Window(Accumulator),
    Points(Vec<PendingPoint>),
    Fold(Box<FoldState>),
    Baseline(Box<Subtotal>),
    Bookmark(Bookmark),
}

impl Value {
    /// Decodes a value whose version has been checked. A window or pane must have been validated.
    #[inline]
    pub(crate) fn decode((Lane { kind, .. }, time_ms): EntryId, bytes: &[u8]) -> Option<Self> {
        if matches!(kind, lane::WINDOWS | lane::PANES..) {
            return read_window_value(bytes, time_ms).map(Self::Window);
        }
        Self::decode_auxiliary(kind, time_ms, &mut Reader::new(bytes.get(1..)?))
    }

    fn decode_auxiliary(kind: u8, time_ms: i64, reader: &mut Reader<'_>) -> Option<Self> {
        let value = match (kind, time_ms) {
            (lane::POINTS, _) => Self::Points(Codec::decode(reader, time_ms)?),
            (lane::FOLD, 0) => Self::Fold(Box::new(Codec::decode(reader, time_ms)?)),
            (lane::BASELINES, _) => Self::Baseline(Box::new(Codec::decode(reader, time_ms)?)),
            (lane::PANES_FROM | lane::ANNOUNCED | lane::LAST_READING, 0) => {
                Self::Bookmark(Codec::decode(reader, time_ms)?)
            }
            _ => return None,
        };
        reader.is_at_end().then_some(value)
    }

    /// Whether [`Self::decode_auxiliary`] accepts a value. A standby checks each record, so this allocates nothing for the common kinds.
    fn is_valid_auxiliary(kind: u8, time_ms: i64, reader: &mut Reader<'_>) -> bool {
        let is_read = match (kind, time_ms) {
            (lane::POINTS, _) => PendingPoint::read_chunk(reader, time_ms, drop).is_some(),
            (lane::FOLD, 0) => FoldState::decode(reader, time_ms).is_some(),
            (lane::BASELINES, _) => Subtotal::decode(reader, time_ms).is_some(),
            _ => Self::decode_auxiliary(kind, time_ms, reader).is_some(),
        };
        is_read && reader.is_at_end()
    }

    #[inline]
    pub(crate) fn encode(&self, (_, time_ms): EntryId, out: &mut Vec<u8>) {
        if !matches!(self, Self::Window(_)) {
            out.push(VERSION);
        }
        match self {
            Self::Window(accumulator) => write_window_value(out, time_ms, accumulator),
            Self::Points(points) => points.encode(out, time_ms),
            Self::Fold(state) => state.encode(out, time_ms),
            Self::Baseline(subtotal) => subtotal.encode(out, time_ms),
            Self::Bookmark(bookmark) => bookmark.encode(out, time_ms),
        }
    }

    pub(crate) fn window(value: Cow<'_, Self>) -> Option<Cow<'_, Accumulator>> {
        match value {
            Cow::Borrowed(Self::Window(accumulator)) => Some(Cow::Borrowed(accumulator)),
            Cow::Owned(Self::Window(accumulator)) => Some(Cow::Owned(accumulator)),
            _ => None,
        }
    }

    /// Where a window of rules version 1 keeps its timeline.
    pub(crate) fn timeline(&mut self) -> Option<&mut Option<Timeline>> {
        let Self::Window(accumulator) = self else { return None };
        Some(&mut accumulator.parts.as_mut()?.timeline)
    }
}

#[inline]
pub(crate) fn entry_key(SeriesKey { device, metric }: SeriesKey<'_>, (lane, start_ms): EntryId) -> EntryKey<'_> {
    let key = WindowKey { definition: lane.definition, device, metric, start_ms };
    if lane.kind == lane::WINDOWS { EntryKey::Window(key) } else { EntryKey::Auxiliary(lane.kind, key) }
}

/// A valid changelog record of an entry.
pub(crate) struct CheckedEntry<'a> {
    pub(crate) names: SeriesKey<'a>,
    pub(crate) id: EntryId,
    /// The time of the entry's latest reading.
    pub(crate) last_ms: Option<i64>,
}

/// Validates a changelog record. Returns `None` if it changes nothing.
#[inline]
pub(crate) fn check_entry<'a>(
    settings: &Settings,
    entry: &EntryKey<'a>,
    key: &[u8],
    value: Option<&[u8]>,
) -> Result<Option<CheckedEntry<'a>>, ChangelogError> {
    let (kind, WindowKey { definition, device, metric, start_ms }) = match *entry {
        EntryKey::Window(key) => (lane::WINDOWS, key),
        EntryKey::Auxiliary(kind, key) => (kind, key),
        _ => return Ok(None),
    };
    let is_configured = |definition: &Definition<'_>| match kind {
        lane::WINDOWS => definition.window.shape.is_start(start_ms),
        lane::PANES.. => Hops::of(&definition.window.shape).is_some_and(|hops| {
            kind - lane::PANES <= hops.top_level() && hops.pane_of(kind - lane::PANES, start_ms) == start_ms
        }),
        _ => true,
    };
    let definition = match (Definition::at(settings, definition).filter(is_configured), value) {
        (Some(definition), _) => definition,
        // Accept a tombstone for an unconfigured window: a reseed from an older state deletes the windows that newer settings
        // created.
        (None, None) => return Ok(None),
        (None, Some(_)) => return Err(ChangelogError::corrupt(key, value, "the configuration has no such window")),
    };
    let id = (definition.lane(kind), start_ms);
    let last_ms = match (kind, value) {
        (_, None) => None,
        (lane::WINDOWS | lane::PANES.., Some(value)) => {
            let parts = settings.aggregates_at(start_ms).parts_of(metric);
            Some(decode_window(key, value, start_ms, &definition.window.shape, parts)?.last_ms())
        }
        (_, Some(value)) => {
            let content = hotspare_machine::changelog::strip_version(key, value, VERSION)?;
            if !Value::is_valid_auxiliary(kind, start_ms, &mut Reader::new(content)) {
                return Err(ChangelogError::corrupt(key, Some(value), "invalid value"));
            }
            None
        }
    };
    Ok(Some(CheckedEntry { names: SeriesKey { device, metric }, id, last_ms }))
}
