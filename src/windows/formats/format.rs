//! The interface that each input format implements.

use super::InputRecord;
use super::codec::Schemas;
use super::evidence::{Candidate, Fault};
use super::rules::InputRules;
use super::tables::TimeUnit;
use crate::fingerprint::Canonical;

/// The defaults and capabilities of a format. The shared `[input]` settings are validated and hashed against them.
pub(super) struct Profile {
    /// The default for `input.device.pointer`.
    pub(super) device_pointer: &'static str,
    /// The default for `input.time.pointer`.
    pub(super) time_pointer: &'static str,
    /// The default for `input.time.unit`.
    pub(super) time_unit: TimeUnit,
    /// The pointer of the metric `value` if no `[[input.value]]` is configured. `None` reads all numeric values.
    pub(super) value_pointer: Option<&'static str>,
    /// Whether a reading without a time at `time_pointer` always gets the Kafka timestamp.
    pub(super) has_optional_time: bool,
    pub(super) layout: Layout,
}

/// How settings address the data in a record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    /// Pointers into nested objects. Supports `from = "document"`, `members` and `name_pointer`.
    Nested,
    /// Pointers into a fixed set of fields.
    Flat,
    /// The format defines the fields for device, time and metric. Only filters, labels and ids use pointers.
    BuiltIn,
}

/// The compiled settings of one format, and its decoder.
pub(super) trait InputFormat {
    /// Buffers that are reused between records.
    type Scratch: Default;

    /// Decodes a record. Either emits at least one candidate reading, or emits none and rejects the whole record.
    fn read(
        &self,
        scratch: &mut Self::Scratch,
        schemas: &Schemas,
        rules: &InputRules,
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
