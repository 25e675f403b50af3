//! The tables inside `[input]` that all formats share.

use serde::{Deserialize, Serialize};

pub use crate::timestamp::TimeUnit;

/// `[input.device]`: where to find the device name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct DeviceSection {
    /// `body`: in the reading. `document`: in the document around the array of readings. `key`: in the record's key.
    /// `header:NAME`: in a header of the record. `member`: the name of a member that `input.unnest` reads. `series`, for influx:
    /// the measurement with all its tags.
    pub from: String,
    /// JSON Pointer for `body` and `document`, or for a `key` that `[input.key]` decodes. Default: `/device_id`, or `/tags/device_id` for influx. Not for senml.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pointer: Option<String>,
    /// An expression that gives the name, instead of `from` and `pointer`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expression: Option<String>,
    /// Several pointers instead of `pointer`. Their values are joined with `/` to form the name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pointers: Vec<String>,
    /// The encoding of a key or header. `text`: plain UTF-8. `json`: a quoted JSON string. `amqp`: an AMQP 1.0 string.
    pub encoding: Encoding,
    /// Splits the name at each `separator` and takes this segment, counted from 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub segment: Option<u32>,
    /// The character between segments. Default: `/`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub separator: Option<char>,
}

impl Default for DeviceSection {
    fn default() -> Self {
        Self {
            from: "body".to_owned(),
            pointer: None,
            expression: None,
            pointers: Vec::new(),
            encoding: Encoding::Text,
            segment: None,
            separator: None,
        }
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
    /// `body`, `document`, `key`, `header:NAME` or `member`, as for the device. `record` uses the Kafka timestamp.
    pub from: String,
    /// JSON Pointer for `body` and `document`, or for a `key` that `[input.key]` decodes. Default: `/ts`, or `/timestamp` for influx. Not for senml.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pointer: Option<String>,
    /// An expression that gives the time as a string or a number, instead of `from` and `pointer`. Not for senml.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expression: Option<String>,
    /// The format of times that are not ISO 8601, such as `%d.%m.%Y %H:%M`. Not for senml.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub format: Option<String>,
    /// The unit of numeric times: `s`, `ms`, `us`, `ns`, or `auto` to infer it from the magnitude. Default: `auto`, or
    /// `ns` for influx. Not for senml.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unit: Option<TimeUnit>,
    /// Time zone of times without an offset, such as `Europe/Berlin`. Not for senml.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// Set it if devices write the local time of `zone` as if it were UTC: as an epoch number, or with `Z`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub local: bool,
    /// A duration that is added to each time. With `-1ms`, a value that is stamped with the end of its interval counts in that interval.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shift: Option<String>,
    /// What to do with a time outside `[input.limits]`. `reject` rejects the reading. `record_time` uses the Kafka
    /// timestamp instead.
    pub on_implausible: TimeFallback,
    /// What to do with a reading that has no time. `reject` rejects the reading. `record_time` uses the Kafka
    /// timestamp.
    pub on_absent: TimeFallback,
    /// The time between the elements of an array, such as `10m`, `250us` or `50Hz`. Element n, counted from 0, is n periods
    /// after the time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub period: Option<String>,
    /// Pointer to the period in the record, instead of `period`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub period_pointer: Option<String>,
    /// The unit of the number at `period_pointer`: `s`, `ms`, `us`, `ns`, or `hz` for a sample rate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub period_unit: Option<PeriodUnit>,
}

impl Default for TimeSection {
    fn default() -> Self {
        Self {
            from: "body".to_owned(),
            pointer: None,
            expression: None,
            format: None,
            unit: None,
            zone: None,
            local: false,
            shift: None,
            on_implausible: TimeFallback::Reject,
            on_absent: TimeFallback::Reject,
            period: None,
            period_pointer: None,
            period_unit: None,
        }
    }
}

/// The unit of a period.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::Display, strum::EnumString)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum PeriodUnit {
    /// Seconds.
    S,
    /// Milliseconds.
    Ms,
    /// Microseconds.
    Us,
    /// Nanoseconds.
    Ns,
    /// Samples per second.
    Hz,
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
    /// Pointer to the value in the reading. Required, except for senml and with `expression`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pointer: Option<String>,
    /// An expression that computes the value. With `pointer`, the variable `value` holds the field. Null means "no measurement".
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expression: Option<String>,
    /// An expression that gives the metric name. With `members`, the variable `field` holds the name of the member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name_expression: Option<String>,
    /// Pointer to the time of this value, if it has its own. The other settings of `[input.time]` apply.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_pointer: Option<String>,
    /// An expression instead of `time_pointer`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_expression: Option<String>,
    /// Pointer to the metric name in the reading. Readings without a name there use `name`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name_pointer: Option<String>,
    /// Where the metric name is: `body`, `document`, `key`, `header:NAME` or `member`, as for the device. Default: `body`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name_from: Option<String>,
    /// Splits the metric name at each `name_separator` and takes this segment, counted from 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name_segment: Option<u32>,
    /// The character between the segments of the metric name. Default: `/`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name_separator: Option<char>,
    /// Reads strings as the base64 decimals of Kafka Connect, with this many digits after the point.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decimal_scale: Option<i32>,
    /// Whether `pointer` selects an object whose numeric members each become a metric, named after their keys.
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

/// `[[input.keep]]` and `[[input.drop]]`: a filter. It is an expression, or compares a field with a list of values.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct FilterSection {
    /// A condition, such as `body.quality == "good"`, instead of the other keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expression: Option<String>,
    /// `body`, `document`, `key`, `header:NAME` or `member`, as for the device.
    pub from: String,
    /// JSON Pointer. Required for `body` and `document`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pointer: Option<String>,
    /// Strings, numbers or booleans. The filter matches if the field equals one of them.
    pub equals: Vec<Literal>,
}

impl Default for FilterSection {
    fn default() -> Self {
        Self { expression: None, from: "body".to_owned(), pointer: None, equals: Vec::new() }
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
    /// `body`, `document`, `key`, `header:NAME` or `member`, as for the device.
    pub from: String,
    /// JSON Pointer. Required for `body` and `document`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pointer: Option<String>,
    /// A column of `[devices]`, instead of a field of the record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub column: Option<String>,
    /// An expression that gives the label, instead of `from` and `pointer`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expression: Option<String>,
}

impl Default for LabelSection {
    fn default() -> Self {
        Self { name: String::new(), from: "body".to_owned(), pointer: None, column: None, expression: None }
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
    /// Maximum size of a record value in bytes after `input.compression` is undone.
    pub max_decompressed_bytes: u32,
    /// Maximum number of series in one partition. At the limit, readings of new series are rejected and known series continue.
    /// If absent: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_series: Option<u32>,
    /// Maximum number of state entries in one partition, such as open windows and deduplication keys. At the limit, readings of
    /// new series are rejected. At twice the limit, the largest series stop growing too. If absent: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_entries: Option<u32>,
}

pub const DECOMPRESSED_BYTES_DEFAULT: u32 = 4 << 20;

impl Default for LimitsSection {
    fn default() -> Self {
        Self {
            max_future: "5m".to_owned(),
            max_past: "3650d".to_owned(),
            min_time: "2000-01-01T00:00:00Z".to_owned(),
            max_device_id: 256,
            max_readings_per_record: 10_000,
            max_decompressed_bytes: DECOMPRESSED_BYTES_DEFAULT,
            max_series: None,
            max_entries: None,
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

impl ValueSection {
    pub fn has_own_time(&self) -> bool {
        self.time_pointer.is_some() || self.time_expression.is_some()
    }

    /// The name of the metric, unless the data can name it.
    pub fn fixed_name(&self) -> Option<String> {
        let sources = [&self.name_pointer, &self.name_from, &self.name_expression];
        (!self.members && sources.iter().all(|source| source.is_none())).then(|| self.name.clone())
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
