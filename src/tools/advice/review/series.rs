//! Keeps the first readings of a sample by series, to find series that are merged or split.

use std::collections::{BTreeMap, BTreeSet};

use hotspare_readings::Reading;
use hotspare_readings::checks::Advice;
use hotspare_readings::inspect::Sources;
use hotspare_readings::inspect::TimeSource;
use hotspare_readings::inspect::Variable;
use hotspare_types::{PartitionId, WallTime};

const READINGS_MAX: usize = 200_000;
/// An id that comes back this often has not just been replaced.
const RETURNS_MIN: usize = 2;

#[derive(Default)]
pub(super) struct SampledSeries {
    readings: usize,
    series: BTreeMap<(String, String), SeriesSample>,
    partitions: BTreeMap<String, BTreeSet<PartitionId>>,
    /// The readings that repeat the time and the value of one in an earlier record.
    pub(super) repeats: usize,
    /// Also those within one record.
    pub(super) all_repeats: usize,
    /// The first example of each finding.
    merged_tags: Option<String>,
    merged_values: Option<String>,
    merged_sensors: Option<String>,
}

#[derive(Default)]
struct SeriesSample {
    /// The first value at each time, and the number of its record.
    values: BTreeMap<i64, (f64, u64)>,
    tags: Option<String>,
    /// One for each unread field that looks like the id of a sensor.
    ids: Vec<IdHistory>,
}

impl SeriesSample {
    /// Whether the oldest reading comes in a later record than the newest one of `other`, although it is older.
    fn arrives_behind(&self, other: &Self) -> bool {
        let Some((oldest_ms, (_, oldest_record))) = self.values.first_key_value() else { return false };
        let Some((newest_ms, (_, newest_record))) = other.values.last_key_value() else { return false };
        oldest_ms < newest_ms && oldest_record > newest_record
    }
}

#[derive(Default)]
struct IdHistory {
    seen: BTreeSet<String>,
    last: String,
    returns: usize,
}

/// Where a reading comes from.
pub(super) struct Origin<'a> {
    pub(super) partition: PartitionId,
    pub(super) record: u64,
    pub(super) sources: &'a dyn Sources,
}

impl SampledSeries {
    /// `id_fields` may only grow from call to call.
    pub(super) fn add(&mut self, reading: &Reading<'_>, origin: &Origin<'_>, id_fields: &[(String, Variable)]) {
        self.readings += 1;
        if self.cutoff().is_some() {
            return;
        }
        let Reading { device, metric, time_ms, value, .. } = *reading;
        self.partitions.entry(device.to_owned()).or_default().insert(origin.partition);
        let series = self.series.entry((device.to_owned(), metric.to_owned())).or_default();
        if let Some(tags) = origin.sources.series()
            && let first = series.tags.get_or_insert_with(|| tags.clone())
            && *first != tags
        {
            self.merged_tags.get_or_insert_with(|| {
                format!(
                    "lines with different tags are merged into metric {metric:?} of device {device:?}, such as {first:?} and \
                     {tags:?}. Repair: set from = \"series\" in [input.device], and remove its pointer"
                )
            });
        }
        series.ids.resize_with(id_fields.len(), IdHistory::default);
        for ((path, variable), history) in id_fields.iter().zip(&mut series.ids) {
            origin.sources.read(variable, None, &mut |id| {
                let Some(id) = id.to_text().filter(|id| *id != history.last) else { return };
                history.returns += usize::from(!history.seen.insert(id.to_string()));
                let other = std::mem::replace(&mut history.last, id.to_string());
                if history.returns >= RETURNS_MIN && self.merged_sensors.is_none() {
                    self.merged_sensors = Some(format!(
                        "several sensors seem to be merged into metric {metric:?} of device {device:?}: the unread field {path:?} \
                         alternates between values such as {other:?} and {id:?}. Repair: add it to the device, with pointers in \
                         [input.device]"
                    ));
                }
            });
        }
        let is_time_known = series.values.contains_key(&time_ms);
        let (first, first_record) = *series.values.entry(time_ms).or_insert((value, origin.record));
        let time = &origin.sources.settings().time;
        // Records that arrive together share a Kafka timestamp, and fast samples share a millisecond.
        if time.period.is_some() || matches!(time.source, TimeSource::Record) && first_record != origin.record {
            return;
        }
        if first.to_bits() == value.to_bits() {
            self.all_repeats += usize::from(is_time_known);
            self.repeats += usize::from(first_record != origin.record);
        } else {
            self.merged_values.get_or_insert_with(|| {
                format!(
                    "different values have the same time in one series, such as {first} and {value} for metric {metric:?} of \
                     device {device:?} at {}. Repair: add what tells them apart to the device or the metric name, or check \
                     [input.time]",
                    WallTime(time_ms)
                )
            });
        }
    }

    /// The number of kept readings, if the sample has more.
    pub(super) fn cutoff(&self) -> Option<usize> {
        (self.readings > READINGS_MAX).then_some(READINGS_MAX)
    }

    /// The number of repeated readings, if they are at least a tenth of all.
    pub(super) fn frequent_repeats(&self) -> Option<usize> {
        Some(self.repeats).filter(|repeats| *repeats >= 5 && repeats * 10 >= self.readings.min(READINGS_MAX))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &str, Vec<(i64, f64)>)> {
        self.series.iter().map(|((device, metric), series)| {
            (&**device, &**metric, series.values.iter().map(|(time_ms, (value, _))| (*time_ms, *value)).collect())
        })
    }

    pub(super) fn advise(&self, advice: &mut Advice) {
        let merged = self.merged_tags.as_ref().or(self.merged_sensors.as_ref());
        let list = if self.needs_all_tags() { &mut advice.warnings } else { &mut advice.notes };
        list.extend(merged.cloned());
        advice.notes.extend(self.merged_values.clone());
        advice.warnings.extend(self.split_devices());
    }

    /// Whether a device has these metrics one after the other, or has the newest reading of one first.
    pub(super) fn is_out_of_order(&self, metrics: &[String]) -> bool {
        let mut devices = BTreeMap::<&str, Vec<&SeriesSample>>::new();
        for ((device, metric), series) in &self.series {
            if metrics.contains(metric) {
                devices.entry(device.as_str()).or_default().push(series);
            }
        }
        devices.values().any(|all| all.iter().any(|series| all.iter().any(|other| series.arrives_behind(other))))
    }

    pub(super) fn needs_all_tags(&self) -> bool {
        self.merged_tags.is_some() && self.merged_values.is_some()
    }

    fn split_devices(&self) -> Option<String> {
        let mut split = self.partitions.iter().filter(|(_, partitions)| partitions.len() > 1);
        let (device, partitions) = split.next()?;
        Some(format!(
            "{} of {} devices are on several partitions, such as {device:?} on {}. Each partition publishes its own windows, and \
             their increases do not add up. Repair: produce records with the device as the key",
            split.count() + 1,
            self.partitions.len(),
            Vec::from_iter(partitions.iter().map(ToString::to_string)).join(", ")
        ))
    }

    pub(super) fn totals(&self) -> Vec<String> {
        let mut moves = BTreeMap::<_, (usize, usize)>::new();
        for ((_, metric), series) in &self.series {
            let (rises, falls) = moves.entry(metric).or_default();
            let values = || series.values.values().map(|(value, _)| *value);
            for (from, to) in values().zip(values().skip(1)) {
                *rises += usize::from(to > from);
                // A fall to 0 is a restart.
                *falls += usize::from(to < from && to != 0.0);
            }
        }
        let has_word = |metric: &str, words: &str| words.split(' ').any(|word| metric.to_lowercase().contains(word));
        let is_total = |metric: &str, (rises, falls)| {
            let is_likely = rises >= 5 && !has_word(metric, "temp celsius humid percent");
            rises > falls * 10 && (is_likely || has_word(metric, "total energy wh m3 count"))
        };
        moves.into_iter().filter(|(metric, moves)| is_total(metric, *moves)).map(|(metric, _)| metric.clone()).collect()
    }
}
