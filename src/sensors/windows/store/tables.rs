//! The replicated entries of a partition, in one table for each kind.
//!
//! To add a kind, give it an [`EntryKey`] and a table, and list the table in `Engine::tables`.

pub(crate) mod digest;
pub(crate) mod facts;
pub(crate) mod identities;
pub(crate) mod notes;
pub(crate) mod restore_buffer;
pub(crate) mod schemas;
pub(crate) mod series;
pub(crate) mod storage;
pub(crate) mod subjects;
pub(crate) mod timers;
pub(crate) mod unfinished;

use std::ops::ControlFlow;

use self::digest::EntryWriter;
use crate::changelog::EntryKey;

pub(crate) type EntryVisitor<'a> = dyn FnMut(&EntryKey<'_>, &[u8]) -> ControlFlow<()> + 'a;

/// A table knows the committed value of each entry that the open batch has changed.
pub(crate) trait EntryTable {
    /// Passes each changed entry to the writer, with its committed and its current value.
    fn write_changes(&mut self, writer: &mut EntryWriter<'_>);

    /// Makes the changes the committed state. Nothing may have changed since [`EntryTable::write_changes`].
    fn commit(&mut self);

    /// Returns to the committed state, and to timers that fire in time for it. This is safe after a panic.
    fn undo(&mut self);

    /// Calls `each` with the key and the encoded value of every entry, in arbitrary order. Includes the open batch.
    fn try_for_each_entry(&self, each: &mut EntryVisitor<'_>) -> ControlFlow<()>;

    /// The approximate memory use, without working copies. Takes constant time.
    fn bytes(&self) -> usize;
}
