//! The `[input]` settings, and the decoding of records into readings or rejections.
//!
//! Decoding is stateless, and uses no Kafka, no clock and no async runtime.
//! The checks run in the order of SEMANTICS 4, and the first failure decides the outcome.
//!
//! ```text
//! [input] --> section --> Input                                 once, when the settings are compiled
//!
//! record --> decode --> Document --> mapping --> Candidate      for each record; a candidate is a Reading or an Outcome
//! ```
//!
//! Begin with [`Reader::read`] in this file, and follow it into `mapping.rs`. Every record gives at least one [`Candidate`].
//! Only the state shows whether a reading is late or a duplicate, so `hotspare-windows` decides that.
//!
//! - `section` validates and compiles `[input]`. `settings` has the parts that all formats share, as written and as compiled.
//! - `decode` turns JSON, Avro, Protobuf, CBOR, MessagePack and CSV into one kind of document.
//! - `mapping` finds the readings in a document, in a SenML pack or in a line of the InfluxDB line protocol.
//! - `batch` puts the readings of one record into the order of their times.
//! - [`expression`] compiles and evaluates CEL, and `expression/check.rs` is its type pass.
//!   `settings/variable.rs` and `mapping/scope.rs` give an expression the fields of a record.
//! - [`inspect`] shows tools how the decoder sees a record. Nodes do not need it.
//! - [`notation`] finds the settings that read a time in another notation.
//!
//! To add a format of nested values, write a module in `decode::codec` that fills a `decode::document::Builder`. A format that defines its
//! own readings implements `InputFormat`, like `mapping/senml.rs`. Both need a [`Format`] and a rejection [`Reason`].

mod batch;
pub mod canonical;
pub mod checks;
mod decode;
pub mod expression;
pub mod inspect;
mod mapping;
pub mod notation;
pub mod number;
mod outcome;
mod pointer;
mod probe;
mod remap;
mod scalar;
pub mod scan;
mod schema_id;
mod section;
mod settings;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod text;
pub mod timestamp;
pub mod type_check;
pub mod zones;

pub use batch::TimeOrder;
pub use decode::codec::{CsvSection, Framing, SchemaBundle, SchemaKind, SchemaSection, Schemas, possible_schema_ids};
pub use decode::fault::{Fault, RecordPart};
pub use hotspare_machine::record::InputRecord;
pub use inspect::InspectedValue;
pub use mapping::evidence::{Candidate, Reading};
pub use mapping::identity::Identity;
use mapping::input_format::{InputFormat, Resources};
pub use mapping::source::FAILED_LABEL;
pub use outcome::{Outcome, Reason};
pub use probe::Probe;
pub use schema_id::SchemaId;
pub use section::topics::is_topic_name;
pub use section::{Compression, Documents, InputSection, KeySection};
pub use settings::compiled::InputSettings;
pub use settings::format::Format;
pub use settings::start::InputStart;
pub use settings::tables::{
    DECOMPRESSED_BYTES_DEFAULT, DedupSection, DeviceSection, Encoding, FilterSection, LabelSection, LimitsSection,
    Literal, PeriodUnit, SenmlSection, TimeFallback, TimeSection, TimeUnit, ValueSection,
};

use std::cell::Cell;

use crate::canonical::Canonical;
use crate::checks::Errors;
use crate::expression::RecordBudget;
use crate::settings::variable::Root;

const HINTED_BODIES_MAX: u32 = 8;

/// The decoder of the configured format. An enum instead of a trait object, so that the callback for each reading can be inlined.
#[derive(Clone, Debug)]
enum Decoder {
    Mapping(Box<mapping::Mapping>),
    Senml(mapping::senml::Senml),
    Influx(mapping::influx::Influx),
}

/// Evaluates an expression with the concrete decoder of an [`Input`].
macro_rules! with_decoder {
    ($input:expr, |$decoder:ident| $body:expr) => {
        match &$input.decoder {
            Decoder::Mapping($decoder) => $body,
            Decoder::Senml($decoder) => $body,
            Decoder::Influx($decoder) => $body,
        }
    };
}

/// The compiled `[input]` table.
#[derive(Clone, Debug)]
pub struct Input {
    pub settings: InputSettings,
    format: Format,
    /// The limit on the decompressed size, if values may be gzip.
    gzip_bytes_max: Option<u32>,
    uses_registry: bool,
    decoder: Decoder,
}

impl Input {
    pub fn compile(section: &InputSection, errors: &mut Errors) -> Option<Self> {
        let format = section.format;
        let mapping = mapping::Mapping::compile(section, errors);
        let uses_registry = mapping.as_ref().is_some_and(mapping::Mapping::uses_registry);
        let senml = mapping::senml::Senml::compile(section.senml.as_ref(), format == Format::Senml, errors);
        let settings = section::compile::compile(section, errors)?;
        let decoder = match format {
            Format::Senml => Decoder::Senml(senml?),
            Format::Influx => Decoder::Influx(mapping::influx::Influx),
            _ => Decoder::Mapping(Box::new(mapping?.projected(&settings))),
        };
        let gzip_bytes_max =
            (section.compression == Compression::Gzip).then_some(section.limits.max_decompressed_bytes);
        Some(Self { settings, format, gzip_bytes_max, uses_registry, decoder })
    }

    /// Whether the schemas of the values or keys come from a schema registry.
    #[inline]
    pub fn uses_registry(&self) -> bool {
        self.uses_registry
    }

    /// The ids of the registry schemas that the value and the key of a record need.
    #[inline]
    pub fn schema_ids(&self, record: &InputRecord<'_>) -> [Option<SchemaId>; 2] {
        match &self.decoder {
            Decoder::Mapping(mapping) if record.value.is_some() => {
                mapping.schema_ids(record, self.gzip_bytes_max.is_some())
            }
            _ => [None; 2],
        }
    }

    #[inline]
    fn decompressed<'a>(&self, value: &'a [u8], buffer: &'a mut Vec<u8>) -> Result<&'a [u8], Fault> {
        self.gzip_bytes_max.map_or(Ok(value), |bytes_max| decode::gzip::decompress(value, bytes_max, buffer))
    }

    pub fn fingerprint(&self, canonical: &mut Canonical) {
        with_decoder!(self, |decoder| decoder.fingerprint(canonical));
        canonical.number("input.compression.gzip", self.gzip_bytes_max.map_or(0, i64::from), 0);
        canonical.input(&self.settings, self.format.profile());
    }

    pub fn takes_arrays(&self) -> bool {
        with_decoder!(self, |decoder| decoder.takes_arrays())
    }

    /// The pointer of each field that the mapping reads, and whether it leads into the body instead of the document.
    pub fn field_pointers(&self) -> Vec<(String, bool)> {
        let fields = self.settings.fields().into_iter().filter(|(root, ..)| *root != Root::Key);
        fields.map(|(root, pointer, _)| (pointer.text().to_owned(), root != Root::Document)).collect()
    }

    /// Whether `input.time.format` is set and parses this text.
    pub fn has_time_format_of(&self, text: &str) -> bool {
        self.settings.time.format.as_ref().is_some_and(|format| format.parse(text).is_some())
    }

    /// The name and start time of each `[[input.value]]`. Only windows that start after that time include the metric.
    pub fn value_start_times(&mut self) -> Vec<(&str, &mut i64)> {
        self.settings.values.iter_mut().map(|value| (value.name.as_str(), &mut value.numbers.since_ms)).collect()
    }
}

impl Candidate<'_> {
    /// The likely cause of a rejection and its fix, for `hotspare try --explain`.
    pub fn hint(&self, input: &Input, value: Option<&[u8]>) -> Option<String> {
        if let mapping::evidence::Evidence::Copied(copied) = self.evidence {
            return copied.texts()?.hint.clone();
        }
        let mut buffer = Vec::new();
        // A hint reads the whole value again, so only the first bodies get one.
        self.reading.err().filter(|_| self.body < Some(HINTED_BODIES_MAX))?;
        let value = if self.metric.is_some() { value? } else { input.decompressed(value?, &mut buffer).ok()? };
        mapping::hints::other_format(self, input.format, value)
            .or_else(|| with_decoder!(input, |decoder| decoder.hint(self, value)))
    }
}

/// Decodes records. Holds the schemas from the registry, and buffers that are reused between records.
#[derive(Debug, Default)]
pub struct Reader {
    pub schemas: Schemas,
    budget: RecordBudget,
    decompressed: Vec<u8>,
    mapping: mapping::Scratch,
    senml: mapping::senml::Scratch,
    influx: mapping::influx::Scratch,
    batch: Option<Box<batch::Batch>>,
}

impl Reader {
    /// Decodes a record and emits its candidate readings, valid or not, in order. Every record has at least one.
    pub fn read(&mut self, input: &Input, record: &InputRecord<'_>, visit: impl FnMut(Candidate<'_>)) {
        self.read_noting(input, record, &Cell::new(false), visit);
    }

    /// See [`Resources::has_several_times`].
    fn read_noting(
        &mut self,
        input: &Input,
        record: &InputRecord<'_>,
        has_several_times: &Cell<bool>,
        mut visit: impl FnMut(Candidate<'_>),
    ) {
        let Err(fault) = self.decode(input, record, has_several_times, &mut visit) else { return };
        let fault = if fault == Fault::Empty && input.settings.skips_unmapped { Fault::Skipped } else { fault };
        let mut candidate = Candidate::whole_record(fault);
        if let Fault::BadSchema(id) = fault {
            candidate.evidence = mapping::evidence::Evidence::Caused(fault, self.schemas.error(id).unwrap_or_default());
        }
        visit(candidate);
    }

    /// The steps that expressions have spent on the last record.
    #[inline]
    pub fn spent_steps(&self) -> usize {
        self.budget.spent()
    }

    #[inline]
    fn decode(
        &mut self,
        input: &Input,
        record: &InputRecord<'_>,
        has_several_times: &Cell<bool>,
        visit: &mut impl FnMut(Candidate<'_>),
    ) -> Result<(), Fault> {
        self.budget = RecordBudget::default();
        let resources = Resources { schemas: &self.schemas, budget: &self.budget, has_several_times };
        let settings = &input.settings;
        let value = input.decompressed(record.value.ok_or(Fault::Null)?, &mut self.decompressed)?;
        match &input.decoder {
            Decoder::Mapping(mapping) => {
                mapping.read(&mut self.mapping, resources, settings, record, value, visit).or_else(|fault| {
                    mapping.recover(fault, &mut self.mapping, resources, settings, (record, value), visit)
                })
            }
            _ if value.first() == Some(&0) => Err(Fault::Framing(RecordPart::Value)),
            Decoder::Senml(senml) => senml.read(&mut self.senml, resources, settings, record, value, visit),
            Decoder::Influx(influx) => influx.read(&mut self.influx, resources, settings, record, value, visit),
        }
    }

    /// The document of a record's uncompressed value or of its key, as JSON. `None` if it cannot be decoded. An Avro container
    /// is an array of its datums.
    pub fn document(&mut self, input: &Input, part: RecordPart, record: &InputRecord<'_>) -> Option<serde_json::Value> {
        let Decoder::Mapping(mapping) = &input.decoder else { return None };
        mapping.to_json(&mut self.mapping, &self.schemas, part, record)
    }
}

#[cfg(test)]
mod tests;
