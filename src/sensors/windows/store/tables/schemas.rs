//! The encoded schema entries of a partition, with their uncommitted changes.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use super::digest::EntryWriter;
use super::{EntryTable, EntryVisitor};
use crate::changelog::EntryKey;

#[derive(Debug, Default)]
pub(crate) struct SchemaTable {
    entries: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The committed values of the entries that the open batch has changed.
    committed: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    bytes: usize,
}

impl SchemaTable {
    /// Inserts, replaces or deletes an entry.
    pub(crate) fn put(&mut self, id: &[u8], value: Option<&[u8]>) {
        let old = match value {
            Some(value) => self.entries.insert(id.to_vec(), value.to_vec()),
            None => self.entries.remove(id),
        };
        self.bytes = self.bytes + value.map_or(0, <[u8]>::len) - old.as_ref().map_or(0, Vec::len);
        self.committed.entry(id.to_vec()).or_insert(old);
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.entries.iter().map(|(id, value)| (&id[..], &value[..]))
    }

    /// The id and the committed value of each changed entry.
    pub(crate) fn committed(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        self.committed.iter().map(|(id, old)| (&id[..], old.as_deref()))
    }
}

impl EntryTable for SchemaTable {
    fn write_changes(&mut self, writer: &mut EntryWriter<'_>) {
        for (id, old) in self.committed() {
            writer.change(&EntryKey::Schema(id), old, self.entries.get(id).map(Vec::as_slice));
        }
    }

    fn commit(&mut self) {
        self.committed.clear();
    }

    fn undo(&mut self) {
        for (id, old) in std::mem::take(&mut self.committed) {
            self.put(&id, old.as_deref());
        }
        self.commit();
    }

    fn try_for_each_entry(&self, each: &mut EntryVisitor<'_>) -> ControlFlow<()> {
        self.iter().try_for_each(|(id, value)| each(&EntryKey::Schema(id), value))
    }

    fn bytes(&self) -> usize {
        self.bytes
    }
}
