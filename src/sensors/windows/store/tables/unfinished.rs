//! The entry that says how far a record has got that is applied in parts.

use std::ops::ControlFlow;

use super::digest::EntryWriter;
use super::{EntryTable, EntryVisitor};
use crate::changelog::{EntryKey, UnfinishedRecord};

#[derive(Debug, Default)]
pub(crate) struct Unfinished {
    current: Option<Box<UnfinishedRecord>>,
    committed: Option<Box<UnfinishedRecord>>,
}

impl Unfinished {
    #[inline]
    pub(crate) fn get(&self) -> Option<&UnfinishedRecord> {
        self.current.as_deref()
    }

    #[inline]
    pub(crate) fn get_mut(&mut self) -> Option<&mut UnfinishedRecord> {
        self.current.as_deref_mut()
    }

    /// Sets or removes the entry, and returns its old value.
    pub(crate) fn replace(&mut self, record: Option<UnfinishedRecord>) -> Option<Box<UnfinishedRecord>> {
        std::mem::replace(&mut self.current, record.map(Box::new))
    }
}

impl EntryTable for Unfinished {
    fn write_changes(&mut self, writer: &mut EntryWriter<'_>) {
        if self.current != self.committed {
            let [old, current] = [&self.committed, &self.current].map(|it| it.as_ref().map(|it| it.encode()));
            writer.change(&EntryKey::UnfinishedRecord, old.as_deref(), current.as_deref());
        }
    }

    fn commit(&mut self) {
        self.committed.clone_from(&self.current);
    }

    fn undo(&mut self) {
        self.current.clone_from(&self.committed);
    }

    fn try_for_each_entry(&self, each: &mut EntryVisitor<'_>) -> ControlFlow<()> {
        self.current.iter().try_for_each(|record| each(&EntryKey::UnfinishedRecord, &record.encode()))
    }

    fn bytes(&self) -> usize {
        0
    }
}
