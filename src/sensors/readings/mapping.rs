//! Maps documents to readings with JSON Pointers, for JSON and every format that a [`Codec`] decodes. SEMANTICS 3.2.

pub(crate) mod body;
pub(crate) mod context;
pub(crate) mod document_body;
pub(crate) mod event_time;
pub(crate) mod evidence;
pub(crate) mod explain;
pub(crate) mod fields;
pub(crate) mod hints;
pub(crate) mod identity;
pub(crate) mod influx;
pub(crate) mod input_format;
mod inspect;
pub(crate) mod repetition;
pub(crate) mod scope;
pub(crate) mod senml;
pub(crate) mod source;
pub(crate) mod unnest;

use crate::InputRecord;
use crate::canonical::Canonical;
use crate::checks::Errors;
use crate::decode::codec::{self, Codec, Pass};
use crate::decode::document::{DecodeSettings, Document, NodeId, Projection, bare_text, quote_non_finite};
use crate::decode::fault::{Fault, Position, RecordPart};
use crate::expression::RecordBudget;
use crate::mapping::body::{BodyFields, count_values};
use crate::mapping::context::{BodyContext, SharedContainers};
use crate::mapping::document_body::{Bodies, DocumentBody};
use crate::mapping::evidence::Candidate;
use crate::mapping::fields::Body;
use crate::mapping::input_format::{InputFormat, Resources};
use crate::mapping::unnest::Columns;
use crate::outcome::{Outcome, Reason};
use crate::pointer::{Pointer, Token};
use crate::schema_id::SchemaId;
use crate::section::{Documents, InputSection};
use crate::settings::compiled::{InputSettings, Selector, ValueSettings};
use crate::settings::format::{Format, Layout};
use crate::settings::variable::Root;

#[derive(Clone, Debug)]
pub(crate) struct Mapping {
    value: Codec,
    key: Option<Codec>,
    /// Whether a record may hold several JSON documents.
    is_many: bool,
    allows_nan: bool,
    /// The most that the blocks of an Avro container may decompress to. `None` without containers.
    container_bytes_max: Option<u32>,
    each: Option<Pointer>,
    decode: Option<DecodeSettings>,
    records: Option<RecordsSettings>,
    unnest: Vec<Pointer>,
    /// The part of a JSON value that the mapping reads. `None` stands for all of it.
    projection: Option<Projection>,
}

/// The compiled `input.records`: the location of the array of readings.
#[derive(Clone, Debug)]
struct RecordsSettings {
    pointer: Pointer,
    /// Whether a single object is accepted in place of the array.
    takes_object: bool,
    /// Whether a record without the array has no values, instead of being malformed.
    is_optional: bool,
}

/// Buffers that are reused between records.
#[derive(Debug, Default)]
pub(crate) struct Scratch {
    value: codec::Scratch,
    key: codec::Scratch,
}

impl Mapping {
    /// Also rejects the keys that do not apply to the selected format.
    pub(crate) fn compile(input: &InputSection, errors: &mut Errors) -> Option<Self> {
        let InputSection { format, decode_base64: is_base64, records_object: takes_object, connect_decimals, .. } =
            *input;
        let (records, decode) = (input.records.as_deref(), input.decode.as_deref());
        let (is_many, is_json) = (input.documents == Documents::Many, format == Format::Json);
        let is_flat = |format| matches!(format, Format::Senml | Format::Influx | Format::Csv);
        let nested = "format = \"json\", \"avro\", \"protobuf\", \"cbor\" and \"msgpack\"";
        for (key, is_misplaced, belongs_to) in [
            ("decode_base64", is_base64 && decode.is_none(), "use with input.decode"),
            ("records_object", takes_object && records.is_none(), "use with input.records"),
            ("records", records.is_some() && is_flat(format), nested),
            ("each", input.each.is_some() && is_flat(format), nested),
            ("each", input.each.is_some() && records.is_some(), "use without input.records"),
            ("allow_nan", input.allow_nan && !is_json, "format = \"json\""),
            ("decode", decode.is_some() && is_flat(format), nested),
            ("unnest", !input.unnest.is_empty() && is_flat(format), nested),
            ("documents", is_many && !is_json, "format = \"json\""),
            ("connect_decimals", connect_decimals && (!is_json || decode.is_some()), "json without input.decode"),
            (
                "key",
                input.key.is_some() && format.profile().layout != Layout::Nested,
                "formats other than senml and influx",
            ),
            ("key.format", input.key.as_ref().is_some_and(|key| is_flat(key.format)), nested),
        ] {
            errors.out_of_place(&format!("input.{key}"), is_misplaced, belongs_to);
        }
        let value = Codec::compile(RecordPart::Value, format, input.schema.as_ref(), input.csv.as_ref(), errors);
        let key = input
            .key
            .as_ref()
            .map(|key| Codec::compile(RecordPart::Key, key.format, key.schema.as_ref(), None, errors));
        let unnest = input.unnest.iter().filter_map(|pointer| errors.pointer("input.unnest", pointer)).collect();
        // CSV decodes to an array of lines.
        let records = errors.optional_pointer("input.records", if format == Format::Csv { Some("") } else { records });
        let decode = errors.optional_pointer("input.decode", decode)?.map(|pointer| DecodeSettings::Embedded {
            pointer,
            is_base64,
            allows_nan: input.allow_nan,
        });
        let decode = decode.or(connect_decimals.then_some(DecodeSettings::ConnectDecimals));
        let each = errors.optional_pointer("input.each", input.each.as_deref())?;
        if each.as_ref().is_some_and(|each| !each.tokens().iter().any(Token::is_wildcard)) {
            errors.add("input.each", "needs a * for the array or object that holds the readings, as in \"/samples/*\"");
        }
        Some(Self {
            container_bytes_max: value.is_container().then_some(input.limits.max_decompressed_bytes),
            allows_nan: input.allow_nan,
            each,
            value,
            key,
            is_many,
            decode,
            records: records?.map(|pointer| RecordsSettings {
                pointer,
                takes_object,
                is_optional: input.skip_unmapped,
            }),
            unnest,
            projection: None,
        })
    }

    /// Lets the parser skip what these settings do not read. Records with arrays of readings have little to skip.
    pub(crate) fn projected(mut self, settings: &InputSettings) -> Self {
        let fields = settings.fields();
        let mut pointers: Vec<_> =
            fields.iter().filter(|(root, ..)| *root != Root::Key).map(|(_, pointer, _)| pointer).collect();
        match &self.decode {
            _ if self.records.is_some() || self.each.is_some() || !self.unnest.is_empty() => return self,
            Some(DecodeSettings::ConnectDecimals) => return self,
            Some(DecodeSettings::Embedded { pointer, .. }) => pointers.push(pointer),
            None => {}
        }
        self.projection = Projection::of(&pointers);
        self
    }

    pub(crate) fn uses_registry(&self) -> bool {
        self.value.uses_registry() || self.key.as_ref().is_some_and(Codec::uses_registry)
    }

    #[inline]
    pub(crate) fn schema_ids(&self, record: &InputRecord<'_>, may_be_gzip: bool) -> [Option<SchemaId>; 2] {
        [self.value.schema_id(record, may_be_gzip), self.key.as_ref().and_then(|key| key.schema_id(record, false))]
    }

    /// Reads concatenated JSON documents or an Avro container. Validates all documents before it emits the first candidate.
    #[inline(never)]
    fn read_many(
        &self,
        scratch: &mut codec::Scratch,
        settings: &InputSettings,
        budget: &RecordBudget,
        (record, key): (&InputRecord<'_>, Option<&Document<'_>>),
        value: &[u8],
        visit: &mut impl FnMut(Candidate<'_>),
    ) -> Result<(), Fault> {
        let (mut tally, mut fault, decode) = (Tally::default(), Ok(()), self.decode.as_ref());
        let first = Pass::First { bytes_max: self.container_bytes_max.unwrap_or(0) };
        self.value.for_each_document(scratch, (record, value), decode, first, &mut |document| {
            let bodies = self.bodies(DocumentBody::root(document, key));
            fault = fault.and(bodies.and_then(|bodies| self.count(settings, record, bodies, &mut tally)));
        })?;
        fault.and(tally.check(settings))?;
        let mut index = 0;
        self.value.for_each_document(scratch, (record, value), decode, Pass::Again, &mut |document| {
            if let Ok(bodies) = self.bodies(DocumentBody::root(document, key)) {
                index = self.emit(settings, record, budget, bodies, index, visit);
            }
        })
    }

    /// Reads a record with a bare `nan` or word again, or names the form of a record that has another one than the settings say.
    #[cold]
    pub(crate) fn recover(
        &self,
        fault: Fault,
        scratch: &mut Scratch,
        resources: Resources<'_>,
        settings: &InputSettings,
        (record, value): (&InputRecord<'_>, &[u8]),
        visit: &mut dyn FnMut(Candidate<'_>),
    ) -> Result<(), Fault> {
        if matches!(fault, Fault::Malformed { reason: Reason::BadJson, .. })
            && let Some(quoted) = self.quoted(settings, self.value.json_text(record, value)?)
        {
            return self.read(scratch, resources, settings, record, &quoted, &mut |candidate| visit(candidate));
        }
        Err(match (fault.outcome(), self.value.other_form(value)) {
            (Outcome::Rejected(reason), Some(message)) => Fault::Malformed { reason, message, at: Position::Whole },
            _ => fault,
        })
    }

    /// Makes JSON of a value that lacks quotes, where the settings allow that. SEMANTICS 3.2.
    fn quoted(&self, settings: &InputSettings, value: &[u8]) -> Option<Vec<u8>> {
        let is_whole = |value_settings: &ValueSettings| {
            !matches!(value_settings.selector, Selector::Members(_))
                && value_settings.selector.fields().iter().any(|it| it.text().is_empty())
        };
        if !(self.is_many || self.records.is_some() || self.each.is_some() || self.decode.is_some())
            && self.unnest.is_empty()
            && settings.values.iter().any(is_whole)
            && let Some(text) = bare_text(value)
        {
            return serde_json::to_vec(text).ok();
        }
        self.allows_nan.then(|| quote_non_finite(value))?
    }

    #[inline]
    fn bodies<'a, 'd>(&'a self, root: DocumentBody<'a, 'd>) -> Result<Bodies<'a, 'd>, Fault> {
        let Some(RecordsSettings { pointer, takes_object, is_optional }) = &self.records else {
            return Ok(self.each.as_ref().map_or(Bodies::One(root), |each| Bodies::Matches(root, each)));
        };
        let document = root.document;
        match document.resolve(NodeId::ROOT, pointer) {
            Some(node_id) if document.is_array(node_id) => Ok(Bodies::Elements(DocumentBody { node_id, ..root })),
            Some(node_id) if *takes_object && document.is_object(node_id) => {
                Ok(Bodies::One(DocumentBody { node_id, ..root }))
            }
            None if *is_optional => Ok(Bodies::None(root)),
            _ => Err(Fault::Malformed {
                reason: Reason::NoRecords,
                message: "input.records does not point to an array",
                at: Position::Whole,
            }),
        }
    }

    #[inline]
    fn has_many_documents(&self) -> bool {
        self.is_many || self.container_bytes_max.is_some()
    }

    /// Whether a cheap upper bound shows that so many bodies are within `max_readings_per_record`.
    #[inline]
    fn is_within_limit(&self, settings: &InputSettings, bodies: usize) -> bool {
        let is_unbounded = |value_settings: &ValueSettings| matches!(value_settings.selector, Selector::Members(_));
        self.unnest.is_empty()
            && bodies * settings.values.len() <= settings.readings_max
            && !settings.values.iter().any(is_unbounded)
    }

    /// Adds the bodies of one document to the tally of its record.
    #[inline(never)]
    fn count<'d>(
        &self,
        settings: &InputSettings,
        record: &InputRecord<'d>,
        bodies: Bodies<'_, 'd>,
        tally: &mut Tally,
    ) -> Result<(), Fault> {
        let (mut count, mut fault) = (bodies.len(), Ok(()));
        if !self.unnest.is_empty() {
            count = 0;
            bodies.for_each(|body| match fault.and_then(|()| Columns::of(body, &self.unnest, settings)) {
                Ok(table) => {
                    count += table.length;
                    tally.candidates += table.rows().map(|row| count_values(&settings.values, &row)).sum::<usize>();
                    tally.shared_bytes +=
                        table.length * table.rows().nth(1).map_or(0, |row| repetition::row_bytes(settings, &row));
                }
                Err(error) => fault = Err(error),
            });
            fault?;
        } else if self.has_many_documents() || !self.is_within_limit(settings, count) {
            bodies.for_each(|body| tally.candidates += count_values(&settings.values, &body));
        }
        tally.bodies += count;
        if tally.bodies > repetition::UNCHECKED_BODIES_MAX {
            tally.record_bytes.get_or_insert_with(|| repetition::record_bytes(settings, record, bodies.node()));
            tally.shared_bytes += count * repetition::document_bytes(settings, bodies.node());
        }
        Ok(())
    }

    /// Emits the candidate readings of one document. Numbers its bodies from `first`, and returns the next number.
    #[inline(always)]
    fn emit<'d>(
        &self,
        settings: &InputSettings,
        record: &InputRecord<'d>,
        budget: &RecordBudget,
        bodies: Bodies<'_, 'd>,
        first: u32,
        visit: &mut impl FnMut(Candidate<'_>),
    ) -> u32 {
        match bodies {
            Bodies::One(body) if self.unnest.is_empty() => {
                emit_body(&BodyContext { settings, record, body, budget, containers: None }, first, visit)
            }
            _ => self.emit_batch(settings, record, budget, bodies, first, visit),
        }
    }

    #[inline(never)]
    fn emit_batch<'d>(
        &self,
        settings: &InputSettings,
        record: &InputRecord<'d>,
        budget: &RecordBudget,
        bodies: Bodies<'_, 'd>,
        mut index: u32,
        visit: &mut impl FnMut(Candidate<'_>),
    ) -> u32 {
        let containers = Some(&SharedContainers::default());
        bodies.for_each(|body| {
            if self.unnest.is_empty() {
                index = emit_body(&BodyContext { settings, record, body, budget, containers }, index, visit);
            } else if let Ok(table) = Columns::of(body, &self.unnest, settings) {
                table.rows().for_each(|body| {
                    index = emit_body(&BodyContext { settings, record, body, budget, containers }, index, visit)
                });
            }
        });
        index
    }
}

/// Emits the candidate readings of the body with this index, and returns the next index.
fn emit_body<'d>(of: &BodyContext<'_, 'd, impl Body<'d>>, index: u32, visit: &mut impl FnMut(Candidate<'_>)) -> u32 {
    BodyFields::of(of, index).emit_values(of, visit);
    index + 1
}

impl InputFormat for Mapping {
    type Scratch = Scratch;

    fn read(
        &self,
        scratch: &mut Scratch,
        Resources { schemas, budget, has_several_times }: Resources<'_>,
        settings: &InputSettings,
        record: &InputRecord<'_>,
        value: &[u8],
        visit: &mut impl FnMut(Candidate<'_>),
    ) -> Result<(), Fault> {
        let key_document;
        let mut key = None;
        if let (Some(codec), Some(bytes)) = (&self.key, record.key) {
            key_document = codec.decode(&mut scratch.key, schemas, (record, bytes), (None, None))?;
            key = Some(&key_document);
        }
        if self.has_many_documents() {
            has_several_times.set(true);
            return self.read_many(&mut scratch.value, settings, budget, (record, key), value, visit);
        }
        let options = (self.decode.as_ref(), self.projection.as_ref());
        let document = self.value.decode(&mut scratch.value, schemas, (record, value), options)?;
        let bodies = self.bodies(DocumentBody::root(&document, key))?;
        if !matches!(bodies, Bodies::One(_)) || !self.is_within_limit(settings, 1) {
            let mut tally = Tally::default();
            self.count(settings, record, bodies, &mut tally)?;
            tally.check(settings)?;
            if tally.bodies > 1 {
                has_several_times.set(true);
            }
        }
        self.emit(settings, record, budget, bodies, 0, visit);
        Ok(())
    }

    fn fingerprint(&self, canonical: &mut Canonical) {
        self.value.fingerprint(canonical);
        if let Some(key) = &self.key {
            key.fingerprint(canonical);
        }
        match &self.decode {
            Some(DecodeSettings::Embedded { pointer, is_base64, .. }) => {
                canonical.text("input.decode", pointer.text());
                canonical.number("input.decode_base64", i64::from(*is_base64), 0);
            }
            Some(DecodeSettings::ConnectDecimals) => canonical.text("input.connect_decimals", ""),
            None => {}
        }
        if let Some(records) = &self.records {
            canonical.text("input.records", records.pointer.text());
            canonical.number("input.records_object", i64::from(records.takes_object), 0);
        }
        canonical.number("input.documents", i64::from(self.is_many), 0);
        self.unnest.iter().for_each(|pointer| canonical.text("input.unnest", pointer.text()));
        self.each.iter().for_each(|pointer| canonical.text("input.each", pointer.text()));
        canonical.number("input.allow_nan", self.allows_nan.into(), 0);
        canonical.number("input.limits.max_decompressed_bytes", self.container_bytes_max.map_or(0, i64::from), 0);
    }

    fn hint(&self, candidate: &Candidate<'_>, value: &[u8]) -> Option<String> {
        self.value.is_json().then(|| hints::json(candidate, self.decode.as_ref(), value))?.map(str::to_owned)
    }

    fn takes_arrays(&self) -> bool {
        let array =
            self.records.as_ref().map(|records| &records.pointer).or(self.each.as_ref()).or(self.unnest.first());
        let is_position = |token: &Token| token.index.is_some() || token.is_wildcard();
        self.value.is_json() && array.is_some_and(|array| array.tokens().first().is_none_or(is_position))
    }
}

/// The size of a record, which is checked before its first candidate is emitted.
#[derive(Default)]
struct Tally {
    bodies: usize,
    /// Not counted if an upper bound is within the limit.
    candidates: usize,
    /// The bytes that each body reads from the key and headers.
    record_bytes: Option<usize>,
    /// The bytes that all bodies together read from shared fields of the value.
    shared_bytes: usize,
}

impl Tally {
    fn check(&self, settings: &InputSettings) -> Result<(), Fault> {
        match self.candidates {
            _ if self.bodies == 0 => Err(Fault::Empty),
            candidates if candidates > settings.readings_max => Err(Fault::TooMany { candidates }),
            _ => repetition::check(self.shared_bytes + self.bodies * self.record_bytes.unwrap_or(0), self.bodies),
        }
    }
}
