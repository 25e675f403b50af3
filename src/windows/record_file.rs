//! The JSON Lines record format of `hotspare try` and `tests/cases`. Also accepts the field names of `kcat -J`.

use std::borrow::Cow;

use base64::Engine;
use hotspare_types::{Offset, PartitionId};
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::formats::InputRecord;

#[derive(Debug, Deserialize)]
struct RawLine<'a> {
    partition: u32,
    log_time: Option<i64>,
    settings: Option<String>,
    offset: Option<i64>,
    #[serde(alias = "ts")]
    timestamp: Option<i64>,
    #[serde(borrow)]
    key: Option<Cow<'a, str>>,
    key_base64: Option<Cow<'a, str>>,
    #[serde(alias = "payload")]
    value: Option<Cow<'a, str>>,
    value_base64: Option<Cow<'a, str>>,
    #[serde(default)]
    headers: Vec<RawHeader>,
}

/// Headers are either `[name, value]` pairs or a flat list of alternating names and values.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum RawHeader {
    Pair(String, Option<String>),
    Alone(Option<String>),
}

#[derive(Debug)]
pub enum Line<'a> {
    Blank,
    /// Advances the log time of a partition, in milliseconds.
    LogTime(PartitionId, i64),
    /// Switches a partition to these TOML settings.
    Settings(PartitionId, String),
    Record(PartitionId, Box<FileRecord<'a>>),
}

/// A record that borrows from its line where no decoding was needed.
#[derive(Debug)]
pub struct FileRecord<'a> {
    pub offset: Offset,
    pub timestamp_ms: i64,
    pub key: Option<Cow<'a, [u8]>>,
    pub value: Option<Cow<'a, [u8]>>,
    pub headers: Vec<(String, Option<String>)>,
}

impl<'a> Line<'a> {
    pub fn parse(line: &'a [u8]) -> Result<Self, String> {
        if line.trim_ascii().is_empty() {
            return Ok(Self::Blank);
        }
        let line: RawLine<'_> = serde_json::from_slice(line).map_err(|error| format!("invalid record: {error}"))?;
        let partition = PartitionId(line.partition);
        if let Some(log_time_ms) = line.log_time {
            return Ok(Self::LogTime(partition, log_time_ms));
        }
        if let Some(settings) = line.settings {
            return Ok(Self::Settings(partition, settings));
        }
        let missing = |name: &str| format!("invalid record: missing field `{name}`");
        let record = FileRecord {
            offset: Offset(line.offset.ok_or_else(|| missing("offset"))?),
            timestamp_ms: line.timestamp.ok_or_else(|| missing("timestamp"))?,
            key: bytes_of("key_base64", line.key, line.key_base64.as_deref())?,
            value: bytes_of("value_base64", line.value, line.value_base64.as_deref())?,
            headers: headers_of(line.headers),
        };
        Ok(Self::Record(partition, Box::new(record)))
    }
}

impl FileRecord<'_> {
    pub fn borrowed(&self) -> InputRecord<'_> {
        let headers = self.headers.iter();
        InputRecord {
            offset: self.offset,
            timestamp_ms: self.timestamp_ms,
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            headers: headers
                .map(|(name, text)| (Cow::Borrowed(name.as_str()), text.as_deref().map(str::as_bytes)))
                .collect(),
        }
    }
}

fn headers_of(written: Vec<RawHeader>) -> Vec<(String, Option<String>)> {
    let (mut headers, mut name) = (Vec::new(), None);
    for part in written {
        match (part, name.take()) {
            (RawHeader::Pair(name, value), _) => headers.push((name, value)),
            (RawHeader::Alone(value), Some(name)) => headers.push((name, value)),
            (RawHeader::Alone(first), None) => name = first,
        }
    }
    headers
}

/// Whether the first line describes a Kafka record in this JSON Lines format, instead of being a bare payload.
pub fn has_records(file: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Envelope {
        #[serde(rename = "partition")]
        _partition: IgnoredAny,
    }
    let first = file.split(|byte| *byte == b'\n').find(|line| !line.trim_ascii().is_empty());
    first.is_none_or(|line| serde_json::from_slice::<Envelope>(line).is_ok())
}

fn bytes_of<'a>(name: &str, text: Option<Cow<'a, str>>, base64: Option<&str>) -> Result<Option<Cow<'a, [u8]>>, String> {
    match base64 {
        None => Ok(text.map(|text| match text {
            Cow::Borrowed(text) => Cow::Borrowed(text.as_bytes()),
            Cow::Owned(text) => Cow::Owned(text.into_bytes()),
        })),
        Some(base64) => base64::engine::general_purpose::STANDARD
            .decode(base64)
            .map(|bytes| Some(Cow::Owned(bytes)))
            .map_err(|error| format!("{name} is not base64: {error}")),
    }
}
