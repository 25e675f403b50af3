//! The encoded schema entries of a partition, with their uncommitted changes.

use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct SchemaTable {
    entries: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The committed values of the entries that the open batch has changed.
    committed: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    bytes: usize,
}

impl SchemaTable {
    /// Inserts, replaces or deletes an entry.
    pub(super) fn put(&mut self, id: &[u8], value: Option<&[u8]>) {
        let old = match value {
            Some(value) => self.entries.insert(id.to_vec(), value.to_vec()),
            None => self.entries.remove(id),
        };
        self.bytes = self.bytes + value.map_or(0, <[u8]>::len) - old.as_ref().map_or(0, Vec::len);
        self.committed.entry(id.to_vec()).or_insert(old);
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.entries.iter().map(|(id, value)| (&id[..], &value[..]))
    }

    /// The id, the committed value and the current value of each changed entry.
    pub(super) fn changes(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>, Option<&[u8]>)> {
        self.committed.iter().map(|(id, old)| (&id[..], old.as_deref(), self.entries.get(id).map(Vec::as_slice)))
    }

    /// Forgets the changes, and returns the values that they replaced.
    pub(super) fn commit(&mut self) -> BTreeMap<Vec<u8>, Option<Vec<u8>>> {
        std::mem::take(&mut self.committed)
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}
