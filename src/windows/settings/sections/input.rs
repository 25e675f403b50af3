//! `[input]` as it is written.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use super::InputStart;

/// `[input]`: the input topic and how its records become readings. Equal on all nodes. `docs/FORMATS.md` has
/// examples.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct InputSection {
    /// The input topic. Required. hotspare never changes it.
    pub topic: String,
    /// Where a new cluster begins to read: `earliest`, `latest`, or a time with its zone such as
    /// `2026-03-01T00:00:00Z`. A cluster that has begun goes on where it is.
    pub start: InputStart,
    /// How the records are written: `json`, `senml` or `influx`.
    pub format: Format,
    /// json: pointer to an array of readings. An empty text means that the record itself is the array.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub records: Option<String>,
    /// json: pointer to a text that holds JSON. The text is replaced by what it holds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decode: Option<String>,
    /// json: `true` if the text at `decode` is in base64.
    pub decode_base64: bool,
    /// json: `true` if a single object may stand where `records` leads, in place of an array.
    pub records_object: bool,
    /// json: `many` if a record may hold several JSON documents, one after another.
    pub documents: Documents,
    /// Numbers that mean that nothing was measured, such as `-999`.
    pub missing: Vec<f64>,
    /// Texts that mean that nothing was measured, such as `"n/a"`.
    pub missing_text: Vec<String>,
    /// `true`: the values true and false count as 1 and 0.
    pub booleans: bool,
    /// `true`: a text such as `"21.5"` is a number.
    pub numeric_strings: bool,
    /// Where the device's name stands.
    pub device: DeviceSection,
    /// Where the time of a reading stands.
    pub time: TimeSection,
    /// The values to aggregate, each with a table `[[input.value]]`. Without any: json reads the value at `/value`,
    /// senml and influx read all numbers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub value: Vec<ValueSection>,
    /// Only readings that fit each of these are counted. The others have the outcome `missing`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub keep: Vec<FilterSection>,
    /// Readings that fit one of these are not counted. Their outcome is `missing`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub drop: Vec<FilterSection>,
    /// Texts of the data that are copied into the outputs.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub label: Vec<LabelSection>,
    /// senml: how names are cut into device and metric.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub senml: Option<SenmlSection>,
    /// Readings beyond these limits are rejected.
    pub limits: LimitsSection,
    /// How copies of a reading are recognised.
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
    /// The values that are read, with the one that json reads without any.
    pub(in crate::settings) fn values(&self) -> Cow<'_, [ValueSection]> {
        if self.format != Format::Json || !self.value.is_empty() {
            return Cow::Borrowed(&self.value);
        }
        let pointer = Some("/value".to_owned());
        Cow::Owned(vec![ValueSection { name: "value".to_owned(), pointer, ..ValueSection::default() }])
    }
}

/// How the records of the input topic are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Format {
    /// JSON by RFC 8259, read with JSON Pointers.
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
    /// One.
    One,
    /// One or more, one after another.
    Many,
}

/// `[input.device]`: where the device's name stands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct DeviceSection {
    /// `body`: in the reading. `document`: in the JSON around the array of readings. `key`: in the record's key.
    /// `header:NAME`: in a header of the record.
    pub from: String,
    /// JSON pointer, for `body` and `document`. If absent: `/device_id`, for influx `/tags/device_id`. Not for senml.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pointer: Option<String>,
    /// In place of `pointer`: several pointers. The texts at these places, with `/` between them, are the name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pointers: Vec<String>,
    /// How a key or a header is written. `text`: as it is. `json`: a JSON text in quotes. `amqp`: a text as AMQP 1.0 encodes it.
    pub encoding: Encoding,
    /// Cuts the text at each `/` and takes this piece, counted from 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub segment: Option<u32>,
}

impl Default for DeviceSection {
    fn default() -> Self {
        Self { from: "body".to_owned(), pointer: None, pointers: Vec::new(), encoding: Encoding::Text, segment: None }
    }
}

/// How a device's name is written in a key or a header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Encoding {
    /// As it is.
    Text,
    /// As a JSON string or number; other bytes as they are.
    Json,
    /// As a string of AMQP 1.0; other bytes as they are.
    Amqp,
}

/// `[input.time]`: where the time of a reading stands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct TimeSection {
    /// `body`, `document`, `key` or `header:NAME`, as for the device. `record`: the time of the Kafka record.
    pub from: String,
    /// JSON pointer, for `body` and `document`. If absent: `/ts`, for influx `/timestamp`. Not for senml.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pointer: Option<String>,
    /// Unit of a time that is a number: `s`, `ms`, `us`, `ns`, or `auto` by the size of the number. If absent:
    /// `auto`, for influx `ns`. Not for senml.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unit: Option<TimeUnit>,
    /// Time zone of times without an offset, such as `Europe/Berlin`. Not for senml.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// What happens to a time in the future or before `min_time`. `reject`: the reading is rejected. `record_time`:
    /// the reading gets the time of the Kafka record.
    pub on_implausible: TimeFallback,
    /// What happens to a reading without a time: `reject` or `record_time`, as above.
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

/// Unit of times that are written as numbers.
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
    /// By size: below 1e11 seconds, below 1e14 milliseconds, below 1e17 microseconds, else nanoseconds.
    Auto,
}

/// What happens to a reading whose time is before `min_time` or in the future.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum TimeFallback {
    /// It is rejected.
    Reject,
    /// The record's own timestamp takes the place of its time.
    RecordTime,
}

/// `[[input.value]]`: a metric.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct ValueSection {
    /// Name of the metric in the outputs. Required, and used once.
    pub name: String,
    /// json and influx: where the value stands in the reading. Required there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pointer: Option<String>,
    /// json: where the name of the metric stands in the reading. `name` is for readings without one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name_pointer: Option<String>,
    /// json: `true` if `pointer` leads to an object in which each number is a value of its own, named as in the object. Without `name`.
    pub members: bool,
    /// Each value is multiplied by this number. If absent: 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scale: Option<f64>,
    /// This number is added to each value, after `scale`. If absent: 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offset: Option<f64>,
    /// senml: name of the metric in the data, if it differs from `name`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metric: Option<String>,
    /// As in `[input]`, for this metric.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing: Option<Vec<f64>>,
    /// As in `[input]`, for this metric.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing_text: Option<Vec<String>>,
    /// As in `[input]`, for this metric.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub booleans: Option<bool>,
    /// As in `[input]`, for this metric.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub numeric_strings: Option<bool>,
}

/// `[[input.keep]]` and `[[input.drop]]`: a place in the data, and what may stand there.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct FilterSection {
    /// `body`, `document`, `key` or `header:NAME`, as for the device.
    pub from: String,
    /// JSON pointer, for `body` and `document`. Required there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pointer: Option<String>,
    /// Texts, numbers, `true` or `false`. One of them must stand at the place. Required.
    pub equals: Vec<Plain>,
}

impl Default for FilterSection {
    fn default() -> Self {
        Self { from: "body".to_owned(), pointer: None, equals: Vec::new() }
    }
}

/// A text, a number, true or false.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum Plain {
    /// True or false.
    Flag(bool),
    /// A number.
    Number(f64),
    /// A text.
    Text(String),
}

/// `[[input.label]]`: a text of the data that is copied into the outputs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct LabelSection {
    /// Name of the field in the outputs. Required, and used once.
    pub name: String,
    /// `body`, `document`, `key` or `header:NAME`, as for the device.
    pub from: String,
    /// JSON pointer, for `body` and `document`. Required there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pointer: Option<String>,
}

impl Default for LabelSection {
    fn default() -> Self {
        Self { name: String::new(), from: "body".to_owned(), pointer: None }
    }
}

/// `[input.senml]`: how names are cut into device and metric.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct SenmlSection {
    /// `base`: the base name is the device. Any other text: the name is cut at the last place where the text stands.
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
    /// How far the time of a reading may be after the time of its Kafka record: a duration, or `off`.
    pub max_future: String,
    /// How far the time of a reading may be before the time of its Kafka record: a duration, or `off`. Refuses the times of clocks
    /// that were never set.
    pub max_past: String,
    /// Earliest time of a reading: ISO 8601 with an offset.
    pub min_time: String,
    /// Longest name of a device, in bytes. It also holds for names of metrics that come from the data.
    pub max_device_id: u32,
    /// Most readings in one record.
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

/// `[input.dedup]`: how copies of a reading are recognised.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct DedupSection {
    /// `none`: copies are not looked for. `id:/pointer`: by an id in the reading. `header:NAME`: by a header of the
    /// record. `reading`: by time and value.
    pub by: String,
    /// How long a reading is remembered: a duration.
    pub keep: String,
}

impl Default for DedupSection {
    fn default() -> Self {
        Self { by: "none".to_owned(), keep: "1h".to_owned() }
    }
}
