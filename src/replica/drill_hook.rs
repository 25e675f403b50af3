//! A hook that lets a drill kill the process at a chosen point of a promotion.

use std::sync::atomic::{AtomicBool, Ordering};

use hotspare_system::sync::Mutex;
use hotspare_types::{Epoch, PartitionId, PromotionPoint};

/// A function to call when the promotion of this partition and epoch reaches this point.
pub type PromotionHook = (PromotionPoint, PartitionId, Epoch, fn());

static IS_ARMED: AtomicBool = AtomicBool::new(false);
static ARMED: Mutex<Option<PromotionHook>> = Mutex::new(None);

/// Installs the hook, or removes it with `None`.
pub fn arm(armed: Option<PromotionHook>) {
    IS_ARMED.store(armed.is_some(), Ordering::Release);
    *ARMED.lock() = armed;
}

/// Calls the hook if it is armed for this point.
pub(super) fn trigger(point: PromotionPoint, partition: PartitionId, epoch: Epoch) {
    if !IS_ARMED.load(Ordering::Acquire) {
        return;
    }
    let armed = *ARMED.lock();
    if let Some((_, _, _, act)) = armed.filter(|armed| (armed.0, armed.1, armed.2) == (point, partition, epoch)) {
        act();
    }
}
