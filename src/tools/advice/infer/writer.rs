//! Writes the inferred settings as TOML, with the evidence for each setting in a comment.

use hotspare_readings::{Encoding, Format, TimeUnit};

use super::device::Device;
use super::field::Field;
use super::names;
use super::time::Time;

pub(super) struct TomlWriter(pub(super) String);

impl TomlWriter {
    pub(super) fn new(topic: &str, format: Format, comment: &str) -> Self {
        let mut writer = Self(String::new());
        writer.table("[input]");
        writer.set("topic", &quoted(topic), "the name of your topic; a sample does not include it");
        writer.set("format", &quoted(&format.to_string()), comment);
        writer
    }

    pub(super) fn table(&mut self, name: &str) {
        let blank = if self.0.is_empty() { "" } else { "\n" };
        self.0 += &format!("{blank}{name}\n");
    }

    pub(super) fn set(&mut self, key: &str, value: &str, comment: &str) {
        let comment = comment.replace(char::is_control, " ");
        let comment = if comment.is_empty() { comment } else { format!("  # {comment}") };
        self.0 += &format!("{key} = {value}{comment}\n");
    }

    pub(super) fn note(&mut self, text: &str) {
        let text = text.replace(char::is_control, " ");
        self.0 += &if text.is_empty() { "\n".to_owned() } else { format!("# {text}\n") };
    }

    /// Writes an `[[input.value]]` as a comment.
    pub(super) fn suggest_value(&mut self, why: &str, name: &str, pointer: &str, setting: &str) {
        self.note("");
        self.note(&format!("{why}:"));
        self.note("[[input.value]]");
        self.note(&format!("name = {}", quoted(name)));
        self.note(&format!("pointer = {}", quoted(pointer)));
        self.note(setting);
    }

    pub(super) fn device(&mut self, device: &Device) {
        self.table("[input.device]");
        let (from_comment, comment) =
            if device.pointers.is_empty() { (device.comment.as_str(), "") } else { ("", device.comment.as_str()) };
        if device.from != "body" {
            self.set("from", &quoted(&device.from), from_comment);
        }
        match device.pointers.as_slice() {
            [] => {}
            [pointer] => self.set("pointer", &quoted(pointer), comment),
            several => self.set("pointers", &toml::Value::from(several.to_vec()).to_string(), comment),
        }
        match device.encoding {
            Encoding::Text => {}
            Encoding::Json => self.set("encoding", "\"json\"", "quoted strings"),
            Encoding::Amqp => self.set("encoding", "\"amqp\"", "AMQP 1.0 strings"),
        }
        if let Some(segment) = device.segment {
            self.set("segment", &segment.index.to_string(), "the path segment that names the device, counted from 0");
            if device.separator != '/' {
                self.set("separator", &quoted(&device.separator.to_string()), "");
            }
        }
    }

    pub(super) fn time(&mut self, time: &Time, format: Format) {
        self.table("[input.time]");
        match &time.pointer {
            None => self.set("from", &quoted(&time.from), &time.comment),
            Some(pointer) => {
                if time.from != "body" {
                    self.set("from", &quoted(&time.from), "the time of the whole document");
                }
                self.set("pointer", &quoted(pointer), &time.comment);
            }
        }
        if let Some((text, comment)) = &time.format {
            self.set("format", &quoted(text), comment);
        }
        if let Some(unit) = time.unit {
            let (unit, comment) = match unit {
                TimeUnit::S => ("s", "the times fall in the years 2000 to 2100 as seconds"),
                TimeUnit::Ms => ("ms", "the times fall in the years 2000 to 2100 as milliseconds"),
                TimeUnit::Us => ("us", "the times fall in the years 2000 to 2100 as microseconds"),
                TimeUnit::Ns => ("ns", "the times fall in the years 2000 to 2100 as nanoseconds"),
                TimeUnit::Auto => ("auto", "UNSURE: the times have different units"),
            };
            self.set("unit", &quoted(unit), comment);
        } else if format == Format::Influx && time.pointer.is_some() {
            self.note("unit = \"ns\" is the default of line protocol");
        }
        self.zone(time);
    }

    fn zone(&mut self, time: &Time) {
        if time.local == 0 {
            return;
        }
        let Some(zone) = &time.zone else {
            let comment = format!(
                "UNSURE: {} times have no offset; write the zone of the clocks, such as Europe/Berlin",
                time.local
            );
            return self.set("zone", "\"UTC\"", &comment);
        };
        let others =
            if zone.others.is_empty() { String::new() } else { format!("; so does {}", zone.others.join(", ")) };
        let comment = format!(
            "UNSURE: compared with the records' timestamps, the times have the offset {}, which fits{others}",
            zone.offsets.join(" and ")
        );
        self.set("zone", &quoted(&zone.name), &comment);
    }

    /// Writes `missing` and `missing_text`. An expression reads the `states`.
    pub(super) fn missing(&mut self, field: &Field, states: &[&str]) {
        let (sentinels, numbers) = (field.sentinels(), field.numbers.len());
        if !sentinels.is_empty() {
            let count = field.numbers.iter().filter(|number| sentinels.contains(number)).count();
            let comment =
                format!("UNSURE: an outlier ({count} of {numbers}): devices may send it when they have no measurement");
            self.set("missing", &toml::Value::from(sentinels).to_string(), &comment);
        }
        // In a mostly non-numeric field, strings are states such as "on". Only known markers mean "missing" there.
        let is_odd = |text: &&str| field.is_numeric() && !states.contains(text) || names::is_missing_marker(text);
        let odd: Vec<_> = field.non_numeric_texts().into_iter().filter(is_odd).take(10).map(str::to_owned).collect();
        if !odd.is_empty() {
            self.set("missing_text", &toml::Value::from(odd).to_string(), "UNSURE: strings among the numbers");
        }
    }
}

pub(super) fn quoted(text: &str) -> String {
    toml::Value::from(text).to_string()
}
