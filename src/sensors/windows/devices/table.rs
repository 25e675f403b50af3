//! One version of the table: a stack of layers, in which the topmost row of a device counts. A change adds a layer, so versions share
//! most of their memory.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::layer::{Layer, LayerBuilder, index_hash};
use super::row::Row;

/// Each layer has more than this many times the rows of the one above it, so a million rows need at most seven layers.
const FANOUT: usize = 8;

/// Version 0, the default, is the table before any was applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TableId {
    pub version: u64,
    pub digest: u64,
}

/// Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct DeviceTable {
    pub id: TableId,
    /// From the bottom up.
    pub layers: Vec<Arc<Layer>>,
}

impl PartialEq for DeviceTable {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}

impl Eq for DeviceTable {}

#[inline]
fn find<'a>(layers: &'a [Arc<Layer>], device: &str) -> Option<Row<'a>> {
    if layers.is_empty() {
        return None;
    }
    let hash = index_hash(device.as_bytes());
    layers.iter().rev().find_map(|layer| layer.find(hash, device))
}

/// The topmost row of each device, including removed rows.
fn topmost(layers: &[Arc<Layer>]) -> impl Iterator<Item = (&str, Row<'_>)> {
    layers.iter().enumerate().flat_map(move |(index, layer)| {
        layer.rows().filter(move |(device, _)| find(&layers[index + 1..], device).is_none())
    })
}

impl DeviceTable {
    #[must_use]
    pub fn row(&self, device: &str) -> Row<'_> {
        find(&self.layers, device).unwrap_or_default()
    }

    /// In no particular order.
    pub fn rows(&self) -> impl Iterator<Item = (&str, Row<'_>)> {
        topmost(&self.layers).filter(|(_, row)| row.is_listed())
    }

    /// The layers after a change. Only the last one is new.
    #[must_use]
    pub fn layers_with(&self, change: impl Into<Arc<Layer>>) -> Vec<Arc<Layer>> {
        let change = change.into();
        let mut kept = self.layers.len();
        let mut rows = change.len();
        while kept > 0 && self.layers[kept - 1].len() <= FANOUT * rows {
            kept -= 1;
            rows += self.layers[kept].len();
        }
        let mut layers = self.layers.clone();
        layers.push(change);
        if layers.len() > kept + 1 {
            let mut merged = LayerBuilder::default();
            for (device, row) in topmost(&layers.split_off(kept)) {
                if row.is_listed() || find(&layers, device).is_some() {
                    merged.push(device, row);
                }
            }
            layers.push(Arc::new(merged.finish()));
        }
        layers
    }

    /// False proves that a device has the same row in both tables. Looks only into the layers that they do not share.
    pub(crate) fn may_differ(&self, other: &Self, device: &str) -> bool {
        let shared = self.layers.iter().zip(&other.layers).take_while(|(own, theirs)| Arc::ptr_eq(own, theirs)).count();
        find(&self.layers[shared..], device) != find(&other.layers[shared..], device)
    }

    /// Prefetches for an upcoming device, and for the device of the previous call, whose hash `upcoming` keeps.
    #[inline]
    pub(crate) fn prefetch(&self, device: &[u8], upcoming: &mut u32) {
        if let Some(largest) = self.layers.first() {
            let hash = index_hash(device);
            largest.prefetch(hash, std::mem::replace(upcoming, hash));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(hotspare_types::testing::cases(64))]

        #[test]
        fn layers_hold_what_a_map_holds(
            changes in prop::collection::vec(prop::collection::btree_map(0..300u32, any::<Option<[u8; 1]>>(), 1..6), 1..150),
        ) {
            let mut map = BTreeMap::new();
            let mut table = DeviceTable::default();
            for change in &changes {
                let mut layer = LayerBuilder::default();
                for (device, cells) in change {
                    let row = Row(cells.as_ref().map(|cells| &cells[..]));
                    layer.push(&device.to_string(), row);
                    map.insert(device.to_string(), row);
                }
                let next = DeviceTable { id: table.id, layers: table.layers_with(layer.finish()) };
                for (device, row) in &map {
                    prop_assert_eq!(next.row(device), *row);
                    prop_assert!(next.may_differ(&table, device) || table.row(device) == *row);
                }
                prop_assert_eq!(next.rows().count(), map.values().filter(|row| row.is_listed()).count());
                prop_assert!(next.layers.len() <= 4);
                table = next;
            }
        }
    }
}
