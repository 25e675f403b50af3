//! The in-memory encoding of a committed series.
//!
//! The layout is the device name, the interned metric number, the series metadata (empty if it has no changelog entry), and the
//! sorted open windows. Each window has its `[[window]]` index, start and value. Names and values are length-prefixed, and values
//! use the changelog format.

use hotspare_types::bytes::{Reader, write_bytes, write_signed, write_varint};

use super::ids::WindowId;

/// The byte that pads the arena cell after the last window. It cannot start a window, because no `[[window]]` table has this
/// index.
pub(super) const PADDING: u8 = u8::MAX;

#[derive(Clone, Copy, Debug)]
pub(super) struct EncodedSeries<'a> {
    pub(super) device: &'a [u8],
    pub(super) metric: u32,
    /// The encoded series metadata, if it has a changelog entry.
    pub(super) metadata: Option<&'a [u8]>,
    windows: &'a [u8],
}

#[derive(Clone, Copy, Debug)]
pub(super) struct EncodedWindow<'a> {
    pub(super) definition: u8,
    pub(super) start_ms: i64,
    pub(super) value: &'a [u8],
}

impl<'a> EncodedSeries<'a> {
    pub(super) fn read(bytes: &'a [u8]) -> Option<Self> {
        let mut reader = Reader::new(bytes);
        let device = reader.bytes()?;
        let metric = u32::try_from(reader.varint()?).ok()?;
        let metadata = reader.bytes().filter(|metadata| !metadata.is_empty());
        Some(Self { device, metric, metadata, windows: reader.rest() })
    }

    pub(super) fn windows(&self) -> impl Iterator<Item = EncodedWindow<'a>> + use<'a> {
        let mut reader = Reader::new(self.windows);
        std::iter::from_fn(move || {
            let definition = reader.byte().filter(|definition| *definition != PADDING)?;
            Some(EncodedWindow { definition, start_ms: reader.signed()?, value: reader.bytes()? })
        })
    }

    pub(super) fn device(&self) -> &'a str {
        std::str::from_utf8(self.device).unwrap_or_default()
    }

    /// Copies the series to `out` with one window inserted, replaced or deleted. Returns the old value of that window.
    pub(super) fn write_with(&self, window_id: WindowId, value: Option<&[u8]>, out: &mut Vec<u8>) -> Option<&'a [u8]> {
        let (definition, start_ms) = window_id;
        let (mut old, mut current) = (None, value.map(|value| EncodedWindow { definition, start_ms, value }));
        write_series(out, self.device, self.metric, self.metadata.unwrap_or_default());
        for window in self.windows() {
            let existing = (window.definition, window.start_ms);
            if existing >= window_id
                && let Some(current) = current.take()
            {
                write_window(out, current);
            }
            if existing == window_id {
                old = Some(window.value);
            } else {
                write_window(out, window);
            }
        }
        if let Some(current) = current {
            write_window(out, current);
        }
        old
    }

    /// Whether the series has neither stored metadata nor open windows.
    pub(super) fn is_empty(&self) -> bool {
        self.metadata.is_none() && self.windows().next().is_none()
    }
}

/// Writes the header of an encoded series: device, metric and metadata. The metadata is empty if it has no changelog entry.
pub(super) fn write_series(out: &mut Vec<u8>, device: &[u8], metric: u32, metadata: &[u8]) {
    write_bytes(out, device);
    write_varint(out, u64::from(metric));
    write_bytes(out, metadata);
}

pub(super) fn write_window(out: &mut Vec<u8>, window: EncodedWindow<'_>) {
    out.push(window.definition);
    write_signed(out, window.start_ms);
    write_bytes(out, window.value);
}
