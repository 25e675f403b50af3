//! Tracks when an active has seen Kafka work, and when its input partition has got records.

use std::time::{Duration, Instant};

use hotspare_kafka::FetchStatus;
use hotspare_machine::state_machine::InputObservation;

/// A response that is this late has been interrupted.
const OVERDUE: Duration = Duration::from_secs(4);
/// Responses that are further apart are interrupted, however regular they are.
const SLOW_MAX_MS: i64 = 60_000;

/// All times in milliseconds are real times.
#[derive(Debug, Default)]
pub(super) struct Contact {
    fetch: Option<FetchStatus>,
    /// The last contact, and when the next one is due. Its `last_record_ms` is that of this partition alone.
    last: Option<(InputObservation, Instant)>,
    /// The start and the end of the last wait for an overdue response.
    late_ms: Option<(i64, i64)>,
}

impl Contact {
    /// Counts delivered records as contact with Kafka, because a consumer with a full queue sends no fetch requests.
    pub(super) fn received(&mut self, now: Instant, now_ms: i64) {
        self.renew(now, now, now_ms, true);
    }

    /// Notes the state of fetching. A growing partition has traffic, even if an open transaction hides the records.
    pub(super) fn polled(&mut self, fetch: Option<FetchStatus>, now: Instant, now_ms: i64) {
        let Some(fetch) = fetch.filter(|fetch| self.fetch != Some(*fetch)) else { return };
        let ends = self.fetch.replace(fetch).and_then(|before| before.observed.zip(fetch.observed));
        let has_grown = ends.is_some_and(|(before, after)| before.end < after.end);
        self.renew(now, fetch.next_due_at.max(now), now_ms, has_grown);
    }

    fn renew(&mut self, now: Instant, next_due_at: Instant, now_ms: i64, has_traffic: bool) {
        let first = InputObservation { now_ms, since_ms: now_ms, interruption_ms: None, last_record_ms: None };
        let (seen, due_at) = self.last.get_or_insert((first, now));
        if now > *due_at + OVERDUE {
            let wait_ms = now_ms - seen.now_ms;
            // Late responses in a row, each with new records, come from a quota or a slow link. As outages, they would stop the
            // timeouts for good.
            let is_usual = self.late_ms.replace((seen.now_ms, now_ms)).is_some_and(|(from_ms, to_ms)| {
                seen.now_ms - to_ms < wait_ms && wait_ms <= SLOW_MAX_MS.min(2 * (to_ms - from_ms))
            });
            if !(is_usual && has_traffic) {
                seen.interruption_ms = self.late_ms;
            }
        }
        seen.now_ms = now_ms;
        if has_traffic {
            seen.last_record_ms = Some(now_ms);
        }
        *due_at = next_due_at.max(*due_at);
    }

    /// Treats a leap of the real time as an interruption, so that it shortens no wait.
    pub(super) fn leap_to(&mut self, now_ms: i64) {
        if let Some((seen, _)) = &mut self.last {
            seen.interruption_ms = Some((seen.now_ms, now_ms));
            seen.now_ms = now_ms;
        }
    }

    /// When this partition last got a record.
    pub(super) fn last_record_ms(&self) -> Option<i64> {
        self.last?.0.last_record_ms
    }

    /// The last contact. `elsewhere_ms` is when another partition of the topic last got a record.
    pub(super) fn observation(&self, elsewhere_ms: Option<i64>) -> Option<InputObservation> {
        let (seen, _) = self.last?;
        let last_record_ms = seen.last_record_ms.max(elsewhere_ms).map(|time_ms| time_ms.min(seen.now_ms));
        Some(InputObservation { last_record_ms, ..seen })
    }
}

#[cfg(test)]
mod tests {
    use hotspare_kafka::ObservedEnd;
    use hotspare_types::Offset;

    use super::*;

    #[test]
    fn only_missing_responses_interrupt_the_contact() {
        let begin = Instant::now();
        let mut contact = Contact::default();
        let mut fetch = |second: i64, end| {
            let now = begin + Duration::from_secs(second.unsigned_abs());
            let observed = Some(ObservedEnd { sent_at: now, end: Offset(end) });
            contact.polled(Some(FetchStatus { next_due_at: now, observed }), now, second * 1000);
            let seen = contact.observation(None).unwrap();
            (seen.interruption_ms, seen.last_record_ms)
        };
        assert_eq!(fetch(1, 0), (None, None));
        // An open transaction holds back the records and the proof.
        for second in 2..=30 {
            assert_eq!(fetch(second, second), (None, Some(second * 1000)));
        }
        // A quota delays each response.
        for second in [40, 50, 65] {
            assert_eq!(fetch(second, second), (Some((30_000, 40_000)), Some(second * 1000)));
        }
        assert_eq!(fetch(75, 65), (Some((65_000, 75_000)), Some(65_000)));
        assert_eq!(fetch(105, 70), (Some((75_000, 105_000)), Some(105_000)));
    }
}
