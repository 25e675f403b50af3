//! Queries for the open windows at the last commit. The partition thread only copies bytes, and the caller decodes and
//! renders them.

use std::sync::Arc;

use hotspare_types::PartitionId;

use super::encoded::{EncodedSeries, EncodedWindow};
use super::series::window_view;
use super::series_table::SeriesTable;
use super::{SeriesId, Store};
use crate::changelog::{SeriesKey, read_window_value};
use crate::settings::Semantics;
use crate::text::as_string;
use crate::window::{OutputFormat, WindowView};

/// Selects open windows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Query {
    /// `None` matches all devices.
    pub device: Option<String>,
    /// `None` matches all metrics.
    pub metric: Option<String>,
    /// The cursor returned with the previous page.
    pub from: Option<Cursor>,
    /// The approximate page size. A series is never split across pages.
    pub windows_max: usize,
}

/// The position of the next page. It is valid only for the store that returned it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cursor {
    /// The id of the store.
    pub state: u64,
    /// The id of the first series that has not been scanned.
    pub series: u32,
}

/// One page of series with open windows.
#[derive(Clone, Debug)]
pub struct QueryPage {
    semantics: Arc<Semantics>,
    partition: PartitionId,
    series: Vec<(Arc<str>, Vec<u8>)>,
    /// The cursor of the next page, if there may be one.
    pub next: Option<Cursor>,
}

/// An open window as of a commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenWindow {
    /// Milliseconds since the Unix epoch.
    pub start_ms: i64,
    /// Milliseconds since the Unix epoch. The end of a session can still move.
    pub end_ms: i64,
    /// The JSON output (SEMANTICS 8), with `"final":false`.
    pub text: String,
}

impl QueryPage {
    pub fn windows<'a>(&'a self) -> impl Iterator<Item = OpenWindow> + 'a {
        let encoded = |(metric, content): &'a (Arc<str>, Vec<u8>)| Some((metric, EncodedSeries::read(content)?));
        self.series.iter().filter_map(encoded).flat_map(move |(metric, series)| {
            let names = SeriesKey { device: series.device(), metric };
            series.windows().filter_map(move |window| {
                with_view(&self.semantics, self.partition, names, &window, |view| OpenWindow {
                    start_ms: view.bounds.start_ms,
                    end_ms: view.bounds.end_ms,
                    text: as_string(|text| OutputFormat::Json.write(text, view)),
                })
            })
        })
    }
}

/// Decodes an open window and passes it to the callback. Returns `None` if its value is invalid.
pub(super) fn with_view<T>(
    semantics: &Semantics,
    partition: PartitionId,
    key: SeriesKey<'_>,
    window: &EncodedWindow<'_>,
    render: impl FnOnce(&WindowView<'_>) -> T,
) -> Option<T> {
    let rules = semantics.windows().get(usize::from(window.definition));
    let (start_ms, accumulator) = (window.start_ms, read_window_value(window.value, window.start_ms)?);
    let end_ms = rules.map_or(start_ms, |rules| rules.shape.end_of(start_ms, accumulator.basic.last_ms));
    Some(render(&window_view(semantics, partition, key, ((window.definition, start_ms), end_ms), &accumulator)))
}

impl Store {
    /// Returns a page of the open windows at the last commit, copying each matching series. Fails if the cursor comes
    /// from another store, or from before a rebuild.
    pub fn find_open(&self, query: &Query) -> Result<QueryPage, StaleCursor> {
        let state = self.id;
        if query.from.is_some_and(|from| from.state != state) {
            return Err(StaleCursor);
        }
        let begin = query.from.map_or(0, |from| from.series);
        let found = self.engine.state.find_open(query, begin);
        let next = found.next.map(|series| Cursor { state, series });
        let semantics = Arc::clone(&self.semantics);
        Ok(QueryPage { semantics, partition: self.partition(), series: found.series, next })
    }
}

/// The cursor belongs to a different store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StaleCursor;

/// The matching encoded series, and the id at which the scan should continue.
#[derive(Debug, Default)]
struct ScanResult {
    series: Vec<(Arc<str>, Vec<u8>)>,
    next: Option<u32>,
}

impl SeriesTable {
    fn find_open(&self, query: &Query, begin: u32) -> ScanResult {
        let metric = match &query.metric {
            // No series has this metric.
            Some(metric) if self.metric_number(metric).is_none() => return ScanResult::default(),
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

    fn collect_open(&self, series: impl Iterator<Item = u32>, windows_max: usize, metric: Option<u32>) -> ScanResult {
        let (mut found, mut windows) = (ScanResult::default(), 0);
        // Also limit the number of scanned series, so that a selective query cannot block the partition thread.
        for (scanned, series) in series.enumerate() {
            if windows >= windows_max || scanned >= windows_max {
                found.next = Some(series);
                break;
            }
            let Some(content) = self.committed_bytes(series) else { continue };
            let Some(encoded) = EncodedSeries::read(content) else { continue };
            let count = encoded.windows().count();
            if count == 0 || metric.is_some_and(|metric| metric != encoded.metric) {
                continue;
            }
            let Some(name) = self.metric_name(encoded.metric) else { continue };
            windows += count;
            found.series.push((Arc::clone(name), content.to_vec()));
        }
        found
    }
}
