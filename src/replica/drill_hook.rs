//! A hook that lets a drill kill the process at a chosen point of a promotion.

use hotspare_system::sync::Mutex;
use hotspare_types::{Epoch, PartitionId, PromotionPoint};

/// A function to call when the promotion of this partition and epoch reaches this point.
pub type PromotionHook = (PromotionPoint, PartitionId, Epoch, fn());

static ARMED: Mutex<Option<PromotionHook>> = Mutex::new(None);

/// Installs the hook, or removes it with `None`.
pub fn arm(armed: Option<PromotionHook>) {
    *ARMED.lock() = armed;
}

/// Calls the hook if it is armed for this point.
pub(super) fn trigger(point: PromotionPoint, partition: PartitionId, epoch: Epoch) {
    let armed = *ARMED.lock();
    if let Some((_, _, _, act)) = armed.filter(|armed| (armed.0, armed.1, armed.2) == (point, partition, epoch)) {
        act();
    }
}
