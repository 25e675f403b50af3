//! InfluxDB line protocol. SEMANTICS 3.6.
//!
//! No existing crate fits. `influxdb-line-protocol` converts fields and times to f64 and i64, but devices, ids and
//! times need the original digits. It also has different rules for line ends and escapes. Other crates use regular
//! expressions or only write.

mod line;
mod lines;

use std::borrow::Cow;

use line::Parser;
use lines::lines;

use crate::InputRecord;
use crate::canonical::Canonical;
use crate::decode::fault::{Fault, Position};
use crate::decode::value::Content;
use crate::mapping::body::{BodyFields, RawValue, count_values};
use crate::mapping::context::BodyContext;
use crate::mapping::evidence::{Candidate, Metric, ValueLocation};
use crate::mapping::fields::Body;
use crate::mapping::input_format::{InputFormat, Resources};
use crate::mapping::repetition;
use crate::outcome::Reason;
use crate::pointer::Pointer;
use crate::settings::compiled::{InputSettings, NumberSettings, ValueSettings};

/// Buffers shrink to this many elements between records.
const RETAINED_CAPACITY_MAX: usize = 65_536;

/// Buffers that are reused between records.
#[derive(Debug, Default)]
pub(crate) struct Scratch {
    lines: Vec<LineNode>,
    pairs: Vec<Pair>,
    metric: String,
}

/// A byte range in the record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Span {
    start: u32,
    end: u32,
    is_escaped: bool,
}

/// A syntax error: its byte offset and what was expected there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct BadLine {
    at: usize,
    expected: &'static str,
}

/// A parsed line, or its syntax error.
#[derive(Clone, Copy, Debug, Default)]
struct LineNode {
    bad: Option<BadLine>,
    name: Span,
    /// The tags are `pairs[tags..fields]`, and the fields are `pairs[fields..end]`.
    tags: u32,
    fields: u32,
    end: u32,
    timestamp: Option<Span>,
}

/// A tag or a field.
#[derive(Clone, Copy, Debug)]
struct Pair {
    key: Span,
    value: Span,
    kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Tag,
    Text,
    Number,
    NonFinite,
    True,
    False,
}

impl Kind {
    fn is_numeric(self, numbers: &NumberSettings) -> bool {
        match self {
            Kind::Number | Kind::NonFinite => true,
            Kind::True | Kind::False => numbers.booleans,
            Kind::Tag | Kind::Text => false,
        }
    }
}

/// The parsed lines of a record.
#[derive(Clone, Copy)]
pub(crate) struct Lines<'d> {
    text: &'d str,
    nodes: &'d [LineNode],
    pairs: &'d [Pair],
}

/// A parsed line, which JSON Pointers address as the object `{"name","tags":{},"fields":{},"timestamp"}`.
#[derive(Clone, Copy)]
pub(crate) struct Line<'d> {
    text: &'d str,
    node: &'d LineNode,
    tags: &'d [Pair],
    fields: &'d [Pair],
}

impl Scratch {
    fn parse<'d>(&'d mut self, value: &'d [u8]) -> Result<(Lines<'d>, &'d mut String), Fault> {
        let Self { lines: nodes, pairs, metric } = self;
        nodes.clear();
        nodes.shrink_to(RETAINED_CAPACITY_MAX);
        pairs.clear();
        pairs.shrink_to(RETAINED_CAPACITY_MAX);
        let text = std::str::from_utf8(value.strip_prefix(b"\xef\xbb\xbf").unwrap_or(value))
            .map_err(|error| syntax_error("invalid UTF-8", error.valid_up_to()))?;
        // Byte offsets are stored as `u32`, which is enough for any Kafka record.
        u32::try_from(text.len()).map_err(|_| syntax_error("the value exceeds 4 GiB", text.len()))?;
        for range in lines(text) {
            let pairs_before = pairs.len();
            let mut parser = Parser::new(text, range, pairs);
            let node = parser.parse().ok_or(BadLine { at: parser.at, expected: parser.expected });
            let node = node.unwrap_or_else(|bad| {
                pairs.truncate(pairs_before);
                LineNode { bad: Some(bad), ..LineNode::default() }
            });
            nodes.push(node);
        }
        Ok((Lines { text, nodes, pairs }, metric))
    }
}

/// Line protocol has no settings of its own.
#[derive(Clone, Debug)]
pub(crate) struct Influx;

impl InputFormat for Influx {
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
        let values = settings.values.as_slice();
        let (lines, metric) = scratch.parse(value)?;
        if lines.nodes.is_empty() {
            return Err(Fault::Empty);
        }
        check_candidates(settings, values, &lines)?;
        if lines.pairs.len() > repetition::UNCHECKED_BODIES_MAX {
            check_repetition(settings, record, &lines)?;
        }
        if lines.nodes.len() > 1 {
            has_several_times.set(true);
        }
        for (index, line) in (0..).zip(lines.iter()) {
            let line = match line {
                Ok(line) => line,
                Err(BadLine { at, expected }) => {
                    visit(Candidate { body: Some(index), ..Candidate::whole_record(syntax_error(expected, at)) });
                    continue;
                }
            };
            let of = BodyContext { settings, record, body: line, budget, containers: None };
            let shared = BodyFields::of(&of, index);
            if values.is_empty() {
                emit_numeric_fields(settings, &line, &shared, metric, visit);
            } else {
                shared.emit_values(&of, visit);
            }
        }
        Ok(())
    }

    fn fingerprint(&self, canonical: &mut Canonical) {
        canonical.text("input.format", "influx");
    }

    fn hint(&self, candidate: &Candidate<'_>, value: &[u8]) -> Option<String> {
        std::str::from_utf8(value).ok()?;
        let before = value.get(..candidate.error_offset()?)?;
        let line = before.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        let at = line + before[line..].windows(2).position(|pair| matches!(pair, [b'\\', b',' | b'=' | b' ']))?;
        Some(format!("the backslash at byte {at} escapes what follows it, so the name or tag does not end there"))
    }
}

fn syntax_error(message: &'static str, at: usize) -> Fault {
    Fault::Malformed { reason: Reason::BadInflux, message, at: Position::Byte(at) }
}

/// Enforces `max_readings_per_record`.
fn check_candidates(settings: &InputSettings, values: &[ValueSettings], lines: &Lines<'_>) -> Result<(), Fault> {
    // Count the readings exactly only if a cheap upper bound exceeds `max_readings_per_record`.
    let upper_bound =
        if values.is_empty() { lines.pairs.len() } else { lines.nodes.len().saturating_mul(values.len()) };
    if upper_bound.saturating_add(lines.nodes.len()) <= settings.readings_max {
        return Ok(());
    }
    let candidates_of = |line: Result<Line<'_>, BadLine>| match line {
        Ok(line) if values.is_empty() => line.numeric(&settings.other_values).count().max(1),
        Ok(line) => count_values(values, &line),
        Err(_) => 1,
    };
    let candidates = lines.iter().map(candidates_of).sum();
    if candidates <= settings.readings_max { Ok(()) } else { Err(Fault::TooMany { candidates }) }
}

/// Each line reads the key and headers again. Each field repeats the measurement, if that is part of its metric name.
fn check_repetition<'d>(settings: &InputSettings, record: &InputRecord<'d>, lines: &Lines<'d>) -> Result<(), Fault> {
    let record_bytes =
        lines.iter().flatten().next().map_or(0, |line| repetition::record_bytes(settings, record, &line));
    let (mut bytes, mut count) = (0, 0);
    for line in lines.iter().flatten() {
        let names = if settings.values.is_empty() { line.fields.len() } else { 0 };
        bytes += record_bytes + names * written(line.text, line.node.name).len();
        count += names.max(1);
    }
    repetition::check(bytes, count)
}

/// Emits each numeric field as the metric `measurement.field`.
fn emit_numeric_fields<'d>(
    settings: &InputSettings,
    line: &Line<'d>,
    shared: &BodyFields<'_, 'd>,
    metric: &mut String,
    visit: &mut impl FnMut(Candidate<'_>),
) {
    let numbers = &settings.other_values;
    let mut has_value = false;
    for field in line.numeric(numbers) {
        has_value = true;
        line.write_metric(field, metric);
        let written = RawValue {
            metric: Metric::of_data(settings, metric),
            location: ValueLocation::Field(written(line.text, field.key)),
            content: &line.content(field),
            numbers,
            base: 0.0,
        };
        shared.emit(&written, visit);
    }
    if !has_value {
        shared.emit_without_value(visit);
    }
}

impl<'d> Lines<'d> {
    /// All lines in order, including malformed ones.
    fn iter(&self) -> impl Iterator<Item = Result<Line<'d>, BadLine>> + use<'d> {
        let Self { text, nodes, pairs } = *self;
        nodes.iter().map(move |node| {
            let tags = pairs.get(node.tags as usize..node.fields as usize).unwrap_or(&[]);
            let fields = pairs.get(node.fields as usize..node.end as usize).unwrap_or(&[]);
            node.bad.map_or(Ok(Line { text, node, tags, fields }), Err)
        })
    }
}

impl<'d> Line<'d> {
    fn numeric(&self, numbers: &NumberSettings) -> impl Iterator<Item = &'d Pair> {
        self.fields.iter().filter(|field| field.kind.is_numeric(numbers))
    }

    fn content(&self, pair: &Pair) -> Content<'d> {
        match pair.kind {
            Kind::Tag => Content::Text(unescaped(self.text, pair.value, NAMES)),
            Kind::Text => Content::Text(unescaped(self.text, pair.value, STRINGS)),
            Kind::NonFinite => Content::Text(Cow::Borrowed(written(self.text, pair.value))),
            Kind::Number => Content::Number(written(self.text, pair.value)),
            Kind::True => Content::Bool(true),
            Kind::False => Content::Bool(false),
        }
    }

    /// Writes `measurement.field`. Dots in the measurement are escaped so that names cannot collide.
    fn write_metric(&self, field: &Pair, metric: &mut String) {
        metric.clear();
        for character in unescaped(self.text, self.node.name, NAMES).chars() {
            if matches!(character, '\\' | '.') {
                metric.push('\\');
            }
            metric.push(character);
        }
        metric.push('.');
        metric.push_str(&unescaped(self.text, field.key, NAMES));
    }

    fn find(&self, pairs: &[Pair], key: &str) -> Option<Content<'d>> {
        let pair = pairs.iter().find(|pair| unescaped(self.text, pair.key, NAMES) == key)?;
        Some(self.content(pair))
    }
}

impl<'d> Body<'d> for Line<'d> {
    fn get(&self, pointer: &Pointer) -> Option<Content<'d>> {
        let mut tokens = pointer.tokens().iter().map(|token| token.name.as_str());
        let (Some(part), key, deeper) = (tokens.next(), tokens.next(), tokens.next()) else {
            return Some(Content::Container);
        };
        match (part, key, deeper) {
            ("tags" | "fields", None, _) => Some(Content::Container),
            ("tags", Some(key), None) => self.find(self.tags, key),
            ("fields", Some(key), None) => self.find(self.fields, key),
            ("name", None, _) => Some(Content::Text(unescaped(self.text, self.node.name, NAMES))),
            ("timestamp", None, _) => self.node.timestamp.map(|at| Content::Number(written(self.text, at))),
            _ => None,
        }
    }

    fn get_in_document(&self, pointer: &Pointer) -> Option<Content<'d>> {
        self.get(pointer)
    }

    fn members(&self, pointer: &Pointer) -> Vec<(Cow<'d, str>, Content<'d>)> {
        let pairs = match pointer.text() {
            "/tags" => self.tags,
            "/fields" => self.fields,
            _ => &[],
        };
        pairs.iter().map(|pair| (unescaped(self.text, pair.key, NAMES), self.content(pair))).collect()
    }

    fn series(&self) -> Option<String> {
        let mut tags =
            Vec::from_iter(self.tags.iter().map(|tag| [tag.key, tag.value].map(|it| written(self.text, it))));
        tags.sort_unstable();
        let tags = tags.into_iter().flat_map(|[key, value]| [",", key, "=", value]);
        Some([written(self.text, self.node.name)].into_iter().chain(tags).collect())
    }
}

/// Converts the valid lines to JSON objects and counts the malformed ones. `None` if the value is not UTF-8.
pub fn to_json(value: &[u8]) -> Option<(Vec<serde_json::Value>, usize)> {
    let mut scratch = Scratch::default();
    let (lines, _) = scratch.parse(value).ok()?;
    let object = |line: &Line<'_>, pairs: &[Pair]| -> serde_json::Map<String, serde_json::Value> {
        let key = |pair: &Pair| unescaped(line.text, pair.key, NAMES).into_owned();
        pairs.iter().map(|pair| (key(pair), line.content(pair).to_json())).collect()
    };
    let body = |line: Line<'_>| {
        let timestamp = line.node.timestamp.map(|at| Content::Number(written(line.text, at)).to_json());
        let mut body = serde_json::json!({
            "name": unescaped(line.text, line.node.name, NAMES),
            "tags": object(&line, line.tags),
            "fields": object(&line, line.fields),
        });
        if let (Some(body), Some(timestamp)) = (body.as_object_mut(), timestamp) {
            body.insert("timestamp".to_owned(), timestamp);
        }
        body
    };
    let bodies: Vec<_> = lines.iter().filter_map(Result::ok).map(body).collect();
    let bad = lines.nodes.len() - bodies.len();
    Some((bodies, bad))
}

/// The bytes that a backslash escapes in names, keys and tag values.
const NAMES: &[u8] = b",= ";
/// The bytes that a backslash escapes in quoted strings.
const STRINGS: &[u8] = b"\"\\";

fn written(text: &str, span: Span) -> &str {
    text.get(span.start as usize..span.end as usize).unwrap_or("")
}

/// Unescapes a span. A backslash before a byte that is not in `escapable` is literal.
fn unescaped<'d>(text: &'d str, span: Span, escapable: &[u8]) -> Cow<'d, str> {
    let written = written(text, span);
    if !span.is_escaped {
        return Cow::Borrowed(written);
    }
    let mut unescaped = String::with_capacity(written.len());
    let mut rest = written;
    while let Some(at) = rest.find('\\') {
        let is_escape = rest.as_bytes().get(at + 1).is_some_and(|next| escapable.contains(next));
        let end = if is_escape { at } else { at + 1 };
        unescaped.push_str(rest.get(..end).unwrap_or(""));
        rest = rest.get(at + 1..).unwrap_or("");
        if is_escape {
            unescaped.push_str(rest.get(..1).unwrap_or(""));
            rest = rest.get(1..).unwrap_or("");
        }
    }
    unescaped.push_str(rest);
    Cow::Owned(unescaped)
}

#[cfg(test)]
mod tests;
