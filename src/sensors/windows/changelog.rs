//! The record formats of the changelog. A key starts with its kind, and a value starts with its version.
//!
//! | kind | rest of the key | rest of the value |
//! |---|---|---|
//! | 0 progress | empty | see [`Progress`] |
//! | 1 window | `[[window]]` index, device, metric, start | all aggregates, never a delta (`entry.rs`) |
//! | 2 series | device, metric | watermark, log time of last reading, closed-window summary (`series.rs`) |
//! | 3 log time | input offset | the log time reached just before that offset |
//! | 4 identity | device, metric, 16-byte deduplication key | the log time at which the reading was counted |
//! | 5 reseed | empty | empty; marks an unfinished reseed and is not part of the state |
//! | 7 auxiliary | lane, `[[window]]` index, device, metric, time | a pane, encoded as a window, or see `auxiliary.rs` |
//! | 8 settings | empty | their hash and their JSON text; not part of the state |
//! | 16 schema | the id in the schema registry | input offset of its first use, texts (`store/schemas.rs`) |
//! | 17 unfinished record | empty | how far the next input record has been applied (`unfinished.rs`) |
//! | 18 arrival | input offset | who sets the timestamps from that offset on, and when the records were read (`fact.rs`) |
//! | 19 clock | a number | a time or an offset that holds for the whole partition (`fact.rs`) |
//! | 20 subject | device, and for a series its metric | signs of life, open alarms and running durations (`subject.rs`) |
//! | 21 outage | input offset, the start | the end of a time in which the input was not known to be readable (`fact.rs`) |
//! | 22 release | input offset, log time, hashes of device and metric | when an operation removed a series or its alarms (`fact.rs`) |
//! | 23 silent topic | input offset, the start | the end of a silence that `max_outage` has held (`fact.rs`) |
//! | 24 hold | input offset, log time | the latest deadline of silence that may pass from then on (`fact.rs`) |
//! | 25 published run | topic, hash of a sequence, first position | the last position that lost commits have published (`note.rs`) |
//! | 26 undecided alarm | hashes of device and id | the `raised` event of a lost commit (`note.rs`) |
//! | 27 table switch | input offset, log time, version | when the partition switched to a version of the device table (`fact.rs`) |
//! | 28 confirmation | input offset, index of a reading, watermark | when a replay repeated a watermark of lost commits (`fact.rs`) |
//!
//! Variable-length integers use the shortest LEB128 form, and all other numbers are big-endian. Every state has exactly
//! one encoding, and decoders refuse all others.
//!
//! **Why most settings need no series entries.** The watermark of a series is the largest time of its counted readings.
//! The last tumbling, hopping or calendar window that contains this time is always open, because it ends after the
//! watermark. Its `last_ms` therefore equals the watermark. `closed_end` is redundant too: a window closes when the
//! watermark reaches its end plus grace, and the watermark never falls. This argument fails for sessions, `idle_close`,
//! `retention`, deduplication, panes and time-ordered aggregates, so only these write series entries. So does a single series
//! once it has had a reading that is ahead. From rules version 7 on, an entry that serves only `idle_close` leaves out a watermark
//! that its newest window shows. So with producers' timestamps, most readings change no series entry.

mod auxiliary;
mod counters;
mod entry;
mod fact;
mod note;
mod progress;
mod series;
mod subject;
mod unfinished;

pub(crate) use auxiliary::{Bookmark, Codec, FoldState, PendingPoint, Subtotal};
pub use counters::{Counters, RejectionCounts};
pub use entry::{EntryKey, WindowKey};
pub(crate) use entry::{decode_window, last_ms_of, read_window_value, write_window_value};
pub use fact::{Confirmation, Fact, InputOutageKind, Release, ReplayPoint, TableSwitch, Timestamps};
pub use hotspare_machine::changelog::{ChangelogError, Headers, ImportSource, Origin, Receipt, Receipts, VERSION};
pub use note::{AlarmKey, NoteKey, RunKey};
pub use progress::Progress;
pub(crate) use series::{
    SeriesKey, SeriesMetadata, decode_log_time, decode_series, log_time_value, read_series_value, write_series_value,
};
pub(crate) use subject::{decode_subject, write_subject};
pub(crate) use unfinished::{Revision, UnfinishedRecord};

/// The first byte of each kind of key.
pub mod kind {
    pub const PROGRESS: u8 = hotspare_machine::changelog::PROGRESS_KEY[0];
    pub const WINDOW: u8 = 1;
    pub const SERIES: u8 = 2;
    pub const LOG_TIME: u8 = 3;
    /// The deduplication key of an aggregated reading.
    pub const IDENTITY: u8 = 4;
    /// What a series keeps beside its windows and metadata.
    pub const AUXILIARY: u8 = 7;
    /// Marks an unfinished reseed.
    pub const RESEED: u8 = hotspare_machine::changelog::RESEED_KEY[0];
    pub const SCHEMA: u8 = 16;
    pub const UNFINISHED_RECORD: u8 = 17;
    pub const ARRIVAL: u8 = 18;
    pub const CLOCK: u8 = 19;
    /// A series or device that alarms watch.
    pub const SUBJECT: u8 = 20;
    pub const OUTAGE: u8 = 21;
    pub const RELEASE: u8 = 22;
    pub const SILENT_TOPIC: u8 = 23;
    pub const HOLD: u8 = 24;
    pub const PUBLISHED_RUN: u8 = 25;
    pub const UNDECIDED_ALARM: u8 = 26;
    pub const TABLE_SWITCH: u8 = 27;
    pub const CONFIRMATION: u8 = 28;
}

/// The version byte of window, series and subject values that do not fit format version 1.
const EXTENDED_VERSION: u8 = 2;

/// Checks the version byte of an entry's value and returns the bytes after it.
pub(crate) fn strip_version<'a>(key: &[u8], value: &'a [u8]) -> Result<&'a [u8], ChangelogError> {
    let newest = if matches!(key, [kind::WINDOW | kind::SERIES | kind::AUXILIARY | kind::SUBJECT, ..]) {
        EXTENDED_VERSION
    } else {
        VERSION
    };
    hotspare_machine::changelog::strip_version(key, value, newest)
}
