//! Parses a record of the dead-letter topic. SEMANTICS 9.

use std::collections::{BTreeMap, BTreeSet};

use hotspare_kafka::Record;
use hotspare_machine::record::{
    IDLE_LOSS_HEADERS, ListedReading, OFFSET_HEADER, READINGS_HEADER, REASONS_HEADER, TOPIC_HEADER,
};
use hotspare_readings::{InputRecord, InspectedValue};
use hotspare_types::sensors::rejection::IdleLosses;
use hotspare_types::{Offset, PartitionId, WallTime};
use serde::Serialize;

/// An input record with readings that did not count.
#[derive(Clone, Debug, Serialize)]
pub struct Letter {
    /// When the letter was written.
    pub at: WallTime,
    /// The input topic, if the cluster has several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// The record's partition in the input topic.
    pub partition: PartitionId,
    /// The record's offset in the input topic.
    pub offset: Offset,
    /// The record's key. Unless it is UTF-8, bytes are escaped as `\xff`.
    pub key: Option<String>,
    /// The record's value, escaped like the key. `None` if it is null or was too large.
    pub value: Option<String>,
    pub readings: Vec<Refusal>,
    /// The late readings that a longer `idle_close` would have kept.
    #[serde(skip_serializing_if = "IdleLosses::is_empty")]
    pub idle_losses: IdleLosses,
}

/// A reading that did not count.
#[derive(Clone, Debug, Serialize)]
pub struct Refusal {
    pub reason: String,
    /// `None` if the record does not show the device.
    pub device: Option<String>,
    pub metric: Option<String>,
    /// What is wrong with the reading, if the current settings still reject it for the same reason.
    pub detail: Option<String>,
    /// 1, except for the entry that stands for the readings after the first 100, which a letter does not list.
    pub count: u64,
}

impl Letter {
    /// Returns `None` if hotspare did not write the record. Letters name no device, so the original record is decoded again.
    pub(super) fn parse(
        names_topic: bool,
        record: &Record<'_>,
        inspect: impl FnOnce(&str, &InputRecord<'_>) -> Vec<InspectedValue>,
    ) -> Option<Self> {
        let Record { offset, timestamp_ms, key, value, .. } = *record;
        let letter = InputRecord { offset, timestamp_ms, key, value, headers: record.headers() };
        let header = |name| std::str::from_utf8(letter.header(name)?).ok();
        let mut unlisted = BTreeMap::<&str, u64>::new();
        for pair in header(REASONS_HEADER)?.split(',') {
            let (reason, count) = pair.split_once('=')?;
            unlisted.insert(reason, count.parse().ok()?);
        }
        let listed = ListedReading::parse_all(header(READINGS_HEADER)?)?;
        let offset = Offset(header(OFFSET_HEADER)?.parse().ok()?);
        let (topic, partition) = (header("hotspare.topic")?, PartitionId(header("hotspare.partition")?.parse().ok()?));
        let original =
            InputRecord { offset, timestamp_ms: header("hotspare.timestamp")?.parse().ok()?, ..letter.clone() };
        // A record that made a node panic would do the same here.
        let values = if unlisted.contains_key("internal_error") { Vec::new() } else { inspect(topic, &original) };
        let mut readings = Vec::new();
        for ListedReading { body, metric, reason } in listed {
            let left = unlisted.get_mut(reason.as_str())?;
            *left = left.checked_sub(1)?;
            let same_body = || values.iter().filter(|value| value.body == body);
            let mut faults =
                same_body().filter(|value| value.metric == metric).filter_map(|value| value.fault.as_ref());
            let detail = faults.find(|(label, _)| *label == reason).map(|(_, why)| why.clone());
            readings.push(Refusal { device: only_device(same_body()), reason, metric, detail, count: 1 });
        }
        for (reason, count) in unlisted.into_iter().filter(|(_, count)| *count > 0) {
            let device = only_device(values.iter());
            readings.push(Refusal { reason: reason.to_owned(), device, metric: None, detail: None, count });
        }
        Some(Self {
            at: WallTime(timestamp_ms),
            topic: names_topic.then(|| topic.to_owned()),
            partition,
            offset,
            key: key.map(text),
            value: value.map(text),
            readings,
            idle_losses: idle_losses(&letter).unwrap_or_default(),
        })
    }
}

/// Looks only at the added headers, because a letter that was sent again has those of its first time among its own.
fn idle_losses(letter: &InputRecord<'_>) -> Option<IdleLosses> {
    let added = letter.headers.rsplit(|(name, _)| name == TOPIC_HEADER).next()?;
    let [readings, idle_close_ms] = IDLE_LOSS_HEADERS
        .map(|wanted| std::str::from_utf8(added.iter().find(|(name, _)| name == wanted)?.1?).ok()?.parse().ok());
    Some(IdleLosses { readings: readings?, idle_close_ms: idle_close_ms? })
}

fn only_device<'a>(values: impl Iterator<Item = &'a InspectedValue>) -> Option<String> {
    let devices: BTreeSet<_> = values.map(|value| value.device.as_ref()).collect();
    devices.first().filter(|_| devices.len() == 1)?.cloned()
}

fn text(bytes: &[u8]) -> String {
    std::str::from_utf8(bytes).map_or_else(|_| bytes.escape_ascii().to_string(), str::to_owned)
}
