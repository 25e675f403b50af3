//! The `[input]` table of the configuration.

pub(crate) mod compile;
pub(crate) mod resolve;
pub(crate) mod topics;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::checks::{Errors, SettingsError};
use crate::decode::codec::{CsvSection, Framing, SchemaSection};
use crate::settings::format::Format;
use crate::settings::start::InputStart;
use crate::settings::tables::SenmlSection;
use crate::settings::tables::{
    DedupSection, DeviceSection, FilterSection, LabelSection, LimitsSection, TimeSection, ValueSection,
};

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

/// How producers compress each record value. Kafka's own compression needs no setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Compression {
    /// Values are not compressed.
    None,
    /// Values that begin like gzip are decompressed. Others are read as they are.
    Gzip,
}

/// `[input.key]`: decodes record keys, so that `from = "key"` can have a `pointer`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct KeySection {
    /// The format of the keys: `json`, `avro`, `protobuf`, `cbor` or `msgpack`.
    pub format: Format,
    /// The framing and schema files of the keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema: Option<SchemaSection>,
}

impl Default for KeySection {
    fn default() -> Self {
        Self { format: Format::Json, schema: None }
    }
}

/// `[input]`: the input topic and how its records become readings. Must be the same on all nodes. `docs/guide/mapping-your-data.md` has
/// examples.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct InputSection {
    /// The input topic. Required without `topics` or `topic_pattern`. hotspare never changes an input topic.
    pub topic: String,
    /// Several input topics, instead of `topic`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub topics: Vec<String>,
    /// A regular expression. Each topic whose whole name matches it is an input topic, except the cluster's own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic_pattern: Option<String>,
    /// Topics that are no longer read. Retiring a topic publishes its open windows, and cannot be undone.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retired: Vec<String>,
    /// Whether new topics and partitions are read without `hotspare adopt-partitions`. If absent: only the new partitions of topics
    /// that the cluster reads.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub adopt_automatically: Option<bool>,
    /// `[input.override.NAME]`: keys of `[input]` that differ for the topic with this name, or for the topics that match this
    /// regular expression. Each key replaces the common one as a whole.
    #[serde(rename = "override", skip_serializing_if = "BTreeMap::is_empty")]
    pub overrides: BTreeMap<String, Map<String, Value>>,
    /// Where a new cluster starts to consume: `earliest`, `latest`, or a time with an offset such as
    /// `2026-03-01T00:00:00Z`. An existing cluster continues from its stored offsets.
    pub start: InputStart,
    /// If a topic with steady traffic gets no record at all, as when a bridge is down, `idle_close`, `fill`, `retention` and
    /// `silent` wait for up to this duration, and the cluster is degraded. Set it only for a topic that never sleeps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_outage: Option<String>,
    /// How long a silent device keeps its alarms beyond `window.retention`. If absent: `30d`, but without a `retention` an open
    /// alarm stays.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alarm_retention: Option<String>,
    /// The format of the record values: `json`, `avro`, `protobuf`, `cbor`, `msgpack`, `csv`, `senml` or `influx`.
    pub format: Format,
    /// `gzip` if producers compress each value themselves.
    pub compression: Compression,
    /// Pointer to an array of readings. An empty string means that the record itself is the array.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub records: Option<String>,
    /// Pointer to the readings of a batch, instead of `records`. Each `*` stands for all elements of an array or all members of an
    /// object, as in `/devices/*/samples/*`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub each: Option<String>,
    /// Pointer to a string that contains JSON. The parsed JSON replaces the string.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decode: Option<String>,
    /// Whether the string at `decode` is base64-encoded.
    pub decode_base64: bool,
    /// Whether `records` may point to a single object instead of an array.
    pub records_object: bool,
    /// json: `many` if a record may contain several concatenated JSON documents.
    pub documents: Documents,
    /// Pointers to arrays that are read side by side, one reading for each position. Objects are read member by member.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unnest: Vec<String>,
    /// json: whether to decode the decimals that the `schema` of a Kafka Connect envelope declares.
    pub connect_decimals: bool,
    /// json: whether a bare `nan` or `inf` is read like a quoted one, so that it costs only its own value.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_nan: bool,
    /// Whether records and readings without any mapped value get the outcome `missing`, instead of being rejected.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub skip_unmapped: bool,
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
    /// The values to aggregate, one `[[input.value]]` table each. By default, senml and influx read all numbers,
    /// and other formats read `/value`.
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
    /// avro, protobuf and json: the framing and schema files of the values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema: Option<SchemaSection>,
    /// The format of structured record keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<KeySection>,
    /// csv: the columns and the delimiter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub csv: Option<CsvSection>,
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
            topics: Vec::new(),
            topic_pattern: None,
            retired: Vec::new(),
            adopt_automatically: None,
            overrides: BTreeMap::new(),
            start: InputStart::Earliest,
            max_outage: None,
            alarm_retention: None,
            format: Format::Json,
            records: None,
            each: None,
            allow_nan: false,
            skip_unmapped: false,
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
            compression: Compression::None,
            unnest: Vec::new(),
            connect_decimals: false,
            schema: None,
            key: None,
            csv: None,
            senml: None,
            limits: LimitsSection::default(),
            dedup: DedupSection::default(),
        }
    }
}

impl InputSection {
    /// The configured values, or the default value of the format if there are none.
    pub fn values(&self) -> Cow<'_, [ValueSection]> {
        let pointer = self.format.profile().value_pointer.map(str::to_owned);
        if pointer.is_none() || !self.value.is_empty() {
            return Cow::Borrowed(&self.value);
        }
        Cow::Owned(vec![ValueSection { name: "value".to_owned(), pointer, ..ValueSection::default() }])
    }

    /// The names of all metrics, or `None` if names can come from the data.
    pub fn fixed_metrics(&self) -> Option<BTreeSet<String>> {
        let values = self.values();
        if values.is_empty() { None } else { values.iter().map(ValueSection::fixed_name).collect() }
    }

    /// The keys in use that read a record by other means than fixed pointers into one plain document.
    pub fn keys_beyond_pointers(&self) -> Vec<&'static str> {
        let any_value = |has: fn(&ValueSection) -> bool| self.value.iter().any(has);
        let schemas = self.schema.iter().chain(self.key.iter().flat_map(|key| &key.schema));
        let mut framings = schemas.filter_map(|schema| schema.framing);
        let (filters, labels) = (self.keep.iter().chain(&self.drop), self.label.iter());
        let mut others =
            filters.map(|it| (&it.from, &it.expression)).chain(labels.map(|it| (&it.from, &it.expression)));
        let keys = [
            ("several input topics", self.has_several_topics()),
            ("input.each", self.each.is_some()),
            ("input.schema.framing", framings.any(|it| matches!(it, Framing::Container | Framing::SingleObject))),
            ("input.device.from", self.device.from == "series"),
            ("input.device.expression", self.device.expression.is_some()),
            ("input.time.from", self.time.from == "series"),
            ("input.time.expression", self.time.expression.is_some()),
            ("input.time.format", self.time.format.is_some()),
            ("input.time.local", self.time.local),
            ("input.time.shift", self.time.shift.is_some()),
            ("input.value.expression", any_value(|value| value.expression.is_some())),
            ("input.value.name_expression", any_value(|value| value.name_expression.is_some())),
            ("input.value.time_pointer", any_value(|value| value.time_pointer.is_some())),
            ("input.value.time_expression", any_value(|value| value.time_expression.is_some())),
            ("a filter or label", others.any(|(from, expression)| from == "series" || expression.is_some())),
        ];
        keys.into_iter().filter(|(_, is_used)| *is_used).map(|(key, _)| key).collect()
    }

    /// Describes the settings that cannot have an effect. Released versions accepted them, so they are not errors.
    pub fn warnings(&self) -> Vec<String> {
        let time = &self.time;
        let has_one_time = !self.value.iter().any(ValueSection::has_own_time);
        let is_set = [("zone", time.zone.is_some()), ("unit", time.unit.is_some())];
        let unused = is_set.into_iter().filter(|(_, is_set)| *is_set && time.from == "record" && has_one_time);
        unused
            .map(|(key, _)| format!("input.time.{key} has no effect with from = \"record\". Repair: remove it"))
            .collect()
    }

    /// Reads the schema files into the settings. Relative paths start at the directory of the configuration file.
    pub fn load_schemas(&mut self, config_file: Option<&Path>) -> Result<(), Vec<SettingsError>> {
        let (directory, mut errors) = (config_file.and_then(Path::parent).unwrap_or(Path::new("")), Errors::default());
        let key = self.key.as_mut().and_then(|key| key.schema.as_mut());
        for (table, section) in [("input.schema", self.schema.as_mut()), ("input.key.schema", key)] {
            if let Some(section) = section {
                section.load(table, directory, &mut errors);
            }
        }
        for (name, table) in &mut self.overrides {
            for key in ["schema", "key"] {
                // Compiling reports a table that cannot be read.
                let Some(Ok(mut only)) = table.get(key).map(|value| Self::deserialize(json!({ key: value }))) else {
                    continue;
                };
                errors.0.extend(
                    only.load_schemas(config_file).err().into_iter().flatten().map(|error| error.in_override(name)),
                );
                table.insert(key.to_owned(), json!(only)[key].take());
            }
        }
        if errors.0.is_empty() { Ok(()) } else { Err(errors.0) }
    }

    /// Copies the settings of `new` that can change without invalidating the existing state.
    pub fn apply_compatible_changes(&mut self, new: &Self, may_add_values: bool) {
        self.start = new.start;
        self.max_outage.clone_from(&new.max_outage);
        self.alarm_retention.clone_from(&new.alarm_retention);
        self.allow_nan = new.allow_nan;
        self.skip_unmapped = new.skip_unmapped;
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
