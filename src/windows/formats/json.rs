//! The `json` format: JSON documents, read with JSON Pointers. SEMANTICS 3.2.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use super::InputRecord;
use super::body::{BodyContext, BodyFields, count_values};
use super::document::{BadJson, DecodeRules, Document, NodeId, Scratch, document_end, from_base64};
use super::evidence::{Candidate, Evidence, Fault, Position};
use super::format::{InputFormat, Layout, Profile};
use super::outcome::{Outcome, Reason};
use super::pointer::Pointer;
use super::rules::{InputRules, Selector, ValueRules};
use super::source::Body;
use super::tables::TimeUnit;
use super::value::Content;
use crate::checks::Errors;
use crate::fingerprint::Canonical;

pub(super) const PROFILE: Profile = Profile {
    device_pointer: "/device_id",
    time_pointer: "/ts",
    time_unit: TimeUnit::Auto,
    value_pointer: Some("/value"),
    has_optional_time: false,
    layout: Layout::Nested,
};

pub(super) const INVALID: &str = "the value is not JSON (RFC 8259): error";
const INVALID_EMBEDDED: &str = "the string at input.decode is not JSON (RFC 8259): error";
pub(super) const UTF16_HINT: &str = "the value is UTF-16: configure the producer to write UTF-8";

/// How many JSON documents a record holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Documents {
    /// Exactly one document.
    One,
    /// One or more concatenated documents.
    Many,
}

/// The keys of `[input]` that belong to this format.
pub(super) struct Keys<'a> {
    pub(super) records: Option<&'a str>,
    pub(super) decode: Option<&'a str>,
    pub(super) decode_base64: bool,
    pub(super) records_object: bool,
    pub(super) documents: Documents,
}

#[derive(Clone, Debug)]
pub(super) struct Json {
    /// Whether a record may hold several documents.
    is_many: bool,
    decode: Option<DecodeRules>,
    records: Option<RecordsRules>,
}

/// The compiled `input.records`: the location of the array of readings.
#[derive(Clone, Debug)]
struct RecordsRules {
    pointer: Pointer,
    /// Whether a single object is accepted in place of the array.
    takes_object: bool,
}

impl Json {
    /// If another format is selected, rejects the keys of this format and returns `None`.
    pub(super) fn compile(keys: &Keys<'_>, is_selected: bool, errors: &mut Errors) -> Option<Self> {
        let Keys { records, decode, decode_base64: is_base64, records_object: takes_object, documents } = *keys;
        let is_many = documents == Documents::Many;
        errors.out_of_place("input.decode_base64", is_base64 && decode.is_none(), "use with input.decode");
        errors.out_of_place("input.records_object", takes_object && records.is_none(), "use with input.records");
        if !is_selected {
            for (key, is_set) in [("records", records.is_some()), ("decode", decode.is_some()), ("documents", is_many)]
            {
                errors.out_of_place(&format!("input.{key}"), is_set, "format = \"json\"");
            }
            return None;
        }
        let records = errors.optional_pointer("input.records", records);
        let decode = errors.optional_pointer("input.decode", decode)?.map(|pointer| DecodeRules { pointer, is_base64 });
        Some(Self { is_many, decode, records: records?.map(|pointer| RecordsRules { pointer, takes_object }) })
    }
}

impl InputFormat for Json {
    type Scratch = Scratch;

    fn read(
        &self,
        scratch: &mut Scratch,
        rules: &InputRules,
        record: &InputRecord<'_>,
        value: &[u8],
        visit: &mut impl FnMut(Candidate<'_>),
    ) -> Result<(), Fault> {
        if self.is_many {
            return read_many(scratch, rules, self, record, value, visit);
        }
        let document = &scratch.parse(value, self.decode.as_ref()).map_err(syntax_error)?;
        let bodies = bodies(document, self.records.as_ref())?;
        check_candidates(rules.readings_max, &rules.values, document, bodies)?;
        read_document(rules, record, (document, bodies), 0, visit);
        Ok(())
    }

    fn fingerprint(&self, canonical: &mut Canonical) {
        if let Some(decode) = &self.decode {
            canonical.text("input.decode", decode.pointer.text());
            canonical.number("input.decode_base64", i64::from(decode.is_base64), 0);
        }
        if let Some(records) = &self.records {
            canonical.text("input.records", records.pointer.text());
            canonical.number("input.records_object", i64::from(records.takes_object), 0);
        }
        canonical.number("input.documents", i64::from(self.is_many), 0);
    }

    fn hint(&self, candidate: &Candidate<'_>, value: &[u8]) -> Option<String> {
        let mut scratch = Scratch::default();
        let hint = match (candidate.evidence, candidate.reading.err()?) {
            (Evidence::Fault(Fault::Malformed { message: INVALID_EMBEDDED, .. }), _) => {
                let decode = self.decode.as_ref().filter(|decode| !decode.is_base64)?;
                let document = scratch.parse(value, None).ok()?;
                let content = document.content(document.resolve(NodeId::ROOT, &decode.pointer)?);
                matches!(content, Content::Text(text) if looks_like_base64(&text))
                    .then_some("the string is base64: set decode_base64 = true in [input]")
            }
            (_, Outcome::Rejected(Reason::NoDevice | Reason::NoTime | Reason::NoValue | Reason::NoRecords)) => {
                let Content::Text(text) = scratch.parse(value, None).ok()?.content(NodeId::ROOT) else { return None };
                let is_json = Scratch::default().parse(text.as_bytes(), None).ok()?.is_object(NodeId::ROOT);
                (is_json && self.decode.is_none())
                    .then_some("the value is a string that holds JSON: set decode = \"\" in [input]")
            }
            _ => syntax_hint(candidate, value),
        };
        hint.map(str::to_owned)
    }

    fn takes_arrays(&self) -> bool {
        let Some(records) = &self.records else { return false };
        records.pointer.tokens().first().is_none_or(|token| token.index.is_some())
    }
}

fn syntax_error(BadJson { at, is_inner }: BadJson) -> Fault {
    let message = if is_inner { INVALID_EMBEDDED } else { INVALID };
    Fault::Malformed { reason: Reason::BadJson, message, at: Position::Byte(at) }
}

/// Guesses what a value with a JSON syntax error really contains.
pub(super) fn syntax_hint(candidate: &Candidate<'_>, value: &[u8]) -> Option<&'static str> {
    let at = candidate.error_offset()?;
    if matches!(value, [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..] | [_, 0, _, 0, ..]) {
        return Some(UTF16_HINT);
    }
    let Ok(text) = std::str::from_utf8(value) else { return Some("the value is not valid UTF-8") };
    if looks_like_base64(text.trim()) {
        return Some("the value is base64: configure the producer to write JSON");
    }
    let is_second = document_end(value, 0) == Ok(at) && document_end(value, at).is_ok();
    is_second.then_some("a second JSON document begins there: set documents = \"many\" in [input]")
}

/// Whether the text is base64 and long enough that this is unlikely to be chance.
fn looks_like_base64(text: &str) -> bool {
    text.len() >= 8 && from_base64(text).is_some()
}

/// A whole document, or one element of its `records` array.
#[derive(Clone, Copy)]
pub(super) struct JsonBody<'a, 'd> {
    pub(super) document: &'a Document<'d>,
    pub(super) node_id: NodeId,
}

impl<'d> Body<'d> for JsonBody<'_, 'd> {
    fn get(&self, pointer: &Pointer) -> Option<Content<'d>> {
        self.document.resolve(self.node_id, pointer).map(|node_id| self.document.content(node_id))
    }

    fn get_in_document(&self, pointer: &Pointer) -> Option<Content<'d>> {
        JsonBody { node_id: NodeId::ROOT, ..*self }.get(pointer)
    }

    fn members(&self, pointer: &Pointer) -> Vec<(Cow<'d, str>, Content<'d>)> {
        let Some(node_id) = self.document.resolve(self.node_id, pointer) else { return Vec::new() };
        let mut members: Vec<_> = self.document.members(node_id).collect();
        // If a key repeats, the last member wins.
        let names: Vec<_> = members.iter().map(|(name, _)| name.clone()).collect();
        let mut index = 0;
        members.retain(|(name, _)| {
            index += 1;
            !names[index..].contains(name)
        });
        members.into_iter().map(|(name, node_id)| (name, self.document.content(node_id))).collect()
    }
}

/// Emits the candidate readings of one JSON document. Numbers its bodies (the `input.records` elements, or the document itself)
/// from `first`, and returns the next number.
fn read_document(
    rules: &InputRules,
    record: &InputRecord<'_>,
    (document, bodies): (&Document<'_>, Bodies),
    first: u32,
    visit: &mut impl FnMut(Candidate<'_>),
) -> u32 {
    let mut read_body = |index, node_id| {
        let of = BodyContext { rules, record, body: JsonBody { document, node_id } };
        BodyFields::of(&of, index).emit_values(&rules.values, &of.body, visit);
    };
    let mut index = first;
    match bodies {
        Bodies::One(body) => {
            read_body(index, body);
            index += 1;
        }
        Bodies::Each(array) => {
            for body in document.elements(array) {
                read_body(index, body);
                index += 1;
            }
        }
    }
    index
}

/// Reads a record of concatenated documents. Validates all documents before it emits the first candidate.
fn read_many(
    scratch: &mut Scratch,
    rules: &InputRules,
    json: &Json,
    record: &InputRecord<'_>,
    value: &[u8],
    visit: &mut impl FnMut(Candidate<'_>),
) -> Result<(), Fault> {
    let (mut documents, mut begin, mut candidates, mut fault) = (Vec::new(), 0, 0usize, None);
    while begin < value.len() {
        let end = document_end(value, begin).map_err(|at| syntax_error(BadJson { at, is_inner: false }))?;
        let document = &scratch.parse(&value[begin..end], json.decode.as_ref()).map_err(|bad| {
            let at = if bad.is_inner { bad.at } else { bad.at + begin };
            syntax_error(BadJson { at, ..bad })
        })?;
        match bodies(document, json.records.as_ref()) {
            Ok(bodies) => candidates += count_candidates(&rules.values, document, bodies),
            Err(found) => fault = Some(found),
        }
        documents.push(begin..end);
        begin = end;
    }
    if let Some(fault) = fault {
        return Err(fault);
    }
    match candidates {
        0 if documents.is_empty() => return Err(syntax_error(BadJson { at: 0, is_inner: false })),
        0 => return Err(Fault::Empty),
        _ if candidates > rules.readings_max => return Err(Fault::TooMany { candidates }),
        _ => {}
    }
    let mut index = 0;
    for range in documents {
        let document = &scratch.parse(&value[range], json.decode.as_ref()).map_err(syntax_error)?;
        let bodies = bodies(document, json.records.as_ref())?;
        index = read_document(rules, record, (document, bodies), index, visit);
    }
    Ok(())
}

/// The JSON nodes that hold readings: a single node, or each element of the `input.records` array.
#[derive(Clone, Copy)]
enum Bodies {
    One(NodeId),
    /// The elements of this array.
    Each(NodeId),
}

fn bodies(document: &Document<'_>, records: Option<&RecordsRules>) -> Result<Bodies, Fault> {
    let Some(RecordsRules { pointer, takes_object }) = records else {
        return Ok(Bodies::One(NodeId::ROOT));
    };
    match document.resolve(NodeId::ROOT, pointer) {
        Some(node_id) if document.is_array(node_id) => Ok(Bodies::Each(node_id)),
        Some(node_id) if *takes_object && document.is_object(node_id) => Ok(Bodies::One(node_id)),
        _ => Err(Fault::Malformed {
            reason: Reason::NoRecords,
            message: "input.records does not point to an array",
            at: Position::Whole,
        }),
    }
}

fn count_candidates(values: &[ValueRules], document: &Document<'_>, bodies: Bodies) -> usize {
    let candidates_of = |node_id| count_values(values, &JsonBody { document, node_id });
    match bodies {
        Bodies::One(body) => candidates_of(body),
        Bodies::Each(array) => document.elements(array).map(candidates_of).sum(),
    }
}

/// Rejects a record that is empty or exceeds `max_readings_per_record`.
fn check_candidates(
    readings_max: usize,
    values: &[ValueRules],
    document: &Document<'_>,
    bodies: Bodies,
) -> Result<(), Fault> {
    let count = match bodies {
        Bodies::One(_) => 1,
        Bodies::Each(array) => document.elements(array).count(),
    };
    if count == 0 {
        return Err(Fault::Empty);
    }
    // Count the readings exactly only if a cheap upper bound exceeds `max_readings_per_record`.
    let is_unbounded = |rule: &ValueRules| matches!(rule.selector, Selector::Members(_));
    if count.saturating_mul(values.len()) <= readings_max && !values.iter().any(is_unbounded) {
        return Ok(());
    }
    let candidates = count_candidates(values, document, bodies);
    if candidates <= readings_max { Ok(()) } else { Err(Fault::TooMany { candidates }) }
}
