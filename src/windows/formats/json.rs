//! The `json` format: JSON documents, read with JSON Pointers. SEMANTICS 3.2.

use std::borrow::Cow;

use super::body::{Body, BodyContext, BodyFields, count_values};
use super::evidence::Fault;
use super::json::{BadJson, Content, Document, NodeId, Scratch, document_end};
use super::{Candidate, InputRecord};
use crate::settings::{DecodeRules, InputRules, Pointer, RecordsRules, ValueRules};

/// A whole document, or one element of its `records` array.
#[derive(Clone, Copy)]
pub(super) struct JsonBody<'a, 'd> {
    pub(super) document: &'a Document<'d>,
    pub(super) place: NodeId,
}

impl<'d> Body<'d> for JsonBody<'_, 'd> {
    fn get(&self, pointer: &Pointer) -> Option<Content<'d>> {
        self.document.resolve(self.place, pointer).map(|place| self.document.content(place))
    }

    fn get_in_document(&self, pointer: &Pointer) -> Option<Content<'d>> {
        JsonBody { place: NodeId::ROOT, ..*self }.get(pointer)
    }

    fn members(&self, pointer: &Pointer) -> Vec<(Cow<'d, str>, Content<'d>)> {
        let Some(place) = self.document.resolve(self.place, pointer) else { return Vec::new() };
        let mut members: Vec<_> = self.document.members(place).collect();
        // If a key repeats, the last member wins.
        let names: Vec<_> = members.iter().map(|(name, _)| name.clone()).collect();
        let mut index = 0;
        members.retain(|(name, _)| {
            index += 1;
            !names[index..].contains(name)
        });
        members.into_iter().map(|(name, place)| (name, self.document.content(place))).collect()
    }
}

#[derive(Clone, Copy)]
pub(super) struct JsonRules<'r> {
    pub(super) is_many: bool,
    pub(super) decode: Option<&'r DecodeRules>,
    pub(super) records: Option<&'r RecordsRules>,
    pub(super) values: &'r [ValueRules<Pointer>],
}

pub(super) fn read(
    scratch: &mut Scratch,
    (rules, json): (&InputRules, JsonRules<'_>),
    record: &InputRecord<'_>,
    value: &[u8],
    each: &mut impl FnMut(Candidate<'_>),
) -> Result<(), Fault> {
    if json.is_many {
        return read_many(scratch, (rules, json), record, value, each);
    }
    let document = &scratch.parse(value, json.decode).map_err(Fault::Json)?;
    let bodies = bodies(document, json.records)?;
    check_candidates(rules.readings_max, json.values, document, bodies)?;
    read_document((rules, json), record, (document, bodies), 0, each);
    Ok(())
}

/// Emits the candidates of one document and numbers its bodies from `first`. Returns the next body index.
fn read_document(
    (rules, json): (&InputRules, JsonRules<'_>),
    record: &InputRecord<'_>,
    (document, bodies): (&Document<'_>, Bodies),
    first: u32,
    each: &mut impl FnMut(Candidate<'_>),
) -> u32 {
    let mut read_body = |index, place| {
        let of = BodyContext { rules, record, body: JsonBody { document, place } };
        BodyFields::of(&of, index).emit_values(json.values, &of.body, each);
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
    (rules, json): (&InputRules, JsonRules<'_>),
    record: &InputRecord<'_>,
    value: &[u8],
    each: &mut impl FnMut(Candidate<'_>),
) -> Result<(), Fault> {
    let (mut documents, mut begin, mut candidates, mut fault) = (Vec::new(), 0, 0usize, None);
    while begin < value.len() {
        let end = document_end(value, begin).map_err(|at| Fault::Json(BadJson { at, is_inner: false }))?;
        let document = &scratch.parse(&value[begin..end], json.decode).map_err(|bad| {
            let at = if bad.is_inner { bad.at } else { bad.at + begin };
            Fault::Json(BadJson { at, ..bad })
        })?;
        match bodies(document, json.records) {
            Ok(bodies) => candidates += count_candidates(json.values, document, bodies),
            Err(found) => fault = Some(found),
        }
        documents.push(begin..end);
        begin = end;
    }
    if let Some(fault) = fault {
        return Err(fault);
    }
    match candidates {
        0 if documents.is_empty() => return Err(Fault::Json(BadJson { at: 0, is_inner: false })),
        0 => return Err(Fault::Empty),
        _ if candidates > rules.readings_max => return Err(Fault::TooMany { candidates }),
        _ => {}
    }
    let mut index = 0;
    for range in documents {
        let document = &scratch.parse(&value[range], json.decode).map_err(Fault::Json)?;
        let bodies = bodies(document, json.records)?;
        index = read_document((rules, json), record, (document, bodies), index, each);
    }
    Ok(())
}

/// The bodies of a document.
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
        Some(place) if document.is_array(place) => Ok(Bodies::Each(place)),
        Some(place) if *takes_object && document.is_object(place) => Ok(Bodies::One(place)),
        _ => Err(Fault::NoRecords),
    }
}

fn count_candidates(values: &[ValueRules<Pointer>], document: &Document<'_>, bodies: Bodies) -> usize {
    let candidates_of = |place| count_values(values, &JsonBody { document, place });
    match bodies {
        Bodies::One(body) => candidates_of(body),
        Bodies::Each(array) => document.elements(array).map(candidates_of).sum(),
    }
}

/// Rejects a record that is empty or exceeds `max_readings_per_record`.
fn check_candidates(
    readings_max: usize,
    values: &[ValueRules<Pointer>],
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
    // Count exactly only if the cheap upper bound exceeds the limit.
    if count.saturating_mul(values.len()) <= readings_max && !values.iter().any(ValueRules::has_many) {
        return Ok(());
    }
    let candidates = count_candidates(values, document, bodies);
    if candidates <= readings_max { Ok(()) } else { Err(Fault::TooMany { candidates }) }
}
