//! The interface that each input format implements.

use std::cell::Cell;

use crate::InputRecord;
use crate::canonical::Canonical;
use crate::decode::codec::Schemas;
use crate::decode::fault::Fault;
use crate::expression::RecordBudget;
use crate::mapping::evidence::Candidate;
use crate::settings::compiled::InputSettings;

/// What a reader provides for the decoding of one record.
#[derive(Clone, Copy)]
pub(crate) struct Resources<'a> {
    pub(crate) schemas: &'a Schemas,
    pub(crate) budget: &'a RecordBudget,
    /// The decoder sets this before the first candidate, unless it knows that all candidates have one time.
    pub(crate) has_several_times: &'a Cell<bool>,
}

/// The compiled settings of one format, and its decoder.
pub(crate) trait InputFormat {
    /// Buffers that are reused between records.
    type Scratch: Default;

    /// Decodes a record. Either emits at least one candidate reading, or emits none and rejects the whole record.
    fn read(
        &self,
        scratch: &mut Self::Scratch,
        resources: Resources<'_>,
        settings: &InputSettings,
        record: &InputRecord<'_>,
        value: &[u8],
        visit: &mut impl FnMut(Candidate<'_>),
    ) -> Result<(), Fault>;

    /// Adds the format and its own settings to the settings hash. Must omit settings that are at their defaults.
    fn fingerprint(&self, canonical: &mut Canonical);

    /// Guesses from the raw record value why a reading was rejected, and suggests a fix, for `hotspare try --explain`.
    fn hint(&self, candidate: &Candidate<'_>, value: &[u8]) -> Option<String>;

    /// Whether a record value may be a JSON array. If not, `hotspare try` splits an array file into records.
    fn takes_arrays(&self) -> bool {
        false
    }
}
