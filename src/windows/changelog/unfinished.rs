//! The changelog entry of an input record that takes several commits.

use hotspare_types::bytes::{Reader, write_bytes};

use super::{ChangelogError, VERSION, strip_version};
use crate::formats::{Outcome, Reason};

/// How far a record has been applied. Its last applied reading has yet to close more windows.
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
}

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
        out
    }

    pub(crate) fn decode(key: &[u8], value: &[u8]) -> Result<Self, ChangelogError> {
        let read = |mut reader: Reader<'_>| {
            Some(Self {
                record_hash: reader.u64()?,
                device: std::str::from_utf8(reader.bytes()?).ok()?.to_owned(),
                metric: std::str::from_utf8(reader.bytes()?).ok()?.to_owned(),
                folds: u16::from_be_bytes(reader.array()?),
                outcomes: reader.rest().iter().map(|code| outcomes().nth(usize::from(*code))).collect::<Option<_>>()?,
            })
        };
        read(Reader::new(strip_version(key, value)?))
            .ok_or_else(|| ChangelogError::corrupt(key, Some(value), "invalid value"))
    }
}
