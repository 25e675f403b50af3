//! Maps documents to readings with JSON Pointers, for JSON and every format that a [`Codec`] decodes. SEMANTICS 3.2.

use crate::body::{BodyContext, BodyFields, count_values};
use crate::canonical::Canonical;
use crate::checks::Errors;
use crate::codec::{self, Codec, Schemas};
use crate::document::{BadJson, DecodeRules, Document, NodeId, Projection, document_end};
use crate::document_body::DocumentBody;
use crate::evidence::Candidate;
use crate::fault::{Fault, Position, RecordPart};
use crate::format::{Format, Layout};
use crate::input_format::InputFormat;
use crate::outcome::Reason;
use crate::pointer::Pointer;
use crate::rules::{InputRules, Selector, ValueRules};
use crate::schema_id::SchemaId;
use crate::section::{Documents, InputSection};
use crate::source::Body;
use crate::unnest::Table;
use crate::{InputRecord, hints, repetition};

#[derive(Clone, Debug)]
pub(crate) struct Mapping {
    value: Codec,
    key: Option<Codec>,
    /// Whether a record may hold several documents.
    is_many: bool,
    decode: Option<DecodeRules>,
    records: Option<RecordsRules>,
    unnest: Vec<Pointer>,
    /// The part of a JSON value that the mapping reads. `None` stands for all of it.
    projection: Option<Projection>,
}

/// The compiled `input.records`: the location of the array of readings.
#[derive(Clone, Debug)]
struct RecordsRules {
    pointer: Pointer,
    /// Whether a single object is accepted in place of the array.
    takes_object: bool,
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
        let decode = errors
            .optional_pointer("input.decode", decode)?
            .map(|pointer| DecodeRules::Embedded { pointer, is_base64 });
        let decode = decode.or(connect_decimals.then_some(DecodeRules::ConnectDecimals));
        Some(Self {
            value,
            key,
            is_many,
            decode,
            records: records?.map(|pointer| RecordsRules { pointer, takes_object }),
            unnest,
            projection: None,
        })
    }

    /// Lets the parser skip what these rules do not read. Records with arrays of readings have little to skip.
    pub(crate) fn projected(mut self, rules: &InputRules) -> Self {
        let mut pointers = rules.value_pointers();
        match &self.decode {
            _ if self.records.is_some() || !self.unnest.is_empty() => return self,
            Some(DecodeRules::ConnectDecimals) => return self,
            Some(DecodeRules::Embedded { pointer, .. }) => pointers.push(pointer),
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

    /// Decodes the bytes of a record's value or key to JSON.
    pub(crate) fn to_json(
        &self,
        scratch: &mut Scratch,
        schemas: &Schemas,
        part: RecordPart,
        record: &InputRecord<'_>,
    ) -> Option<serde_json::Value> {
        let (codec, decode) =
            if part == RecordPart::Key { (self.key.as_ref()?, None) } else { (&self.value, self.decode.as_ref()) };
        Some(
            codec
                .decode(&mut scratch.value, schemas, (record, part.of(record)?), (decode, None))
                .ok()?
                .to_json(NodeId::ROOT),
        )
    }

    /// Reads a record of concatenated JSON documents. Validates all documents before it emits the first candidate.
    #[inline(never)]
    fn read_many(
        &self,
        scratch: &mut codec::Scratch,
        rules: &InputRules,
        (record, key): (&InputRecord<'_>, Option<&Document<'_>>),
        value: &[u8],
        visit: &mut impl FnMut(Candidate<'_>),
    ) -> Result<(), Fault> {
        let syntax_error = |at, is_inner| self.value.syntax_error(BadJson { at, is_inner });
        let (mut documents, mut begin, mut tally, mut fault) = (Vec::new(), 0, Tally::default(), Ok(()));
        while begin < value.len() || documents.is_empty() {
            let end = document_end(value, begin).map_err(|at| syntax_error(at, false))?;
            let document = scratch.json.parse(&value[begin..end], self.decode.as_ref());
            let document = document
                .map_err(|bad| syntax_error(if bad.is_inner { bad.at } else { bad.at + begin }, bad.is_inner))?;
            let bodies = self.bodies(DocumentBody::root(&document, key));
            fault = fault.and(bodies.and_then(|bodies| self.count(rules, record, bodies, &mut tally)));
            documents.push(begin..end);
            begin = end;
        }
        fault.and(tally.check(rules))?;
        let mut index = 0;
        for range in documents {
            let document =
                scratch.json.parse(&value[range], self.decode.as_ref()).map_err(|bad| self.value.syntax_error(bad))?;
            index = self.emit(rules, record, self.bodies(DocumentBody::root(&document, key))?, index, visit);
        }
        Ok(())
    }

    #[inline]
    fn bodies<'a, 'd>(&self, root: DocumentBody<'a, 'd>) -> Result<Bodies<'a, 'd>, Fault> {
        let Some(RecordsRules { pointer, takes_object }) = &self.records else {
            return Ok(Bodies { node: root, is_array: false });
        };
        let document = root.document;
        match document.resolve(NodeId::ROOT, pointer) {
            Some(node_id) if document.is_array(node_id) || (*takes_object && document.is_object(node_id)) => {
                Ok(Bodies { node: DocumentBody { node_id, ..root }, is_array: document.is_array(node_id) })
            }
            _ => Err(Fault::Malformed {
                reason: Reason::NoRecords,
                message: "input.records does not point to an array",
                at: Position::Whole,
            }),
        }
    }

    /// Whether a cheap upper bound shows that so many bodies are within `max_readings_per_record`.
    #[inline]
    fn is_within_limit(&self, rules: &InputRules, bodies: usize) -> bool {
        let is_unbounded = |rule: &ValueRules| matches!(rule.selector, Selector::Members(_));
        self.unnest.is_empty()
            && bodies * rules.values.len() <= rules.readings_max
            && !rules.values.iter().any(is_unbounded)
    }

    /// Adds the bodies of one document to the tally of its record.
    #[inline(never)]
    fn count<'d>(
        &self,
        rules: &InputRules,
        record: &InputRecord<'d>,
        bodies: Bodies<'_, 'd>,
        tally: &mut Tally,
    ) -> Result<(), Fault> {
        let mut count = bodies.len();
        if !self.unnest.is_empty() {
            count = 0;
            for body in bodies.iter() {
                let table = Table::of(body, &self.unnest, rules)?;
                count += table.length;
                tally.candidates += table.rows().map(|row| count_values(&rules.values, &row)).sum::<usize>();
                tally.shared_bytes +=
                    table.length * table.rows().nth(1).map_or(0, |row| repetition::row_bytes(rules, &row));
            }
        } else if self.is_many || !self.is_within_limit(rules, count) {
            tally.candidates += bodies.iter().map(|body| count_values(&rules.values, &body)).sum::<usize>();
        }
        tally.bodies += count;
        if tally.bodies > repetition::UNCHECKED_BODIES_MAX {
            tally.record_bytes.get_or_insert_with(|| repetition::record_bytes(rules, record, &bodies.node));
            tally.shared_bytes += count * repetition::document_bytes(rules, &bodies.node);
        }
        Ok(())
    }

    /// Emits the candidate readings of one document. Numbers its bodies from `first`, and returns the next number.
    #[inline(always)]
    fn emit<'d>(
        &self,
        rules: &InputRules,
        record: &InputRecord<'d>,
        bodies: Bodies<'_, 'd>,
        first: u32,
        visit: &mut impl FnMut(Candidate<'_>),
    ) -> u32 {
        if !self.unnest.is_empty() {
            return self.emit_rows(rules, record, bodies, first, visit);
        }
        if !bodies.is_array {
            return emit_body(&BodyContext { rules, record, body: bodies.node }, first, visit);
        }
        bodies.iter().fold(first, |index, body| emit_body(&BodyContext { rules, record, body }, index, visit))
    }

    #[inline(never)]
    fn emit_rows<'d>(
        &self,
        rules: &InputRules,
        record: &InputRecord<'d>,
        bodies: Bodies<'_, 'd>,
        first: u32,
        visit: &mut impl FnMut(Candidate<'_>),
    ) -> u32 {
        let tables = bodies.iter().flat_map(|body| Table::of(body, &self.unnest, rules));
        tables.fold(first, |first, table| {
            table.rows().fold(first, |index, body| emit_body(&BodyContext { rules, record, body }, index, visit))
        })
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
        schemas: &Schemas,
        rules: &InputRules,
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
        if self.is_many {
            return self.read_many(
                &mut scratch.value,
                rules,
                (record, key),
                self.value.json_text(record, value)?,
                visit,
            );
        }
        let options = (self.decode.as_ref(), self.projection.as_ref());
        let document = self.value.decode(&mut scratch.value, schemas, (record, value), options)?;
        let bodies = self.bodies(DocumentBody::root(&document, key))?;
        if bodies.is_array || !self.is_within_limit(rules, 1) {
            let mut tally = Tally::default();
            self.count(rules, record, bodies, &mut tally)?;
            tally.check(rules)?;
        }
        self.emit(rules, record, bodies, 0, visit);
        Ok(())
    }

    fn fingerprint(&self, canonical: &mut Canonical) {
        self.value.fingerprint(canonical);
        if let Some(key) = &self.key {
            key.fingerprint(canonical);
        }
        match &self.decode {
            Some(DecodeRules::Embedded { pointer, is_base64 }) => {
                canonical.text("input.decode", pointer.text());
                canonical.number("input.decode_base64", i64::from(*is_base64), 0);
            }
            Some(DecodeRules::ConnectDecimals) => canonical.text("input.connect_decimals", ""),
            None => {}
        }
        if let Some(records) = &self.records {
            canonical.text("input.records", records.pointer.text());
            canonical.number("input.records_object", i64::from(records.takes_object), 0);
        }
        canonical.number("input.documents", i64::from(self.is_many), 0);
        self.unnest.iter().for_each(|pointer| canonical.text("input.unnest", pointer.text()));
    }

    fn hint(&self, candidate: &Candidate<'_>, value: &[u8]) -> Option<String> {
        self.value.is_json().then(|| hints::json(candidate, self.decode.as_ref(), value))?.map(str::to_owned)
    }

    fn takes_arrays(&self) -> bool {
        let array = self.records.as_ref().map(|records| &records.pointer).or(self.unnest.first());
        self.value.is_json()
            && array.is_some_and(|array| array.tokens().first().is_none_or(|token| token.index.is_some()))
    }
}

/// The nodes that hold readings: a single node, or each element of the `input.records` array.
#[derive(Clone, Copy)]
struct Bodies<'a, 'd> {
    node: DocumentBody<'a, 'd>,
    is_array: bool,
}

impl<'a, 'd> Bodies<'a, 'd> {
    fn len(self) -> usize {
        self.iter().count()
    }

    fn iter(self) -> impl Iterator<Item = DocumentBody<'a, 'd>> {
        let Self { node, is_array } = self;
        let elements = is_array.then(|| node.document.elements(node.node_id).zip(0..)).into_iter().flatten();
        elements
            .map(move |(node_id, position)| DocumentBody { node_id, position, ..node })
            .chain((!is_array).then_some(node))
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
    fn check(&self, rules: &InputRules) -> Result<(), Fault> {
        match self.candidates {
            _ if self.bodies == 0 => Err(Fault::Empty),
            candidates if candidates > rules.readings_max => Err(Fault::TooMany { candidates }),
            _ => {
                repetition::check(rules, self.shared_bytes + self.bodies * self.record_bytes.unwrap_or(0), self.bodies)
            }
        }
    }
}
