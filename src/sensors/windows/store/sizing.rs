//! Estimates what one series costs, by running synthetic readings through a real store.
#![allow(clippy::cast_precision_loss, clippy::cast_possible_truncation, reason = "estimates")]

use std::sync::Arc;

use hotspare_types::{Epoch, Offset, PartitionId};
use xxhash_rust::xxh3::xxh3_64;

use super::Store;
use super::tables::facts::FACTS_MAX;
use super::time::FACTS_KEPT_MS;
use crate::alarms::SubjectKey;
use crate::changelog::write_subject;
use crate::settings::{Emit, Settings, WindowSettings};
use crate::window::Shape;
use hotspare_readings::{Identity, Reading};

const DEVICE: &str = "device-000000001";
const LABEL: &[u8] = b"label-01";
const FACT_BYTES: f64 = 32.0;
const START_MS: i64 = 1_704_067_200_000;
/// A faster series is extrapolated from two slower ones.
const READINGS_MAX: f64 = 100_000.0;
/// The number of commits from which each figure is taken.
const COMMITS: i64 = 200;
/// The memory of a series besides its content: its slot, its index entry and the padding of its cell.
const SERIES_OVERHEAD: usize = 23;
/// What Kafka adds to the key and the value of a record.
const RECORD_OVERHEAD: usize = 9;

/// The cost of one series in its steady state.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct SeriesCost {
    pub entries: f64,
    pub memory_bytes: f64,
    pub checkpoint_bytes: f64,
    /// Before compression.
    pub changelog_bytes_per_reading: f64,
}

/// A store with one series, whose values are noise with two decimals.
struct Trial<'a> {
    store: Store,
    metric: &'a str,
    readings: u64,
    elapsed_ms: f64,
}

impl<'a> Trial<'a> {
    /// Fills a store for `span_ms`, and returns it with its largest size.
    fn filled(settings: &Arc<Settings>, metric: &'a str, span_ms: f64, interval_ms: f64) -> (Self, SeriesCost) {
        let store = Store::new(Arc::clone(settings), PartitionId(0));
        let (mut trial, mut peak) = (Self { store, metric, readings: 0, elapsed_ms: 0.0 }, SeriesCost::default());
        while trial.elapsed_ms <= span_ms {
            trial.commit_after(span_ms / COMMITS as f64, interval_ms);
            let size = trial.size();
            if size.memory_bytes > peak.memory_bytes {
                peak = size;
            }
        }
        (trial, peak)
    }

    /// Applies readings for `span_ms`, at least one, and commits them. Returns the bytes written to the changelog.
    fn commit_after(&mut self, span_ms: f64, interval_ms: f64) -> usize {
        let Store { settings, engine, .. } = &mut self.store;
        let labels = vec![LABEL; settings.input().settings.labels.len()].join(&0xFF);
        for _ in 0..(span_ms / interval_ms).round().clamp(1.0, READINGS_MAX / COMMITS as f64) as i64 {
            self.readings += 1;
            self.elapsed_ms += interval_ms;
            let reading = Reading {
                device: DEVICE,
                metric: self.metric,
                time_ms: START_MS + self.elapsed_ms as i64,
                value: (1500 + xxh3_64(&self.readings.to_be_bytes()) % 1000) as f64 / 100.0,
                identity: settings.dedup_keep_ms().map(|_| Identity(u128::from(self.readings).to_be_bytes())),
                labels: &labels,
                since_ms: i64::MIN,
            };
            engine.raise_log_time(settings, reading.time_ms, usize::MAX);
            let outcome = engine.apply_reading(settings, &reading);
            engine.alarm_runner(settings).show_alone(&reading, outcome);
        }
        let batch = self.store.batch(Epoch(1), Offset(0));
        self.store.committed();
        batch.entries().map(|entry| entry.key.len() + entry.value.map_or(0, <[u8]>::len) + RECORD_OVERHEAD).sum()
    }

    fn size(&self) -> SeriesCost {
        let (engine, mut checkpoint_bytes) = (&self.store.engine, 0);
        self.store.for_each_entry(|key, value| checkpoint_bytes += key.len() + value.len() + 2);
        let mut memory_bytes = SERIES_OVERHEAD
            + engine.series().identities().bytes()
            + engine.series().timers().bytes()
            + engine.alarms().subjects().content_bytes();
        engine.series().for_each_series(self.store.settings.windows(), |series| {
            memory_bytes += series.stored.cell.len() + series.stored.page_bytes();
        });
        let device = self.device_size();
        SeriesCost {
            entries: self.store.entries() as f64 - device.entries,
            memory_bytes: memory_bytes as f64 - device.memory_bytes,
            checkpoint_bytes: checkpoint_bytes as f64 - device.checkpoint_bytes,
            changelog_bytes_per_reading: 0.0,
        }
    }

    /// The subject of the device, which all its series share.
    fn device_size(&self) -> SeriesCost {
        let subjects = self.store.engine.alarms().subjects();
        let found = subjects.look_up(SubjectKey { device: DEVICE, metric: None });
        let Some((id, (_, subject))) = found.and_then(|id| Some((id, subjects.get(id)?))) else {
            return SeriesCost::default();
        };
        let mut value = Vec::new();
        write_subject(&mut value, subject);
        SeriesCost {
            entries: 1.0,
            memory_bytes: subjects.bytes_of(id) as f64,
            checkpoint_bytes: (DEVICE.len() + value.len() + 4) as f64,
            changelog_bytes_per_reading: 0.0,
        }
    }
}

impl SeriesCost {
    /// The names of the metrics that the settings list. A metric whose name comes from the data is called `value`. If rules read such
    /// metrics as `latest`, theirs are the names.
    #[must_use]
    pub fn metrics(settings: &Settings) -> Vec<&str> {
        if settings.alarms().has_latest_rule() && settings.input_section().fixed_metrics().is_none() {
            return settings.alarms().latest_metrics().collect();
        }
        let values = settings.input().settings.values.iter();
        let names: Vec<_> = values.map(|value| if value.name.is_empty() { "value" } else { &value.name }).collect();
        if names.is_empty() { vec!["value"] } else { names }
    }

    /// The share of the time in which a fleet with a reading every `interval_ms` has outputs to publish. Windows end at the same time
    /// for all devices, and each closes at its device's next reading.
    #[must_use]
    pub fn output_share(settings: &Settings, interval_ms: f64) -> f64 {
        let share = |window: &WindowSettings| match window.shape {
            Shape::Session { gap_ms } => f64::from(interval_ms >= gap_ms as f64),
            Shape::Hopping { advance_ms, .. } => interval_ms / advance_ms as f64,
            _ => interval_ms / (window.shape.end_of(START_MS, START_MS) - START_MS) as f64,
        };
        if settings.emit() == Emit::Changes { 1.0 } else { settings.windows().iter().map(share).sum::<f64>().min(1.0) }
    }

    /// What a device costs besides its series, if a rule watches it as a whole.
    #[must_use]
    pub fn of_device(settings: &Arc<Settings>) -> Self {
        let store = Store::new(Arc::clone(settings), PartitionId(0));
        let mut trial = Trial { store, metric: "", readings: 0, elapsed_ms: 0.0 };
        for metric in Self::metrics(settings) {
            trial.metric = metric;
            trial.commit_after(1.0, 1.0);
        }
        trial.device_size()
    }

    /// The most that the facts about time cost a partition with a record every `interval_ms`.
    #[must_use]
    pub fn of_facts(settings: &Settings, interval_ms: f64) -> Self {
        if !settings.uses_log_time() {
            return Self::default();
        }
        let count = |step_ms: i64| (FACTS_KEPT_MS as f64 / interval_ms.max(step_ms as f64)).min(FACTS_MAX as f64);
        let arrivals = count(settings.time_step_ms());
        let log_times = if settings.emit() == Emit::OnTime { count(Settings::TIME_STEP_MIN_MS) } else { arrivals };
        let holds = if settings.outage_max_ms().is_some() { log_times } else { 0.0 };
        let entries = arrivals + log_times + holds;
        Self { entries, memory_bytes: entries * FACT_BYTES, checkpoint_bytes: entries * FACT_BYTES, ..Self::default() }
    }

    /// Estimates the cost of a series with a reading every `interval_ms`, which must be above 0 and at most a year.
    #[must_use]
    pub fn estimate(settings: &Arc<Settings>, metric: &str, interval_ms: f64, commit_interval_ms: f64) -> Self {
        let lifetimes = settings
            .windows()
            .iter()
            .map(|window| window.due_ms(START_MS, window.shape.end_of(START_MS, START_MS)) - START_MS);
        let span_ms = 2.0 * lifetimes.chain(settings.dedup_keep_ms()).max().unwrap_or(0) as f64;
        let slowed_ms = interval_ms.max(span_ms / READINGS_MAX);
        let (mut trial, mut cost) = Trial::filled(settings, metric, span_ms, slowed_ms);
        if slowed_ms > interval_ms {
            let (_, half) = Trial::filled(settings, metric, span_ms, 2.0 * slowed_ms);
            // Values grow a little with the count, but not in proportion. Only more entries keep adding up.
            let factor =
                if cost.entries > 1.01 * half.entries + 1.0 { 2.0 * (slowed_ms / interval_ms - 1.0) } else { 0.0 };
            cost.entries += (cost.entries - half.entries) * factor;
            cost.memory_bytes += (cost.memory_bytes - half.memory_bytes).max(0.0) * factor;
            cost.checkpoint_bytes += (cost.checkpoint_bytes - half.checkpoint_bytes).max(0.0) * factor;
        }
        let before = trial.readings;
        let written: usize = (0..COMMITS).map(|_| trial.commit_after(commit_interval_ms, interval_ms)).sum();
        Self { changelog_bytes_per_reading: written as f64 / (trial.readings - before) as f64, ..cost }
    }
}
