//! A series between commits, as one piece of bytes: its device with the length before it, the number of its metric's name,
//! the value of its entry with the length before it (none: there is no entry), and its open windows in their order, each with definition,
//! start and the value of its entry with the length before it. The values are those of the changelog.

use hotspare_types::bytes::{Reader, write_bytes, write_signed, write_varint};

use super::series::WindowPlace;

/// What stands after the last window: no definition of windows has this number.
pub(super) const FILLER: u8 = u8::MAX;

#[derive(Clone, Copy, Debug)]
pub(super) struct Resting<'a> {
    pub(super) device: &'a [u8],
    pub(super) metric: u32,
    /// The value of its entry; None: there is none.
    pub(super) life: Option<&'a [u8]>,
    windows: &'a [u8],
}

#[derive(Clone, Copy, Debug)]
pub(super) struct RestingWindow<'a> {
    pub(super) definition: u8,
    pub(super) start_ms: i64,
    pub(super) value: &'a [u8],
}

impl<'a> Resting<'a> {
    pub(super) fn read(bytes: &'a [u8]) -> Option<Self> {
        let mut reader = Reader::new(bytes);
        let device = reader.bytes()?;
        let metric = u32::try_from(reader.varint()?).ok()?;
        let life = reader.bytes().filter(|life| !life.is_empty());
        Some(Self { device, metric, life, windows: reader.rest() })
    }

    pub(super) fn windows(&self) -> impl Iterator<Item = RestingWindow<'a>> + use<'a> {
        let mut reader = Reader::new(self.windows);
        std::iter::from_fn(move || {
            let definition = reader.byte().filter(|definition| *definition != FILLER)?;
            Some(RestingWindow { definition, start_ms: reader.signed()?, value: reader.bytes()? })
        })
    }

    pub(super) fn device(&self) -> &'a str {
        std::str::from_utf8(self.device).unwrap_or_default()
    }

    /// Writes it with this value of a window, or without that window, and gives the value that it had: where the rules do not
    /// keep series.
    pub(super) fn write_with(&self, place: WindowPlace, value: Option<&[u8]>, out: &mut Vec<u8>) -> Option<&'a [u8]> {
        let (definition, start_ms) = place;
        let (mut was, mut now) = (None, value.map(|value| RestingWindow { definition, start_ms, value }));
        write_series(out, self.device, self.metric, self.life.unwrap_or_default());
        for window in self.windows() {
            let there = (window.definition, window.start_ms);
            if there >= place
                && let Some(now) = now.take()
            {
                write_window(out, now);
            }
            if there == place {
                was = Some(window.value);
            } else {
                write_window(out, window);
            }
        }
        if let Some(now) = now {
            write_window(out, now);
        }
        was
    }

    /// Whether nothing is known of it but its name.
    pub(super) fn is_empty(&self) -> bool {
        self.life.is_none() && self.windows().next().is_none()
    }
}

/// Begins a piece; `life` is empty where there is no entry.
pub(super) fn write_series(out: &mut Vec<u8>, device: &[u8], metric: u32, life: &[u8]) {
    write_bytes(out, device);
    write_varint(out, u64::from(metric));
    write_bytes(out, life);
}

pub(super) fn write_window(out: &mut Vec<u8>, window: RestingWindow<'_>) {
    out.push(window.definition);
    write_signed(out, window.start_ms);
    write_bytes(out, window.value);
}
