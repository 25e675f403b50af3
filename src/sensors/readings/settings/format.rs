//! The input formats and their defaults.

use serde::{Deserialize, Serialize};

use crate::settings::tables::TimeUnit;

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
    /// Apache Avro's binary encoding.
    Avro,
    /// Protocol Buffers.
    Protobuf,
    /// CBOR (RFC 8949).
    Cbor,
    /// MessagePack.
    Msgpack,
    /// Lines of CSV (RFC 4180).
    Csv,
}

impl Format {
    pub(crate) fn profile(self) -> &'static Profile {
        match self {
            Self::Json | Self::Avro | Self::Protobuf | Self::Cbor | Self::Msgpack | Self::Csv => &MAPPED,
            Self::Senml => &SENML,
            Self::Influx => &INFLUX,
        }
    }
}

/// The defaults and capabilities of a format. The shared `[input]` settings are validated and hashed against them.
pub(crate) struct Profile {
    /// The default for `input.device.pointer`.
    pub(crate) device_pointer: &'static str,
    /// The default for `input.time.pointer`.
    pub(crate) time_pointer: &'static str,
    /// The default for `input.time.unit`.
    pub(crate) time_unit: TimeUnit,
    /// The pointer of the metric `value` if no `[[input.value]]` is configured. `None` reads all numeric values.
    pub(crate) value_pointer: Option<&'static str>,
    /// Whether a reading without a time at `time_pointer` always gets the Kafka timestamp.
    pub(crate) has_optional_time: bool,
    pub(crate) layout: Layout,
}

/// How settings address the data in a record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Layout {
    /// Pointers into nested objects. Supports `from = "document"`, `members` and `name_pointer`.
    Nested,
    /// Pointers into a fixed set of fields.
    Flat,
    /// The format defines the fields for device, time and metric. Only filters, labels and ids use pointers.
    BuiltIn,
}

const MAPPED: Profile = Profile {
    device_pointer: "/device_id",
    time_pointer: "/ts",
    time_unit: TimeUnit::Auto,
    value_pointer: Some("/value"),
    has_optional_time: false,
    layout: Layout::Nested,
};

const SENML: Profile = Profile {
    device_pointer: "",
    time_pointer: "",
    time_unit: TimeUnit::Auto,
    value_pointer: None,
    has_optional_time: false,
    layout: Layout::BuiltIn,
};

const INFLUX: Profile = Profile {
    device_pointer: "/tags/device_id",
    time_pointer: "/timestamp",
    time_unit: TimeUnit::Ns,
    value_pointer: None,
    has_optional_time: true,
    layout: Layout::Flat,
};
