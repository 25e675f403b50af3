//! Sensor Measurement Lists, RFC 8428, in JSON. SEMANTICS 3.5.

use std::borrow::Cow;

use crate::canonical::Canonical;
use crate::checks::Errors;
use crate::decode::codec::INVALID_JSON;
use crate::decode::document::{self, Document, NodeId};
use crate::decode::fault::{Fault, Position};
use crate::decode::value::Content;
use crate::expression::{RecordBudget, Value};
use crate::mapping::body::{BodyFields, RawValue};
use crate::mapping::context::BodyContext;
use crate::mapping::document_body::DocumentBody;
use crate::mapping::event_time;
use crate::mapping::evidence::{Candidate, Metric, SourceDescription, Sources, ValueLocation};
use crate::mapping::input_format::{InputFormat, Resources};
use crate::mapping::{explain, hints, repetition, source};
use crate::outcome::Reason;
use crate::settings::compiled::{
    FilterSettings, InputSettings, NumberSettings, Selector, Source, TimeSource, ValueSettings,
};
use crate::settings::tables::SenmlSection;
use crate::settings::variable::Variable;
use crate::timestamp;
use crate::{InputRecord, number};

/// If `bt + t` is below 2^28 seconds, it is relative to the Kafka timestamp.
const RELATIVE_BELOW_NS: i128 = (1 << 28) * 1_000_000_000;
const NS_PER_MS: i128 = 1_000_000;
/// The newest supported SenML version.
const VERSION_MAX: f64 = 10.0;
/// One trailing separator is stripped from a base name to get the device.
const SEPARATORS: [char; 5] = ['-', ':', '.', '/', '_'];
/// The metric of a record that has no name.
const UNNAMED: &str = "value";
/// The buffer of parsed SenML records shrinks to this size between packs.
const KEPT_ENTRIES_MAX: usize = 16_384;

#[derive(Clone, Debug)]
pub(crate) struct Senml {
    split: Split,
}

/// How a SenML name is split into device and metric.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Split {
    /// The base name is the device.
    Base,
    /// Split the full name at the last occurrence of this separator.
    Last(String),
}

impl Senml {
    /// If another format is selected, rejects `[input.senml]` and returns `None`.
    pub(crate) fn compile(section: Option<&SenmlSection>, is_selected: bool, errors: &mut Errors) -> Option<Self> {
        match section.map_or("base", |section| section.split.as_str()) {
            _ if !is_selected => errors.out_of_place("input.senml", section.is_some(), "format = \"senml\""),
            "" => errors.add("input.senml.split", "is empty; write \"base\", or the separator before the metric name"),
            "base" => return Some(Self { split: Split::Base }),
            separator => return Some(Self { split: Split::Last(separator.to_owned()) }),
        }
        None
    }
}

impl InputFormat for Senml {
    type Scratch = Scratch;

    fn read(
        &self,
        scratch: &mut Scratch,
        Resources { budget, has_several_times, .. }: Resources<'_>,
        settings: &InputSettings,
        record: &InputRecord<'_>,
        value: &[u8],
        visit: &mut impl FnMut(Candidate<'_>),
    ) -> Result<(), Fault> {
        let (document, entries) = scratch.parse(value)?;
        let pack = Pack { settings, split: &self.split, record, document: &document, budget };
        if entries.len() > repetition::UNCHECKED_BODIES_MAX {
            let bases = entries.iter().flat_map(|entry| [entry.base.name, entry.base.time, entry.base.value]).flatten();
            let base_bytes: usize = bases.map(|node_id| document.written_length(node_id)).sum();
            let record_bytes = repetition::record_bytes(settings, record, &DocumentBody::root(&document, None));
            repetition::check(base_bytes + record_bytes * entries.len(), entries.len())?;
        }
        if entries.len() > settings.readings_max {
            let candidates = entries.iter().filter(|entry| pack.select(entry).is_some()).count();
            if candidates > settings.readings_max {
                return Err(Fault::TooMany { candidates });
            }
        }
        if entries.windows(2).any(|pair| (pair[0].base.time, pair[0].time) != (pair[1].base.time, pair[1].time)) {
            has_several_times.set(true);
        }
        let mut is_empty = true;
        for (index, entry) in (0..).zip(entries) {
            if let Some(selected) = pack.select(entry) {
                is_empty = false;
                pack.emit(index, entry, &selected, visit);
            }
        }
        if is_empty { Err(Fault::Empty) } else { Ok(()) }
    }

    fn fingerprint(&self, canonical: &mut Canonical) {
        canonical.text("input.format", "senml");
        if let Split::Last(separator) = &self.split {
            canonical.text("input.senml.split", separator);
        }
    }

    fn hint(&self, candidate: &Candidate<'_>, value: &[u8]) -> Option<String> {
        hints::json_syntax(candidate, value).map(str::to_owned)
    }

    fn takes_arrays(&self) -> bool {
        true
    }
}

/// Buffers that are reused between records.
#[derive(Debug, Default)]
pub(crate) struct Scratch {
    json: document::Scratch,
    entries: Vec<Entry>,
}

/// Which SenML field holds the value: `v`, `vb` or `vs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Field {
    Number,
    Boolean,
    Text,
}

impl Field {
    fn name(self) -> &'static str {
        match self {
            Field::Number => "v",
            Field::Boolean => "vb",
            Field::Text => "vs",
        }
    }
}

/// One record of a SenML pack: the JSON nodes of its own fields and of the base fields that apply to it.
#[derive(Clone, Copy, Debug)]
struct Entry {
    node_id: NodeId,
    base: Base,
    name: Option<NodeId>,
    time: Option<NodeId>,
    value: Option<(Field, NodeId)>,
}

/// A base field applies to its own record and all later ones, until it is set again.
#[derive(Clone, Copy, Debug, Default)]
struct Base {
    name: Option<NodeId>,
    time: Option<NodeId>,
    value: Option<NodeId>,
}

/// A validated pack with its Kafka record and settings.
#[derive(Clone, Copy)]
struct Pack<'a, 'd> {
    settings: &'a InputSettings,
    split: &'a Split,
    record: &'a InputRecord<'d>,
    document: &'a Document<'d>,
    budget: &'a RecordBudget,
}

impl Scratch {
    fn parse<'d>(&'d mut self, value: &'d [u8]) -> Result<(Document<'d>, &'d [Entry]), Fault> {
        let malformed = |message, at| Fault::Malformed { reason: Reason::BadSenml, message, at };
        self.entries.clear();
        self.entries.shrink_to(KEPT_ENTRIES_MAX);
        let document = self.json.parse(value, None).map_err(|bad| malformed(INVALID_JSON, Position::Byte(bad.at)))?;
        if !document.is_array(NodeId::ROOT) {
            return Err(malformed("the value is not a JSON array", Position::Whole));
        }
        let mut base = Base::default();
        for (index, node_id) in document.elements(NodeId::ROOT).enumerate() {
            let entry = Entry::read(&document, node_id, &mut base)
                .map_err(|message| malformed(message, Position::Element(index)))?;
            self.entries.push(entry);
        }
        Ok((document, &self.entries))
    }
}

impl Entry {
    fn read(document: &Document<'_>, node_id: NodeId, base: &mut Base) -> Result<Self, &'static str> {
        if !document.is_object(node_id) {
            return Err("expected an object");
        }
        let [mut base_name, mut base_time, mut base_value, mut version] = [None; 4];
        let [mut name, mut time, mut number, mut boolean, mut text] = [None; 5];
        for (member, value) in document.members(node_id) {
            match &*member {
                "bn" => base_name = Some(value),
                "bt" => base_time = Some(value),
                "bv" => base_value = Some(value),
                "bver" => version = Some(value),
                "n" => name = Some(value),
                "t" => time = Some(value),
                "v" => number = Some(value),
                "vb" => boolean = Some(value),
                "vs" => text = Some(value),
                other if other.ends_with('_') => return Err("unsupported must-understand field (name ends in _)"),
                _ => {}
            }
        }
        let is_text = |node_id: Option<NodeId>| {
            node_id.is_none_or(|node_id| matches!(document.content(node_id), Content::Text(_)))
        };
        let is_number = |node_id: Option<NodeId>| {
            node_id.is_none_or(|node_id| matches!(document.content(node_id), Content::Number(_)))
        };
        if !is_text(base_name) || !is_text(name) {
            return Err("bn or n is not a string");
        }
        if ![base_time, time, base_value, version].into_iter().all(is_number) {
            return Err("bt, t, bv or bver is not a number");
        }
        if to_double(document, version).is_some_and(|version| version > VERSION_MAX) {
            return Err("unsupported version (bver above 10)");
        }
        *base = Base { name: base_name.or(base.name), time: base_time.or(base.time), value: base_value.or(base.value) };
        let value = number
            .map(|node_id| (Field::Number, node_id))
            .or(boolean.map(|node_id| (Field::Boolean, node_id)))
            .or(text.map(|node_id| (Field::Text, node_id)));
        Ok(Self { node_id, base: *base, name, time, value })
    }
}

/// The device, metric and value of a SenML record that the settings select.
struct Selection<'a, 'd> {
    /// The device according to `bn` and `n`.
    device: Cow<'d, str>,
    metric: Cow<'a, str>,
    is_named: bool,
    numbers: &'a NumberSettings,
    field: Field,
    value: NodeId,
}

impl<'a, 'd: 'a> Pack<'a, 'd> {
    /// `None` if the record has no value or the settings do not select it.
    fn select(&self, entry: &Entry) -> Option<Selection<'a, 'd>> {
        let (field, value) = entry.value?;
        let (device, metric) = self.names(entry);
        let metric = if metric.is_empty() { Cow::Borrowed(UNNAMED) } else { metric };
        if self.settings.values.is_empty() {
            let numbers = &self.settings.other_values;
            let is_read = field == Field::Number || (field == Field::Boolean && numbers.booleans);
            return is_read.then_some(Selection { device, metric, is_named: false, numbers, field, value });
        }
        let selects = |value_settings: &&ValueSettings| matches!(&value_settings.selector, Selector::Metric(name) if *name == metric);
        let value_settings = self.settings.values.iter().find(selects)?;
        let metric = Cow::Borrowed(value_settings.name.as_str());
        Some(Selection { device, metric, is_named: true, numbers: &value_settings.numbers, field, value })
    }

    /// Splits `bn` and `n` into device and metric. The metric may be empty.
    fn names(&self, entry: &Entry) -> (Cow<'d, str>, Cow<'d, str>) {
        let (base, name) = (self.text(entry.base.name), self.text(entry.name));
        match self.split {
            Split::Base if base.is_empty() => (name, Cow::Borrowed("")),
            Split::Base => {
                let end = base.strip_suffix(SEPARATORS).map_or(base.len(), str::len);
                (substring(&base, 0, end), name)
            }
            Split::Last(text) => {
                let full = match (base.is_empty(), name.is_empty()) {
                    (true, _) => name,
                    (_, true) => base,
                    _ => Cow::Owned(base.into_owned() + &name),
                };
                match full.rfind(text.as_str()) {
                    Some(at) => (substring(&full, 0, at), substring(&full, at + text.len(), full.len())),
                    None => (full, Cow::Borrowed("")),
                }
            }
        }
    }

    fn text(&self, node_id: Option<NodeId>) -> Cow<'d, str> {
        match node_id.map(|node_id| self.document.content(node_id)) {
            Some(Content::Text(text)) => text,
            _ => Cow::Borrowed(""),
        }
    }

    fn emit(&self, index: u32, entry: &Entry, selected: &Selection<'a, 'd>, visit: &mut impl FnMut(Candidate<'_>)) {
        let name = &*selected.metric;
        let base = if selected.field == Field::Number { to_double(self.document, entry.base.value) } else { None };
        let written = RawValue {
            metric: if selected.is_named { Metric::Named(name) } else { Metric::of_data(self.settings, name) },
            location: ValueLocation::Field(selected.field.name()),
            content: &self.document.content(selected.value),
            numbers: selected.numbers,
            base: base.unwrap_or(0.0),
        };
        let of = EntryContext { pack: self, entry, selected };
        of.shared(index).emit(&written, visit);
    }

    fn raw_time(&self, entry: &Entry) -> Result<i64, Reason> {
        match &self.settings.time.source {
            TimeSource::Record => event_time::record_time(self.record),
            TimeSource::From(_) => self.own_time(entry),
        }
    }

    fn own_time(&self, entry: &Entry) -> Result<i64, Reason> {
        let nanoseconds = |node_id: Option<NodeId>| match node_id.map(|node_id| self.document.content(node_id)) {
            Some(Content::Number(written)) => number::floor_shifted(written, 9).ok_or(Reason::BadTime),
            _ => Ok(0),
        };
        let mut time_ns = nanoseconds(entry.base.time)? + nanoseconds(entry.time)?;
        if time_ns < RELATIVE_BELOW_NS {
            if self.record.timestamp_ms < 0 {
                return Err(Reason::NoTime);
            }
            time_ns += i128::from(self.record.timestamp_ms) * NS_PER_MS;
        }
        let time_ms = i64::try_from(time_ns.div_euclid(NS_PER_MS)).map_err(|_| Reason::BadTime)?;
        timestamp::in_range(time_ms).map_err(|_| Reason::BadTime)
    }
}

/// A SenML record with its pack and its resolved device, metric and value.
struct EntryContext<'p, 'a, 'd> {
    pack: &'p Pack<'a, 'd>,
    entry: &'p Entry,
    selected: &'p Selection<'a, 'd>,
}

impl<'d> EntryContext<'_, '_, 'd> {
    fn context(&self) -> BodyContext<'_, 'd, DocumentBody<'_, 'd>> {
        let Pack { settings, record, document, budget, .. } = *self.pack;
        let body = DocumentBody { node_id: self.entry.node_id, ..DocumentBody::root(document, None) };
        BodyContext { settings, record, body, budget, containers: None }
    }

    fn shared(&self, index: u32) -> BodyFields<'_, 'd> {
        let Pack { settings, record, .. } = *self.pack;
        let device = match &settings.device.source {
            Source::Pack => source::device_from(settings, self.selected.device.clone()),
            _ => source::device(&self.context()),
        };
        let time_ms =
            self.pack.raw_time(self.entry).and_then(|time_ms| event_time::apply_time_limits(settings, record, time_ms));
        BodyFields::new(&self.context(), index, (device, time_ms), self)
    }
}

impl Sources for EntryContext<'_, '_, '_> {
    fn settings(&self) -> &InputSettings {
        self.pack.settings
    }

    fn record(&self) -> &InputRecord<'_> {
        self.pack.record
    }

    fn at(&self, source: &Source) -> SourceDescription {
        self.context().at(source)
    }

    fn matches(&self, filter: &FilterSettings) -> bool {
        self.context().matches(filter)
    }

    fn read(&self, variable: &Variable, numbers: Option<&NumberSettings>, visit: &mut dyn FnMut(&Value<'_>)) {
        self.context().read(variable, numbers, visit);
    }

    fn failure(&self) -> Option<String> {
        self.context().failure()
    }

    fn device(&self) -> SourceDescription {
        match &self.pack.settings.device.source {
            Source::Pack => {
                let device = Content::Text(self.selected.device.clone());
                explain::describe_source(&Source::Pack, &source::SourceValue::Content(device))
            }
            _ => self.context().device(),
        }
    }

    fn time(&self) -> SourceDescription {
        if matches!(self.pack.settings.time.source, TimeSource::Record) {
            return explain::describe_record_time(self.pack.record);
        }
        let written = |node_id: Option<NodeId>| match node_id.map(|node_id| self.pack.document.content(node_id)) {
            Some(Content::Number(written)) => written,
            _ => "0",
        };
        let what = format!("{} + {}", written(self.entry.base.time), written(self.entry.time));
        SourceDescription { what, location: "bt + t".to_owned() }
    }

    fn raw_time(&self) -> Result<i64, Reason> {
        self.pack.raw_time(self.entry)
    }
}

fn to_double(document: &Document<'_>, node_id: Option<NodeId>) -> Option<f64> {
    match document.content(node_id?) {
        Content::Number(written) => number::to_double(written),
        _ => None,
    }
}

/// Returns `text[start..end]`, or an empty string unless both offsets are character boundaries.
fn substring<'d>(text: &Cow<'d, str>, start: usize, end: usize) -> Cow<'d, str> {
    match text {
        Cow::Borrowed(text) => Cow::Borrowed(text.get(start..end).unwrap_or("")),
        Cow::Owned(text) => Cow::Owned(text.get(start..end).unwrap_or("").to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use crate::tests::outcomes;

    const BASE: &str = "[input]\ntopic = \"t\"\nformat = \"senml\"\n";
    const LAST: &str = "[input]\ntopic = \"t\"\nformat = \"senml\"\n[input.senml]\nsplit = \"::\"\n";

    #[test]
    fn names_are_cut_as_configured() {
        for (config, pack, expected) in [
            (BASE, r#"[{"bn":"a:-","n":"t","v":1}]"#, "0 a: t 1704067200000 1"),
            (BASE, r#"[{"bn":"a","n":"","v":1}]"#, "0 a value 1704067200000 1"),
            (BASE, r#"[{"bn":"-","n":"t","v":1}]"#, "0 t no_device"),
            (BASE, r#"[{"n":"t","v":1}]"#, "0 t value 1704067200000 1"),
            (LAST, r#"[{"bn":"a:","n":":b::t","v":1}]"#, "0 a::b t 1704067200000 1"),
            (LAST, r#"[{"bn":"a:","n":":","v":1}]"#, "0 a value 1704067200000 1"),
            (LAST, r#"[{"bn":"a:","n":"t","v":1}]"#, "0 a:t value 1704067200000 1"),
            (LAST, r#"[{"bn":"\u0061::","n":"é","v":1}]"#, "0 a é 1704067200000 1"),
        ] {
            assert_eq!(outcomes(config, pack.as_bytes()).join("; "), expected, "{pack}");
        }
    }

    #[test]
    fn base_fields_hold_from_their_record_on() {
        let pack = r#"[{"n":"a","v":1},{"bn":"d/","bt":1704067200.5,"bv":10,"n":"a","v":1},{"n":"b","t":-0.0004,"v":-2.5},
            {"bv":0,"n":"c","vs":"x"},{"bn":"","n":"e","v":3,"v":4,"vb":true}]"#;
        let expected = [
            "0 a value 1704067200000 1",
            "1 d a 1704067200500 11",
            "2 d b 1704067200499 7.5",
            "4 e value 1704067200500 4",
        ];
        assert_eq!(outcomes(BASE, pack.as_bytes()), expected);
    }

    #[test]
    fn an_invalid_pack_is_rejected_as_a_whole() {
        for pack in [
            r#"{"n":"a","v":1}"#,
            r#"[{"n":"a","v":1},7]"#,
            r#"[{"n":"a","v":1},{"x_":null}]"#,
            r#"[{"n":7,"v":1}]"#,
            r#"[{"bn":null,"v":1}]"#,
            r#"[{"bt":"1","n":"a","v":1}]"#,
            r#"[{"t":true,"n":"a","v":1}]"#,
            r#"[{"bv":"1","n":"a","v":1}]"#,
            r#"[{"bver":10.0001,"n":"a","v":1}]"#,
            r#"[{"bver":"10","n":"a","v":1}]"#,
            "[{]",
        ] {
            assert_eq!(outcomes(BASE, pack.as_bytes()), ["- bad_senml"], "{pack}");
        }
        // The last duplicate key wins, and keys are compared after unescaping.
        assert_eq!(outcomes(BASE, br#"[{"n":7,"\u006e":"a","v":1,"bver":1e1}]"#), ["0 a value 1704067200000 1"]);
    }

    #[test]
    fn the_reading_limit_counts_only_selected_records() {
        let config = format!(
            "{BASE}[input.limits]\nmax_readings_per_record = 1\n[[input.value]]\nname = \"x\"\nmetric = \"value\"\n"
        );
        assert_eq!(outcomes(&config, br#"[{"n":"a","v":1},{"n":"b","v":2}]"#), ["- too_many_readings"]);
        assert_eq!(outcomes(&config, br#"[{"n":"a","v":1},{"bn":"b","n":"c","v":2}]"#), ["0 a x 1704067200000 1"]);
        assert_eq!(outcomes(&config, br#"[{"bn":"b","n":"c","v":2},{"n":"c"}]"#), ["- no_value"]);
    }
}
