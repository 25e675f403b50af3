//! Proposes `[input]` settings for JSON, and for formats that decode to the same documents.

use std::collections::{BTreeMap, BTreeSet};

use hotspare_readings::Format;

use super::decoding::DecodedSample;
use super::device::{self, Device};
use super::discriminator::{self, ComparedBody};
use super::field::{Field, last_token, parent, tokens};
use super::shape::{Period, Shape};
use super::structure::{Body, Decoding, Part, View};
use super::time::{self, Time};
use super::values::{self, Value, Values};
use super::writer::{TomlWriter, quoted};
use super::{labels, path, quality, texts};

/// The generated TOML lists at most this many skipped fields for each reason to skip them.
const EXCLUSIONS_LISTED_MAX: usize = 12;
const MEMBERS_LISTED_MAX: usize = 40;
/// The time to read a record grows with the square of the number of pointers.
const VALUES_LISTED_MAX: usize = 500;

#[derive(Clone, Copy, Debug)]
pub(super) struct RecordCounts {
    pub(super) records: usize,
    /// Records that are valid JSON.
    pub(super) json: usize,
    /// Records that hold several documents.
    pub(super) many: usize,
}

/// Proposed TOML, with the facts used to rank it.
pub(super) struct Proposal {
    pub(super) text: String,
    /// Whether any field looks like a measurement.
    pub(super) has_values: bool,
    /// Whether each array element has its own device, time or metric.
    pub(super) has_own_identity: bool,
}

/// What all proposals for a sample have in common.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub(super) topic: &'a str,
    pub(super) sample: &'a DecodedSample,
    pub(super) counts: RecordCounts,
}

/// Proposes settings with `input.unnest` if the measurements are in arrays of samples, and otherwise without.
pub(super) fn propose(context: Context<'_>, decoded: &Decoding, view: &View<'_>) -> Proposal {
    let unnested = Shape::of(view).map(|shape| {
        let documents = shape.unnested(&decoded.documents, view.records.as_ref().map(|it| it.pointer.as_str()));
        with_shape(context, decoded, &View::of(view.sample, &documents, view.records.clone()), Some(&shape))
    });
    unnested.filter(|proposal| proposal.has_values).unwrap_or_else(|| with_shape(context, decoded, view, None))
}

fn with_shape(context: Context<'_>, decoded: &Decoding, view: &View<'_>, shape: Option<&Shape>) -> Proposal {
    let times = shape.and_then(|shape| shape.times.as_deref()).unwrap_or("");
    let mut device = device::of_json(view);
    let time = shape.and_then(|shape| shape.time.clone());
    let time = time.unwrap_or_else(|| time::of_json(view, times, &|body| device.identity(body)));
    let values = values::of(view, &device, &time);
    let metric = if values.are_nameless() && values.values.len() == 1 { path::split(&mut device) } else { None };
    let mut device = if metric.is_some() { device } else { disambiguate_device(view, device, &time, &values) };
    let key_pointer = context.sample.key_pointer.clone().filter(|_| device.from == "key" && device.is_found);
    let uses_key = key_pointer.is_some();
    device.pointers.extend(key_pointer);
    if uses_key && context.sample.merges_keys {
        device.comment += "; UNSURE: different keys share this field; list all that name the device in `pointers`";
    }
    let has_own_identity = values.name_pointer.is_some()
        || values.element_name.is_some()
        || (device.is_found && device.from == "body")
        || ["body", "member"].contains(&time.from.as_str());
    let period = match shape {
        Some(shape) => shape.period.clone(),
        None => view.document.as_ref().filter(|_| !has_own_identity).and_then(Period::of),
    };
    let (RecordCounts { records, json, many }, format) = (context.counts, context.sample.input.format);
    let comment = if format == Format::Json {
        format!("{json} of {records} values are JSON")
    } else {
        format!("{json} values decode")
    };
    let mut writer = context.sample.writer(context.topic, format, &comment);
    let documents = decoded.documents.len();
    if many > 0 && format == Format::Json {
        writer.set("documents", "\"many\"", &format!("{many} of {records} values hold several documents"));
    }
    if let Some(found) = &decoded.decode {
        let what = if decoded.is_base64 { "a string that holds JSON in base64" } else { "a string that holds JSON" };
        writer.set(
            "decode",
            &quoted(&found.pointer),
            &format!("{what} in {} of {documents} documents", found.documents),
        );
        if decoded.is_base64 {
            writer.set("decode_base64", "true", "");
        }
    }
    if let Some(found) = &view.records {
        let is_merged = !has_own_identity || merges_elements(view, &device, &time, &values);
        let doubt = if is_merged { "UNSURE: its elements are merged into the same series; " } else { "" };
        let comment = format!("{doubt}an array of objects in {} of {documents} documents", found.documents);
        writer.set("records", &quoted(&found.pointer), &comment);
        let single = view.single_objects.iter().filter(|object| values.are_in(object)).count();
        if single > 0 {
            writer.set("records_object", "true", &format!("a single object in {single} documents"));
        }
    }
    if let Some(shape) = shape {
        writer.set("unnest", &toml::Value::from(shape.pointers.clone()).to_string(), shape.comment);
    }
    context.sample.write_tables(&mut writer, uses_key);
    writer.device(&device);
    writer.time(&time, Format::Json);
    write_absent_times(&mut writer, view, &time, &values);
    if let Some(period) = &period {
        period.write(&mut writer);
    }
    write_values(&mut writer, view, &values);
    if let Some(metric) = metric {
        metric.write(&mut writer, &device);
    }
    if values.are_nameless() && values.element_name.is_none() {
        write_possible_name(&mut writer, view, &device);
    }
    write_booleans(&mut writer, view, &values);
    let mapped: BTreeSet<_> = values.values.iter().map(|value| value.pointer).collect();
    texts::write_suggestions(&mut writer, view, |it| mapped.contains(it) || device.is_at(it) || time.is_at(it));
    write_own_times(&mut writer, view, &time, &values);
    write_labels(&mut writer, view, &device);
    write_quality(&mut writer, view);
    write_exclusions(&mut writer, &values);
    Proposal {
        text: writer.0,
        has_values: values.values.iter().any(|value| shape.is_none_or(|shape| shape.contains(value.pointer))),
        has_own_identity: has_own_identity || period.is_some(),
    }
}

/// Whether two elements of one array have the same device, time and metric.
fn merges_elements(view: &View<'_>, device: &Device, time: &Time, values: &Values<'_>) -> bool {
    let pointers = device
        .pointers
        .iter()
        .chain(&time.pointer)
        .map(String::as_str)
        .chain(values.name_pointer.map(|it| it.0))
        .chain(values.element_name);
    let mut seen = BTreeSet::new();
    view.bodies.iter().any(|body| {
        let identity: Vec<_> = pointers.clone().map(|it| body.value.pointer(it).map(ToString::to_string)).collect();
        let mut present = values.values.iter().filter(|value| body.value.pointer(value.pointer).is_some());
        present.any(|value| !seen.insert((body.record_index, identity.clone(), value.pointer)))
    })
}

/// Suggests a string field as the metric name if it alternates within each device, and the value has a generic name.
fn write_possible_name(writer: &mut TomlWriter, view: &View<'_>, device: &Device) {
    let devices: Vec<_> = view.bodies.iter().map(|body| device.identity(body)).collect();
    let takes_turns = |(pointer, field): &(&str, &Field)| {
        let mut last = BTreeMap::new();
        let texts = devices.iter().zip(view.bodies.iter().map(|body| body.value.pointer(pointer)));
        let changes = texts.filter(|(device, text)| last.insert(*device, *text).is_some_and(|last| last != *text));
        let is_text = field.numbers.is_empty() && !pointer.is_empty() && !time::is_other_time(pointer, field);
        is_text && (2..=field.present / 3).contains(&field.texts.len()) && changes.count() * 2 > view.bodies.len()
    };
    if let Some((pointer, _)) = view.body.in_order().into_iter().find(takes_turns) {
        writer.note(&format!("UNSURE: if this string names the metric, add name_pointer = {}", quoted(pointer)));
    }
}

fn write_labels(writer: &mut TomlWriter, view: &View<'_>, device: &Device) {
    for (part, fields) in view.document.iter().map(|it| (Part::Document, it)).chain([(Part::Body, &view.body)]) {
        let objects = view.bodies.iter().filter_map(|body| Some((device.identity(body), body.at(part, "")?)));
        labels::write(writer, part, fields, device, &Vec::from_iter(objects));
    }
}

/// Points out a time whose name begins like that of a value, such as `gas_timestamp` beside `gas_m3`.
fn write_own_times(writer: &mut TomlWriter, view: &View<'_>, time: &Time, values: &Values<'_>) {
    let stem = |pointer: &str| pointer.rsplit_once(['_', '/']).map_or("", |(stem, _)| stem).to_owned();
    let is_other = |(pointer, field): &(&str, &Field)| {
        let is_text =
            !field.is_numeric() && !field.texts.is_empty() && field.texts.keys().all(|text| time::is_time(text));
        !time.is_at(pointer) && (is_text || time::is_other_time(pointer, field))
    };
    let by_stem: BTreeMap<_, _> = values.values.iter().rev().map(|value| (stem(value.pointer), value)).collect();
    for (pointer, _) in view.body.in_order().into_iter().filter(is_other) {
        let own = stem(pointer);
        let is_shared = own.is_empty() || time.pointer.as_deref().is_some_and(|time| stem(time) == own);
        if let Some(value) = by_stem.get(&own).filter(|_| !is_shared) {
            writer.note("");
            writer.note(&format!(
                "UNSURE: if {} has its own time, add time_pointer = {} to it",
                value.metric,
                quoted(pointer)
            ));
        }
    }
}

/// Extends the device name if readings of different series would otherwise be merged.
fn disambiguate_device(view: &View<'_>, device: Device, time: &Time, values: &Values<'_>) -> Device {
    let device = if values.are_nameless() { device.without_shared_segment() } else { device };
    let (part, fields) = match (device.from.as_str(), &view.document) {
        ("document", Some(fields)) => (Part::Document, fields),
        ("body", _) => (Part::Body, &view.body),
        _ => return device,
    };
    if let (Part::Document, true, [pointer]) = (part, values.are_nameless(), device.pointers.as_slice())
        && let Some(name) = values::name_beside(fields, pointer)
    {
        let comment = format!("{}; {name:?} names the metric, and is outside the array", device.comment);
        return device.with_pointer(name, comment);
    }
    // Keep the device name: a field with the metric name already separates the series.
    if values.name_pointer.is_some() || values.element_name.is_some() {
        return device;
    }
    let time_part = if time.from == "document" { Part::Document } else { Part::Body };
    let same = |body: &Body<'_>| match &time.pointer {
        Some(pointer) => body.at(time_part, pointer).map_or(String::new(), ToString::to_string),
        None => body.record.timestamp_ms.to_string(),
    };
    let bodies = view.bodies.iter().map(|body| ComparedBody {
        holder: if part == Part::Document { body.document } else { body.value },
        body: body.value,
        group: same(body),
    });
    let pointers: Vec<_> = values.values.iter().map(|value| value.pointer).collect();
    match discriminator::find(&bodies.collect::<Vec<_>>(), fields, &device, &pointers) {
        Some(discriminator) => discriminator.add_to(device),
        None => device,
    }
}

fn write_absent_times(writer: &mut TomlWriter, view: &View<'_>, time: &Time, values: &Values<'_>) {
    let Some(pointer) = &time.pointer else { return };
    let part = if time.from == "document" { Part::Document } else { Part::Body };
    let is_absent = |body: &&Body<'_>| body.at(part, pointer).is_none_or(serde_json::Value::is_null);
    let absent = view.bodies.iter().filter(is_absent).filter(|body| values.are_in(body.value)).count();
    if absent > 0 {
        writer.set("on_absent", "\"record_time\"", &format!("{absent} readings have no time of their own"));
    }
}

fn write_values(writer: &mut TomlWriter, view: &View<'_>, values: &Values<'_>) {
    if let Some(object) = &values.members_of {
        writer.table("[[input.value]]");
        writer.set("pointer", &quoted(object), "the object with the measurements");
        writer.set("members", "true", "all numeric fields, because they vary between readings");
        let names: Vec<_> = values.values.iter().take(MEMBERS_LISTED_MAX).map(|value| value.metric.as_str()).collect();
        writer.note(&format!("The sample has {}, such as {}", values.values.len(), names.join(", ")));
    } else {
        let is_wide = values.values.len() > VALUES_LISTED_MAX && values.element_name.is_none();
        let objects = if is_wide { write_wide_objects(writer, view, values) } else { BTreeSet::new() };
        let mut others = values.values.iter().filter(|value| !objects.contains(parent(value.pointer)));
        others.by_ref().take(VALUES_LISTED_MAX).for_each(|value| write_value(writer, view, value, values));
        if let Some(Value { pointer, .. }) = others.next() {
            writer.note(&format!(
                "UNSURE: {} more values are left out, such as {pointer}; see input.each",
                1 + others.count()
            ));
        }
    }
}

/// Reads the objects that have many values with `members`, and returns their pointers.
fn write_wide_objects<'v>(writer: &mut TomlWriter, view: &'v View<'_>, values: &Values<'_>) -> BTreeSet<&'v str> {
    let mapped: BTreeSet<_> = values.values.iter().map(|value| value.pointer).collect();
    // The number of values in each object, and the names of its other numbers.
    let mut objects = BTreeMap::<_, (usize, Vec<String>)>::new();
    for (pointer, _) in view.body.by_pointer.iter().filter(|(_, field)| !field.numbers.is_empty()) {
        let (count, others) = objects.entry(parent(pointer)).or_default();
        if mapped.contains(pointer.as_str()) { *count += 1 } else { others.push(last_token(pointer)) }
    }
    objects.retain(|_, (count, others)| *count > MEMBERS_LISTED_MAX && others.len() <= MEMBERS_LISTED_MAX);
    for (object, (count, others)) in &objects {
        writer.table("[[input.value]]");
        writer.set("pointer", &quoted(object), &format!("an object with {count} measurements"));
        writer.set("members", "true", "");
        if !object.is_empty() {
            let prefix = serde_json::Value::from(tokens(object).join(".") + ".");
            writer.set("name_expression", &quoted(&format!("{prefix} + field")), "");
        }
        if !others.is_empty() {
            let expression = format!("field in {} ? null : value", serde_json::json!(others));
            writer.set("expression", &quoted(&expression), "these are no measurements, and count as missing");
        }
    }
    objects.into_keys().collect()
}

/// Suggests booleans, or a placeholder if the sample has no value at all.
fn write_booleans(writer: &mut TomlWriter, view: &View<'_>, values: &Values<'_>) {
    let is_flag_only = values.values.is_empty() && !values.booleans.is_empty();
    for Value { metric, pointer, field } in &values.booleans {
        let comment = format!("true or false in {} of {} bodies", field.booleans, view.body.bodies);
        if is_flag_only {
            writer.table("[[input.value]]");
            writer.set("name", &quoted(metric), &format!("UNSURE: there is no number; {comment}"));
            writer.set("pointer", &quoted(pointer), "");
            writer.set("booleans", "true", "true and false count as 1 and 0");
        } else {
            writer.suggest_value(&format!("{comment}; to count them as 1 and 0"), metric, pointer, "booleans = true");
        }
    }
    if values.values.is_empty() && !is_flag_only {
        writer.table("[[input.value]]");
        writer.set("name", "\"value\"", "UNSURE: no number in the sample looks like a measurement");
        writer.set("pointer", "\"/value\"", "set the pointer to the value");
    }
}

fn write_value(writer: &mut TomlWriter, view: &View<'_>, value: &Value<'_>, values: &Values<'_>) {
    let Value { metric, pointer, field } = value;
    let sentinels = field.sentinels();
    writer.table("[[input.value]]");
    let is_position = |body: &Body<'_>| body.value.pointer(parent(pointer)).is_some_and(serde_json::Value::is_array);
    match values.name_pointer {
        None if view.bodies.iter().any(is_position) => {
            writer.set(
                "name",
                &quoted(metric),
                "UNSURE: a metric for each position of the array; for samples, use input.unnest",
            );
        }
        None if time::is_time(&last_token(pointer)) => {
            writer.set("name", &quoted(metric), "UNSURE: this name is a time; see input.unnest and from = \"member\"");
        }
        None => writer.set("name", &quoted(metric), "the metric in the outputs"),
        Some((name_pointer, names)) => {
            writer.set("name", &quoted(metric), "the metric of readings without a name");
            let examples: Vec<_> = names.texts.keys().take(3).map(|name| format!("{name:?}")).collect();
            let comment = format!("{} metrics, such as {}", names.texts.len(), examples.join(", "));
            writer.set("name_pointer", &quoted(name_pointer), &comment);
        }
    }
    if let Some(name) = values.element_name {
        let steps: String =
            tokens(name).into_iter().map(|step| format!("[{}]", serde_json::Value::from(step))).collect();
        let expression = format!("{} + string(body{steps})", serde_json::Value::from(format!("{metric}.")));
        writer.set("name_expression", &quoted(&expression), &format!("UNSURE: {name:?} tells the elements apart"));
    }
    let range = field.range(&sentinels).map_or(String::new(), |(min, max)| format!(", from {min} to {max}"));
    let in_texts = match field.numbers_in_texts {
        0 => String::new(),
        count => format!(" ({count} of them in strings)"),
    };
    let (numbers, bodies) = (field.numbers.len(), view.body.bodies);
    writer.set("pointer", &quoted(pointer), &format!("a number in {numbers} of {bodies} bodies{in_texts}{range}"));
    if let Some(expression) = texts::state_expression(field) {
        writer.set("expression", &expression, "UNSURE: states count as 1 and 0");
    }
    // Skip sentinel detection if several metrics share the field: an outlier for one may be normal for another.
    if values.name_pointer.is_none() {
        writer.missing(field, texts::states(field).as_flattened());
    }
}

fn write_quality(writer: &mut TomlWriter, view: &View<'_>) {
    let Some(quality) = quality::of(view) else { return };
    let good = toml::Value::from(quality.good).to_string();
    writer.note("");
    if quality.bad > 0 {
        writer.note(&format!(
            "UNSURE: {} of {} bodies have another quality. If that means a faulty reading, leave those out:",
            quality.bad, view.body.bodies
        ));
    } else {
        writer.note("All readings in the sample have good quality. To skip bad readings:");
    }
    writer.note("[[input.keep]]");
    writer.note(&format!("pointer = {}", quoted(&quality.pointer)));
    writer.note(&format!("equals = {good}"));
}

fn write_exclusions(writer: &mut TomlWriter, values: &Values<'_>) {
    if !values.excluded.is_empty() {
        writer.note("");
        writer.note("Numbers that are left out:");
    }
    for (why, pointers) in &values.excluded {
        let mut listed = pointers.iter().take(EXCLUSIONS_LISTED_MAX).copied().collect::<Vec<_>>().join(" ");
        if pointers.len() > EXCLUSIONS_LISTED_MAX {
            listed += &format!(" and {} more", pointers.len() - EXCLUSIONS_LISTED_MAX);
        }
        writer.note(&format!("  {}: {listed}", why.description()));
    }
}
