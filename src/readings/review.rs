//! Looks at the readings of a sample for signs that a mapping loses or merges data, for `hotspare try` and `config init`.

mod unread;

use std::collections::{BTreeMap, BTreeSet};

use hotspare_types::units::Timespan;
use hotspare_types::{PartitionId, WallTime};

use crate::decode::timestamp::TIME_MAX_MS;
use crate::mapping::evidence::Evidence;
use crate::settings::rules::{Selector, TimeSource};
use crate::{Candidate, Decoder, Input, InputRecord, Reader, Reading, Reason, RecordPart};

/// Only the first records of each partition, and only so many readings, are reviewed.
const RECORDS_MAX: usize = 1000;
const READINGS_MAX: usize = 200_000;
/// So many records are searched for unread parts.
const SEARCHED_MAX: usize = 100;
/// Delivery may take this long, so smaller differences between times mean nothing.
const DELAY_MS: i64 = 120_000;
const QUARTER_HOUR_MS: i64 = 900_000;

#[derive(Default)]
pub struct Review {
    records: BTreeMap<PartitionId, usize>,
    readings: usize,
    series: BTreeMap<(String, String), SeriesSample>,
    partitions: BTreeMap<String, BTreeSet<PartitionId>>,
    metrics: BTreeSet<String>,
    /// For each Kafka timestamp, how far the newest time of its record is ahead of it.
    offsets_ms: BTreeMap<i64, i64>,
    needs_zone: bool,
    /// The first example of each finding.
    merged_tags: Option<String>,
    merged_values: Option<String>,
    unread: Option<String>,
}

#[derive(Default)]
struct SeriesSample {
    /// The first value at each time, and the number of its record.
    values: BTreeMap<i64, (f64, usize)>,
    tags: Option<String>,
}

impl Review {
    /// The reader must have the schemas of the record.
    pub fn add(&mut self, reader: &mut Reader, input: &Input, partition: PartitionId, record: &InputRecord<'_>) {
        let count = self.records.entry(partition).or_default();
        if *count >= RECORDS_MAX || self.readings >= READINGS_MAX {
            return;
        }
        *count += 1;
        let (number, mut newest_ms) = (self.records.values().sum(), None);
        reader.read(input, record, |candidate| {
            self.readings += 1;
            self.metrics.extend(candidate.metric.map(str::to_owned));
            if let Evidence::Body(body) = candidate.evidence {
                newest_ms = newest_ms.max(body.sources.raw_time().ok());
            }
            if let Ok(reading) = &candidate.reading {
                self.partitions.entry(reading.device.to_owned()).or_default().insert(partition);
                self.add_reading(input, &candidate, reading, number);
            }
        });
        if let Some(newest_ms) =
            newest_ms.filter(|_| (input.rules.time_min_ms.max(0)..=TIME_MAX_MS).contains(&record.timestamp_ms))
        {
            self.offsets_ms.insert(record.timestamp_ms, newest_ms - record.timestamp_ms);
        }
        if input.rules.time.zone.is_some() && !self.needs_zone {
            let mut without = input.clone();
            without.rules.time.zone = None;
            reader.read(&without, record, |candidate| {
                self.needs_zone |=
                    matches!(candidate.evidence, Evidence::Body(body) if body.time_ms == Err(Reason::NoZone));
            });
        }
        if let (Decoder::Mapping(mapping), None, ..=SEARCHED_MAX) = (&input.decoder, &self.unread, number) {
            let mut buffer = Vec::new();
            let value = record.value.and_then(|value| input.decompressed(value, &mut buffer).ok());
            let document = reader.document(input, RecordPart::Value, &InputRecord { value, ..record.clone() });
            self.unread = document.and_then(|document| unread::find(mapping, &input.rules, &document));
        }
    }

    fn add_reading(&mut self, input: &Input, candidate: &Candidate<'_>, reading: &Reading<'_>, record: usize) {
        let Reading { device, metric, time_ms, value, .. } = *reading;
        let series = self.series.entry((device.to_owned(), metric.to_owned())).or_default();
        if let Evidence::Body(body) = candidate.evidence
            && let Some(tags) = body.sources.series()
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
        let (first, first_record) = *series.values.entry(time_ms).or_insert((value, record));
        // Records that arrive together share a Kafka timestamp, and fast samples share a millisecond.
        let is_expected = input.rules.time.period.is_some()
            || (matches!(input.rules.time.source, TimeSource::Record) && first_record != record);
        if first.to_bits() != value.to_bits() && !is_expected {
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

    pub fn warnings(&self, input: &Input) -> Vec<String> {
        let found = [&self.merged_tags, &self.merged_values, &self.unread].into_iter().flatten().cloned();
        found.chain(self.split_devices()).chain(self.time_offset()).chain(self.unused_settings(input)).collect()
    }

    /// Whether lines with different tags give one series several values at one time.
    pub fn needs_all_tags(&self) -> bool {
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

    fn time_offset(&self) -> Option<String> {
        let mut offsets_ms = Vec::from_iter(self.offsets_ms.values().copied());
        offsets_ms.sort_unstable();
        let median_ms = *offsets_ms.get(offsets_ms.len() / 2).filter(|ms| ms.abs() > 2 * DELAY_MS)?;
        let alike = offsets_ms.iter().filter(|ms| (**ms - median_ms).abs() <= DELAY_MS).count();
        // Records of a short span are alike whatever their offset is, as after an import.
        let span_ms = self.offsets_ms.last_key_value()?.0 - self.offsets_ms.first_key_value()?.0;
        let quarters = (median_ms.abs() + QUARTER_HOUR_MS / 2) / QUARTER_HOUR_MS;
        let is_zone = quarters <= 14 * 4 && (median_ms.abs() - quarters * QUARTER_HOUR_MS).abs() <= DELAY_MS;
        let repair = if is_zone {
            "if the devices write local time, set input.time.zone; for epoch numbers or times with Z, also set input.time.local"
        } else {
            "check the device clocks, unless the records are sent that late"
        };
        (alike >= 3 && alike * 5 >= offsets_ms.len() * 4 && (is_zone || span_ms > 2 * DELAY_MS)).then(|| {
            let offset = Timespan::from_secs((median_ms.unsigned_abs() + 30_000) / 60_000 * 60);
            let side = if median_ms > 0 { "ahead of" } else { "behind" };
            format!("the times of {alike} records are all {offset} {side} their Kafka timestamps. Repair: {repair}")
        })
    }

    fn unused_settings(&self, input: &Input) -> Vec<String> {
        let (rules, mut warnings) = (&input.rules, Vec::new());
        if self.series.is_empty() {
            return warnings;
        }
        if rules.time.zone.is_some() && !self.needs_zone && !matches!(rules.time.source, TimeSource::Record) {
            warnings.push(
                "input.time.zone has no effect, because all times are numbers or have an offset. Repair: set input.time.local if \
                 they are local times, or remove the zone"
                    .to_owned(),
            );
        }
        for rule in rules.values.iter().filter(|rule| matches!(rule.selector, Selector::Computed { .. })) {
            if rule.computation.as_ref().is_some_and(|it| it.name.is_none()) && !self.metrics.contains(&rule.name) {
                warnings.push(format!(
                    "no record has the fields of input.value {:?}. Repair: check their names",
                    rule.name
                ));
            }
        }
        warnings
    }

    /// The metrics that grow like the total of a meter.
    pub fn totals(&self) -> Vec<String> {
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
