//! Decodes a record value or key to a [`Document`], the one view that pointers, filters and labels work on.

mod avro;
mod cbor;
mod container;
mod csv;
mod cursor;
mod framing;
mod msgpack;
mod protobuf;
mod schema_files;
mod schemas;

use container::Container;
use cursor::Cursor;
pub use framing::{Framing, possible_schema_ids};
pub use protobuf::looks_like_protobuf;
use schema_files::SchemaFiles;
pub use schema_files::SchemaSection;
use schemas::Schema;
pub use schemas::{SchemaBundle, SchemaKind, Schemas};

pub use self::csv::CsvSection;
pub use self::csv::lines as csv_lines;
use crate::InputRecord;
use crate::canonical::Canonical;
use crate::checks::Errors;
use crate::decode::document::{
    self, BadJson, Builder, DecodeError, DecodeSettings, Document, PROJECTED_BYTES_MIN, Projection, Projector,
    document_end,
};
use crate::decode::fault::{Fault, Position, RecordPart};
use crate::outcome::Reason;
use crate::schema_id::SchemaId;
use crate::settings::format::Format;

pub(crate) const INVALID_JSON: &str = "the value is not JSON (RFC 8259): error";
pub(crate) const INVALID_EMBEDDED: &str = "the string at input.decode is not JSON (RFC 8259): error";

/// The compiled format of the values or of the keys.
#[derive(Clone, Debug)]
pub(crate) struct Codec {
    part: RecordPart,
    format: Format,
    framing: Framing,
    schema: SchemaSection,
    files: Option<SchemaFiles>,
    csv: CsvSection,
}

/// Buffers that are reused between records.
#[derive(Debug, Default)]
pub(crate) struct Scratch {
    json: document::Scratch,
    /// Where each of the concatenated JSON documents ends.
    ends: Vec<usize>,
    container: Container,
    projector: Projector,
    builder: Builder,
    occurrences: Vec<protobuf::Occurrence>,
    csv: csv::Scratch,
}

/// A record with several documents is decoded twice. The second pass reuses what the first has found.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pass {
    /// With the limit on what a container decompresses to.
    First {
        bytes_max: u32,
    },
    Again,
}

impl Codec {
    pub(crate) fn compile(
        part: RecordPart,
        format: Format,
        schema: Option<&SchemaSection>,
        csv: Option<&CsvSection>,
        errors: &mut Errors,
    ) -> Self {
        let table = if part == RecordPart::Key { "input.key.schema" } else { "input.schema" };
        errors.out_of_place("input.csv", csv.is_some() && format != Format::Csv, "format = \"csv\"");
        let (schema, csv) = (schema.cloned().unwrap_or_default(), csv.cloned().unwrap_or_default());
        if format == Format::Csv && part == RecordPart::Value {
            csv.check(errors);
        }
        let kind = match format {
            Format::Avro => Some(SchemaKind::Avro),
            Format::Protobuf => Some(SchemaKind::Protobuf),
            _ => None,
        };
        for (key, is_misplaced, formats) in [
            (
                "framing",
                schema.framing.is_some() && kind.is_none() && format != Format::Json,
                "json, avro and protobuf",
            ),
            ("file", schema.file.is_some() && kind.is_none(), "avro and protobuf"),
            ("ids", !schema.ids.is_empty() && kind.is_none(), "avro and protobuf"),
            ("imports", !schema.imports.is_empty() && kind.is_none(), "avro and protobuf"),
            ("message", schema.message.is_some() && format != Format::Protobuf, "protobuf"),
        ] {
            errors.out_of_place(&format!("{table}.{key}"), is_misplaced, formats);
        }
        let is_misplaced = match schema.framing {
            Some(Framing::Container) => format != Format::Avro || part == RecordPart::Key,
            Some(Framing::SingleObject) => format != Format::Avro,
            _ => false,
        };
        if is_misplaced {
            errors
                .add(&format!("{table}.framing"), "container is only for avro values, and single_object only for avro");
        }
        let is_bare = kind.is_none() || (schema.file.is_some() && schema.ids.is_empty());
        let framing = schema.framing.unwrap_or(if is_bare { Framing::None } else { Framing::Confluent });
        let files = kind.and_then(|kind| SchemaFiles::compile(&schema, table, (kind, framing), errors));
        Self { part, format, framing, schema, files, csv }
    }

    pub(crate) fn fingerprint(&self, canonical: &mut Canonical) {
        if self.part == RecordPart::Key || self.format != Format::Json {
            canonical.text(&format!("{} format", self.part), &self.format.to_string());
        }
        if self.framing != Framing::None {
            canonical.text("schema.framing", self.framing.into());
        }
        self.schema.fingerprint(canonical);
        if self.format == Format::Csv {
            self.csv.columns.iter().for_each(|column| canonical.text("input.csv.columns", column));
            canonical.text("input.csv.delimiter", &self.csv.delimiter);
            canonical.number("input.csv.decimal_comma", self.csv.decimal_comma.into(), 0);
        }
    }

    pub(crate) fn is_json(&self) -> bool {
        self.format == Format::Json
    }

    #[inline]
    pub(crate) fn uses_registry(&self) -> bool {
        matches!(self.format, Format::Avro | Format::Protobuf) && self.files.is_none() && !self.is_container()
    }

    #[inline]
    pub(crate) fn is_container(&self) -> bool {
        self.framing == Framing::Container
    }

    /// Names the form of Avro that the bytes have, if the settings expect another.
    pub(crate) fn other_form(&self, bytes: &[u8]) -> Option<&'static str> {
        Some(match Framing::of_avro(bytes).filter(|found| *found != self.framing)? {
            Framing::Container => {
                "the value is an Avro container: set format = \"avro\", and only framing = \"container\" in [input.schema]"
            }
            _ => {
                "the value is single-object Avro: set format = \"avro\", and framing = \"single_object\" in [input.schema]"
            }
        })
    }

    /// Visits the datums of a container, or else concatenated JSON documents.
    pub(crate) fn for_each_document(
        &self,
        Scratch { json, ends, container, builder, .. }: &mut Scratch,
        (record, bytes): (&InputRecord<'_>, &[u8]),
        decode: Option<&DecodeSettings>,
        pass: Pass,
        visit: &mut dyn FnMut(&Document<'_>),
    ) -> Result<(), Fault> {
        if self.is_container() {
            let fault = |error| {
                let reason = if error == DecodeError::TooLarge { Reason::TooLarge } else { Reason::BadAvro };
                Fault::Undecodable { part: self.part, reason, error }
            };
            if let Pass::First { bytes_max } = pass {
                container.open(bytes, bytes_max).map_err(fault)?;
            }
            let (plan, mut rest) = (container.plan().map_err(fault)?, Cursor(&container.datums));
            builder.begin(rest.0.len());
            for _ in 0..container.count {
                rest = builder.begin_next().and_then(|()| avro::decode_next(plan, rest, builder)).map_err(fault)?;
                visit(&builder.finish(decode).map_err(|bad| self.syntax_error(bad))?);
            }
            return rest.expect_end().map_err(fault);
        }
        let (text, mut begin) = (self.json_text(record, bytes)?, 0);
        if pass != Pass::Again {
            ends.clear();
        }
        for index in 0.. {
            if index == ends.len() {
                ends.push(document_end(text, begin).map_err(|at| self.syntax_error(BadJson { at, is_inner: false }))?);
            }
            let in_record = |bad: BadJson| BadJson { at: if bad.is_inner { bad.at } else { bad.at + begin }, ..bad };
            visit(&json.parse(&text[begin..ends[index]], decode).map_err(|bad| self.syntax_error(in_record(bad)))?);
            begin = ends[index];
            if begin == text.len() {
                break;
            }
        }
        Ok(())
    }

    /// The id of the registry schema that decoding needs.
    #[inline]
    pub(crate) fn schema_id(&self, record: &InputRecord<'_>, may_be_gzip: bool) -> Option<SchemaId> {
        self.uses_registry().then(|| self.framing.schema_id(self.part, record, may_be_gzip))?
    }

    /// Strips the schema id from JSON. JSON never begins with a zero byte, so framed and bare records can be mixed.
    #[inline(always)]
    pub(crate) fn json_text<'d>(&self, record: &InputRecord<'d>, bytes: &'d [u8]) -> Result<&'d [u8], Fault> {
        match bytes {
            [0, ..] => {
                self.framing.split(self.part, record, bytes).map(|it| it.payload).ok_or(Fault::Framing(self.part))
            }
            _ => Ok(bytes),
        }
    }

    #[inline(always)]
    pub(crate) fn decode<'d>(
        &self,
        scratch: &'d mut Scratch,
        registry: &Schemas,
        (record, bytes): (&InputRecord<'d>, &'d [u8]),
        (decode, projection): (Option<&DecodeSettings>, Option<&Projection>),
    ) -> Result<Document<'d>, Fault> {
        let json = match self.format {
            Format::Json => Some(self.json_text(record, bytes)?),
            _ => self.build(scratch, registry, record, bytes)?,
        };
        match (json, projection) {
            (Some(text), Some(projection)) if text.len() >= PROJECTED_BYTES_MIN => {
                scratch.projector.parse(text, projection, decode)
            }
            (Some(text), _) => scratch.json.parse(text, decode),
            (None, _) => scratch.builder.finish(decode),
        }
        .map_err(|bad| self.syntax_error(bad))
    }

    fn syntax_error(&self, BadJson { at, is_inner }: BadJson) -> Fault {
        let message = match self.part {
            RecordPart::Key => "the key is not JSON (RFC 8259): error",
            RecordPart::Value if is_inner => INVALID_EMBEDDED,
            RecordPart::Value => INVALID_JSON,
        };
        Fault::Malformed { reason: Reason::BadJson, message, at: Position::Byte(at) }
    }

    /// Fills the builder, or returns the payload if its schema id says that it is JSON.
    #[inline(never)]
    fn build<'d>(
        &self,
        Scratch { builder, occurrences, csv, .. }: &mut Scratch,
        registry: &Schemas,
        record: &InputRecord<'d>,
        bytes: &'d [u8],
    ) -> Result<Option<&'d [u8]>, Fault> {
        builder.begin(bytes.len());
        let (reason, result) = match self.format {
            Format::Cbor => (Reason::BadCbor, cbor::decode(bytes, builder)),
            Format::Msgpack => (Reason::BadMsgpack, msgpack::decode(bytes, builder)),
            Format::Csv => (Reason::BadCsv, csv::decode(&self.csv, bytes, csv, builder)),
            _ => {
                let frame = self.framing.split(self.part, record, bytes);
                let mut payload = frame.as_ref().map_or(bytes, |frame| frame.payload);
                match self.schema(registry, frame.as_ref().map(|frame| frame.id))? {
                    Schema::Avro(plan) => (Reason::BadAvro, avro::decode(plan, payload, builder)),
                    Schema::Protobuf(plan) => {
                        let message = match frame.map(|frame| frame.header_rest) {
                            Some(None) => protobuf::take_message(plan, &mut payload),
                            Some(Some(mut path @ [_, ..])) => protobuf::take_message(plan, &mut path),
                            _ => plan.select(self.schema.message.as_deref()).ok_or(DecodeError::UnknownMessage),
                        };
                        let decode = |message| protobuf::decode(plan, message, payload, occurrences, builder);
                        (Reason::BadProtobuf, message.and_then(decode))
                    }
                    Schema::Json | Schema::Invalid(_) => return Ok(Some(payload)),
                }
            }
        };
        result.map(|()| None).map_err(|error| Fault::Undecodable { part: self.part, reason, error })
    }

    /// Finds the valid schema for a record with this id.
    #[inline]
    fn schema<'s>(&'s self, registry: &'s Schemas, id: Option<SchemaId>) -> Result<&'s Schema, Fault> {
        let (schemas, fallback) =
            self.files.as_ref().map_or((registry, None), |it| (&it.by_id, it.fallback.as_deref()));
        let Some(id) = id else {
            return fallback.filter(|_| self.framing == Framing::None).ok_or(Fault::NoSchemaId(self.part));
        };
        match schemas.0.get(&id).map(|schema| &**schema).or(fallback) {
            None => Err(Fault::UnknownSchema(self.part, id)),
            Some(Schema::Invalid(_)) => Err(Fault::BadSchema(id)),
            Some(schema) => Ok(schema),
        }
    }
}

/// The binary formats without a schema in which the bytes are valid. Text matches none.
pub fn binary_formats(bytes: &[u8]) -> impl Iterator<Item = Format> {
    [Format::Cbor, Format::Msgpack].into_iter().filter(|format| {
        let decode = if *format == Format::Cbor { cbor::decode } else { msgpack::decode };
        let mut builder = Builder::default();
        builder.begin(bytes.len());
        bytes.len() > 1 && std::str::from_utf8(bytes).is_err() && decode(bytes, &mut builder).is_ok()
    })
}
