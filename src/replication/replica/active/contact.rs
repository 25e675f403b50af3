//! Tracks when an active has seen Kafka work, and when its input partition has got records.

use std::time::{Duration, Instant};

use hotspare_kafka::{BrokerTime, FetchStatus};
use hotspare_machine::state_machine::InputObservation;

use crate::status::log_ends::Evidence;

/// A response that is this late has been interrupted.
const OVERDUE: Duration = Duration::from_secs(4);
/// Responses that are further apart are interrupted, however regular they are.
const SLOW_MAX_MS: i64 = 60_000;
/// While a blockage lasts, it is recorded ahead by a quarter of its age, within these bounds, so that its outage facts are few.
const LEAD_MIN_MS: i64 = 1_000;
const LEAD_MAX_MS: i64 = 16_000;

/// All times in milliseconds are real times.
#[derive(Debug, Default)]
pub(super) struct Contact {
    fetch: Option<FetchStatus>,
    /// The last contact, and when the next one is due. Its `last_record_ms` is that of this partition alone.
    last: Option<(InputObservation, Instant)>,
    /// The start and the end of the last wait for an overdue response.
    late_ms: Option<(i64, i64)>,
    /// The first contact, or the first after an interruption.
    pub(super) fetching_since: Option<Instant>,
    /// The end of the last blockage that has become an interruption.
    unblocked_at: Option<Instant>,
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
        let first =
            InputObservation { now_ms, since_ms: now_ms, interruption_ms: None, last_record_ms: None, grown_ms: None };
        let (seen, due_at) = self.last.get_or_insert((first, now));
        self.fetching_since.get_or_insert(now);
        if now > *due_at + OVERDUE {
            let wait_ms = now_ms - seen.now_ms;
            // Late responses in a row, each with new records, come from a quota or a slow link. As outages, they would stop the
            // timeouts for good.
            let is_usual = self.late_ms.replace((seen.now_ms, now_ms)).is_some_and(|(from_ms, to_ms)| {
                seen.now_ms - to_ms < wait_ms && wait_ms <= SLOW_MAX_MS.min(2 * (to_ms - from_ms))
            });
            if !(is_usual && has_traffic) {
                seen.interruption_ms = self.late_ms;
                self.fetching_since = Some(now);
            }
        }
        seen.now_ms = now_ms;
        if has_traffic {
            seen.last_record_ms = Some(now_ms);
        }
        *due_at = next_due_at.max(*due_at);
    }

    /// When the active has stopped waiting for the leader's log end, if the broker does not reveal it.
    pub(super) fn given_up_at(&self, evidence: Evidence) -> Option<Instant> {
        evidence.given_up_at(self.fetching_since?..self.fetch?.observed?.sent_at)
    }

    /// Treats a time in which Kafka has blocked producers as an interruption. Returns its start while it lasts.
    ///
    /// Log time stands still meanwhile, unless another producer's record has the broker's timestamp and so `raises_log_time`. The
    /// interruption must then cover that record before its end is known.
    pub(super) fn note_blockage(
        &mut self,
        evidence: Evidence,
        raises_log_time: bool,
        now: BrokerTime,
    ) -> Option<Instant> {
        let blockage = evidence.blockage?;
        let from_ms = now.at(blockage.from);
        if let Some(until) = blockage.until.or(self.given_up_at(evidence)) {
            if self.last.is_some() && self.unblocked_at != Some(until) {
                self.unblocked_at = Some(until);
                self.interrupt(from_ms, now.at(until));
            }
            return None;
        }
        let covered_ms = self.last.and_then(|(seen, _)| seen.interruption_ms).map_or(i64::MIN, |(_, to_ms)| to_ms);
        if raises_log_time && covered_ms < now.time_ms + LEAD_MIN_MS / 2 {
            let lead_ms = ((now.time_ms - from_ms) / 4).clamp(LEAD_MIN_MS, LEAD_MAX_MS);
            self.interrupt(from_ms, now.time_ms + lead_ms);
        }
        Some(blockage.from)
    }

    /// Joins the last interruption if they overlap, because it may not be recorded yet.
    fn interrupt(&mut self, from_ms: i64, to_ms: i64) {
        let Some((seen, _)) = &mut self.last else { return };
        seen.interruption_ms = match seen.interruption_ms {
            Some((last_from_ms, last_to_ms)) if from_ms <= last_to_ms => {
                Some((from_ms.min(last_from_ms), to_ms.max(last_to_ms)))
            }
            _ => Some((from_ms, to_ms)),
        };
    }

    /// Treats a leap of the real time as an interruption, so that it shortens no wait.
    pub(super) fn leap_to(&mut self, now_ms: i64) {
        if let Some((seen, _)) = &mut self.last {
            seen.interruption_ms = Some((seen.now_ms, now_ms));
            seen.now_ms = now_ms;
        }
    }

    pub(super) fn note_growth(&mut self, grown_at: Option<Instant>, now: BrokerTime) {
        if let Some((seen, _)) = &mut self.last {
            seen.grown_ms = grown_at.map(|at| now.at(at));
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
    use crate::status::log_ends::Blockage;

    #[test]
    fn a_blockage_is_an_interruption_at_its_end_or_ahead_of_records_that_raise_log_time() {
        let begin = Instant::now();
        let at = |second: i64| begin + Duration::from_secs(second.unsigned_abs());
        let mut contact = Contact::default();
        let mut note = |second, until: Option<i64>, raises_log_time| {
            let mut evidence = Evidence::default();
            evidence.blockage = Some(Blockage { from: at(1), until: until.map(at) });
            contact.received(at(second), second * 1000);
            contact.note_blockage(
                evidence,
                raises_log_time,
                BrokerTime { time_ms: second * 1000, seen_at: at(second) },
            );
            contact.observation(None).unwrap().interruption_ms.map(|(from_ms, to_ms)| (from_ms / 1000, to_ms / 1000))
        };
        assert_eq!(note(3, None, false), None);
        assert_eq!([4, 9, 10].map(|second| note(second, None, true).unwrap()), [(1, 5), (1, 11), (1, 11)]);
        assert_eq!(note(10, None, false), Some((1, 11)));
        assert_eq!([13, 14].map(|second| note(second, Some(12), true)), [Some((1, 12)); 2]);
    }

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
