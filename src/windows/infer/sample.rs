//! Reads a sample file: records in the format of `hotspare try`, one payload per line, or one JSON document.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;

use hotspare_types::Offset;

use crate::formats::{Format, InputRecord, SchemaBundle, SchemaId, SchemaSection};
use crate::payload_file;
use crate::record_file::{FileRecord, Line};

#[derive(Clone, Debug, Default)]
pub struct Sample {
    pub records: Vec<SampleRecord>,
    /// A description of the detected file layout.
    pub how: &'static str,
    /// Whether the file has timestamps, keys and headers, not payloads only.
    pub has_metadata: bool,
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
    fn payload(value: Vec<u8>) -> Self {
        Self { timestamp_ms: -1, key: None, headers: Vec::new(), value: Some(value) }
    }

    fn of(record: FileRecord<'_>) -> Self {
        let FileRecord { timestamp_ms, key, value, headers, .. } = record;
        let headers = headers.into_iter().map(|(name, value)| (name, value.map(String::into_bytes))).collect();
        Self { timestamp_ms, key: key.map(Into::into), headers, value: value.map(Into::into) }
    }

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

impl Sample {
    pub fn read(bytes: &[u8]) -> Self {
        let is_one_record = |elements| elements <= 100;
        // Tolerate invalid UTF-8: kcat prints raw header bytes, and Azure headers are binary.
        let text = String::from_utf8_lossy(bytes);
        let text_lines = text.as_bytes().split(|byte| *byte == b'\n').filter(|line| !line.trim_ascii().is_empty());
        let parsed: Result<Vec<_>, _> = text_lines.map(Line::parse).collect();
        if let Ok(parsed) = parsed {
            let record = |line| if let Line::Record(_, record) = line { Some(SampleRecord::of(*record)) } else { None };
            let records = parsed.into_iter().filter_map(record).collect();
            return Self { records, how: "records, as hotspare try reads them", has_metadata: true, ..Self::default() };
        }
        let mut records = Vec::new();
        let how = payload_file::read(&mut io::Cursor::new(bytes), is_one_record, |payload| {
            records.push(SampleRecord::payload(payload.to_vec()));
            Ok::<_, Infallible>(())
        });
        // Reading from memory cannot fail.
        let Ok(how) = how.unwrap_or(Ok("payloads"));
        Self { records, how, has_metadata: false, ..Self::default() }
    }
}
