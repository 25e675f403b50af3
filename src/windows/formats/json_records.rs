//! Records in JSON, read by pointers. SEMANTICS 3.2.

use std::borrow::Cow;

use super::body::{Body, BodyOf, Shared, count_pointed};
use super::evidence::Fault;
use super::json::{BadJson, Content, Document, Place, Scratch, document_end};
use super::{Candidate, InputRecord};
use crate::settings::{DecodeRules, InputRules, Pointer, RecordsRules, ValueRules};

/// The document, or a part of it that is read on its own.
#[derive(Clone, Copy)]
pub(super) struct JsonBody<'a, 'd> {
    pub(super) document: &'a Document<'d>,
    pub(super) place: Place,
}

impl<'d> Body<'d> for JsonBody<'_, 'd> {
    fn look(&self, pointer: &Pointer) -> Option<Content<'d>> {
        self.document.resolve(self.place, pointer).map(|place| self.document.content(place))
    }

    fn look_in_document(&self, pointer: &Pointer) -> Option<Content<'d>> {
        JsonBody { place: Place::ROOT, ..*self }.look(pointer)
    }

    fn members(&self, pointer: &Pointer) -> Vec<(Cow<'d, str>, Content<'d>)> {
        let Some(place) = self.document.resolve(self.place, pointer) else { return Vec::new() };
        let mut members: Vec<_> = self.document.members(place).collect();
        // Of equal names the last counts.
        let names: Vec<_> = members.iter().map(|(name, _)| name.clone()).collect();
        let mut index = 0;
        members.retain(|(name, _)| {
            index += 1;
            !names[index..].contains(name)
        });
        members.into_iter().map(|(name, place)| (name, self.document.content(place))).collect()
    }
}

/// The settings of the format.
#[derive(Clone, Copy)]
pub(super) struct JsonRules<'r> {
    pub(super) is_many: bool,
    pub(super) decode: Option<&'r DecodeRules>,
    pub(super) records: Option<&'r RecordsRules>,
    pub(super) values: &'r [ValueRules<Pointer>],
}

/// An error means that the whole record is one rejection; no candidate was given then.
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

/// Gives the candidates of a document whose first body has this position; gives that of the next body.
fn read_document(
    (rules, json): (&InputRules, JsonRules<'_>),
    record: &InputRecord<'_>,
    (document, bodies): (&Document<'_>, Bodies),
    first: u32,
    each: &mut impl FnMut(Candidate<'_>),
) -> u32 {
    let mut read_body = |index, place| {
        let of = BodyOf { rules, record, body: JsonBody { document, place } };
        Shared::of(&of, index).give_pointed(json.values, &of.body, each);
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

/// The same of several documents, one after another. All are looked at before the first candidate is given.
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

/// What is read on its own.
#[derive(Clone, Copy)]
enum Bodies {
    One(Place),
    /// The elements of this array.
    Each(Place),
}

fn bodies(document: &Document<'_>, records: Option<&RecordsRules>) -> Result<Bodies, Fault> {
    let Some(RecordsRules { pointer, takes_object }) = records else {
        return Ok(Bodies::One(Place::ROOT));
    };
    match document.resolve(Place::ROOT, pointer) {
        Some(place) if document.is_array(place) => Ok(Bodies::Each(place)),
        Some(place) if *takes_object && document.is_object(place) => Ok(Bodies::One(place)),
        _ => Err(Fault::NoRecords),
    }
}

fn count_candidates(values: &[ValueRules<Pointer>], document: &Document<'_>, bodies: Bodies) -> usize {
    let candidates_of = |place| count_pointed(values, &JsonBody { document, place });
    match bodies {
        Bodies::One(body) => candidates_of(body),
        Bodies::Each(array) => document.elements(array).map(candidates_of).sum(),
    }
}

/// A record must hold a candidate, and not too many.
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
    // Counting exactly is needed only where the record could hold too many.
    if count.saturating_mul(values.len()) <= readings_max && !values.iter().any(ValueRules::has_many) {
        return Ok(());
    }
    let candidates = count_candidates(values, document, bodies);
    if candidates <= readings_max { Ok(()) } else { Err(Fault::TooMany { candidates }) }
}
