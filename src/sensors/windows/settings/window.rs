//! Window definitions (compiled `[[window]]` tables), including the earlier grace periods and time zone data that still apply to
//! older windows.

mod compile;
mod section;

pub(super) use compile::compile;
pub use section::{WindowKind, WindowSection, WindowsSection};
use serde::{Deserialize, Serialize};

use crate::window::{Hops, Shape};
use hotspare_readings::zones;

/// One window definition: a compiled `[[window]]` table. Changelog keys refer to it by index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WindowSettings {
    /// The value of the `window` field in outputs.
    pub(crate) name: Option<String>,
    pub shape: Shape,
    /// The grace of new windows. Older windows may differ: see [`WindowSettings::grace_of`].
    pub(super) grace_ms: i64,
    /// The earlier grace settings, oldest first.
    pub(super) eras: Vec<GraceEra>,
    /// Earlier versions of the time zone data, which still apply to older calendar windows. Oldest first.
    pub(super) zone_eras: Vec<ZoneEra>,
    /// Only windows that start after this time exist. Set when a definition is added to a running cluster.
    pub(crate) since_ms: i64,
    /// How long a series may be idle, in log time, before its open windows close. `None` means forever.
    pub(crate) idle_close_ms: Option<i64>,
    /// Whether `idle_close` also closes windows before log time has reached their end plus grace.
    pub(crate) closes_early: bool,
    /// Windows without a reading are published if they start at most this long after a reading.
    pub(crate) fill_ms: Option<i64>,
}

/// An earlier grace period, and the range of windows that started under it and keep it. `until_ms` and `last_due_ms` never
/// decrease from one `GraceEra` to the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct GraceEra {
    /// This grace period applies to windows that start at or before this time.
    pub(super) until_ms: i64,
    pub(super) grace_ms: i64,
    /// The watermark at which the last window with this grace period closes. No later window closes earlier.
    pub(super) last_due_ms: i64,
}

/// An earlier version of a time zone's data, kept for the calendar windows that started under it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ZoneEra {
    /// The end of the last window that uses this time zone data.
    pub(super) end_ms: i64,
    /// The TZif data of the time zone, or `None` if `baseline-zones.txt.gz` applies.
    pub(super) data: Option<String>,
}

impl WindowSettings {
    /// The starts of the first and the last window that contain the time.
    pub fn starts_around(&self, time_ms: i64) -> (i64, i64) {
        if let Some(hops) = Hops::of(&self.shape) {
            return (hops.oldest_start(time_ms), hops.newest_start(time_ms));
        }
        let mut found_ms = time_ms;
        self.shape.windows_of(time_ms, &mut |start_ms, _| found_ms = start_ms);
        (found_ms, found_ms)
    }

    /// Inherits the history of the previous definition, so that windows that have already started keep their grace.
    pub(super) fn inherit(&mut self, before: &Self, newest_ms: i64) {
        self.since_ms = before.since_ms;
        self.eras.clone_from(&before.eras);
        if self.grace_ms == before.grace_ms || newest_ms == i64::MIN {
            return;
        }
        let mut last_due_ms = i64::MIN;
        before.shape.windows_of(newest_ms, &mut |start_ms, end_ms| {
            last_due_ms = last_due_ms.max(before.due_ms(start_ms, end_ms));
        });
        let last_due_ms = self.eras.last().map_or(last_due_ms, |last| last.last_due_ms.max(last_due_ms));
        match self.eras.last_mut() {
            Some(last) if last.until_ms >= newest_ms => last.last_due_ms = last_due_ms,
            _ => self.eras.push(GraceEra { until_ms: newest_ms, grace_ms: before.grace_ms, last_due_ms }),
        }
    }

    /// Sets the time zone data that older calendar windows use. Returns `None` if any of it is invalid.
    pub(super) fn set_zone_eras(&mut self, eras: Vec<ZoneEra>) -> Option<()> {
        if let Shape::Calendar(calendar) = &mut self.shape {
            let load = |era: &ZoneEra| Some((era.end_ms, zones::load(&calendar.zone, era.data.as_deref())?));
            calendar.earlier = eras.iter().map(load).collect::<Option<_>>()?;
        }
        self.zone_eras = eras;
        Some(())
    }

    /// The index in `eras` of the grace period of the window that starts at `start_ms`, or `eras.len()` if the current grace
    /// period applies.
    #[inline]
    fn era_of(&self, start_ms: i64) -> usize {
        self.eras.partition_point(|era| start_ms > era.until_ms)
    }

    /// Returns the grace of the window that starts at `start_ms`.
    #[inline]
    pub(crate) fn grace_of(&self, start_ms: i64) -> i64 {
        self.eras.get(self.era_of(start_ms)).map_or(self.grace_ms, |era| era.grace_ms)
    }

    /// The longest grace of any window that may still accept readings at this watermark.
    pub(crate) fn longest_grace_ms(&self, watermark_ms: i64) -> i64 {
        let current = self.eras.iter().filter(|era| era.last_due_ms > watermark_ms);
        current.fold(self.grace_ms, |longest_ms, era| longest_ms.max(era.grace_ms))
    }

    /// The watermark at which a window closes.
    #[inline]
    pub fn due_ms(&self, start_ms: i64, end_ms: i64) -> i64 {
        if self.eras.is_empty() {
            return end_ms.saturating_add(self.grace_ms);
        }
        let before = self.eras[..self.era_of(start_ms)].last();
        end_ms.saturating_add(self.grace_of(start_ms)).max(before.map_or(i64::MIN, |era| era.last_due_ms))
    }
}
