//! The `[input]` table of the configuration.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use super::format::Profile;
use super::influx;
use super::json::{self, Documents};
use super::senml::{self, SenmlSection};
use super::start::InputStart;
use super::tables::{
    DedupSection, DeviceSection, FilterSection, LabelSection, LimitsSection, TimeSection, ValueSection,
};

/// The format of the input records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::Display)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Format {
    /// JSON (RFC 8259), read with JSON Pointers.
    Json,
    /// Sensor Measurement Lists, RFC 8428, in JSON.
    Senml,
    /// InfluxDB line protocol.
    Influx,
}

impl Format {
    pub(super) fn profile(self) -> &'static Profile {
        match self {
            Self::Json => &json::PROFILE,
            Self::Senml => &senml::PROFILE,
            Self::Influx => &influx::PROFILE,
        }
    }
}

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
    pub(crate) fn values(&self) -> Cow<'_, [ValueSection]> {
        let pointer = self.format.profile().value_pointer.map(str::to_owned);
        if pointer.is_none() || !self.value.is_empty() {
            return Cow::Borrowed(&self.value);
        }
        Cow::Owned(vec![ValueSection { name: "value".to_owned(), pointer, ..ValueSection::default() }])
    }

    pub(super) fn json_keys(&self) -> json::Keys<'_> {
        let Self { decode_base64, records_object, documents, .. } = *self;
        let (records, decode) = (self.records.as_deref(), self.decode.as_deref());
        json::Keys { records, decode, decode_base64, records_object, documents }
    }

    /// Copies the settings of `new` that can change without invalidating the existing state.
    pub(crate) fn apply_compatible_changes(&mut self, new: &Self, may_add_values: bool) {
        self.start = new.start;
        self.limits.clone_from(&new.limits);
        self.missing.clone_from(&new.missing);
        self.missing_text.clone_from(&new.missing_text);
        self.keep.clone_from(&new.keep);
        self.drop.clone_from(&new.drop);
        let (old_values, new_values) = (self.values(), new.values());
        if may_add_values && !old_values.is_empty() && old_values.iter().all(|value| new_values.contains(value)) {
            self.value.clone_from(&new.value);
        }
    }
}
