//! The output formats, one module each. To add a format, write its module and extend the matches here. SEMANTICS 8.

mod connect;
mod influx;
mod json;
mod view;

use hotspare_readings::text::{as_string, write_string};
use serde::{Deserialize, Serialize};
pub(crate) use view::{Content, WindowView};

/// The format of the output records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum OutputFormat {
    /// A JSON object.
    #[default]
    Json,
    /// A JSON object with its schema, for the JsonConverter of Kafka Connect.
    Connect,
    /// InfluxDB line protocol.
    Influx,
}

impl OutputFormat {
    /// A topic can hold several formats, because the setting can change.
    fn of(output: &[u8]) -> Self {
        match output {
            [b'{', rest @ ..] if rest.starts_with(b"\"schema\":") => Self::Connect,
            [b'{', ..] => Self::Json,
            _ => Self::Influx,
        }
    }

    pub(crate) fn write(self, text: &mut Vec<u8>, window: &WindowView<'_>) {
        match self {
            Self::Json => json::write(text, window),
            Self::Connect => connect::write(text, &window.fields()),
            Self::Influx => influx::write(text, window),
        }
    }

    /// Returns an error message if the format cannot carry a label with this name.
    pub(crate) fn label_error(self, name: &str) -> Option<String> {
        match self {
            Self::Json | Self::Connect => None,
            Self::Influx => influx::label_error(name),
        }
    }
}

/// Reads the `final` field of an output. Returns `None` if the bytes are not an output.
pub fn is_final(output: &[u8]) -> Option<bool> {
    match OutputFormat::of(output) {
        OutputFormat::Json => json::is_final(output),
        OutputFormat::Connect => connect::is_final(output),
        OutputFormat::Influx => influx::is_final(output),
    }
}

/// Removes the time-ordered aggregates from a non-final output, or returns `None` if it has none. Their values depend on when
/// the output was committed.
pub fn without_provisional(output: &[u8]) -> Option<Vec<u8>> {
    let mut text = str::from_utf8(output).ok().filter(|_| is_final(output) == Some(false))?.to_owned();
    let mut remove = |name: &str| {
        let prefix = if OutputFormat::of(output) == OutputFormat::Influx {
            format!(",{name}=")
        } else {
            format!(",\"{name}\":")
        };
        let start = text.rfind(&prefix)?;
        let length = text[start + 1..].find(',')?;
        text.replace_range(start..=start + length, "");
        Some(())
    };
    remove("time_weighted_mean").or(remove("increase"))?;
    for name in ["covered_ms", "integral", "restarts", "overflow"] {
        remove(name);
    }
    Some(text.into_bytes())
}

/// Removes a label from an output, or returns `None` if it has no such label.
pub fn without_label(output: &[u8], name: &str) -> Option<Vec<u8>> {
    let text = str::from_utf8(output).ok()?;
    if OutputFormat::of(output) == OutputFormat::Influx {
        let prefix = format!(",{}=", as_string(|text| influx::write_tag(text, name)));
        let tag = format!("{prefix}{}", influx::tag_after(text, &prefix)?);
        return Some(text.replacen(&tag, "", 1).into_bytes());
    }
    let (before, rest) = text.rsplit_once(&format!(",{}:", as_string(|text| write_string(text, name))))?;
    let mut values = serde_json::Deserializer::from_str(rest).into_iter::<Option<String>>();
    values.next()?.ok()?;
    Some([before, &rest[values.byte_offset()..]].concat().into_bytes())
}

/// Reads the start and the end of the window of a final output. Returns `None` for any other bytes.
pub fn final_bounds(output: &[u8]) -> Option<(i64, i64)> {
    OutputKey::of(output).filter(|key| key.is_final)?.bounds(output)
}

/// Identifies one output among all outputs of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutputKey<'a> {
    /// The substrings of the output that identify its window. They are equal if and only if two outputs belong to the same
    /// window.
    pub window: [&'a str; 2],
    pub count: u64,
    pub is_final: bool,
}

impl<'a> OutputKey<'a> {
    /// The start and the end of the window, given the output with this key.
    pub(crate) fn bounds(&self, output: &[u8]) -> Option<(i64, i64)> {
        let [_, start_ns] = self.window;
        let field = |name| str::from_utf8(output).ok()?.split_once(name)?.1.split([',', 'i']).next()?.parse().ok();
        if OutputFormat::of(output) == OutputFormat::Influx {
            return i64::try_from(start_ns.parse::<i128>().ok()? / 1_000_000).ok().zip(field(" window_end_ms="));
        }
        field(",\"window_start_ms\":").zip(field(",\"window_end_ms\":"))
    }

    /// The names of the metric and of the window definition, in the same notation for all formats.
    pub(crate) fn names(&self) -> Option<Vec<u8>> {
        let [head, _] = self.window;
        if OutputFormat::of(head.as_bytes()) == OutputFormat::Influx {
            let [metric, window] = [",metric=", ",window="].map(|tag| influx::tag_after(head, tag).unwrap_or_default());
            return Some(format!("{metric}\n{window}\n").into_bytes());
        }
        let member = |name| String::deserialize(&mut serde_json::Deserializer::from_str(head.split_once(name)?.1)).ok();
        Some(Self::names_of(&member(",\"metric\":")?, member(",\"window\":").as_deref()))
    }

    /// [`Self::names`] for the outputs of this metric and window definition.
    pub(crate) fn names_of(metric: &str, window: Option<&str>) -> Vec<u8> {
        let mut names = Vec::new();
        for name in [metric, window.unwrap_or_default()] {
            influx::write_tag(&mut names, name);
            names.push(b'\n');
        }
        names
    }

    /// Returns `None` if the bytes are not an output.
    pub fn of(output: &'a [u8]) -> Option<Self> {
        let is_final = is_final(output)?;
        let output = std::str::from_utf8(output).ok()?;
        let (window, rest) = match OutputFormat::of(output.as_bytes()) {
            OutputFormat::Json | OutputFormat::Connect => json::split_key(output)?,
            OutputFormat::Influx => influx::split_key(output)?,
        };
        let count = rest.split(|character: char| !character.is_ascii_digit()).next()?;
        Some(Self { window, count: count.parse().ok()?, is_final })
    }
}

#[cfg(test)]
mod tests {
    use hotspare_types::PartitionId;

    use super::{Content, OutputFormat, OutputKey, WindowView, without_label};
    use crate::aggregates::fields::OwnedName;
    use crate::aggregates::{Aggregates, Bounds, Point};
    use crate::window::accumulator::Accumulator;
    use hotspare_readings::text::as_string;

    fn render(format: OutputFormat, start_ms: i64, values: &[f64], is_final: bool) -> String {
        let aggregates = &Aggregates { labels: ["site", "type"].map(OwnedName::new).into(), ..Aggregates::default() };
        let (device, metric, labels) = ("a, b\\", "m=\n", b"\xffx y\t\\\"");
        let point = |value| Point { time_ms: 1500, value };
        let accumulator = &mut Accumulator::new(point(values[0]), labels, aggregates.parts_of(metric));
        values[1..].iter().for_each(|value| accumulator.add(point(*value), labels));
        let (partition, bounds) = (PartitionId(3), Bounds { start_ms, end_ms: 2000 });
        let window = WindowView {
            device,
            metric,
            topic: None,
            partition,
            name: None,
            bounds,
            content: Content::Readings(accumulator),
            totals: None,
            has_optional_times: false,
            aggregates,
            is_partial: None,
            is_final,
        };
        as_string(|text| format.write(text, &window))
    }

    #[test]
    fn only_the_label_is_removed() {
        for (format, name, removed) in [
            (OutputFormat::Json, "site", r#","site":null"#),
            (OutputFormat::Connect, "type", r#","type":"x y\t\\\"""#),
            (OutputFormat::Influx, "type", r#",type=x\ y__""#),
        ] {
            let output = render(format, 0, &[1.0], true);
            assert_eq!(without_label(output.as_bytes(), name), Some(output.replace(removed, "").into_bytes()));
            assert_eq!(without_label(output.as_bytes(), "other"), None);
        }
    }

    #[test]
    fn a_window_has_the_same_names_in_all_formats() {
        let [json, connect, influx] = [OutputFormat::Json, OutputFormat::Connect, OutputFormat::Influx]
            .map(|format| OutputKey::of(render(format, 0, &[1.0], true).as_bytes()).unwrap().names().unwrap());
        assert_eq!(json, OutputKey::names_of("m=\n", None));
        assert_eq!([&connect, &influx], [&json; 2]);
    }

    #[test]
    fn line_protocol_has_tags_fields_and_the_start_in_nanoseconds() {
        let wanted = "window,device=a\\,\\ b_,metric=m\\=_,type=x\\ y__\",partition=3 window_end_ms=2000i,count=2i,\
            mean=1e+308,min=1e+308,max=1e+308,first=1e+308,first_ms=1500i,last=1e+308,last_ms=1500i,overflow=true,\
            final=true 1000000000";
        assert_eq!(render(OutputFormat::Influx, 1000, &[1e308; 2], true), wanted);
        assert!(render(OutputFormat::Influx, 0, &[1.0], true).ends_with(",overflow=false,final=true 0"));
    }

    #[test]
    fn connect_has_a_schema_for_each_field() {
        let value: serde_json::Value = render(OutputFormat::Connect, 0, &[1.0], true).parse().unwrap();
        let (fields, payload) = (value["schema"]["fields"].as_array().unwrap(), value["payload"].as_object().unwrap());
        assert_eq!(fields.len(), payload.len());
        assert!(fields.iter().all(|field| payload.contains_key(field["field"].as_str().unwrap())));
        assert_eq!(payload["overflow"], false);
    }

    #[test]
    fn outputs_of_one_window_have_one_key() {
        for format in [OutputFormat::Json, OutputFormat::Connect, OutputFormat::Influx] {
            let texts = [(1000, 3, true), (1000, 2, false), (1001, 3, true)]
                .map(|(start_ms, count, is_final)| render(format, start_ms, &vec![1.0; count], is_final));
            let [closed, open, other] = texts.each_ref().map(|text| OutputKey::of(text.as_bytes()).unwrap());
            assert_eq!((closed.count, closed.is_final, open.count, open.is_final), (3, true, 2, false));
            assert!(closed.window == open.window && closed.window != other.window);
            assert_eq!(OutputKey::of(b"{}"), None);
            let bounds = texts.each_ref().map(|text| super::final_bounds(text.as_bytes()));
            assert_eq!(bounds, [Some((1000, 2000)), None, Some((1001, 2000))]);
        }
    }
}
