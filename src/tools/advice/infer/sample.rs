//! The records from which settings are inferred.

use std::collections::BTreeMap;

use hotspare_readings::{Format, InputRecord, SchemaBundle, SchemaId, SchemaSection};
use hotspare_types::{Offset, PartitionId};

#[derive(Clone, Debug, Default)]
pub struct Sample {
    pub records: Vec<SampleRecord>,
    /// The partition of each record. Empty if it is not known.
    pub partitions: Vec<PartitionId>,
    /// Says so if these are only some of the user's records.
    pub omission: Option<String>,
    /// A description of the detected file layout.
    pub how: &'static str,
    /// Whether the file has timestamps, keys and headers, not payloads only.
    pub has_metadata: bool,
    /// The Kafka timestamp that `hotspare try` gives to bare payloads.
    pub file_time_ms: i64,
    /// The schemas that the registry has for the ids in the records.
    pub schemas: BTreeMap<SchemaId, SchemaBundle>,
    /// The format and the schema files of the values, if the user names them.
    pub schema_files: Option<(Format, SchemaSection)>,
}

#[derive(Clone, Debug, Default)]
pub struct SampleRecord {
    pub timestamp_ms: i64,
    pub key: Option<Vec<u8>>,
    pub headers: Vec<(String, Option<Vec<u8>>)>,
    pub value: Option<Vec<u8>>,
}

impl SampleRecord {
    pub fn at(&self, offset: i64) -> InputRecord<'_> {
        let headers = self.headers.iter();
        InputRecord {
            offset: Offset(offset),
            timestamp_ms: self.timestamp_ms,
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            headers: headers.map(|(name, text)| (name.into(), text.as_deref())).collect(),
        }
    }
}
