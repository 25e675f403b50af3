//! The changelog entry of an input record that takes several commits.

use hotspare_types::bytes::{Reader, write_bytes, write_signed, write_varint};
use hotspare_types::sensors::rejection::IdleLosses;

use super::{ChangelogError, VERSION, strip_version};
use hotspare_readings::{Outcome, Reason};

/// How far a record has been applied. The series, if it is named, has yet to close or revise more windows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct UnfinishedRecord {
    /// Identifies the record, even in a copy of the input topic.
    pub(crate) record_hash: u64,
    pub(crate) device: String,
    pub(crate) metric: String,
    /// One bit for each definition that folds its pending points afterwards.
    pub(crate) folds: u16,
    /// The outcomes of the applied readings, for the dead letter.
    pub(crate) outcomes: Vec<Outcome>,
    /// Also for the dead letter. Always empty before rules version 4.
    pub(crate) idle_losses: IdleLosses,
    /// What the conditions have spent of the record's budget. Always 0 before rules version 4.
    pub(crate) alarm_steps: usize,
    /// Always empty before rules version 3.
    pub(crate) revisions: Vec<Revision>,
}

/// The open windows of a definition that start from `first_ms` to `last_ms` need a non-final output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Revision {
    pub(crate) definition: u8,
    pub(crate) first_ms: i64,
    pub(crate) last_ms: i64,
}

/// Precedes each revision. No outcome has this code.
const REVISION: u8 = 0xff;
/// The tag byte of the optional last field, `idle_losses`.
const IDLE_LOSSES: u8 = 0xfe;
/// The tag byte of the optional field before it, `alarm_steps`.
const ALARM_STEPS: u8 = 0xfd;

/// All outcomes, in the order of their stored codes.
fn outcomes() -> impl Iterator<Item = Outcome> {
    let plain = [Outcome::Counted, Outcome::Late, Outcome::Missing, Outcome::Duplicate, Outcome::NullRecord];
    plain.into_iter().chain(Reason::ALL.map(Outcome::Rejected))
}

impl UnfinishedRecord {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = vec![VERSION];
        out.extend_from_slice(&self.record_hash.to_be_bytes());
        write_bytes(&mut out, self.device.as_bytes());
        write_bytes(&mut out, self.metric.as_bytes());
        out.extend_from_slice(&self.folds.to_be_bytes());
        let code = |outcome: &Outcome| outcomes().zip(0u8..).find(|(known, _)| known == outcome).map(|(_, code)| code);
        out.extend(self.outcomes.iter().filter_map(code));
        for Revision { definition, first_ms, last_ms } in &self.revisions {
            out.extend([REVISION, *definition]);
            write_signed(&mut out, *first_ms);
            write_signed(&mut out, *last_ms);
        }
        if self.alarm_steps > 0 {
            out.push(ALARM_STEPS);
            write_varint(&mut out, self.alarm_steps as u64);
        }
        if !self.idle_losses.is_empty() {
            out.push(IDLE_LOSSES);
            write_varint(&mut out, self.idle_losses.readings);
            write_varint(&mut out, self.idle_losses.idle_close_ms);
        }
        out
    }

    pub(crate) fn decode(key: &[u8], value: &[u8]) -> Result<Self, ChangelogError> {
        let read = |mut reader: Reader<'_>| {
            let mut record = Self {
                record_hash: reader.u64()?,
                device: std::str::from_utf8(reader.bytes()?).ok()?.to_owned(),
                metric: std::str::from_utf8(reader.bytes()?).ok()?.to_owned(),
                folds: u16::from_be_bytes(reader.array()?),
                ..Self::default()
            };
            while let Some(code) = reader.byte() {
                if record.alarm_steps > 0 && code != IDLE_LOSSES {
                    return None;
                } else if code == ALARM_STEPS {
                    record.alarm_steps = reader.varint().filter(|steps| *steps > 0)?.try_into().ok()?;
                } else if code == REVISION {
                    let (definition, first_ms, last_ms) = (reader.byte()?, reader.signed()?, reader.signed()?);
                    record.revisions.push(Revision { definition, first_ms, last_ms });
                } else if code == IDLE_LOSSES {
                    let readings =
                        reader.varint().filter(|count| (1..=record.outcomes.len() as u64).contains(count))?;
                    let idle_close_ms = reader.varint().filter(|_| reader.is_at_end())?;
                    record.idle_losses = IdleLosses { readings, idle_close_ms };
                } else {
                    record.outcomes.push(outcomes().nth(code.into()).filter(|_| record.revisions.is_empty())?);
                }
            }
            Some(record)
        };
        read(Reader::new(strip_version(key, value)?))
            .ok_or_else(|| ChangelogError::corrupt(key, Some(value), "invalid value"))
    }
}
