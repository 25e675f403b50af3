//! The reasons why a record cannot be decoded.

use crate::InputRecord;
use crate::decode::document::DecodeError;
use crate::outcome::{Outcome, Reason};
use crate::schema_id::SchemaId;

/// The value or the key of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "snake_case")]
pub enum RecordPart {
    Value,
    Key,
}

impl RecordPart {
    pub fn of<'a>(self, record: &InputRecord<'a>) -> Option<&'a [u8]> {
        if self == Self::Key { record.key } else { record.value }
    }
}

/// The location of a format error in a record value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    Whole,
    Byte(usize),
    /// An index into the top-level array.
    Element(usize),
}

/// Why a whole record, or one line of it, yields no reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The value is null.
    Null,
    /// hotspare panicked while it processed the record.
    Internal,
    /// The value or key starts with the zero byte of the Schema Registry wire format.
    Framing(RecordPart),
    NoSchemaId(RecordPart),
    UnknownSchema(RecordPart, SchemaId),
    BadSchema(SchemaId),
    /// The value or key violates a binary format, or CSV.
    Undecodable {
        part: RecordPart,
        reason: Reason,
        error: DecodeError,
    },
    /// The value violates its format.
    Malformed {
        reason: Reason,
        message: &'static str,
        at: Position,
    },
    /// The record contains nothing that could be a reading.
    Empty,
    /// The same with `input.skip_unmapped`.
    Skipped,
    TooMany {
        candidates: usize,
    },
}

impl Fault {
    pub(crate) fn outcome(self) -> Outcome {
        match self {
            Fault::Null => Outcome::NullRecord,
            Fault::Internal => Reason::InternalError.into(),
            Fault::UnknownSchema(..) => Reason::UnknownSchema.into(),
            Fault::BadSchema(_) => Reason::BadSchema.into(),
            Fault::Framing(_) | Fault::NoSchemaId(_) => Reason::SchemaRegistryFraming.into(),
            Fault::Malformed { reason, .. } | Fault::Undecodable { reason, .. } => reason.into(),
            Fault::Empty => Reason::NoValue.into(),
            Fault::Skipped => Outcome::Missing,
            Fault::TooMany { .. } => Reason::TooManyReadings.into(),
        }
    }
}
