//! The versions of the table that a process holds in memory.

use std::sync::Arc;
use std::time::Instant;

use hotspare_windows::devices::{DeviceTable, Layer, TableId};

use crate::seal::{LayerId, Seal};

#[derive(Clone, Debug)]
pub struct Version {
    pub seal: Arc<Seal>,
    pub table: DeviceTable,
    /// The version was written before this moment.
    pub(crate) loaded_at: Instant,
}

impl Version {
    pub(crate) fn new(seal: Arc<Seal>, layers: Vec<Arc<Layer>>) -> Self {
        Self { table: DeviceTable { id: seal.id(), layers }, seal, loaded_at: Instant::now() }
    }

    pub(crate) fn layers(&self) -> impl Iterator<Item = (LayerId, &Arc<Layer>)> {
        self.seal.layers.iter().copied().zip(&self.table.layers)
    }
}

#[derive(Clone, Debug, Default)]
pub struct Catalog {
    /// The recent changes, oldest first.
    pub seals: Vec<Arc<Seal>>,
    /// Those of them whose rows are loaded.
    pub versions: Vec<Version>,
}

impl Catalog {
    #[must_use]
    pub fn newest(&self) -> Option<&Version> {
        self.versions.last()
    }

    #[must_use]
    pub fn get(&self, id: TableId) -> Option<&Version> {
        self.versions.iter().find(|version| version.table.id == id)
    }

    fn layer(&self, id: LayerId) -> Option<Arc<Layer>> {
        self.versions
            .iter()
            .rev()
            .flat_map(Version::layers)
            .find(|(known, _)| *known == id)
            .map(|(_, layer)| Arc::clone(layer))
    }

    /// Adds a version, unless `read` does not find one of its layers. Reads none that this catalog or `known` has.
    pub(crate) fn load<E>(
        &mut self,
        seal: &Arc<Seal>,
        known: &Self,
        mut read: impl FnMut(LayerId) -> Result<Option<Layer>, E>,
    ) -> Result<(), E> {
        if let Some(version) = known.get(seal.id()) {
            self.versions.push(version.clone());
            return Ok(());
        }
        let mut layers = Vec::new();
        for &id in &seal.layers {
            if let Some(layer) = self.layer(id).or_else(|| known.layer(id)) {
                layers.push(layer);
            } else if let Some(layer) = read(id)? {
                layers.push(Arc::new(layer));
            } else {
                return Ok(());
            }
        }
        self.versions.push(Version::new(Arc::clone(seal), layers));
        Ok(())
    }

    /// For an input whose offsets are unrelated: makes every version due at once.
    pub fn forget_offsets(&mut self) {
        for seal in self.seals.iter_mut().chain(self.versions.iter_mut().map(|version| &mut version.seal)) {
            Arc::make_mut(seal).input_ends.clear();
        }
    }

    #[must_use]
    pub fn ids(&self) -> Vec<TableId> {
        self.versions.iter().map(|version| version.table.id).collect()
    }
}
