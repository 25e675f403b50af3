//! What an operator can do about readings that do not count.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Readings that missed a window only because `idle_close` had closed it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdleLosses {
    /// The number of readings.
    pub readings: u64,
    /// An `idle_close` that would have kept them, in milliseconds.
    pub idle_close_ms: u64,
}

impl IdleLosses {
    pub fn add(&mut self, other: Self) {
        self.readings += other.readings;
        self.idle_close_ms = self.idle_close_ms.max(other.idle_close_ms);
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.readings == 0
    }
}

impl fmt::Display for IdleLosses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (unit_ms, unit) = match self.idle_close_ms {
            0..120_000 => (1_000, 's'),
            120_000..21_600_000 => (60_000, 'm'),
            _ => (3_600_000, 'h'),
        };
        write!(
            f,
            "{} reading{} missed a window that idle_close had closed. Repair: set window.idle_close = \"{}{unit}\" or longer",
            self.readings,
            if self.readings == 1 { "" } else { "s" },
            self.idle_close_ms.div_ceil(unit_ms),
        )
    }
}

/// The repair for a reason that this version does not know, such as one that a newer node reports.
pub const GENERIC_REPAIR: &str = "read the details with hotspare dead-letters";

/// The repair for a dead letter's reason: an outcome such as `late`, or the name of a rejection reason.
#[must_use]
pub fn repair(reason: &str) -> &'static str {
    match reason {
        "late" => {
            "raise window.grace (and window.idle_close, if it is set), or send each device's readings in time order"
        }
        "schema_registry_framing" => "set input.format and input.schema.framing to match the records",
        "bad_json" => "send valid JSON, or set input.format to the format of the records",
        "bad_senml" => "send valid SenML packs, or set input.format to the format of the records",
        "bad_influx" => "send valid line protocol, or set input.format to the format of the records",
        "bad_avro" | "bad_protobuf" => {
            "check input.schema.framing, and that the records were written with their schema"
        }
        "bad_cbor" => "send valid CBOR, or set input.format to the format of the records",
        "bad_msgpack" => "send valid MessagePack, or set input.format to the format of the records",
        "bad_csv" => "set input.csv.columns and input.csv.delimiter to match the lines",
        "bad_gzip" => "correct the producer, which sends truncated or corrupt gzip",
        "too_large" => "send smaller records, or raise input.limits.max_decompressed_bytes",
        "unknown_schema" => "use the same schema registry as the producers, or add the id to input.schema.ids",
        "bad_schema" => "correct the schema; the log and hotspare try --explain show why it does not compile",
        "no_records" => "point input.records to the array of readings, and input.unnest to arrays of equal length",
        "too_many_readings" => "send smaller records, or raise input.limits.max_readings_per_record",
        "no_device" => "set input.device.pointer or input.device.from to where the records have the device name",
        "bad_device" => "point input.device.pointer to a string or a number, or correct input.device.encoding",
        "device_too_long" | "metric_too_long" => "send shorter names, or raise input.limits.max_device_id",
        "no_time" => "point input.time.pointer to the time of the reading, or set input.time.from = \"record\"",
        "no_zone" => "set input.time.zone to the time zone of the devices",
        "bad_time" => {
            "point input.time.pointer to an ISO 8601 time or a Unix time, and check input.time.unit, or set input.time.format; \
             a zone's abbreviation needs the input.time.expression that hotspare try --explain shows"
        }
        "before_min_time" => {
            "check input.time.unit and the device clocks; for old data, raise input.limits.max_past or lower input.limits.min_time; \
             a spreadsheet's serial date needs the input.time.expression that hotspare try --explain shows"
        }
        "future" => "check input.time.unit, input.time.zone and the device clocks, or raise input.limits.max_future",
        "no_value" => "point input.value.pointer to the measured value, or set input.skip_unmapped",
        "not_numeric" => "point input.value.pointer to a number, or set input.booleans or input.missing_text",
        "not_finite" => "correct the device, or list its text for \"no measurement\" in input.missing_text",
        "bad_expression" => "correct the expression; hotspare try --explain shows why it fails",
        "too_many_series" => {
            "check that device names repeat, then set window.retention or raise input.limits.max_series"
        }
        "state_full" => {
            "shorten window.grace or input.dedup.keep, set window.retention, or raise input.limits.max_entries"
        }
        "missing" => "if these readings should count, check input.missing, input.keep and input.drop",
        "duplicate" => "if these readings are not duplicates, correct input.dedup.by",
        "null_record" => "if records without a value are expected, remove null_record from output.dead_letter",
        "internal_error" => "this is a bug in hotspare; report it with the record from the dead-letter topic",
        _ => GENERIC_REPAIR,
    }
}
