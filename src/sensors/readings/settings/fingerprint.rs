//! Adds the format-independent `[input]` settings to the settings hash, in canonical form. Settings at their defaults are
//! omitted.

use crate::canonical::{Canonical, signed};
use crate::settings::compiled::{
    DedupBy, DedupSettings, InputSettings, NumberSettings, Segment, Selector, Source, TimeSource,
};
use crate::settings::format::Profile;
use crate::settings::tables::{Encoding, Literal};

impl Canonical {
    pub(crate) fn input(&mut self, settings: &InputSettings, profile: &Profile) {
        self.source("input.device", &settings.device.source, profile.device_pointer);
        for source in &settings.device.more {
            self.source("input.device.more", source, "");
        }
        if settings.device.encoding != Encoding::Text {
            self.text("input.device.encoding", &format!("{:?}", settings.device.encoding));
        }
        self.segment("input.device.segment", settings.device.segment);
        if let Some(period) = &settings.time.period {
            self.text("input.time.period", &period.canonical());
        }
        match &settings.time.source {
            TimeSource::Record => self.text("input.time.record", ""),
            TimeSource::From(source) => self.source("input.time", source, profile.time_pointer),
        }
        if settings.time.unit != profile.time_unit {
            self.text("input.time.unit", &format!("{:?}", settings.time.unit));
        }
        if let Some(zone) = &settings.time.zone_name {
            self.text("input.time.zone", zone);
            self.text("zone rules", crate::zones::baseline_version());
        }
        if settings.time.record_time_if_implausible {
            self.text("input.time.on_implausible", "record_time");
        }
        if settings.time.record_time_if_absent && !profile.has_optional_time {
            self.text("input.time.on_absent", "record_time");
        }
        if let Some(format) = &settings.time.format {
            self.text("input.time.format", format.text());
        }
        self.number("input.time.local", settings.time.is_local.into(), 0);
        self.number("input.time.shift", settings.time.shift_ms, 0);
        self.number("input.skip_unmapped", settings.skips_unmapped.into(), 0);
        self.values(settings);
        for filter in &settings.filters {
            self.source(if filter.keeps { "input.keep" } else { "input.drop" }, &filter.source, "");
            for literal in &filter.equals {
                match literal {
                    Literal::Flag(flag) => self.number("flag", i64::from(*flag), -1),
                    Literal::Number(number) => self.bytes("number", &(number + 0.0).to_bits().to_be_bytes()),
                    Literal::Text(text) => self.text("text", text),
                }
            }
        }
        for label in &settings.labels {
            self.source("input.label", label, "");
        }
        self.number("input.limits.max_future", settings.future_max_ms.unwrap_or(-1), 300_000);
        self.number("input.limits.max_past", settings.past_max_ms.unwrap_or(-1), 315_360_000_000);
        self.number("input.limits.min_time", settings.time_min_ms, 946_684_800_000);
        self.number("input.limits.max_device_id", signed(settings.name_bytes_max), 256);
        self.number("input.limits.max_readings_per_record", signed(settings.readings_max), 10_000);
        self.number("input.limits.max_series", settings.series_max.map_or(0, i64::from), 0);
        self.number("input.limits.max_entries", settings.entries_max.map_or(0, i64::from), 0);
        if let Some(dedup) = &settings.dedup {
            self.dedup(dedup);
        }
    }

    fn segment(&mut self, name: &str, segment: Option<Segment>) {
        if let Some(Segment { index, separator }) = segment {
            self.bytes(name, &(index as u64).to_be_bytes());
            self.number("separator", separator as i64, '/' as i64);
        }
    }

    fn source(&mut self, name: &str, source: &Source, default_pointer: &str) {
        match source {
            Source::Body(pointer) if pointer.text() == default_pointer => {}
            Source::Body(pointer) => self.text(&format!("{name}.body"), pointer.text()),
            Source::Document(pointer) => self.text(&format!("{name}.document"), pointer.text()),
            Source::Key => self.text(&format!("{name}.key"), ""),
            Source::KeyField(pointer) => self.text(&format!("{name}.key"), pointer.text()),
            Source::MemberName => self.text(&format!("{name}.member"), ""),
            Source::Header(header) => self.text(&format!("{name}.header"), header),
            Source::Series => self.text(&format!("{name}.series"), ""),
            Source::Expression(expression) => self.text(&format!("{name}.expression"), expression.text()),
            Source::Column(column) => self.text(&format!("{name}.column"), column),
            Source::Pack => {} // the default
        }
    }

    fn values(&mut self, settings: &InputSettings) {
        if settings.values.is_empty() {
            self.numbers(&settings.other_values);
        }
        for value in &settings.values {
            self.text("input.value.name", &value.name);
            if let Some(pointer) = value.selector.pointer() {
                self.text("input.value.pointer", pointer.text());
            }
            match &value.selector {
                Selector::Field(_) | Selector::Computed { .. } => {}
                Selector::NamedField { name, .. } => {
                    match &name.source {
                        Source::Body(pointer) => self.text("input.value.name_pointer", pointer.text()),
                        source => self.source("input.value.name_from", source, ""),
                    }
                    self.segment("input.value.name_segment", name.segment);
                }
                Selector::Members(_) => self.text("input.value.members", ""),
                Selector::Metric(metric) => self.text("input.value.metric", metric),
            }
            self.numbers(&value.numbers);
            if let Some(computation) = &value.computation {
                computation.value.iter().for_each(|it| self.text("input.value.expression", it.text()));
                computation.name.iter().for_each(|it| self.text("input.value.name_expression", it.text()));
                if let Some(source) = computation.time_source() {
                    // No pointer is a default here.
                    self.source("input.value.time", source, "-");
                }
            }
        }
    }

    fn numbers(&mut self, settings: &NumberSettings) {
        for missing in &settings.missing {
            self.bytes("input.value.missing", &(missing + 0.0).to_bits().to_be_bytes());
        }
        for missing in &settings.missing_text {
            self.text("input.value.missing_text", missing);
        }
        self.number("input.value.booleans", i64::from(settings.booleans), 0);
        self.number("input.value.numeric_strings", i64::from(settings.numeric_strings), 1);
        self.number("input.value.decimal_scale", settings.decimal_scale.map_or(i64::MIN, i64::from), i64::MIN);
        if let Some((scale, offset)) = settings.linear {
            self.bytes("input.value.scale", &scale.to_bits().to_be_bytes());
            self.bytes("input.value.offset", &offset.to_bits().to_be_bytes());
        }
    }

    fn dedup(&mut self, settings: &DedupSettings) {
        match &settings.by {
            DedupBy::Id(pointer) => self.text("input.dedup.id", pointer.text()),
            DedupBy::Header(name) => self.text("input.dedup.header", name),
            DedupBy::Reading => self.text("input.dedup.reading", ""),
        }
        self.number("input.dedup.keep", settings.keep_ms, 3_600_000);
    }
}
