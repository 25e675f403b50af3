//! A promotion in which a drill has the process end.

use std::sync::atomic::{AtomicBool, Ordering};

use hotspare_system::sync::Mutex;
use hotspare_types::{Epoch, PartitionId, PromotionPoint};

/// Where, and what happens there.
pub type Armed = (PromotionPoint, PartitionId, Epoch, fn());

static IS_ARMED: AtomicBool = AtomicBool::new(false);
static ARMED: Mutex<Option<Armed>> = Mutex::new(None);

/// Has one point of one promotion do something; none: nothing any more.
pub fn arm(armed: Option<Armed>) {
    IS_ARMED.store(armed.is_some(), Ordering::Release);
    *ARMED.lock() = armed;
}

/// A promotion has come here.
pub(super) fn pass(point: PromotionPoint, partition: PartitionId, epoch: Epoch) {
    if !IS_ARMED.load(Ordering::Acquire) {
        return;
    }
    let armed = *ARMED.lock();
    if let Some((_, _, _, act)) = armed.filter(|armed| (armed.0, armed.1, armed.2) == (point, partition, epoch)) {
        act();
    }
}
