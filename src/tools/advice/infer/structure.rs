//! Infers the structure of JSON records: concatenated documents, embedded JSON and arrays of readings.

use std::collections::{BTreeMap, BTreeSet};

use hotspare_readings::inspect::from_base64;
use serde_json::{StreamDeserializer, Value};

use super::field::{Fields, are_distinct_numbers, escaped, text_of};
use super::sample::{Sample, SampleRecord};

/// The maximum depth of the search for arrays and embedded JSON.
const DEPTH_MAX: usize = 5;
/// The maximum number of pointers tried for `records` and for `decode`.
const POINTERS_MAX: usize = 6;

/// A document and the position of its record in the sample.
#[derive(Clone, Debug)]
pub(super) struct Document {
    pub(super) record: usize,
    pub(super) value: Value,
}

/// A possible pointer for `input.records` or `input.decode`, and the number of sample documents that it fits.
#[derive(Clone, Debug)]
pub(super) struct PointerCount {
    pub(super) pointer: String,
    pub(super) documents: usize,
}

/// The documents of one record. `None` if the record is not JSON.
pub(super) fn documents_of(value: &[u8]) -> Option<Vec<Value>> {
    let value = value.strip_prefix(b"\xef\xbb\xbf").unwrap_or(value);
    let documents: StreamDeserializer<'_, _, Value> = serde_json::Deserializer::from_slice(value).into_iter();
    let documents: Vec<_> = documents.collect::<Result<_, _>>().ok()?;
    let is_json = documents.len() == 1 || (documents.len() > 1 && documents.iter().all(Value::is_object));
    is_json.then_some(documents)
}

/// The sample documents under one choice of `input.decode`.
#[derive(Debug)]
pub(super) struct Decoding {
    pub(super) documents: Vec<Document>,
    pub(super) decode: Option<PointerCount>,
    pub(super) is_base64: bool,
}

impl Decoding {
    /// The unchanged documents, then one variant for each field that holds embedded JSON in at least a third of them.
    pub(super) fn all(documents: Vec<Document>) -> Vec<Self> {
        let candidates = find(&documents, |value| decoded(value).is_some());
        let mut all = vec![Self { documents, decode: None, is_base64: false }];
        for found in candidates {
            let mut documents = all[0].documents.clone();
            let mut base64 = 0;
            for text in documents.iter_mut().filter_map(|document| document.value.pointer_mut(&found.pointer)) {
                if let Some((value, is_base64)) = decoded(text) {
                    *text = value;
                    base64 += usize::from(is_base64);
                }
            }
            all.push(Self { documents, is_base64: base64 * 2 > found.documents, decode: Some(found) });
        }
        all
    }

    /// The pointers to arrays of objects.
    pub(super) fn arrays(&self) -> Vec<PointerCount> {
        find(&self.documents, |value| value.as_array().is_some_and(|it| it.iter().any(Value::is_object)))
    }
}

fn decoded(value: &Value) -> Option<(Value, bool)> {
    let text = value.as_str()?;
    let json = |text: &str| {
        let value: Value = serde_json::from_str(text).ok()?;
        (value.is_object() || value.is_array()).then_some(value)
    };
    if let Some(value) = json(text) {
        return Some((value, false));
    }
    json(&from_base64(text)?).map(|value| (value, true))
}

/// The pointers whose value satisfies `matches` in at least a third of the documents. The threshold allows for damaged records.
fn find(documents: &[Document], matches: impl Fn(&Value) -> bool) -> Vec<PointerCount> {
    find_all(documents.iter().map(|document| &document.value), &matches).into_iter().take(POINTERS_MAX).collect()
}

/// Like [`find`], without a limit on the number of pointers.
pub(super) fn find_all<'v>(
    values: impl ExactSizeIterator<Item = &'v Value>,
    matches: &dyn Fn(&Value) -> bool,
) -> Vec<PointerCount> {
    let count = values.len();
    let mut found = Vec::new();
    values.for_each(|value| collect_matches(value, String::new(), matches, &mut found));
    let mut counts = BTreeMap::new();
    found.iter().for_each(|pointer| *counts.entry(pointer).or_insert(0) += 1);
    let counted =
        found.iter().filter_map(|it| Some(PointerCount { documents: counts.remove(it)?, pointer: it.clone() }));
    counted.filter(|found| found.documents * 3 >= count).collect()
}

fn collect_matches(value: &Value, pointer: String, matches: &dyn Fn(&Value) -> bool, found: &mut Vec<String>) {
    if matches(value) {
        return found.push(pointer);
    }
    let depth = pointer.matches('/').count();
    for (name, member) in value.as_object().filter(|_| depth < DEPTH_MAX).into_iter().flatten() {
        collect_matches(member, format!("{pointer}/{}", escaped(name)), matches, found);
    }
}

/// A JSON object that holds readings, with its enclosing document and record.
#[derive(Clone, Copy, Debug)]
pub(super) struct Body<'v> {
    pub(super) value: &'v Value,
    pub(super) document: &'v Value,
    pub(super) record: &'v SampleRecord,
    pub(super) record_index: usize,
}

/// The sample as it is split into readings by one choice of `input.records`.
#[derive(Debug)]
pub(super) struct View<'v> {
    pub(super) sample: &'v Sample,
    /// The array that holds the readings.
    pub(super) records: Option<PointerCount>,
    /// Objects found at `records` in place of an array.
    pub(super) single_objects: Vec<&'v Value>,
    pub(super) bodies: Vec<Body<'v>>,
    pub(super) body: Fields,
    /// The field statistics of the enclosing documents. `None` without `input.records`.
    pub(super) document: Option<Fields>,
}

impl<'v> View<'v> {
    pub(super) fn of(sample: &'v Sample, documents: &'v [Document], records: Option<PointerCount>) -> Self {
        let (mut bodies, mut single_objects) = (Vec::new(), Vec::new());
        for Document { record, value: document } in documents {
            let (record_index, record) = (*record, &sample.records[*record]);
            let at = records.as_ref().map_or(Some(document), |found| document.pointer(&found.pointer));
            let is_array = records.is_some();
            let mut add = |value: &'v Value| bodies.push(Body { value, document, record, record_index });
            match at {
                Some(Value::Array(elements)) if is_array => elements.iter().for_each(&mut add),
                Some(value) if !is_array => add(value),
                Some(value @ Value::Object(_)) => {
                    single_objects.push(value);
                    add(value);
                }
                _ => {}
            }
        }
        let body = Fields::of(bodies.iter().map(|body| body.value));
        let document = records.as_ref().map(|_| Fields::of(documents.iter().map(|document| &document.value)));
        Self { sample, records, single_objects, bodies, body, document }
    }

    /// Whether the field is a number whose values each occur in only one record, like a message counter.
    pub(super) fn is_counter(&self, from: Part, pointer: &str) -> bool {
        let texts = self.bodies.iter().filter_map(|body| Some((body.record_index, text_of(body.at(from, pointer)?)?)));
        let texts: BTreeSet<_> = texts.collect();
        let has_several_records = texts.first().map(|it| it.0) != texts.last().map(|it| it.0);
        has_several_records && are_distinct_numbers(texts.iter().map(|(_, text)| text.as_str()))
    }

    /// Prefixes a pointer into an array element with the `input.records` pointer, so that name heuristics also see the enclosing
    /// keys.
    pub(super) fn document_pointer(&self, pointer: &str) -> String {
        // An array of tags holds radio tags or those of a PLC, unlike an object of that name.
        self.records.as_ref().map_or("", |found| found.pointer.trim_end_matches("/tags")).to_owned() + pointer
    }
}

/// The root that a pointer is relative to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Body,
    Document,
}

impl Part {
    pub(super) fn name(self) -> &'static str {
        match self {
            Part::Body => "body",
            Part::Document => "document",
        }
    }
}

impl<'v> Body<'v> {
    pub(super) fn at(&self, from: Part, pointer: &str) -> Option<&'v Value> {
        match from {
            Part::Body => self.value.pointer(pointer),
            Part::Document => self.document.pointer(pointer),
        }
    }
}
