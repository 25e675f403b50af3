//! Reads the dead-letter topic and sums it up by reason and device.

mod letter;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hotspare_config::Config;
use hotspare_kafka::{KafkaLog, LogError, Topic, Topics as _};
use hotspare_os::task::block_on;
use hotspare_readings::InputRecord;
use hotspare_registry::SchemaSource;
use hotspare_replica::last_commit::effective_settings;
use hotspare_replica::scan::scan;
use hotspare_types::sensors::rejection;
use hotspare_types::sensors::rejection::IdleLosses;
use hotspare_types::{InputPartition, PartitionId, WallTime};
use hotspare_windows::store::{Store, StoredSchemas};
pub use letter::{Letter, Refusal};
use serde::Serialize;

/// How many devices are listed for each reason.
const TOP_DEVICES: usize = 5;

/// Selects readings. An empty list selects all.
#[derive(Clone, Debug, Default)]
pub struct Query {
    pub since: Option<WallTime>,
    /// Exclusive.
    pub until: Option<WallTime>,
    pub reasons: Vec<String>,
    pub devices: Vec<String>,
    /// How many of the newest letters to keep.
    pub newest: usize,
}

#[derive(Debug, Default, Serialize)]
pub struct Summary {
    pub letters: u64,
    pub readings: u64,
    /// Records in the topic that are not dead letters.
    pub foreign_records: u64,
    /// Why schemas could not be fetched. The records that need them show no device.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub registry_error: Option<String>,
    /// The late readings that a longer `idle_close` would have kept.
    pub idle_losses: IdleLosses,
    /// The most frequent reason first.
    pub reasons: Vec<ReasonSummary>,
    /// The newest letter first.
    pub newest: Vec<Letter>,
}

#[derive(Debug, Default, Serialize)]
pub struct ReasonSummary {
    pub reason: String,
    pub repair: &'static str,
    pub readings: u64,
    pub letters: u64,
    pub first: WallTime,
    pub last: WallTime,
    /// The number of known devices.
    pub devices: usize,
    pub top_devices: Vec<DeviceCount>,
    #[serde(skip)]
    by_device: BTreeMap<String, u64>,
}

#[derive(Debug, Serialize)]
pub struct DeviceCount {
    pub device: String,
    pub readings: u64,
}

/// Reads the committed letters up to the current end of the topic. Returns `None` if the topic does not exist.
pub fn read(config: &Config, query: &Query) -> Result<Option<Summary>, LogError> {
    let (log, topic) = (KafkaLog::new(config.kafka_options())?, Topic::DeadLetters);
    let Some(partitions) = log.partitions(topic)? else { return Ok(None) };
    let (mut schemas, mut registry_error) =
        (SchemaSource::new(&config.schema_registry, StoredSchemas::default()), None);
    // A user may be allowed to read the dead letters but not the changelog.
    let settings = block_on(effective_settings::<Store>(&log, config.settings(), PartitionId(0)));
    let settings = settings.map_or_else(|_| Arc::clone(config.settings()), |(_, settings)| settings);
    let mut stores = BTreeMap::new();
    let mut inspect = |topic: &str, record: &InputRecord<'_>| {
        let own = || settings.for_input(&InputPartition::new(topic, 0)).unwrap_or_else(|_| Arc::clone(&settings));
        let store = stores.entry(topic.to_owned()).or_insert_with(|| Store::new(own(), PartitionId(0)));
        if registry_error.is_none() {
            registry_error = schemas.supply(store, record).err().map(|error| error.to_string());
        }
        store.inspect(record)
    };
    let mut summary = Summary::default();
    for partition in (0..partitions).map(PartitionId) {
        let (first, end) = log.bounds(topic, partition)?;
        let from = query.since.map_or(Ok(first), |since| log.offset_for_time(topic, partition, since.0.max(0)))?;
        scan(&log, topic, partition, from..end, |record| {
            let at = WallTime(record.timestamp_ms);
            if query.since.is_none_or(|since| at >= since) && query.until.is_none_or(|until| at < until) {
                match Letter::parse(settings.has_several_topics(), record, &mut inspect) {
                    Some(letter) => summary.add(letter, query),
                    None => summary.foreign_records += 1,
                }
            }
        })?;
    }
    Ok(Some(Summary { registry_error, ..summary.finish(query) }))
}

impl Summary {
    fn add(&mut self, mut letter: Letter, query: &Query) {
        let selects =
            |names: &[String], name: Option<&String>| names.is_empty() || name.is_some_and(|name| names.contains(name));
        // Producers usually key by device, so the key finds the records that cannot be decoded.
        letter.readings.retain(|reading| {
            selects(&query.reasons, Some(&reading.reason))
                && selects(&query.devices, reading.device.as_ref().or(letter.key.as_ref()))
        });
        if letter.readings.is_empty() {
            return;
        }
        self.letters += 1;
        let late = letter.readings.iter().filter(|reading| reading.reason == "late").map(|reading| reading.count).sum();
        if late > 0 {
            self.idle_losses.add(IdleLosses { readings: letter.idle_losses.readings.min(late), ..letter.idle_losses });
        }
        let mut seen = BTreeSet::new();
        for Refusal { reason, device, count, .. } in &letter.readings {
            let index = self.reasons.iter().position(|known| known.reason == *reason).unwrap_or_else(|| {
                let (reason, repair) = (reason.clone(), rejection::repair(reason));
                self.reasons.push(ReasonSummary { reason, repair, first: letter.at, ..ReasonSummary::default() });
                self.reasons.len() - 1
            });
            let total = &mut self.reasons[index];
            self.readings += count;
            total.readings += count;
            total.letters += u64::from(seen.insert(index));
            (total.first, total.last) = (total.first.min(letter.at), total.last.max(letter.at));
            if let Some(device) = device {
                *total.by_device.entry(device.clone()).or_default() += count;
            }
        }
        self.newest.push(letter);
        if self.newest.len() / 2 > query.newest {
            self.keep_newest(query.newest);
        }
    }

    fn keep_newest(&mut self, count: usize) {
        self.newest.sort_by_key(|letter| Reverse((letter.at, letter.offset)));
        self.newest.truncate(count);
    }

    fn finish(mut self, query: &Query) -> Self {
        self.keep_newest(query.newest);
        self.reasons.sort_by_key(|total| Reverse(total.readings));
        for total in &mut self.reasons {
            total.devices = total.by_device.len();
            let counts = std::mem::take(&mut total.by_device).into_iter();
            total.top_devices = counts.map(|(device, readings)| DeviceCount { device, readings }).collect();
            total.top_devices.sort_by_key(|count| Reverse(count.readings));
            total.top_devices.truncate(TOP_DEVICES);
        }
        self
    }
}
