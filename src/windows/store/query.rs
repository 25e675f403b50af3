//! Open windows as of the last commit, for those who ask. The thread of the partition copies bytes; all else is done by who reads them.

use std::sync::Arc;

use hotspare_types::PartitionId;

use super::resting::{Resting, RestingWindow};
use super::state::State;
use super::{SeriesId, Store};
use crate::changelog::{SeriesKey, read_window_value};
use crate::settings::Semantics;
use crate::window::text::as_string;
use crate::window::{Shown, write_object};

/// Which open windows are asked for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Query {
    /// Of this device; None: of all.
    pub device: Option<String>,
    /// Of this metric; None: of all.
    pub metric: Option<String>,
    /// Where an earlier answer ended.
    pub from: Option<Cursor>,
    /// About so many windows in one answer: the last series is given whole.
    pub windows_max: usize,
}

/// Where an answer ended. It means something only to the state that gave it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cursor {
    /// Which state.
    pub state: u64,
    /// The first series that was not looked at.
    pub series: u32,
}

/// Series with open windows.
#[derive(Clone, Debug)]
pub struct FoundSeries {
    semantics: Arc<Semantics>,
    partition: PartitionId,
    series: Vec<(Arc<str>, Vec<u8>)>,
    /// Where the rest begins, if there may be more.
    pub next: Option<Cursor>,
}

/// An open window as of a commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenWindow {
    /// Its start in milliseconds since 1970.
    pub start_ms: i64,
    /// Its end; of a session as it is now.
    pub end_ms: i64,
    /// The object of SEMANTICS 8, with `"final":false`.
    pub text: String,
}

impl FoundSeries {
    /// The windows.
    pub fn windows<'a>(&'a self) -> impl Iterator<Item = OpenWindow> + 'a {
        let resting = |(metric, piece): &'a (Arc<str>, Vec<u8>)| Some((metric, Resting::read(piece)?));
        self.series.iter().filter_map(resting).flat_map(move |(metric, series)| {
            let names = SeriesKey { device: series.device(), metric };
            series.windows().filter_map(move |window| {
                show_open(&self.semantics, self.partition, names, &window, |shown| OpenWindow {
                    start_ms: shown.start_ms,
                    end_ms: shown.end_ms,
                    text: as_string(|text| write_object(text, shown)),
                })
            })
        })
    }
}

/// Gives an open window with all that is shown of it; None if its value cannot be read.
pub(super) fn show_open<T>(
    semantics: &Semantics,
    partition: PartitionId,
    SeriesKey { device, metric }: SeriesKey<'_>,
    window: &RestingWindow<'_>,
    show: impl FnOnce(&Shown<'_>) -> T,
) -> Option<T> {
    let rules = semantics.windows().get(usize::from(window.definition));
    let (start_ms, aggregate) = (window.start_ms, read_window_value(window.value, window.start_ms)?);
    let end_ms = rules.map_or(start_ms, |rules| rules.shape.end_of(start_ms, aggregate.last_ms));
    let name = rules.and_then(|rules| rules.name.as_deref());
    let (aggregate, rules) = (&aggregate, semantics.output());
    Some(show(&Shown { device, metric, partition, name, start_ms, end_ms, aggregate, rules, is_final: false }))
}

impl Store {
    /// Open windows as of the last commit, whatever the open batch has changed since. Costs a copy of each series that is found.
    ///
    /// # Errors
    /// The cursor is of another state, or of one that was built anew since.
    pub fn find_open(&self, query: &Query) -> Result<FoundSeries, OtherState> {
        let state = self.id;
        if query.from.is_some_and(|from| from.state != state) {
            return Err(OtherState);
        }
        let begin = query.from.map_or(0, |from| from.series);
        let found = self.active.state.find_open(query, begin);
        let next = found.next.map(|series| Cursor { state, series });
        let semantics = Arc::clone(&self.semantics);
        Ok(FoundSeries { semantics, partition: self.partition(), series: found.series, next })
    }
}

/// A cursor of another state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OtherState;

/// Series as they rest, and the first that was not looked at, if there are more.
#[derive(Debug, Default)]
struct Resters {
    series: Vec<(Arc<str>, Vec<u8>)>,
    next: Option<u32>,
}

impl State {
    fn find_open(&self, query: &Query, begin: u32) -> Resters {
        let metric = match &query.metric {
            // One that no series has.
            Some(metric) if self.metric_number(metric).is_none() => return Resters::default(),
            metric => metric.as_ref().and_then(|metric| self.metric_number(metric)),
        };
        match &query.device {
            Some(device) => {
                let mut series = self.of_device(device, metric);
                series.retain(|SeriesId(series)| *series >= begin);
                series.sort_unstable();
                self.collect_open(series.into_iter().map(|SeriesId(series)| series), query.windows_max, metric)
            }
            None => self.collect_open(begin..self.slots(), query.windows_max, metric),
        }
    }

    fn collect_open(&self, series: impl Iterator<Item = u32>, windows_max: usize, metric: Option<u32>) -> Resters {
        let (mut found, mut windows) = (Resters::default(), 0);
        // Who looks for few among many must not keep the thread for long either.
        for (looked_at, series) in series.enumerate() {
            if windows >= windows_max || looked_at >= windows_max {
                found.next = Some(series);
                break;
            }
            let Some(piece) = self.committed_piece(series) else { continue };
            let Some(resting) = Resting::read(piece) else { continue };
            let count = resting.windows().count();
            if count == 0 || metric.is_some_and(|metric| metric != resting.metric) {
                continue;
            }
            let Some(name) = self.metric_name(resting.metric) else { continue };
            windows += count;
            found.series.push((Arc::clone(name), piece.to_vec()));
        }
        found
    }
}
