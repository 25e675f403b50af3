//! The state as the changelog tells it. Where the rules keep series, records change series that are awake, as readings do, and are
//! taken in together.

use std::ops::Range;

use xxhash_rust::xxh3::xxh3_128;

use super::active::{Active, Totals};
use super::series::{SeriesId, WindowPlace};
use super::state::Named;
use crate::changelog::{Life, Progress, SeriesKey, WindowKey};
use crate::formats::Identity;
use crate::settings::Semantics;
use crate::window::Aggregate;

/// So many series are awake at most while records come without a commit, as from a checkpoint.
const AWAKE_MAX: usize = 1024;

/// So many values wait at most.
const WAITING_MAX: usize = 64;

/// Values of windows that are put in place together. To wait until one series after the other comes from memory takes longer than
/// all that is done with them, and the processor fetches many at once.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    /// Key and value of each.
    bytes: Vec<u8>,
    values: Vec<WaitingValue>,
    /// Key and value that was there; room that is used again.
    replaced: Vec<u8>,
}

/// Where in the bytes it is, and what its series is found by.
#[derive(Debug)]
struct WaitingValue {
    key: Range<usize>,
    device: Range<usize>,
    metric: u32,
    hash: u32,
    place: WindowPlace,
    /// None: the window is to be taken away.
    value: Option<Range<usize>>,
}

impl Active {
    /// Puts the entry of a window in place, or takes it away, where the rules do not keep series: without waking its series,
    /// for the value is what rests.
    pub(super) fn put_value(&mut self, key: &WindowKey<'_>, written_key: &[u8], value: Option<&[u8]>) {
        debug_assert!(self.state.awake().len() == 0, "a series that a batch changes");
        self.state.rest_all();
        let Some(Named { device, metric, hash }) = self.state.named(key, value.is_some()) else { return };
        let Waiting { bytes, values, .. } = &mut self.waiting;
        let mut add = |part: &[u8]| {
            let begin = bytes.len();
            bytes.extend_from_slice(part);
            begin..bytes.len()
        };
        let (key_at, value) = (add(written_key), value.map(add));
        let device_at = key_at.start + device.as_ptr().addr() - written_key.as_ptr().addr();
        values.push(WaitingValue {
            key: key_at,
            device: device_at..device_at + device.len(),
            metric,
            hash,
            place: (key.definition, key.start_ms),
            value,
        });
        if values.len() == WAITING_MAX {
            self.put_waiting();
        }
    }

    /// Puts in place what waits.
    pub(super) fn put_waiting(&mut self) {
        let Self { state, digest, entries, waiting: Waiting { bytes, values, replaced }, .. } = self;
        state.prefetch(values.iter().map(|value| value.hash));
        for WaitingValue { key, device, metric, hash, place, value } in values.drain(..) {
            if let Some(value) = &value {
                *digest = digest.wrapping_add(xxh3_128(&bytes[key.start..value.end]));
                *entries += 1;
            }
            let named = Named { device: &bytes[device], metric, hash };
            state.put_window(named, place, value.map(|value| &bytes[value]), |was| {
                replaced.clear();
                replaced.extend_from_slice(&bytes[key]);
                replaced.extend_from_slice(was);
                *digest = digest.wrapping_sub(xxh3_128(replaced));
                *entries -= 1;
            });
        }
        bytes.clear();
    }

    /// Puts the entry of a window in place with its end, or takes it away, where the rules keep series.
    pub(super) fn put_window(&mut self, semantics: &Semantics, key: &WindowKey<'_>, window: Option<(i64, Aggregate)>) {
        let names = SeriesKey { device: key.device, metric: key.metric };
        let Some(id) = self.find_for(names, window.is_some()) else { return };
        let since_ms = self.state.since_ms();
        let Some(series) = self.state.wake(id, semantics.windows()) else { return };
        if let Some((_, aggregate)) = &window {
            series.tell(since_ms, aggregate.last_ms);
        }
        series.put((key.definition, key.start_ms), window, semantics.windows(), &mut self.open);
        self.schedule(semantics, id);
    }

    /// Puts the entry of a series in place, or takes it away.
    pub(super) fn put_series(&mut self, semantics: &Semantics, key: SeriesKey<'_>, life: Option<Life>) {
        let Some(id) = self.find_for(key, life.is_some()) else { return };
        self.touch_series(id, semantics);
        if let Some(series) = self.state.get_mut(id) {
            (series.is_there, series.life) = (life.is_some(), life.unwrap_or(Life::NEVER));
        }
        self.schedule(semantics, id);
    }

    /// Puts the entry of an identity in place, or takes it away.
    pub(super) fn put_identity(
        &mut self,
        semantics: &Semantics,
        key: SeriesKey<'_>,
        identity: Identity,
        since_ms: Option<i64>,
    ) {
        let Some(id) = self.find_for(key, since_ms.is_some()) else { return };
        self.state.wake(id, semantics.windows());
        self.change_identity(id, identity, since_ms);
    }

    /// The series of an entry; made where the entry has a value.
    fn find_for(&mut self, key: SeriesKey<'_>, is_there: bool) -> Option<SeriesId> {
        if self.state.awake().len() >= AWAKE_MAX {
            self.settle();
        }
        if is_there {
            self.state.find_or_insert(key.device, key.metric)
        } else {
            self.state.find(key.device, key.metric)
        }
    }

    /// Takes over counters and log time of a progress record of the changelog; None: there is none yet.
    pub(super) fn adopt(&mut self, semantics: &Semantics, progress: Option<&Progress>) {
        self.totals = progress.map_or_else(Totals::default, |progress| {
            let counters = progress.counters.clone();
            let consumed = counters.consumed();
            Totals { counters, log_time_ms: progress.log_time_ms, consumed }
        });
        self.committed = self.totals.clone();
        self.drop_done(semantics);
        self.settle();
    }
}
