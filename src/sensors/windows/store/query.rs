//! Queries for the open windows and alarms at the last commit. The partition thread only copies bytes, and the caller decodes and
//! renders them.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use hotspare_types::PartitionId;
use serde::Deserialize;

use super::series::Series;
use super::series::definition::Definition;
use super::series::fold::Fold;
use super::tables::series::SeriesTable;
use super::{AlarmCount, SeriesId, Store};
use crate::alarms::{Alarms, SubjectKey};
use crate::settings::Settings;
use crate::window::{Content, OutputFormat, WindowView};
use hotspare_readings::text::as_string;

/// A page of the newest alarms covers this many subjects, so that it occupies the replica only briefly.
const SCANNED_MAX: usize = 10_000;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum QueryKind {
    #[default]
    Windows,
    /// The alarms of this rule, or of all.
    Alarms(Option<String>),
}

/// Selects open windows or alarms.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Query {
    pub kind: QueryKind,
    /// `None` matches all devices.
    pub device: Option<String>,
    /// `None` matches all metrics.
    pub metric: Option<String>,
    /// Only alarms with these labels. An empty value matches a null or absent label.
    pub labels: Vec<(String, String)>,
    /// Counts the alarms, and returns at most this many of each rule on a page.
    pub newest: Option<usize>,
    /// With `newest`: returns only the alarms that follow this one.
    pub after: Option<AlarmPosition>,
    /// The cursor returned with the previous page.
    pub from: Option<Cursor>,
    /// The approximate page size. A series is never split across pages.
    pub windows_max: usize,
}

impl Query {
    fn is_plain_count(&self) -> bool {
        *self
            == Self { kind: QueryKind::Alarms(None), newest: Some(0), windows_max: self.windows_max, ..Self::default() }
    }
}

/// The place of an alarm among those of its rule: the newest first, and then by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct AlarmPosition {
    raised_ms: i64,
    device: String,
    metric: Option<String>,
}

impl AlarmPosition {
    #[must_use]
    pub fn sort_key(&self) -> (Reverse<i64>, &str, Option<&str>) {
        (Reverse(self.raised_ms), &self.device, self.metric.as_deref())
    }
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
    settings: Arc<Settings>,
    partition: PartitionId,
    series: Vec<Series>,
    /// The `raised` events of open alarms.
    pub alarms: Vec<String>,
    /// With [`Query::newest`]: the matching alarms of each rule that this page has scanned.
    pub counts: BTreeMap<String, u64>,
    /// Whether the partition knows the device of the query, even without an open window.
    pub has_device: bool,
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
    /// The rules that were in force when the page was read.
    #[must_use]
    pub fn alarm_rules(&self) -> &Alarms {
        self.settings.alarms()
    }

    pub fn windows(&self) -> impl Iterator<Item = OpenWindow> + '_ {
        let of_series = move |series| Definition::all(&self.settings).flat_map(move |it| self.render(series, it));
        self.series.iter().flat_map(of_series)
    }

    /// Includes the aggregates in order of time, as if the windows closed now.
    fn render(&self, series: &Series, definition: Definition<'_>) -> Vec<OpenWindow> {
        let windows: Vec<_> = series.open_windows(definition, i64::MIN).collect();
        let totals = Fold::of(definition, series.key().metric)
            .map(|fold| fold.provisional(series, &windows))
            .unwrap_or_default();
        let rendered = windows.iter().enumerate().filter_map(|(index, bounds)| {
            let accumulator = series.window(definition, bounds.start_ms)?;
            let view = series.view(definition, self.partition, *bounds, Content::Readings(&accumulator));
            let text =
                as_string(|text| OutputFormat::Json.write(text, &WindowView { totals: totals.get(index), ..view }));
            Some(OpenWindow { start_ms: bounds.start_ms, end_ms: bounds.end_ms, text })
        });
        rendered.collect()
    }
}

/// Renders the open windows of a series, in order.
fn views<T>(
    settings: &Settings,
    partition: PartitionId,
    series: &Series,
    render: impl Fn(&WindowView<'_>) -> T + Copy,
) -> impl Iterator<Item = T> {
    Definition::all(settings).flat_map(move |definition| {
        series.open_windows(definition, i64::MIN).filter_map(move |bounds| {
            let accumulator = series.window(definition, bounds.start_ms)?;
            Some(render(&series.view(definition, partition, bounds, Content::Readings(&accumulator))))
        })
    })
}

fn count_open(settings: &Settings, series: &Series) -> usize {
    Definition::all(settings).map(|definition| series.open_windows(definition, i64::MIN).count()).sum()
}

impl Store {
    #[must_use]
    pub fn windows_open(&self) -> u64 {
        let mut open = 0;
        self.engine
            .series()
            .for_each_series(self.settings.windows(), |series| open += count_open(&self.settings, series) as u64);
        open
    }

    /// Renders all open windows as non-final outputs (SEMANTICS 8), sorted by device, metric and start. Includes the
    /// open batch.
    #[must_use]
    pub fn open_windows(&self) -> Vec<String> {
        let mut open = Vec::new();
        self.for_each_open_window(|text| open.push(text.to_owned()));
        open
    }

    /// Like [`Store::open_windows`], but holds only one window at a time.
    pub fn for_each_open_window(&self, mut each: impl FnMut(&str)) {
        let (state, settings) = (self.engine.series(), &self.settings);
        let render = |view: &WindowView<'_>| as_string(|text| settings.output().format.write(text, view));
        for id in state.sorted_ids() {
            let snapshot = if state.get(id).is_none() { state.snapshot(id.0, settings.windows()) } else { None };
            let Some(series) = state.get(id).or(snapshot.as_ref()) else { continue };
            views(settings, self.partition(), series, render).for_each(|text| each(&text));
        }
    }

    /// Returns a page of the open windows at the last commit, copying each matching series. Fails if the cursor comes
    /// from another store, or from before a rebuild.
    pub fn find_open(&self, query: &Query) -> Result<QueryPage, StaleCursor> {
        let state = self.id;
        if query.from.is_some_and(|from| from.state != state) {
            return Err(StaleCursor);
        }
        let begin = query.from.map_or(0, |from| from.series);
        let found = match &query.kind {
            QueryKind::Windows => self.engine.series().find_open(query, begin, &self.settings),
            QueryKind::Alarms(rule) => self.find_alarms(query, rule.as_deref(), begin),
        };
        let next = found.next.map(|series| Cursor { state, series });
        let settings = Arc::clone(&self.settings);
        Ok(QueryPage {
            settings,
            partition: self.partition(),
            series: found.series,
            alarms: found.alarms,
            counts: found.counts,
            has_device: query.device.as_ref().is_some_and(|device| self.has_device(device)),
            next,
        })
    }

    fn has_device(&self, device: &str) -> bool {
        let series = self.engine.series();
        let mut subjects = series.metrics().map(Some).chain([None]).map(|metric| SubjectKey { device, metric });
        !series.of_device(device, None).is_empty()
            || subjects.any(|key| self.engine.alarms().subjects().look_up(key).is_some())
    }

    /// The open alarms of each rule at the last commit, and the failures of its conditions.
    #[must_use]
    pub fn alarm_counts(&self) -> Vec<AlarmCount> {
        let alarms = self.engine.alarms();
        let counts = self.settings.alarms().rules().iter().map(|rule| AlarmCount {
            rule: rule.name.clone(),
            open: alarms.subjects().open_alarms(&rule.name),
            failures: alarms.failures(&rule.name).map_or(0, |failures| failures.count),
            failing: alarms.failures(&rule.name).and_then(|failures| failures.ongoing(self.log_time_ms())),
        });
        counts.collect()
    }

    fn find_alarms(&self, query: &Query, rule: Option<&str>, begin: u32) -> ScanResult {
        let mut found = ScanResult::default();
        if query.is_plain_count() {
            found.counts = self.alarm_counts().iter().map(|count| (count.rule.to_string(), count.open)).collect();
            return found;
        }
        let alarms = self.settings.alarms();
        let is_wanted = |wanted: Option<&str>, name: Option<&str>| wanted.is_none() || wanted == name;
        let mut events = Vec::new();
        for (scanned, (id, key, subject)) in
            self.engine.alarms().subjects().with_open_alarms(SeriesId(begin)).enumerate()
        {
            let is_full =
                if query.newest.is_some() { scanned >= SCANNED_MAX } else { events.len() >= query.windows_max };
            if is_full {
                found.next = Some(id.0);
                break;
            }
            if is_wanted(query.device.as_deref(), Some(key.device)) && is_wanted(query.metric.as_deref(), key.metric) {
                let open = subject.alarms.iter().filter_map(|alarm| subject.event(key, alarm));
                events.extend(
                    open.filter(|event| is_wanted(rule, Some(event.rule)) && event.has_labels(alarms, &query.labels)),
                );
            }
        }
        if let Some(newest) = query.newest {
            events.sort_unstable_by_key(|event| (event.rule, event.sort_key()));
            let by_rule = events.chunk_by(|one, other| one.rule == other.rule);
            found.counts = by_rule.clone().map(|all| (all[0].rule.to_owned(), all.len() as u64)).collect();
            let after = query.after.as_ref().map(AlarmPosition::sort_key);
            let following = by_rule.map(|all| all.iter().filter(|event| after.is_none_or(|it| event.sort_key() > it)));
            events = following.flat_map(|all| all.take(newest).copied()).collect();
        }
        found.alarms =
            events.iter().map(|event| as_string(|text| event.write(text, self.partition(), alarms, false))).collect();
        found
    }
}

/// The cursor belongs to a different store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StaleCursor;

/// The matching encoded series, and the id at which the scan should continue.
#[derive(Debug, Default)]
struct ScanResult {
    series: Vec<Series>,
    alarms: Vec<String>,
    counts: BTreeMap<String, u64>,
    next: Option<u32>,
}

impl SeriesTable {
    fn find_open(&self, query: &Query, begin: u32, settings: &Settings) -> ScanResult {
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
                self.collect_open(
                    series.into_iter().map(|SeriesId(series)| series),
                    query.windows_max,
                    metric,
                    settings,
                )
            }
            None => self.collect_open(begin..self.slots(), query.windows_max, metric, settings),
        }
    }

    fn collect_open(
        &self,
        series: impl Iterator<Item = u32>,
        windows_max: usize,
        metric: Option<u32>,
        settings: &Settings,
    ) -> ScanResult {
        let (mut found, mut windows) = (ScanResult::default(), 0);
        // Also limit the number of scanned series, so that a selective query cannot block the partition thread.
        for (scanned, series) in series.enumerate() {
            if windows >= windows_max || scanned >= windows_max {
                found.next = Some(series);
                break;
            }
            if metric.is_some() && metric != self.metric_of(series) {
                continue;
            }
            let Some(series) = self.snapshot(series, settings.windows()).filter(|series| series.len() > 0) else {
                continue;
            };
            windows += count_open(settings, &series);
            found.series.push(series);
        }
        found
    }
}
