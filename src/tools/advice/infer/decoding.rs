//! Recognizes the compression, framing and format of a sample, and converts it to JSON for the other heuristics.

use std::collections::BTreeSet;

use hotspare_readings::checks::Errors;
use hotspare_readings::inspect::gzip;
use hotspare_readings::inspect::quote_non_finite;
use hotspare_readings::inspect::{binary_formats, looks_like_protobuf};
use hotspare_readings::{
    DECOMPRESSED_BYTES_DEFAULT, Format, Framing, Input, InputSection, KeySection, Reader, RecordPart, SchemaId,
    SchemaKind, SchemaSection, possible_schema_ids,
};
use serde_json::Value;

use super::field::{Fields, text_of};
use super::sample::{Sample, SampleRecord};
use super::structure::documents_of;
use super::writer::{TomlWriter, quoted};
use super::{ProposeError, csv, device};

/// A sample whose values are text, and the settings that decode the original records.
pub(super) struct DecodedSample {
    pub(super) sample: Sample,
    pub(super) input: InputSection,
    /// The number of values that were gzip.
    compressed: usize,
    /// The field that stands in for each structured key in `sample`.
    pub(super) key_pointer: Option<String>,
    /// Whether different keys have the same value in that field.
    pub(super) merges_keys: bool,
    csv_comment: &'static str,
}

impl DecodedSample {
    pub(super) fn of(original: &Sample) -> Result<Self, ProposeError> {
        let (mut sample, mut compressed, mut buffer) = (original.clone(), 0, Vec::new());
        for value in sample.records.iter_mut().flat_map(|record| &mut record.value).filter(|it| gzip::is_gzip(it)) {
            // Look beyond the default limit, so that the proposal can raise it.
            if let Ok(plain) = gzip::decompress(value, 4 * DECOMPRESSED_BYTES_DEFAULT, &mut buffer) {
                (*value, compressed) = (plain.to_vec(), compressed + 1);
            }
        }
        let input = InputSection { topic: "sample".to_owned(), ..InputSection::default() };
        let mut decoded = Self { sample, input, compressed, key_pointer: None, merges_keys: false, csv_comment: "" };
        decoded.decode_keys()?;
        decoded.quote_non_finite();
        if let Some((format, schema)) = detect(&decoded.sample, RecordPart::Value)? {
            (decoded.input.format, decoded.input.schema) = (format, schema);
            decoded.decode_values()?;
        } else if payloads(&decoded.sample, RecordPart::Value).any(|(_, value)| has_connect_decimal(value)) {
            decoded.input.connect_decimals = true;
            decoded.decode_values()?;
        }
        Ok(decoded)
    }

    fn quote_non_finite(&mut self) {
        for value in self.sample.records.iter_mut().flat_map(|record| &mut record.value) {
            let is_object =
                |quoted: &Vec<u8>| documents_of(quoted).is_some_and(|all| all[0].is_object() || all[0].is_array());
            if let Some(quoted) = quote_non_finite(value).filter(is_object) {
                (*value, self.input.allow_nan) = (quoted, true);
            }
        }
    }

    /// Decodes the values as CSV, if they look like it.
    pub(super) fn try_csv(&mut self) -> Result<bool, ProposeError> {
        let Some((section, comment)) = csv::detect(&self.sample) else { return Ok(false) };
        (self.input.format, self.input.csv, self.csv_comment) = (Format::Csv, Some(section), comment);
        self.decode_values().map(|()| true)
    }

    fn documents(&self, part: RecordPart) -> Result<Vec<Option<Value>>, ProposeError> {
        let (mut errors, mut reader) = (Errors::default(), Reader::default());
        let input = Input::compile(&self.input, &mut errors).filter(|_| errors.0.is_empty());
        let input = input.ok_or_else(|| ProposeError::BadSchema(errors.0.iter().map(ToString::to_string).collect()))?;
        self.sample.schemas.iter().for_each(|(id, bundle)| reader.schemas.insert(*id, bundle));
        let records = &self.sample.records;
        let documents: Vec<_> = records.iter().map(|record| reader.document(&input, part, &record.at(0))).collect();
        if part == RecordPart::Value && documents.iter().all(Option::is_none) {
            let (record, _) = payloads(&self.sample, part).next().ok_or(ProposeError::Empty)?;
            let mut cause = None;
            reader.read(&input, &record.at(0), |candidate| cause = candidate.why_no_reading());
            return Err(ProposeError::Undecodable { format: self.input.format, cause: cause.unwrap_or_default() });
        }
        Ok(documents)
    }

    fn decode_values(&mut self) -> Result<(), ProposeError> {
        let documents = self.documents(RecordPart::Value)?;
        let is_container = self.input.schema.as_ref().is_some_and(|schema| schema.framing == Some(Framing::Container));
        for (record, document) in self.sample.records.iter_mut().zip(documents) {
            let text = document.map(|document| match document {
                Value::Array(lines) if self.input.format == Format::Csv || is_container => {
                    lines.iter().map(Value::to_string).collect()
                }
                document => document.to_string(),
            });
            record.value = text.filter(|text| !text.is_empty()).map(String::into_bytes);
        }
        Ok(())
    }

    /// Replaces each structured key with the field that is most likely to name the device.
    fn decode_keys(&mut self) -> Result<(), ProposeError> {
        let is_json = is_most(&self.sample, RecordPart::Key, |_, key| key.starts_with(b"{"));
        // Keys that cannot be decoded are left out, because the device may well be in the value.
        let found = detect(&self.sample, RecordPart::Key).transpose();
        let Some(found) = found.or(is_json.then_some(Ok((Format::Json, None)))) else { return Ok(()) };
        self.input.key = found.ok().map(|(format, schema)| KeySection { format, schema });
        let keys = self.documents(RecordPart::Key)?;
        self.key_pointer = device::key_field(&Fields::of(keys.iter().flatten()));
        if let Some(pointer) = &self.key_pointer {
            let distinct = |pointer: &str| {
                let found = keys.iter().flatten().filter_map(|key| key.pointer(pointer));
                found.map(Value::to_string).collect::<BTreeSet<_>>().len()
            };
            self.merges_keys = distinct("") > distinct(pointer.as_str());
        }
        for (record, key) in self.sample.records.iter_mut().zip(keys) {
            let field = key.as_ref().zip(self.key_pointer.as_ref()).and_then(|(key, pointer)| key.pointer(pointer));
            record.key = field.and_then(text_of).map(String::into_bytes);
        }
        Ok(())
    }

    /// Begins `[input]`.
    pub(super) fn writer(&self, topic: &str, format: Format, comment: &str) -> TomlWriter {
        let mut writer = TomlWriter::new(topic, format, comment);
        if self.compressed > 0 {
            writer.set("compression", "\"gzip\"", &format!("{} values are compressed", self.compressed));
        }
        if self.input.allow_nan && format == Format::Json {
            writer.set("allow_nan", "true", "some values have a bare nan or inf, which is not JSON");
        }
        if self.input.connect_decimals {
            writer.set("connect_decimals", "true", "the Kafka Connect schema in the values declares decimals");
        }
        writer
    }

    pub(super) fn write_tables(&self, writer: &mut TomlWriter, uses_key: bool) {
        write_schema(writer, "[input.schema]", self.input.schema.as_ref());
        if let Some(csv) = &self.input.csv {
            writer.table("[input.csv]");
            if csv.header {
                writer.set("header", "true", self.csv_comment);
            } else {
                writer.set("columns", &toml::Value::from(csv.columns.clone()).to_string(), self.csv_comment);
            }
            if csv.delimiter != "," {
                writer.set("delimiter", &quoted(&csv.delimiter), "");
            }
            if csv.decimal_comma {
                writer.set("decimal_comma", "true", "UNSURE: reads 1,234 as 1.234, not as 1234");
            }
        }
        if let Some(key) = self.input.key.as_ref().filter(|_| uses_key) {
            writer.table("[input.key]");
            writer.set("format", &quoted(&key.format.to_string()), "the format of the keys");
            write_schema(writer, "[input.key.schema]", key.schema.as_ref());
        }
    }
}

fn write_schema(writer: &mut TomlWriter, table: &str, schema: Option<&SchemaSection>) {
    let Some(Ok(settings)) = schema.map(toml::Table::try_from) else { return };
    writer.table(table);
    for (key, value) in settings.iter().filter(|(key, _)| *key != "contents") {
        let comment = match key.as_str() {
            "framing" => "how the records name their schema",
            "message" => "",
            _ => "relative to the configuration file",
        };
        writer.set(key, &value.to_string(), comment);
    }
}

fn payloads(sample: &Sample, part: RecordPart) -> impl Iterator<Item = (&SampleRecord, &[u8])> {
    sample.records.iter().filter_map(move |record| Some((record, part.of(&record.at(0))?)))
}

fn is_most(sample: &Sample, part: RecordPart, holds: impl Fn(&SampleRecord, &[u8]) -> bool) -> bool {
    payloads(sample, part).filter(|(record, bytes)| holds(record, bytes)).count() * 2 > payloads(sample, part).count()
}

fn has_connect_decimal(value: &[u8]) -> bool {
    let names = ["\"org.apache.kafka.connect.data.Decimal\"", "\"io.debezium.data.VariableScaleDecimal\""];
    std::str::from_utf8(value).is_ok_and(|text| names.iter().any(|name| text.contains(name)))
}

/// The format and schema settings of the values or keys. `None` for text without a framing.
fn detect(sample: &Sample, part: RecordPart) -> Result<Option<(Format, Option<SchemaSection>)>, ProposeError> {
    let id_of = |record: &SampleRecord| possible_schema_ids(&record.at(0))[part as usize];
    let ids: BTreeSet<_> = payloads(sample, part).filter_map(|(record, _)| id_of(record)).collect();
    let is_avro = |framing| {
        part == RecordPart::Value && is_most(sample, part, |_, bytes| Framing::of_avro(bytes) == Some(framing))
    };
    let framing = if is_avro(Framing::Container) {
        return Ok(Some((
            Format::Avro,
            Some(SchemaSection { framing: Some(Framing::Container), ..SchemaSection::default() }),
        )));
    } else if is_avro(Framing::SingleObject) {
        sample.schema_files.as_ref().ok_or(ProposeError::NoSchemaFile(Format::Avro))?;
        Framing::SingleObject
    } else if is_most(sample, part, |record, _| matches!(id_of(record), Some(SchemaId::Global(_)))) {
        Framing::Apicurio
    } else if is_most(sample, part, |record, _| id_of(record).is_some()) {
        Framing::Confluent
    } else {
        Framing::None
    };
    let framed = |format, schema| Ok(Some((format, Some(SchemaSection { framing: Some(framing), ..schema }))));
    if let (RecordPart::Value, Some((format, files))) = (part, &sample.schema_files) {
        return framed(*format, files.clone());
    }
    let is_protobuf = || {
        is_most(sample, part, |record, bytes| {
            let payload = framing.split(part, &record.at(0), bytes).map_or(bytes, |frame| frame.payload);
            looks_like_protobuf(payload, payload.len() < bytes.len())
        })
    };
    if framing == Framing::None {
        // A key counts only as a map: an AMQP string is also valid in these formats.
        let fits = |format, bytes: &[u8]| {
            binary_formats(bytes).any(|found| found == format)
                && (part == RecordPart::Value
                    || matches!((format, bytes), (Format::Cbor, [_, 0x60..0x80, ..]) | (_, [0x80..0x90, ..])))
        };
        let format =
            [Format::Cbor, Format::Msgpack].into_iter().find(|it| is_most(sample, part, |_, bytes| fits(*it, bytes)));
        let is_binary =
            |_: &SampleRecord, bytes: &[u8]| bytes.iter().any(|byte| *byte < 0x20 && !byte.is_ascii_whitespace());
        if format.is_none() && part == RecordPart::Value && is_most(sample, part, is_binary) {
            return Err(ProposeError::NoSchemaFile(if is_protobuf() { Format::Protobuf } else { Format::Avro }));
        }
        return Ok(format.map(|format| (format, None)));
    }
    let is_json = |record: &SampleRecord, bytes: &[u8]| {
        framing.split(part, &record.at(0), bytes).is_some_and(|frame| documents_of(frame.payload).is_some())
    };
    let has_kind = |kind| ids.iter().filter_map(|id| sample.schemas.get(id)).any(|bundle| bundle.kind == kind);
    let format = if has_kind(SchemaKind::Avro) {
        Format::Avro
    } else if has_kind(SchemaKind::Protobuf) {
        Format::Protobuf
    } else if is_most(sample, part, is_json) {
        Format::Json
    } else {
        let format = if is_protobuf() { Format::Protobuf } else { Format::Avro };
        return Err(ProposeError::NoSchemas { format, ids: ids.iter().take(10).map(ToString::to_string).collect() });
    };
    framed(format, SchemaSection::default())
}
