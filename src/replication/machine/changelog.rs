//! The parts of the changelog format that do not depend on the state machine.
//!
//! The first byte of a key is its kind, and the first byte of a value is its version. A state machine may use any key
//! except [`PROGRESS_KEY`], [`SETTINGS_KEY`] and [`RESEED_KEY`].

mod error;
mod origin;
mod progress;
mod receipts;
mod settings;
mod unreadable;

pub use error::{ChangelogError, VERSION, strip_version};
pub use origin::{Headers, ImportSource, Origin};
pub use progress::{COUNTER_MAX, PROGRESS_KEY, Progress, ProgressCounters};
pub use receipts::{Receipt, Receipts, Unnoted};
pub use settings::{SETTINGS_KEY, SettingsPointer, SettingsRecord};
pub use unreadable::UnreadableRecords;

/// A reseed that spans several transactions writes this key first and deletes it last. While it exists, standbys keep their
/// previous state.
pub const RESEED_KEY: &[u8] = &[5];

/// The effect of applying a changelog record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestoreOutcome<C> {
    /// An entry was inserted or replaced.
    Entry,
    /// An entry was deleted, or did not exist.
    Tombstone,
    /// A progress record. The caller should compare its digest and entry count with the state's.
    Progress(Box<Progress<C>>),
    /// A record of an unknown kind was skipped.
    Unknown,
}
