//! Requests that are still on their way after their client has given up, as behind a proxy (KAFKA-17754).
//!
//! The client repeats such a request, so the broker gets it twice. A request that was answered never arrives again.

use std::fmt;
use std::sync::Arc;

use super::Kafka;
use crate::model::{Choice, World};

/// A late request arrives after this time, unless [`Choice::Delivery`] lets it arrive earlier.
const DELAY_MAX_MS: i64 = 3_000;
/// More requests than this are dropped, because a client that is cut off repeats its request without end.
const IN_TRANSIT_MAX: usize = 8;

/// A request of a transactional producer. Nobody reads its response.
#[derive(Clone)]
pub(crate) struct LateRequest {
    pub(crate) transactional_id: String,
    pub(crate) deliver: Arc<dyn Fn(&mut Kafka) + Send + Sync>,
}

impl fmt::Debug for LateRequest {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "a late request of {}", self.transactional_id)
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct LateRequests {
    is_enabled: bool,
    /// Each request, with the time at which it was sent.
    in_transit: Vec<(i64, LateRequest)>,
    delivered: u64,
}

impl Kafka {
    /// While enabled, a lost `InitProducerId`, `AddPartitionsToTxn`, `Produce` or `EndTxn` may arrive later; see [`Choice::Delay`].
    /// Disabling drops the requests in transit.
    pub fn set_late_requests(&mut self, is_enabled: bool) {
        self.late.is_enabled = is_enabled;
        if !is_enabled {
            self.late.in_transit.clear();
        }
    }

    /// How many requests have arrived late.
    #[must_use]
    pub fn late_requests_delivered(&self) -> u64 {
        self.late.delivered
    }

    pub(crate) fn has_late_requests(&self) -> bool {
        self.late.is_enabled
    }

    /// Decides whether a lost request arrives later.
    pub(crate) fn delay(&mut self, request: &LateRequest, world: &dyn World) {
        if self.late.is_enabled && self.late.in_transit.len() < IN_TRANSIT_MAX && world.choose(Choice::Delay, 2) == 1 {
            self.late.in_transit.push((self.now_ms(), request.clone()));
        }
    }

    /// Delivers the late requests that overtake `next`. They do the most harm just before a request of the same transactional id.
    pub(crate) fn deliver_late(&mut self, next: Option<&LateRequest>, world: &dyn World) {
        let overdue_ms = self.now_ms() - DELAY_MAX_MS;
        let arrives = |(sent_ms, late): &mut (i64, LateRequest)| {
            let is_related = next.is_some_and(|next| next.transactional_id == late.transactional_id);
            *sent_ms <= overdue_ms || (is_related && world.choose(Choice::Delivery, 2) == 1)
        };
        let arrived: Vec<_> = self.late.in_transit.extract_if(.., arrives).collect();
        for (_, request) in arrived {
            (request.deliver)(self);
            self.late.delivered += 1;
        }
    }
}
