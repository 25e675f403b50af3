//! Validates and compiles the `[input]` settings that all formats share.

use crate::checks::Errors;
use crate::format::{Format, Layout};
use crate::period::PeriodRules;
use crate::pointer::Pointer;
use crate::rules::{
    DedupBy, DedupRules, DeviceRules, FilterRules, InputRules, NameRules, NumberRules, Segment, Selector, Source,
    TimeRules, TimeSource, ValueRules,
};
use crate::section::InputSection;
use crate::tables::{DedupSection, Encoding, FilterSection, LimitsSection, TimeFallback, ValueSection};
use crate::timestamp;

const WITH_POINTERS: &str = "from = \"body\" and \"document\", or for \"key\" with a format in [input.key]";

pub(crate) fn compile(input: &InputSection, errors: &mut Errors) -> Option<InputRules> {
    if input.topic.is_empty() {
        errors.add("input.topic", "is required: the name of the input topic");
    }
    let dedup = compile_dedup(&input.dedup, errors);
    let values = compile_values(input, errors);
    let device = compile_device(input, errors);
    let time = compile_time(input, errors);
    let filters = compile_filters(input, errors);
    let labels = compile_labels(input, errors);
    let Limits { future_max_ms, past_max_ms, time_min_ms } = compile_limits(&input.limits, errors)?;
    Some(InputRules {
        values: values?,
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
        series_max: input.limits.max_series,
        entries_max: input.limits.max_entries,
        limits_repetition: true,
        readings_max: usize::try_from(input.limits.max_readings_per_record).ok()?,
    })
}

fn unsupported(key: &str, is_set: bool, format: Format, errors: &mut Errors) {
    if is_set {
        errors.add(key, format!("is not supported with format = \"{format}\"; remove it"));
    }
}

fn compile_device(input: &InputSection, errors: &mut Errors) -> Option<DeviceRules> {
    let section = &input.device;
    let default = input.format.profile().device_pointer;
    let (first, rest) = section.pointers.split_first().map_or((None, &[][..]), |(first, rest)| (Some(first), rest));
    errors.out_of_place(
        "input.device.pointer",
        section.pointer.is_some() && first.is_some(),
        "a device without pointers",
    );
    let of = |pointer| SourceKeys { prefix: "input.device.", from: &section.from, pointer, default };
    let source = of(section.pointer.as_ref().or(first).map(String::as_str)).source(input, errors)?;
    let more: Option<Vec<_>> = rest.iter().map(|pointer| of(Some(pointer)).source(input, errors)).collect();
    let is_outside = matches!(source, Source::Key | Source::Header(_));
    errors.out_of_place(
        "input.device.encoding",
        section.encoding != Encoding::Text && !is_outside,
        "from = \"key\" and \"header:NAME\"",
    );
    let segment = compile_segment("input.device.separator", section.segment, section.separator, errors);
    Some(DeviceRules { source, more: more?, encoding: section.encoding, segment })
}

fn compile_segment(key: &str, index: Option<u32>, separator: Option<char>, errors: &mut Errors) -> Option<Segment> {
    errors.out_of_place(key, separator.is_some() && index.is_none(), "use with a segment");
    Some(Segment { index: index? as usize, separator: separator.unwrap_or('/') })
}

fn compile_filters(input: &InputSection, errors: &mut Errors) -> Option<Vec<FilterRules>> {
    let kept = input.keep.iter().enumerate().map(|(index, section)| ("keep", index, section));
    let dropped = input.drop.iter().enumerate().map(|(index, section)| ("drop", index, section));
    let mut compile = |(name, index, section): (&str, usize, &FilterSection)| {
        let table = format!("input.{name}[{index}]");
        if section.equals.is_empty() {
            errors.add(&format!("{table}.equals"), "is required: the values to match, such as [\"good\"]");
        }
        let source =
            source_without_default(&format!("{table}."), &section.from, section.pointer.as_deref(), input, errors);
        Some(FilterRules { source: source?, equals: section.equals.clone(), keeps: name == "keep" })
    };
    let filters: Vec<_> = kept.chain(dropped).map(&mut compile).collect();
    filters.into_iter().collect()
}

fn compile_labels(input: &InputSection, errors: &mut Errors) -> Option<Vec<Source>> {
    let mut labels = Vec::new();
    for (index, section) in input.label.iter().enumerate() {
        let table = format!("input.label[{index}]");
        labels.push(source_without_default(
            &format!("{table}."),
            &section.from,
            section.pointer.as_deref(),
            input,
            errors,
        ));
    }
    labels.into_iter().collect()
}

/// Compiles the `from` and `pointer` keys of a filter, label or metric name. No format has a default pointer for these.
fn source_without_default(
    prefix: &str,
    from: &str,
    pointer: Option<&str>,
    input: &InputSection,
    errors: &mut Errors,
) -> Option<Source> {
    if pointer.is_none() && (from == "body" || from == "document") {
        errors.add(&format!("{prefix}pointer"), "is required: a pointer to the field, such as \"/quality\"");
        return None;
    }
    if input.format.profile().layout == Layout::BuiltIn && from == "body" {
        return errors.pointer(&format!("{prefix}pointer"), pointer?).map(Source::Body);
    }
    SourceKeys { prefix, from, pointer, default: "" }.source(input, errors)
}

fn compile_time(input: &InputSection, errors: &mut Errors) -> Option<TimeRules> {
    let (section, profile) = (&input.time, input.format.profile());
    let default = profile.time_pointer;
    let location =
        SourceKeys { prefix: "input.time.", from: &section.from, pointer: section.pointer.as_deref(), default };
    let source = match (profile.layout, section.from.as_str()) {
        (_, "record") => {
            errors.out_of_place("input.time.pointer", section.pointer.is_some(), WITH_POINTERS);
            Some(TimeSource::Record)
        }
        (Layout::BuiltIn, from) if from != "body" => {
            errors.add("input.time.from", format!("{from:?} is invalid; {} supports body and record", input.format));
            None
        }
        _ => location.source(input, errors).map(TimeSource::From),
    };
    if profile.layout == Layout::BuiltIn {
        unsupported("input.time.unit", section.unit.is_some(), input.format, errors);
        unsupported("input.time.zone", section.zone.is_some(), input.format, errors);
    }
    let zone = match &section.zone {
        None => None,
        Some(name) => Some(errors.zone("input.time.zone", name)?),
    };
    let source = source?;
    let is_default = matches!(&source, TimeSource::From(Source::Body(pointer)) if pointer.text() == default);
    Some(TimeRules {
        record_time_if_absent: (profile.has_optional_time && is_default)
            || section.on_absent == TimeFallback::RecordTime,
        source,
        period: PeriodRules::compile(section, input.records.is_some() || !input.unnest.is_empty(), errors),
        unit: section.unit.unwrap_or(profile.time_unit),
        zone_name: zone.as_ref().and_then(|zone| zone.iana_name().map(str::to_owned)),
        zone,
        always_earlier: false,
        record_time_if_implausible: section.on_implausible == TimeFallback::RecordTime,
    })
}

/// The `from` and `pointer` keys of a table such as `[input.device]`.
struct SourceKeys<'a> {
    /// What precedes `from` and `pointer` in their full keys.
    prefix: &'a str,
    from: &'a str,
    pointer: Option<&'a str>,
    /// The default for `pointer`.
    default: &'a str,
}

impl SourceKeys<'_> {
    fn source(&self, input: &InputSection, errors: &mut Errors) -> Option<Source> {
        let (format, pointer_key) = (input.format, format!("{}pointer", self.prefix));
        let has_pointer = self.pointer.is_some();
        let location = match (format.profile().layout, self.from) {
            (Layout::BuiltIn, "body") => {
                unsupported(&pointer_key, has_pointer, format, errors);
                return Some(Source::Pack);
            }
            (_, "body") => Source::Body as fn(Pointer) -> Source,
            (Layout::Nested, "document") => Source::Document,
            (_, "key") if input.key.is_some() => {
                return errors.pointer(&pointer_key, self.pointer.unwrap_or("")).map(Source::KeyField);
            }
            _ => {
                errors.out_of_place(&pointer_key, has_pointer, WITH_POINTERS);
                return self.without_pointer(input, errors);
            }
        };
        errors.pointer(&pointer_key, self.pointer.unwrap_or(self.default)).map(location)
    }

    fn without_pointer(&self, input: &InputSection, errors: &mut Errors) -> Option<Source> {
        match self.from.strip_prefix("header:") {
            Some(name) if !name.is_empty() => Some(Source::Header(name.to_owned())),
            None if self.from == "key" => Some(Source::Key),
            None if self.from == "member" => {
                errors.out_of_place(&format!("{}from", self.prefix), input.unnest.is_empty(), "use with input.unnest");
                Some(Source::MemberName)
            }
            _ => {
                let document = if input.format.profile().layout == Layout::Nested { " document," } else { "" };
                let record = if self.prefix == "input.time." { ", record" } else { "" };
                let message =
                    format!("{:?} is invalid; use one of body,{document} key, header:NAME{record}", self.from);
                errors.add(&format!("{}from", self.prefix), message);
                None
            }
        }
    }
}

fn compile_values(input: &InputSection, errors: &mut Errors) -> Option<Vec<ValueRules>> {
    let sections = input.values();
    let mut values = Vec::with_capacity(sections.len());
    for (index, section) in sections.iter().enumerate() {
        let name = section.name.as_str();
        if section.members {
            errors.out_of_place(&value_key(index, "name"), !name.is_empty(), "values without members");
        } else if name.is_empty() {
            errors.add(&value_key(index, "name"), "is required: the name of the metric");
        } else if sections.iter().take(index).any(|other| other.name == name) {
            errors.add(&value_key(index, "name"), format!("{name:?} is used twice; names must be unique"));
        }
        for (key, number) in [("scale", section.scale), ("offset", section.offset)] {
            if number.is_some_and(|number| !number.is_finite()) {
                errors.add(&value_key(index, key), "must be a finite number");
            }
        }
        if let Some(selector) = compile_selector(index, section, input, errors) {
            values.push(ValueRules { name: name.to_owned(), selector, numbers: number_rules(input, section) });
        }
    }
    if values.len() == sections.len() { Some(values) } else { None }
}

fn compile_selector(
    index: usize,
    section: &ValueSection,
    input: &InputSection,
    errors: &mut Errors,
) -> Option<Selector> {
    let (key, format) = (|name| value_key(index, name), input.format);
    let layout = format.profile().layout;
    let has_name = section.name_pointer.is_some() || section.name_from.is_some();
    let name_key = key(if section.name_from.is_some() { "name_from" } else { "name_pointer" });
    errors.out_of_place(
        &key("name_segment"),
        section.name_segment.is_some() && !has_name,
        "use with name_from or name_pointer",
    );
    let segment = compile_segment(&key("name_separator"), section.name_segment, section.name_separator, errors);
    if layout == Layout::Nested {
        errors.out_of_place(&name_key, has_name && section.members, "values without members");
    } else {
        unsupported(&key("members"), section.members, format, errors);
        unsupported(&name_key, has_name, format, errors);
    }
    if layout == Layout::BuiltIn {
        unsupported(&key("pointer"), section.pointer.is_some(), format, errors);
        if section.metric.as_deref() == Some("") {
            errors.add(&key("metric"), "is empty; write \"value\" to select values without a name");
        }
        return Some(Selector::Metric(section.metric.as_ref().unwrap_or(&section.name).clone()));
    }
    let name = (has_name && layout == Layout::Nested && !section.members).then(|| {
        let from = section.name_from.as_deref().unwrap_or("body");
        source_without_default(&key("name_"), from, section.name_pointer.as_deref(), input, errors)
    });
    unsupported(&key("metric"), section.metric.is_some(), format, errors);
    if section.pointer.is_none() {
        errors
            .add(&key("pointer"), "is required: a pointer to the value, such as \"/value\"; influx: \"/fields/NAME\"");
    }
    let value = errors.pointer(&key("pointer"), section.pointer.as_deref()?)?;
    Some(match name {
        Some(source) => Selector::NamedField { value, name: NameRules { source: source?, segment } },
        None if section.members => Selector::Members(value),
        None => Selector::Field(value),
    })
}

fn value_key(index: usize, name: &str) -> String {
    format!("input.value[{index}].{name}")
}

/// The number conversion settings of one `[[input.value]]`. Unset ones are inherited from `[input]`.
fn number_rules(input: &InputSection, section: &ValueSection) -> NumberRules {
    NumberRules {
        missing: section.missing.as_ref().unwrap_or(&input.missing).clone(),
        missing_text: section.missing_text.as_ref().unwrap_or(&input.missing_text).clone(),
        booleans: section.booleans.unwrap_or(input.booleans),
        numeric_strings: section.numeric_strings.unwrap_or(input.numeric_strings),
        decimal_scale: section.decimal_scale,
        linear: Some((section.scale.unwrap_or(1.0), section.offset.unwrap_or(0.0))).filter(|it| *it != (1.0, 0.0)),
        since_ms: i64::MIN,
    }
}

/// Compiles `[input.dedup]`. Returns `None` if it is invalid, and `Some(None)` if deduplication is off.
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
            let message = format!("{:?} is invalid; use one of none, id:/POINTER, header:NAME, reading", section.by);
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
        ("input.limits.max_series", limits.max_series.unwrap_or(u32::MAX)),
        ("input.limits.max_entries", limits.max_entries.unwrap_or(u32::MAX)),
    ] {
        if limit == 0 {
            errors.add(key, "must be above 0");
        }
    }
    if !(1..=1 << 28).contains(&limits.max_decompressed_bytes) {
        errors.add("input.limits.max_decompressed_bytes", "must be from 1 to 268435456 (256 MiB)");
    }
    let future_max_ms = match limits.max_future.as_str() {
        "off" => Some(None),
        text => errors.duration_ms("input.limits.max_future", text).map(Some),
    };
    let past_max_ms = match limits.max_past.as_str() {
        "off" => Some(None),
        text => errors.length_ms("input.limits.max_past", text).map(Some),
    };
    let time_min_ms = timestamp::from_iso(&limits.min_time, None);
    if time_min_ms.is_err() {
        let message = format!("{:?} is not a time with an offset, such as \"2000-01-01T00:00:00Z\"", limits.min_time);
        errors.add("input.limits.min_time", message);
    }
    Some(Limits { future_max_ms: future_max_ms?, past_max_ms: past_max_ms?, time_min_ms: time_min_ms.ok()? })
}

#[cfg(test)]
mod tests {
    use super::{DedupBy, DedupRules, Errors, Pointer, compile};
    use crate::{DedupSection, InputRules, InputSection};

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
