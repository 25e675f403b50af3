//! Records in a file, one JSON object a line: what `hotspare try` reads and `tests/cases` hold. The names that `kcat -J` gives the
//! fields are taken too.

use std::borrow::Cow;

use base64::Engine;
use hotspare_types::{Offset, PartitionId};
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::formats::InputRecord;

/// A line of the file as it is written.
#[derive(Debug, Deserialize)]
struct Written<'a> {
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
    headers: Vec<WrittenHeader>,
}

/// Pairs, or names and values one after the other.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum WrittenHeader {
    Pair(String, Option<String>),
    Alone(Option<String>),
}

/// What a line says.
#[derive(Debug)]
pub enum Line<'a> {
    /// The line is blank.
    Blank,
    /// Log time of a partition is this, in milliseconds.
    LogTime(PartitionId, i64),
    /// A partition goes on by the settings of this TOML text.
    Settings(PartitionId, String),
    /// A record of a partition.
    Record(PartitionId, Box<OwnRecord<'a>>),
}

/// A record whose bytes are those of the line, or were decoded from it.
#[derive(Debug)]
pub struct OwnRecord<'a> {
    pub offset: Offset,
    pub timestamp_ms: i64,
    pub key: Option<Cow<'a, [u8]>>,
    pub value: Option<Cow<'a, [u8]>>,
    pub headers: Vec<(String, Option<String>)>,
}

impl<'a> Line<'a> {
    /// Reads a line; an error says what is wrong with it.
    pub fn parse(line: &'a [u8]) -> Result<Self, String> {
        if line.trim_ascii().is_empty() {
            return Ok(Self::Blank);
        }
        let line: Written<'_> = serde_json::from_slice(line).map_err(|error| format!("no record: {error}"))?;
        let partition = PartitionId(line.partition);
        if let Some(log_time_ms) = line.log_time {
            return Ok(Self::LogTime(partition, log_time_ms));
        }
        if let Some(settings) = line.settings {
            return Ok(Self::Settings(partition, settings));
        }
        let missing = |name: &str| format!("no record: missing field `{name}`");
        let record = OwnRecord {
            offset: Offset(line.offset.ok_or_else(|| missing("offset"))?),
            timestamp_ms: line.timestamp.ok_or_else(|| missing("timestamp"))?,
            key: bytes_of("key_base64", line.key, line.key_base64.as_deref())?,
            value: bytes_of("value_base64", line.value, line.value_base64.as_deref())?,
            headers: headers_of(line.headers),
        };
        Ok(Self::Record(partition, Box::new(record)))
    }
}

impl OwnRecord<'_> {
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

fn headers_of(written: Vec<WrittenHeader>) -> Vec<(String, Option<String>)> {
    let (mut headers, mut name) = (Vec::new(), None);
    for part in written {
        match (part, name.take()) {
            (WrittenHeader::Pair(name, value), _) => headers.push((name, value)),
            (WrittenHeader::Alone(value), Some(name)) => headers.push((name, value)),
            (WrittenHeader::Alone(first), None) => name = first,
        }
    }
    headers
}

/// Whether the first line of a file is a record, and not what a device sends.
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
