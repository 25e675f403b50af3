//! What happens to each input value: it is counted, late, rejected and so on. Each value has exactly one outcome.

use strum::VariantArray;

/// Why an input value, or a whole record, is rejected.
///
/// Progress records store the discriminants. Never change or reuse one.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, strum::Display, strum::IntoStaticStr, VariantArray,
)]
#[strum(serialize_all = "snake_case")]
#[repr(u8)]
pub enum Reason {
    /// The value or key has a schema id although none is expected, or lacks an expected one.
    SchemaRegistryFraming = 0,
    /// The value is not valid JSON (RFC 8259).
    BadJson = 1,
    /// The value is not a valid SenML pack.
    BadSenml = 2,
    /// The value, or one of its lines, is not valid line protocol.
    BadInflux = 3,
    /// `input.records` does not point to an array.
    NoRecords = 4,
    /// The record holds more values than `max_readings_per_record`.
    TooManyReadings = 5,
    /// The device name is absent or empty.
    NoDevice = 6,
    /// The device name is not a string or a number, or is not UTF-8.
    BadDevice = 7,
    /// The device's name is longer than `max_device_id`.
    DeviceTooLong = 8,
    /// The metric's name is longer than `max_device_id`.
    MetricTooLong = 9,
    /// No time is given.
    NoTime = 10,
    /// The time is local and no zone is configured.
    NoZone = 11,
    /// The time cannot be read, or is out of range.
    BadTime = 12,
    /// The time is before `min_time`.
    BeforeMinTime = 13,
    /// The time is more than `max_future` after the Kafka timestamp.
    Future = 14,
    NoValue = 15,
    NotNumeric = 16,
    /// The value is NaN or infinite, or overflows a double.
    NotFinite = 17,
    /// hotspare panicked on the record. This is a bug.
    InternalError = 18,
    /// The value or key does not match its Avro schema.
    BadAvro = 19,
    /// The value or key does not match its Protobuf schema.
    BadProtobuf = 20,
    /// The value or key is not valid CBOR.
    BadCbor = 21,
    /// The value or key is not valid MessagePack.
    BadMsgpack = 22,
    /// The value is not CSV with the expected columns.
    BadCsv = 23,
    /// The value begins like gzip, but cannot be decompressed.
    BadGzip = 24,
    /// The value decompresses to more than `max_decompressed_bytes`.
    TooLarge = 25,
    /// Neither the registry nor `input.schema.ids` has the schema id.
    UnknownSchema = 26,
    /// The schema of the record does not compile.
    BadSchema = 27,
    /// The series is new, and the partition has `max_series` series.
    TooManySeries = 28,
    /// The partition has reached `max_entries`.
    StateFull = 29,
    /// An expression of the mapping fails on the reading.
    BadExpression = 30,
}

impl Reason {
    pub const COUNT: usize = Self::VARIANTS.len();

    /// All reasons, ordered by code.
    pub const ALL: [Reason; Reason::COUNT] = *Self::VARIANTS.first_chunk().unwrap();

    /// The name in counters, metrics and dead letters.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// The code that progress records store.
    pub fn code(self) -> u8 {
        self as u8
    }

    /// `None` if this version does not know the code.
    pub fn from_code(code: u8) -> Option<Self> {
        Self::ALL.get(usize::from(code)).copied()
    }
}

/// The result of processing one input value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The reading was added to at least one window.
    Counted,
    /// All windows of the reading are closed.
    Late,
    /// Nothing was measured.
    Missing,
    /// A duplicate of a reading that was already counted.
    Duplicate,
    /// The record's value is null.
    NullRecord,
    Rejected(Reason),
}

impl From<Reason> for Outcome {
    fn from(reason: Reason) -> Self {
        Outcome::Rejected(reason)
    }
}

impl Outcome {
    /// The name in dead letters. For a rejection, this is the name of the reason.
    pub fn label(self) -> &'static str {
        match self {
            Outcome::Counted => "counted",
            Outcome::Late => "late",
            Outcome::Missing => "missing",
            Outcome::Duplicate => "duplicate",
            Outcome::NullRecord => "null_record",
            Outcome::Rejected(reason) => reason.name(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Reason;

    #[test]
    fn every_reason_has_its_own_number_and_name() {
        for (index, reason) in Reason::ALL.into_iter().enumerate() {
            assert_eq!(usize::from(reason.code()), index);
            assert_eq!(Reason::from_code(reason.code()), Some(reason));
            assert_eq!(Reason::ALL.iter().filter(|other| other.name() == reason.name()).count(), 1);
        }
        assert_eq!(Reason::from_code(Reason::COUNT.try_into().unwrap()), None);
    }
}
