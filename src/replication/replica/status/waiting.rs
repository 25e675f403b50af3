//! What the active of a partition waits for, and since when. Pure: the replica's task reports events, and nothing else sets a time.

use std::time::{Duration, Instant};

use hotspare_types::{Wait, WaitingOn};

#[derive(Clone, Copy, Debug, Default)]
pub struct Waiting {
    /// Since when a commit has been due.
    commit: Option<Instant>,
    /// Since when the response to a fetch has been overdue.
    fetch: Option<Instant>,
    /// Since when the input has been known to have records that no fetch delivers.
    unread: Option<Instant>,
    /// When a tenure first ended because a fetch did not find its offset. Only a successful fetch ends this wait.
    lost: Option<Instant>,
    /// Since when the gate has held the next record.
    schema: Option<Instant>,
    /// The start of a wait from an earlier tenure, on any node. It ends when this tenure has both fetched and committed.
    inherited: Option<Instant>,
    has_fetched: bool,
}

impl Waiting {
    /// A promotion begins. The previous active had been waiting for `stalled_for`.
    pub(crate) fn promoting(&mut self, stalled_for: Duration, now: Instant) {
        let elsewhere = now.checked_sub(stalled_for).filter(|since| *since < now);
        let inherited = [self.inherited, self.fetch, elsewhere].into_iter().flatten().min();
        *self = Self { commit: self.commit.or(Some(now)), inherited, lost: self.lost, ..Self::default() };
    }

    /// Work of the replica's own has ended, such as a catch-up or a reseed. Its duration says nothing about Kafka.
    pub(crate) fn restart(&mut self, now: Instant) {
        if let Some(since) = &mut self.commit {
            *since = now;
        }
    }

    pub(crate) fn commit_due(&mut self, now: Instant) {
        self.commit.get_or_insert(now);
    }

    /// Returns how long the commit was waited for.
    pub(crate) fn committed(&mut self, now: Instant) -> Duration {
        self.inherited.take_if(|_| self.has_fetched);
        self.commit.take().map_or(Duration::ZERO, |since| now - since)
    }

    /// A poll of the input has ended. `has_fetched` tells whether any fetch of the reader has succeeded.
    pub(crate) fn polled(&mut self, overdue_since: Option<Instant>, has_fetched: bool) {
        self.fetch = overdue_since;
        self.has_fetched |= has_fetched;
        self.lost.take_if(|_| has_fetched);
        self.inherited.take_if(|_| self.has_fetched && self.commit.is_none());
    }

    pub(crate) fn lost_input(&mut self, now: Instant) {
        self.lost.get_or_insert(now);
    }

    pub(crate) fn set_unread(&mut self, has_unread: bool, now: Instant) {
        if has_unread {
            self.unread.get_or_insert(now);
        } else {
            self.unread = None;
        }
    }

    pub(crate) fn set_held(&mut self, is_held: bool, now: Instant) {
        if is_held || self.schema.is_some() {
            self.fetch = None;
            self.unread = None;
            self.lost = None;
        }
        if is_held {
            self.schema.get_or_insert(now);
        } else {
            self.schema = None;
        }
    }

    /// The oldest wait. A commit that hangs also stops the polls, so it is the cause once it makes up most of that wait.
    #[must_use]
    pub fn get(&self, now: Instant) -> Option<Wait> {
        let ms = |since| u64::try_from(now.saturating_duration_since(since).as_millis()).unwrap_or(u64::MAX);
        let waits = [
            (WaitingOn::Schema, self.schema),
            (WaitingOn::Commit, self.commit),
            (WaitingOn::Input, self.fetch),
            (WaitingOn::Input, self.unread),
            (WaitingOn::Input, self.lost),
            (WaitingOn::Input, self.inherited.and(Some(now))),
        ];
        let (on, since) =
            waits.into_iter().filter_map(|(on, since)| Some((on, since?))).min_by_key(|(_, since)| *since)?;
        let is_commit = self.commit.is_some_and(|commit| now.saturating_duration_since(commit) >= commit - since);
        let on = if is_commit { WaitingOn::Commit } else { on };
        Some(Wait { on, for_ms: ms(self.inherited.unwrap_or(since).min(since)), own_ms: ms(since) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_outlasts_a_failover_until_the_successor_has_fetched_and_committed() {
        let begin = Instant::now();
        let at = |second| begin + Duration::from_secs(second);
        let mut waiting = Waiting::default();
        waiting.promoting(Duration::from_secs(3), at(3));
        assert_eq!(waiting.get(at(4)), Some(Wait { on: WaitingOn::Commit, for_ms: 4_000, own_ms: 1_000 }));
        waiting.polled(Some(at(4)), false);
        waiting.committed(at(4));
        assert_eq!(waiting.get(at(9)), Some(Wait { on: WaitingOn::Input, for_ms: 9_000, own_ms: 5_000 }));
        waiting.polled(None, true);
        assert_eq!(waiting.get(at(10)), None);
    }

    #[test]
    fn a_fetch_that_was_late_before_a_hanging_commit_does_not_hide_the_commit() {
        let begin = Instant::now();
        let at = |second| begin + Duration::from_secs(second);
        let mut waiting = Waiting::default();
        waiting.polled(Some(at(0)), true);
        waiting.set_unread(true, at(1));
        waiting.commit_due(at(2));
        assert_eq!(waiting.get(at(3)).map(|wait| wait.on), Some(WaitingOn::Input));
        assert_eq!(waiting.get(at(12)), Some(Wait { on: WaitingOn::Commit, for_ms: 12_000, own_ms: 12_000 }));
        waiting.committed(at(14));
        assert_eq!(waiting.get(at(14)).map(|wait| wait.on), Some(WaitingOn::Input));
    }

    #[test]
    fn a_renewed_tenure_continues_the_wait_and_time_at_the_gate_is_no_wait_for_kafka() {
        let begin = Instant::now();
        let at = |second| begin + Duration::from_secs(second);
        let mut waiting = Waiting::default();
        waiting.commit_due(at(0));
        waiting.promoting(Duration::ZERO, at(2));
        assert_eq!(waiting.committed(at(5)), Duration::from_secs(5));
        waiting.set_held(true, at(6));
        waiting.set_unread(true, at(7));
        assert_eq!(waiting.get(at(60)).map(|wait| wait.on), Some(WaitingOn::Schema));
        waiting.set_held(false, at(60));
        assert_eq!(waiting.get(at(60)), None);
    }
}
