//! Infers the measurement fields and their metric names.

use std::collections::{BTreeMap, BTreeSet};

use super::device::{self, Device};
use super::field::{Field, Fields, has_word, last_token, normalized, parent, tokens};
use super::names::{self, Container, Exclusion};
use super::structure::View;
use super::time::{self, Time};
use super::{elements, labels, texts};

/// An object with more measurements than this gets `members = true` instead of one `[[input.value]]` per field.
const LISTED_MAX: usize = 30;

/// A field that holds a measurement.
#[derive(Clone, Debug)]
pub(super) struct Value<'f> {
    pub(super) metric: String,
    pub(super) pointer: &'f str,
    pub(super) field: &'f Field,
}

/// The inferred `[[input.value]]` settings.
#[derive(Debug, Default)]
pub(super) struct Values<'f> {
    pub(super) values: Vec<Value<'f>>,
    /// The field that holds the metric name.
    pub(super) name_pointer: Option<(&'f str, &'f Field)>,
    /// Without a `name_pointer`: the field that tells the elements of one device apart, such as a channel.
    pub(super) element_name: Option<&'f str>,
    /// The object to read with `members = true`, because devices may send different members.
    pub(super) members_of: Option<String>,
    /// Boolean fields, which count only with `booleans = true`.
    pub(super) booleans: Vec<Value<'f>>,
    /// Numeric fields that are not measurements, by reason.
    pub(super) excluded: BTreeMap<Exclusion, Vec<&'f str>>,
}

impl Values<'_> {
    /// Whether the JSON object has any of the inferred measurement fields.
    pub(super) fn are_in(&self, body: &serde_json::Value) -> bool {
        self.values.iter().any(|value| body.pointer(value.pointer).is_some())
    }

    /// Whether all values have generic names and no field holds the metric name.
    pub(super) fn are_nameless(&self) -> bool {
        let is_nameless =
            |value: &Value<'_>| value.pointer.is_empty() || names::is_value_name(&last_token(value.pointer));
        self.name_pointer.is_none()
            && !self.values.is_empty()
            && self.values.iter().all(|value| is_nameless(value) && names::is_value_name(&value.metric))
    }
}

type FieldRef<'f> = (&'f str, &'f Field);

/// Selects the measurements by field names and values.
pub(super) fn of<'f>(view: &'f View<'_>, device: &Device, time: &Time) -> Values<'f> {
    let devices = device.distinct.max(1);
    let all: Vec<FieldRef<'f>> = view.body.in_order();
    let is_free =
        |(pointer, field): &FieldRef<'f>| !device.is_at(pointer) && !time.is_at(pointer) && !field.is_in_array;
    let free: Vec<FieldRef<'f>> = all.iter().copied().filter(is_free).collect();
    let mut found = Values::default();
    let element_name = elements::names(view).into_iter().find(is_free);
    let mut candidates = Vec::new();
    for (pointer, field) in free.iter().copied().filter(is_numeric) {
        match why_excluded(view, (pointer, field), devices) {
            Some(why) => found.excluded.entry(why).or_default().push(pointer),
            None if element_name.is_some_and(|(name, _)| name == pointer) => {}
            None => candidates.push((pointer, field)),
        }
    }
    let is_best = measurement_filter(&candidates, &view.body);
    let (best, others): (Vec<_>, Vec<_>) = candidates.into_iter().partition(|candidate| is_best(candidate));
    found.excluded.entry(Exclusion::OutsidePayload).or_default().extend(others.iter().map(|(pointer, _)| *pointer));
    found.excluded.retain(|_, pointers| !pointers.is_empty());
    found.name_pointer = name_pointer(&best, &free).or_else(|| {
        let is_nameless = matches!(best[..], [(pointer, _)] if names::is_value_name(&last_token(pointer)));
        let quantities = || {
            free.iter()
                .copied()
                .find(|(_, field)| elements::holds_quantities(field) && field.present == view.body.bodies)
        };
        is_nameless.then(|| element_name.or_else(quantities))?
    });
    found.element_name = element_name.filter(|_| found.name_pointer.is_none() && device.from != "body").map(|it| it.0);
    found.members_of = members_of(view, &best, found.name_pointer.is_some() || found.element_name.is_some());
    let is_flag = |(pointer, field): &FieldRef<'_>| {
        field.booleans * 2 > field.present && names::exclusion(&view.document_pointer(pointer), field).is_none()
    };
    let innermost = best.iter().map(|(value, _)| names::container(value)).max();
    let is_within = |(pointer, _): &FieldRef<'_>| innermost <= Some(names::container(pointer));
    let flags: Vec<_> = free.iter().copied().filter(is_flag).filter(is_within).collect();
    let mut metrics = metrics(&best.iter().chain(&flags).map(|(pointer, _)| *pointer).collect::<Vec<_>>()).into_iter();
    let mut named = |candidates: Vec<FieldRef<'f>>| -> Vec<Value<'f>> {
        let named = candidates.into_iter().zip(metrics.by_ref());
        named.map(|((pointer, field), metric)| Value { metric, pointer, field }).collect()
    };
    found.values = named(best);
    found.booleans = named(flags);
    found
}

/// Whether the field is mostly numeric. One number is enough for names such as `value` or `state`, which often mix numbers with
/// `on` and `off`.
fn is_numeric((pointer, field): &FieldRef<'_>) -> bool {
    let name = last_token(pointer);
    let is_mixed = !field.numbers.is_empty() && (name == "state" || names::is_value_name(&name));
    let is_bare_state = pointer.is_empty() && !texts::states(field).is_empty();
    (field.is_numeric() || is_mixed || is_bare_state) && texts::encoding(pointer, field).is_none()
}

/// Whether a field with these different numbers looks like a measurement, by its name or because they have fractions.
pub(crate) fn looks_measured(pointer: &str, numbers: &[f64]) -> bool {
    let pointer = &pointer.replace("/tags/*", "");
    let name = last_token(pointer.trim_end_matches("/*"));
    let varies =
        numbers.len() > 1 && (names::is_value_name(&name) || numbers.iter().any(|number| number.fract() != 0.0));
    let is_flag = numbers.iter().all(|number| [0.0, 1.0].contains(number));
    let texts = numbers.iter().map(|number| (number.to_string(), 1)).collect();
    let field = Field { numbers: numbers.to_vec(), texts, ..Field::default() };
    let is_other =
        is_coordinate(&name) || time::is_other_time(pointer, &field) || names::exclusion(pointer, &field).is_some();
    !is_flag && (varies || names::is_quantity(&name)) && !is_other
}

fn is_coordinate(name: &str) -> bool {
    has_word("lat latitude lon lng long longitude alt altitude", &normalized(name))
}

fn why_excluded(view: &View<'_>, (pointer, field): FieldRef<'_>, devices: usize) -> Option<Exclusion> {
    if time::is_other_time(pointer, field) {
        return Some(Exclusion::Time);
    }
    let is_small_index = field.numbers.iter().all(|number| number.fract() == 0.0 && (0.0..=16.0).contains(number));
    if device::has_device_name(pointer) || is_small_index && has_word("probe phase", &normalized(&last_token(pointer)))
    {
        return Some(Exclusion::Message);
    }
    let name = normalized(&last_token(pointer));
    if (is_coordinate(&name) || labels::is_group(pointer))
        && field.texts.len() <= devices
        && field.numbers.len() > devices
    {
        return Some(Exclusion::Position);
    }
    // `noise` is radio data only next to `rssi` or `snr`. For a sound level meter it is the measurement.
    let has_sibling = |name: &str| view.body.by_pointer.contains_key(&format!("{}/{name}", parent(pointer)));
    if name == "noise" && (has_sibling("rssi") || has_sibling("snr")) {
        return Some(Exclusion::Radio);
    }
    names::exclusion(&view.document_pointer(pointer), field)
}

/// Returns a predicate that keeps only the fields with the strongest evidence of being measurements.
fn measurement_filter<'f>(candidates: &[FieldRef<'f>], fields: &Fields) -> impl Fn(&FieldRef<'f>) -> bool + use<'f> {
    // Home Assistant: the state is the measurement, the attributes describe it.
    let has_entity = |pointer: &str| fields.by_pointer.contains_key(&format!("{}/entity_id", parent(pointer)));
    let mut states = candidates.iter().map(|(pointer, _)| *pointer).filter(|pointer| last_token(pointer) == "state");
    let state = states.find(|pointer| has_entity(pointer) || parent(pointer).ends_with("/new_state"));
    let highest = candidates.iter().map(|(pointer, _)| names::container(pointer)).max().unwrap_or(Container::Nothing);
    move |(pointer, _): &FieldRef<'f>| match state {
        Some(state) => *pointer == state,
        None => match highest {
            Container::Decoded => names::container(pointer) == Container::Decoded,
            Container::Payload => names::container(pointer) == highest || names::is_quantity(&last_token(pointer)),
            Container::Nothing => true,
        },
    }
}

/// Finds the field that holds the metric name of a generically named value.
fn name_pointer<'f>(values: &[FieldRef<'f>], free: &[FieldRef<'f>]) -> Option<FieldRef<'f>> {
    if values.is_empty() || !values.iter().all(|(pointer, _)| names::is_value_name(&last_token(pointer))) {
        return None;
    }
    let present = values.iter().map(|(_, field)| field.present).max()?;
    let rank = |(pointer, field): &FieldRef<'f>| {
        let texts: usize = field.texts.values().sum();
        let is_id = normalized(&last_token(pointer)) == "id";
        let is_text = texts * 10 >= present * 9 && (is_id || field.numbers.len() * 2 <= texts);
        let repeats = field.texts.len() * 2 <= texts || (texts < 10 && !is_id);
        // Accept a constant string as the metric name only if it is a sibling of the values. Elsewhere it may be a table name.
        let is_near = field.texts.len() > 1 || values.iter().all(|(value, _)| parent(value) == parent(pointer));
        let is_name = is_text && repeats && is_near;
        let rank = names::metric_rank(&last_token(pointer), field.texts.len()).filter(|_| is_name)?;
        Some((rank, tokens(pointer).len(), (*pointer, *field)))
    };
    let best = free.iter().filter_map(rank).min_by_key(|(rank, depth, _)| (*rank, *depth))?;
    Some(best.2)
}

/// Finds a sibling of the device field that holds the metric name.
pub(super) fn name_beside<'f>(fields: &'f Fields, device: &str) -> Option<&'f str> {
    let rank = |(pointer, field): (&'f str, &'f Field)| {
        let is_beside = parent(pointer) == parent(device) && pointer != device && field.numbers.is_empty();
        let is_in_all = field.texts.values().sum::<usize>() == fields.bodies;
        let rank = names::metric_rank(&last_token(pointer), field.texts.len()).filter(|_| is_beside && is_in_all)?;
        Some((rank, pointer))
    };
    fields.in_order().into_iter().filter_map(rank).min().map(|(_, pointer)| pointer)
}

/// The object to read with `members = true`. If members vary between bodies, a fixed list would miss those not in the
/// sample.
fn members_of(view: &View<'_>, values: &[FieldRef<'_>], has_names: bool) -> Option<String> {
    let object = parent(values.first()?.0);
    let is_of = |pointer: &str| parent(pointer) == object;
    let bodies = view.bodies.iter().filter(|body| body.value.pointer(object).is_some_and(serde_json::Value::is_object));
    let bodies = bodies.count();
    let is_varied = values.iter().filter(|(_, field)| field.present * 10 < bodies * 9).count() * 2 >= values.len();
    let measured: BTreeSet<_> = values.iter().map(|(pointer, _)| *pointer).collect();
    // Every number in the object must be a measurement without sentinel values.
    let is_clean = |(pointer, field): (&str, &Field)| {
        !is_of(pointer) || field.numbers.is_empty() || (measured.contains(pointer) && field.sentinels().is_empty())
    };
    let is_clean = || view.body.in_order().into_iter().all(is_clean);
    let all = !object.is_empty() && !has_names && values.iter().all(|(pointer, _)| is_of(pointer));
    (all && values.len() > 1 && (is_varied || values.len() > LISTED_MAX) && is_clean()).then(|| object.to_owned())
}

/// Names each metric after the shortest unique suffix of its pointer, without a generic ending such as `value`.
fn metrics(pointers: &[&str]) -> Vec<String> {
    let parts_of = |pointer: &&str| {
        let mut parts = tokens(pointer);
        while let [.., parent_name, last] = parts.as_slice()
            && names::is_value_name(last)
            && !names::is_container(parent_name)
        {
            parts.pop();
        }
        parts
    };
    let parts: Vec<Vec<String>> = pointers.iter().map(parts_of).collect();
    // Extend a metric name past trailing array indices, because an index alone is not a useful name.
    let min_parts = |parts: &Vec<String>| {
        1 + parts.iter().rev().take_while(|part| part.bytes().all(|byte| byte.is_ascii_digit())).count()
    };
    let mut counts: Vec<usize> = parts.iter().map(min_parts).collect();
    let name = |parts: &[String], count: usize| parts[parts.len().saturating_sub(count)..].join(".");
    loop {
        let names: Vec<String> = parts.iter().zip(&counts).map(|(parts, count)| name(parts, *count)).collect();
        let mut seen = BTreeSet::new();
        let repeated: BTreeSet<_> = names.iter().filter(|name| !seen.insert(*name)).collect();
        let longer: Vec<_> = (0..names.len())
            .filter(|index| repeated.contains(&names[*index]) && counts[*index] < parts[*index].len())
            .collect();
        if longer.is_empty() {
            return unique(names, pointers);
        }
        longer.into_iter().for_each(|index| counts[index] += 1);
    }
}

/// Replaces duplicate or empty names with the full pointer path.
fn unique(names: Vec<String>, pointers: &[&str]) -> Vec<String> {
    let (mut unique, mut used) = (Vec::new(), BTreeSet::<String>::new());
    for (name, pointer) in names.into_iter().zip(pointers) {
        let is_free = |name: &String| !name.is_empty() && !used.contains(name);
        let whole = pointer.trim_start_matches('/').replace('/', ".");
        let mut name = if is_free(&name) { name } else { whole };
        while !is_free(&name) {
            name.push_str(if name.is_empty() { "value" } else { "_" });
        }
        used.insert(name.clone());
        unique.push(name);
    }
    unique
}
