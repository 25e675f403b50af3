//! Validates `[input]` and compiles it to rules.

use super::Errors;
use crate::formats::instant;
use crate::settings::{
    DecodeRules, DedupBy, DedupRules, DedupSection, DeviceRules, Documents, Encoding, FilterRules, FilterSection,
    Format, FormatRules, InputRules, InputSection, LimitsSection, Naming, NumberRules, Pointer, RecordsRules,
    SenmlSection, Source, Split, TimeFallback, TimeRules, TimeSource, TimeUnit, ValueRules, ValueSection,
};

const JSON: &str = "format = \"json\"";
const SENML: &str = "format = \"senml\"";
const WITH_POINTERS: &str = "from = \"body\" and \"document\"";
const WITHOUT_SENML: &str = "the formats json and influx";
/// Where an influx line has its timestamp; lines may be without.
const INFLUX_TIMESTAMP: &str = "/timestamp";

pub(super) fn compile(input: &InputSection, errors: &mut Errors) -> Option<InputRules> {
    if input.topic.is_empty() {
        errors.add("input.topic", "is required: the name of the input topic");
    }
    let dedup = compile_dedup(&input.dedup, errors);
    let format = compile_format(input, errors);
    let device = compile_device(input, errors);
    let time = compile_time(input, errors);
    let filters = compile_filters(input, errors);
    let labels = compile_labels(input, errors);
    let Limits { future_max_ms, past_max_ms, time_min_ms } = compile_limits(&input.limits, errors)?;
    Some(InputRules {
        format: format?,
        device: device?,
        time: time?,
        other_values: number_rules(input, &ValueSection::default()),
        dedup: dedup?,
        filters: filters?,
        labels: labels?,
        future_max_ms,
        past_max_ms,
        time_min_ms,
        name_bytes_max: usize::try_from(input.limits.max_device_id).ok()?,
        readings_max: usize::try_from(input.limits.max_readings_per_record).ok()?,
    })
}

fn compile_format(input: &InputSection, errors: &mut Errors) -> Option<FormatRules> {
    errors.out_of_place("input.senml", input.senml.is_some() && input.format != Format::Senml, SENML);
    if input.format != Format::Json {
        errors.out_of_place("input.records", input.records.is_some(), JSON);
        errors.out_of_place("input.decode", input.decode.is_some(), JSON);
        errors.out_of_place("input.documents", input.documents == Documents::Many, JSON);
    }
    errors.out_of_place("input.decode_base64", input.decode_base64 && input.decode.is_none(), "a text at decode");
    errors.out_of_place("input.records_object", input.records_object && input.records.is_none(), "an array at records");
    match input.format {
        Format::Json => {
            let records = errors.optional_pointer("input.records", input.records.as_deref());
            let decode = errors.optional_pointer("input.decode", input.decode.as_deref());
            let values = compile_values(input, &input.values(), errors, pointer_of);
            let (is_base64, takes_object) = (input.decode_base64, input.records_object);
            Some(FormatRules::Json {
                is_many: input.documents == Documents::Many,
                decode: decode?.map(|pointer| DecodeRules { pointer, is_base64 }),
                records: records?.map(|pointer| RecordsRules { pointer, takes_object }),
                values: values?,
            })
        }
        Format::Senml => {
            let split = compile_split(input.senml.as_ref(), errors);
            let values = compile_values(input, &input.value, errors, metric_of);
            Some(FormatRules::Senml { split: split?, values: values? })
        }
        Format::Influx => {
            Some(FormatRules::Influx { values: compile_values(input, &input.value, errors, pointer_of)? })
        }
    }
}

fn compile_split(section: Option<&SenmlSection>, errors: &mut Errors) -> Option<Split> {
    match section.map_or("base", |section| section.split.as_str()) {
        "base" => Some(Split::Base),
        "" => {
            errors
                .add("input.senml.split", "is empty: write \"base\", or the text that stands before the metric's name");
            None
        }
        text => Some(Split::Last(text.to_owned())),
    }
}

fn compile_device(input: &InputSection, errors: &mut Errors) -> Option<DeviceRules> {
    let section = &input.device;
    let default = if input.format == Format::Influx { "/tags/device_id" } else { "/device_id" };
    let (first, rest) = section.pointers.split_first().map_or((None, &[][..]), |(first, rest)| (Some(first), rest));
    errors.out_of_place(
        "input.device.pointer",
        section.pointer.is_some() && first.is_some(),
        "a device without pointers",
    );
    let of = |pointer| SourceKeys { table: "input.device", from: &section.from, pointer, default };
    let source = of(section.pointer.as_ref().or(first).map(String::as_str)).source(input.format, errors)?;
    let more: Option<Vec<_>> = rest.iter().map(|pointer| of(Some(pointer)).source(input.format, errors)).collect();
    let is_outside = matches!(source, Source::Key | Source::Header(_));
    errors.out_of_place(
        "input.device.encoding",
        section.encoding != Encoding::Text && !is_outside,
        "from = \"key\" and \"header:NAME\"",
    );
    let segment = section.segment.and_then(|segment| usize::try_from(segment).ok());
    Some(DeviceRules { source, more: more?, encoding: section.encoding, segment })
}

fn compile_filters(input: &InputSection, errors: &mut Errors) -> Option<Vec<FilterRules>> {
    let kept = input.keep.iter().enumerate().map(|(index, section)| ("keep", index, section));
    let dropped = input.drop.iter().enumerate().map(|(index, section)| ("drop", index, section));
    let mut compile = |(name, index, section): (&str, usize, &FilterSection)| {
        let table = format!("input.{name}[{index}]");
        if section.equals.is_empty() {
            errors.add(&format!("{table}.equals"), "is required: what may stand there, such as [\"good\"]");
        }
        let source = filter_or_label_source(&table, &section.from, section.pointer.as_deref(), input.format, errors);
        Some(FilterRules { source: source?, equals: section.equals.clone(), keeps: name == "keep" })
    };
    let filters: Vec<_> = kept.chain(dropped).map(&mut compile).collect();
    filters.into_iter().collect()
}

fn compile_labels(input: &InputSection, errors: &mut Errors) -> Option<Vec<Source>> {
    let mut labels = Vec::new();
    for (index, section) in input.label.iter().enumerate() {
        let table = format!("input.label[{index}]");
        labels.push(filter_or_label_source(&table, &section.from, section.pointer.as_deref(), input.format, errors));
    }
    labels.into_iter().collect()
}

/// Compiles the source of a filter or label. These need an explicit pointer, in every format.
fn filter_or_label_source(
    table: &str,
    from: &str,
    pointer: Option<&str>,
    format: Format,
    errors: &mut Errors,
) -> Option<Source> {
    if pointer.is_none() && (from == "body" || from == "document") {
        errors.add(&format!("{table}.pointer"), "is required: where to look, such as \"/quality\"");
        return None;
    }
    if format == Format::Senml && from == "body" {
        return errors.pointer(&format!("{table}.pointer"), pointer?).map(Source::Body);
    }
    SourceKeys { table, from, pointer, default: "" }.source(format, errors)
}

fn compile_time(input: &InputSection, errors: &mut Errors) -> Option<TimeRules> {
    let (section, is_influx) = (&input.time, input.format == Format::Influx);
    let default = if is_influx { INFLUX_TIMESTAMP } else { "/ts" };
    let place = SourceKeys { table: "input.time", from: &section.from, pointer: section.pointer.as_deref(), default };
    let source = match (input.format, section.from.as_str()) {
        (_, "record") => {
            errors.out_of_place("input.time.pointer", section.pointer.is_some(), WITH_POINTERS);
            Some(TimeSource::Record)
        }
        (Format::Senml, from) if from != "body" => {
            errors.add("input.time.from", format!("{from:?} is none of body, record, which senml may have"));
            None
        }
        _ => place.source(input.format, errors).map(TimeSource::From),
    };
    if input.format == Format::Senml {
        errors.out_of_place("input.time.unit", section.unit.is_some(), WITHOUT_SENML);
        errors.out_of_place("input.time.zone", section.zone.is_some(), WITHOUT_SENML);
    }
    let zone = match &section.zone {
        None => None,
        Some(name) => Some(errors.zone("input.time.zone", name)?),
    };
    let source = source?;
    let is_line_time = matches!(&source, TimeSource::From(Source::Body(pointer)) if pointer.text() == INFLUX_TIMESTAMP);
    Some(TimeRules {
        record_time_if_absent: (is_influx && is_line_time) || section.on_absent == TimeFallback::RecordTime,
        source,
        unit: section.unit.unwrap_or(if is_influx { TimeUnit::Ns } else { TimeUnit::Auto }),
        zone_name: zone.as_ref().and_then(|zone| zone.iana_name().map(str::to_owned)),
        zone,
        record_time_if_implausible: section.on_implausible == TimeFallback::RecordTime,
    })
}

/// The `from` and `pointer` keys of one table.
struct SourceKeys<'a> {
    table: &'a str,
    from: &'a str,
    pointer: Option<&'a str>,
    /// The default for `pointer`.
    default: &'a str,
}

impl SourceKeys<'_> {
    fn source(&self, format: Format, errors: &mut Errors) -> Option<Source> {
        let pointer_key = format!("{}.pointer", self.table);
        let has_pointer = self.pointer.is_some();
        let place = match (format, self.from) {
            (Format::Senml, "body") => {
                errors.out_of_place(&pointer_key, has_pointer, WITHOUT_SENML);
                return Some(Source::Pack);
            }
            (_, "body") => Source::Body as fn(Pointer) -> Source,
            (Format::Json, "document") => Source::Document,
            _ => {
                errors.out_of_place(&pointer_key, has_pointer, WITH_POINTERS);
                return self.key_or_header(format, errors);
            }
        };
        errors.pointer(&pointer_key, self.pointer.unwrap_or(self.default)).map(place)
    }

    fn key_or_header(&self, format: Format, errors: &mut Errors) -> Option<Source> {
        match self.from.strip_prefix("header:") {
            Some(name) if !name.is_empty() => Some(Source::Header(name.to_owned())),
            None if self.from == "key" => Some(Source::Key),
            _ => {
                let document = if format == Format::Json { " document," } else { "" };
                let record = if self.table == "input.time" { ", record" } else { "" };
                let message = format!("{:?} is none of body,{document} key, header:NAME{record}", self.from);
                errors.add(&format!("{}.from", self.table), message);
                None
            }
        }
    }
}

fn compile_values<Place>(
    input: &InputSection,
    sections: &[ValueSection],
    errors: &mut Errors,
    place_of: impl Fn(usize, &ValueSection, &mut Errors) -> Option<Place>,
) -> Option<Vec<ValueRules<Place>>> {
    let mut values = Vec::with_capacity(sections.len());
    for (index, section) in sections.iter().enumerate() {
        let name = section.name.as_str();
        if section.members {
            errors.out_of_place(&value_key(index, "name"), !name.is_empty(), "values without members");
        } else if name.is_empty() {
            errors.add(&value_key(index, "name"), "is required: the name of the metric");
        } else if sections.iter().take(index).any(|other| other.name == name) {
            errors.add(&value_key(index, "name"), format!("{name:?} is there twice; names must be unique"));
        }
        for (key, number) in [("scale", section.scale), ("offset", section.offset)] {
            if number.is_some_and(|number| !number.is_finite()) {
                errors.add(&value_key(index, key), "must be a finite number");
            }
        }
        let naming = compile_naming(index, section, input.format, errors);
        if let (Some(place), Some(naming)) = (place_of(index, section, errors), naming) {
            values.push(ValueRules { name: name.to_owned(), naming, place, numbers: number_rules(input, section) });
        }
    }
    if values.len() == sections.len() { Some(values) } else { None }
}

fn compile_naming(index: usize, section: &ValueSection, format: Format, errors: &mut Errors) -> Option<Naming> {
    let is_json = format == Format::Json;
    errors.out_of_place(&value_key(index, "members"), section.members && !is_json, JSON);
    let key = value_key(index, "name_pointer");
    match &section.name_pointer {
        None if section.members => Some(Naming::Members),
        None => Some(Naming::Fixed),
        Some(_) if section.members || !is_json => {
            errors.out_of_place(&key, true, if is_json { "values without members" } else { JSON });
            None
        }
        Some(pointer) => errors.pointer(&key, pointer).map(Naming::At),
    }
}

fn value_key(index: usize, name: &str) -> String {
    format!("input.value[{index}].{name}")
}

fn pointer_of(index: usize, section: &ValueSection, errors: &mut Errors) -> Option<Pointer> {
    errors.out_of_place(&value_key(index, "metric"), section.metric.is_some(), SENML);
    let key = value_key(index, "pointer");
    match &section.pointer {
        Some(pointer) => errors.pointer(&key, pointer),
        None => {
            errors.add(&key, "is required: where the value stands, such as \"/value\"; influx: \"/fields/NAME\"");
            None
        }
    }
}

fn metric_of(index: usize, section: &ValueSection, errors: &mut Errors) -> Option<String> {
    errors.out_of_place(&value_key(index, "pointer"), section.pointer.is_some(), WITHOUT_SENML);
    let metric = section.metric.as_ref().unwrap_or(&section.name);
    if section.metric.as_deref() == Some("") {
        errors.add(&value_key(index, "metric"), "is empty: a value without a name is of the metric \"value\"");
        return None;
    }
    Some(metric.clone())
}

/// The number settings of a value. Unset ones are inherited from `[input]`.
fn number_rules(input: &InputSection, section: &ValueSection) -> NumberRules {
    NumberRules {
        missing: section.missing.as_ref().unwrap_or(&input.missing).clone(),
        missing_text: section.missing_text.as_ref().unwrap_or(&input.missing_text).clone(),
        booleans: section.booleans.unwrap_or(input.booleans),
        numeric_strings: section.numeric_strings.unwrap_or(input.numeric_strings),
        linear: Some((section.scale.unwrap_or(1.0), section.offset.unwrap_or(0.0))).filter(|it| *it != (1.0, 0.0)),
        since_ms: i64::MIN,
    }
}

/// `None` after an error, `Some(None)` if deduplication is off.
fn compile_dedup(section: &DedupSection, errors: &mut Errors) -> Option<Option<DedupRules>> {
    let keep_ms = errors.duration_ms("input.dedup.keep", &section.keep);
    if keep_ms == Some(0) {
        errors.add("input.dedup.keep", "must be above 0");
    }
    let (kind, source) = section.by.split_once(':').unwrap_or((&section.by, ""));
    let by = match (kind, source) {
        ("none", "") if section.by == "none" => return keep_ms.map(|_| None),
        ("reading", "") if section.by == "reading" => DedupBy::Reading,
        ("header", name) if !name.is_empty() => DedupBy::Header(name.to_owned()),
        ("id", pointer) if !pointer.is_empty() => DedupBy::Id(errors.pointer("input.dedup.by", pointer)?),
        _ => {
            let message = format!("{:?} is none of none, id:/POINTER, header:NAME, reading", section.by);
            errors.add("input.dedup.by", message);
            return None;
        }
    };
    Some(Some(DedupRules { by, keep_ms: keep_ms? }))
}

struct Limits {
    future_max_ms: Option<i64>,
    past_max_ms: Option<i64>,
    time_min_ms: i64,
}

fn compile_limits(limits: &LimitsSection, errors: &mut Errors) -> Option<Limits> {
    for (key, limit) in [
        ("input.limits.max_device_id", limits.max_device_id),
        ("input.limits.max_readings_per_record", limits.max_readings_per_record),
    ] {
        if limit == 0 {
            errors.add(key, "must be above 0");
        }
    }
    let future_max_ms = match limits.max_future.as_str() {
        "off" => Some(None),
        text => errors.duration_ms("input.limits.max_future", text).map(Some),
    };
    let past_max_ms = match limits.max_past.as_str() {
        "off" => Some(None),
        text => errors.length_ms("input.limits.max_past", text).map(Some),
    };
    let time_min_ms = instant::from_iso(&limits.min_time, None);
    if time_min_ms.is_err() {
        let message = format!("{:?} is no time with an offset, such as \"2000-01-01T00:00:00Z\"", limits.min_time);
        errors.add("input.limits.min_time", message);
    }
    Some(Limits { future_max_ms: future_max_ms?, past_max_ms: past_max_ms?, time_min_ms: time_min_ms.ok()? })
}

#[cfg(test)]
mod tests {
    use super::{DedupBy, DedupRules, Errors, Pointer, compile};
    use crate::settings::{DedupSection, InputRules, InputSection};

    fn input(by: &str, keep: &str) -> (Option<InputRules>, Vec<String>) {
        let dedup = DedupSection { by: by.to_owned(), keep: keep.to_owned() };
        let section = InputSection { topic: "t".to_owned(), dedup, ..InputSection::default() };
        let mut errors = Errors::default();
        let rules = compile(&section, &mut errors);
        (rules, errors.0.into_iter().map(|error| error.key).collect())
    }

    #[test]
    fn every_dedup_mode_is_parsed() {
        let dedup = |by| input(by, "2m").0.expect("rules").dedup;
        let rules = |by| Some(DedupRules { by, keep_ms: 120_000 });
        let pointer = |text| Pointer::parse(text).expect("a pointer");
        assert_eq!(dedup("none"), None);
        assert_eq!(dedup("reading"), rules(DedupBy::Reading));
        assert_eq!(dedup("id:/a:b/c"), rules(DedupBy::Id(pointer("/a:b/c"))));
        assert_eq!(dedup("header:id:7"), rules(DedupBy::Header("id:7".to_owned())));
    }

    #[test]
    fn invalid_dedup_settings_are_rejected() {
        for by in ["", "id", "id:", "id:x", "header", "header:", "reading:", "none:", "reading:x", "Reading"] {
            assert_eq!(input(by, "1h").1, ["input.dedup.by"], "{by}");
        }
        for (by, keep) in [("reading", "0s"), ("none", "0s"), ("id:/id", "off")] {
            assert_eq!(input(by, keep).1, ["input.dedup.keep"], "{by} {keep}");
        }
    }
}
