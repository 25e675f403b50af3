//! The errors with which Kafka has responded to each partition. The client retries most of them, so its callers would only see a wait.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_system::sync::Mutex;
use hotspare_types::{PartitionId, Wait};
use kafka_protocol::error::ResponseError;

use crate::error::{RequestError, is_fencing};

/// A coordinator is busy for a moment after every transaction. From this time on, that is a refusal.
pub(crate) const BUSY_MAX: Duration = Duration::from_millis(500);

/// An error response that any node would get.
#[derive(Clone, Debug)]
pub struct Refusal {
    pub at: Instant,
    /// Kafka's error and the repair.
    pub text: String,
    pub is_size_limit: bool,
}

/// The last refusal of each partition. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Refusals(Arc<Mutex<BTreeMap<PartitionId, (Instant, RequestError)>>>);

impl Refusals {
    /// Ignores errors that no broker has sent, and those that concern only one writer.
    pub(crate) fn record(&self, partition: PartitionId, error: &RequestError) {
        let Some(code) = error.response_code() else { return };
        if is_fencing(code) || matches!(code, ResponseError::InvalidTxnState | ResponseError::OutOfOrderSequenceNumber)
        {
            return;
        }
        let mut all = self.0.lock();
        match all.get_mut(&partition) {
            // The abort marker meets the same fault as the records, whose error says more.
            Some((at, _)) if code == ResponseError::ConcurrentTransactions && is_recent(*at) => *at = Instant::now(),
            _ => _ = all.insert(partition, (Instant::now(), error.clone())),
        }
    }

    pub(crate) fn recent(&self, partition: PartitionId) -> Option<Refusal> {
        let all = self.0.lock();
        let (at, error) = all.get(&partition).filter(|(at, _)| is_recent(*at))?;

        Some(Refusal { at: *at, text: error.to_string(), is_size_limit: error.is_size_limit() })
    }
}

fn is_recent(at: Instant) -> bool {
    at.elapsed() < Wait::KAFKA_HEALS_WITHIN
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_its_cause_and_silence_or_a_fence_is_none() {
        let refusals = Refusals::default();
        let text_after = |error| {
            refusals.record(PartitionId(0), &error);
            refusals.recent(PartitionId(0)).map(|refusal| refusal.text)
        };
        let refused = |error| RequestError::Refused { what: "Produce", of: "changelog".to_owned(), error };
        assert_eq!(text_after(RequestError::TimedOut("broker".to_owned())), None);
        assert_eq!(text_after(refused(ResponseError::ProducerFenced)), None);
        let text = text_after(refused(ResponseError::NotEnoughReplicas)).unwrap();
        assert!(text.contains("NotEnoughReplicas") && text.contains("min.insync.replicas"), "{text}");
        assert_eq!(text_after(refused(ResponseError::ConcurrentTransactions)), Some(text));
    }
}
