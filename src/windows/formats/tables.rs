//! The tables inside `[input]` that all formats share.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use super::InputStart;

/// `[input]`: the input topic and how its records become readings. Must be the same on all nodes. `docs/guide/mapping-your-data.md` has
/// examples.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct InputSection {
    /// The input topic. Required. hotspare never changes this topic.
    pub topic: String,
    /// Where a new cluster starts to consume: `earliest`, `latest`, or a time with an offset such as
    /// `2026-03-01T00:00:00Z`. An existing cluster continues from its stored offsets.
    pub start: InputStart,
    /// The format of the record values: `json`, `senml` or `influx`.
    pub format: Format,
    /// json: pointer to an array of readings. An empty string means that the record itself is the array.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub records: Option<String>,
    /// json: pointer to a string that contains JSON. The parsed JSON replaces the string.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decode: Option<String>,
    /// json: whether the string at `decode` is base64-encoded.
    pub decode_base64: bool,
    /// json: whether `records` may point to a single object instead of an array.
    pub records_object: bool,
    /// json: `many` if a record may contain several concatenated JSON documents.
    pub documents: Documents,
    /// Numbers that mean "no measurement", such as `-999`.
    pub missing: Vec<f64>,
    /// Strings that mean "no measurement", such as `"n/a"`.
    pub missing_text: Vec<String>,
    /// Whether true and false count as 1 and 0.
    pub booleans: bool,
    /// Whether a string such as `"21.5"` counts as a number.
    pub numeric_strings: bool,
    /// Where to find the device name.
    pub device: DeviceSection,
    /// Where to find the event time.
    pub time: TimeSection,
    /// The values to aggregate, one `[[input.value]]` table each. By default, json reads `/value`, and senml and influx
    /// read all numbers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub value: Vec<ValueSection>,
    /// Only readings that match all of these filters are counted. The others get the outcome `missing`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub keep: Vec<FilterSection>,
    /// Readings that match any of these filters are not counted. They get the outcome `missing`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub drop: Vec<FilterSection>,
    /// Input fields to copy into the outputs.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub label: Vec<LabelSection>,
    /// senml: how names are split into device and metric.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub senml: Option<SenmlSection>,
    /// Readings beyond these limits are rejected.
    pub limits: LimitsSection,
    /// How duplicate readings are detected.
    pub dedup: DedupSection,
}

impl Default for InputSection {
    fn default() -> Self {
        Self {
            topic: String::new(),
            start: InputStart::Earliest,
            format: Format::Json,
            records: None,
            decode: None,
            decode_base64: false,
            records_object: false,
            documents: Documents::One,
            missing: Vec::new(),
            missing_text: Vec::new(),
            booleans: false,
            numeric_strings: true,
            device: DeviceSection::default(),
            time: TimeSection::default(),
            value: Vec::new(),
            keep: Vec::new(),
            drop: Vec::new(),
            label: Vec::new(),
            senml: None,
            limits: LimitsSection::default(),
            dedup: DedupSection::default(),
        }
    }
}

impl InputSection {
    /// The configured values, or the default value of the format if there are none.
    pub(in crate::settings) fn values(&self) -> Cow<'_, [ValueSection]> {
        if self.format != Format::Json || !self.value.is_empty() {
            return Cow::Borrowed(&self.value);
        }
        let pointer = Some("/value".to_owned());
        Cow::Owned(vec![ValueSection { name: "value".to_owned(), pointer, ..ValueSection::default() }])
    }
}

/// The format of the input records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Format {
    /// JSON (RFC 8259), read with JSON Pointers.
    Json,
    /// Sensor Measurement Lists, RFC 8428, in JSON.
    Senml,
    /// InfluxDB line protocol.
    Influx,
}

/// How many JSON documents a record holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Documents {
    /// Exactly one document.
    One,
    /// One or more concatenated documents.
    Many,
}

/// `[input.device]`: where to find the device name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct DeviceSection {
    /// `body`: in the reading. `document`: in the JSON around the array of readings. `key`: in the record's key.
    /// `header:NAME`: in a header of the record.
    pub from: String,
    /// JSON Pointer for `body` and `document`. Default: `/device_id`, or `/tags/device_id` for influx. Not for senml.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pointer: Option<String>,
    /// Several pointers instead of `pointer`. Their values are joined with `/` to form the name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pointers: Vec<String>,
    /// The encoding of a key or header. `text`: plain UTF-8. `json`: a quoted JSON string. `amqp`: an AMQP 1.0 string.
    pub encoding: Encoding,
    /// Splits the name at each `/` and takes this segment, counted from 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub segment: Option<u32>,
}

impl Default for DeviceSection {
    fn default() -> Self {
        Self { from: "body".to_owned(), pointer: None, pointers: Vec::new(), encoding: Encoding::Text, segment: None }
    }
}

/// The encoding of a device name in a key or header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Encoding {
    /// Plain UTF-8.
    Text,
    /// A JSON string or number. Anything else is read as plain UTF-8.
    Json,
    /// An AMQP 1.0 string. Anything else is read as plain UTF-8.
    Amqp,
}

/// `[input.time]`: where to find the event time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct TimeSection {
    /// `body`, `document`, `key` or `header:NAME`, as for the device. `record` uses the Kafka timestamp.
    pub from: String,
    /// JSON Pointer for `body` and `document`. Default: `/ts`, or `/timestamp` for influx. Not for senml.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pointer: Option<String>,
    /// The unit of numeric times: `s`, `ms`, `us`, `ns`, or `auto` to infer it from the magnitude. Default: `auto`, or
    /// `ns` for influx. Not for senml.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unit: Option<TimeUnit>,
    /// Time zone of times without an offset, such as `Europe/Berlin`. Not for senml.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// What to do with a time outside `[input.limits]`. `reject` rejects the reading. `record_time` uses the Kafka
    /// timestamp instead.
    pub on_implausible: TimeFallback,
    /// What to do with a reading that has no time. `reject` rejects the reading. `record_time` uses the Kafka
    /// timestamp.
    pub on_absent: TimeFallback,
}

impl Default for TimeSection {
    fn default() -> Self {
        Self {
            from: "body".to_owned(),
            pointer: None,
            unit: None,
            zone: None,
            on_implausible: TimeFallback::Reject,
            on_absent: TimeFallback::Reject,
        }
    }
}

/// The unit of numeric times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum TimeUnit {
    /// Seconds.
    S,
    /// Milliseconds.
    Ms,
    /// Microseconds.
    Us,
    /// Nanoseconds.
    Ns,
    /// Inferred from the magnitude: seconds below 1e11, milliseconds below 1e14, microseconds below 1e17, otherwise
    /// nanoseconds.
    Auto,
}

/// What to do with a reading whose time is missing or outside the limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum TimeFallback {
    /// Reject the reading.
    Reject,
    /// Use the Kafka timestamp instead.
    RecordTime,
}

/// `[[input.value]]`: a metric.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct ValueSection {
    /// The metric name in the outputs. Required and unique.
    pub name: String,
    /// Pointer to the value in the reading. Required for json and influx.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pointer: Option<String>,
    /// json: pointer to the metric name in the reading. Readings without a name there use `name`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name_pointer: Option<String>,
    /// json: whether `pointer` selects an object whose numeric members each become a metric, named after their keys.
    /// Omit `name` then.
    pub members: bool,
    /// Each value is multiplied by this number. Default: 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scale: Option<f64>,
    /// This number is added to each value, after `scale`. Default: 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offset: Option<f64>,
    /// senml: name of the metric in the data, if it differs from `name`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metric: Option<String>,
    /// Overrides `input.missing` for this metric.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing: Option<Vec<f64>>,
    /// Overrides `input.missing_text` for this metric.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing_text: Option<Vec<String>>,
    /// Overrides `input.booleans` for this metric.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub booleans: Option<bool>,
    /// Overrides `input.numeric_strings` for this metric.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub numeric_strings: Option<bool>,
}

/// `[[input.keep]]` and `[[input.drop]]`: a filter that compares a field with a list of values.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct FilterSection {
    /// `body`, `document`, `key` or `header:NAME`, as for the device.
    pub from: String,
    /// JSON Pointer. Required for `body` and `document`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pointer: Option<String>,
    /// Strings, numbers or booleans. The filter matches if the field equals one of them. Required.
    pub equals: Vec<Literal>,
}

impl Default for FilterSection {
    fn default() -> Self {
        Self { from: "body".to_owned(), pointer: None, equals: Vec::new() }
    }
}

/// A string, number or boolean.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum Literal {
    /// True or false.
    Flag(bool),
    /// A number.
    Number(f64),
    /// A string.
    Text(String),
}

/// `[[input.label]]`: an input field to copy into the outputs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct LabelSection {
    /// The field name in the outputs. Required and unique.
    pub name: String,
    /// `body`, `document`, `key` or `header:NAME`, as for the device.
    pub from: String,
    /// JSON Pointer. Required for `body` and `document`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pointer: Option<String>,
}

impl Default for LabelSection {
    fn default() -> Self {
        Self { name: String::new(), from: "body".to_owned(), pointer: None }
    }
}

/// `[input.senml]`: how names are split into device and metric.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct SenmlSection {
    /// `base` uses the base name as the device. Any other string is a separator: the full name is split at its last
    /// occurrence.
    pub split: String,
}

impl Default for SenmlSection {
    fn default() -> Self {
        Self { split: "base".to_owned() }
    }
}

/// `[input.limits]`: readings beyond these limits are rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct LimitsSection {
    /// How far the event time may be after the Kafka timestamp: a duration, or `off`.
    pub max_future: String,
    /// How far the event time may be before the Kafka timestamp: a duration, or `off`. Catches device clocks that were
    /// never set.
    pub max_past: String,
    /// Earliest time of a reading: ISO 8601 with an offset.
    pub min_time: String,
    /// Maximum length of a device name in bytes. Also applies to metric names that come from the data.
    pub max_device_id: u32,
    /// Maximum number of readings in one record.
    pub max_readings_per_record: u32,
}

impl Default for LimitsSection {
    fn default() -> Self {
        Self {
            max_future: "5m".to_owned(),
            max_past: "3650d".to_owned(),
            min_time: "2000-01-01T00:00:00Z".to_owned(),
            max_device_id: 256,
            max_readings_per_record: 10_000,
        }
    }
}

/// `[input.dedup]`: how duplicate readings are detected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct DedupSection {
    /// `none`: no deduplication. `id:/pointer`: by an id in the reading. `header:NAME`: by a record header. `reading`:
    /// by time and value.
    pub by: String,
    /// How long a reading is remembered: a duration.
    pub keep: String,
}

impl Default for DedupSection {
    fn default() -> Self {
        Self { by: "none".to_owned(), keep: "1h".to_owned() }
    }
}
