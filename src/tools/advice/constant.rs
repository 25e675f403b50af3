//! Tells a date that describes a device, such as that of its firmware, from the time of its readings.

use std::collections::BTreeMap;

/// Whether the value changes for no device. `None` if no device has several records or values.
/// Each item is a device, the number of a record, and the value in that record.
pub(crate) fn is_constant_per_device<D: Ord, V: PartialEq + Copy>(
    items: impl Iterator<Item = (D, usize, V)>,
) -> Option<bool> {
    let mut firsts = BTreeMap::new();
    let mut is_repeated = false;
    for (device, record, value) in items {
        let (first_record, first_value) = *firsts.entry(device).or_insert((record, value));
        if first_value != value {
            return Some(false);
        }
        is_repeated |= first_record != record;
    }
    is_repeated.then_some(true)
}
