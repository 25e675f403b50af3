//! Watches an active by its result: whether input waits while the committed offset stands still. Pure: the caller passes the time.

use std::time::{Duration, Instant};

use hotspare_types::Offset;

#[derive(Clone, Copy, Debug, Default)]
pub struct Backlog {
    /// The input before this offset is committed, or has no records.
    settled: Offset,
    /// The last stable offset of the input.
    end: Offset,
    /// Since when input has waited at `settled`.
    since: Option<Instant>,
    /// The longest commit interval since then.
    interval: Duration,
}

impl Backlog {
    pub(crate) fn observe_end(&mut self, end: Offset, now: Instant) {
        self.end = end;
        if end > self.settled {
            self.since.get_or_insert(now);
        } else {
            self.since = None;
        }
    }

    pub(crate) fn settle(&mut self, next_input: Offset, now: Instant) {
        if next_input != self.settled {
            *self = Self { settled: next_input, end: self.end, ..Self::default() };
            self.observe_end(self.end, now);
        }
    }

    pub(crate) fn settled(&self) -> Offset {
        self.settled
    }

    /// Input may wait for this commit interval.
    pub(crate) fn allow(&mut self, interval: Duration) {
        self.interval = if self.since.is_some() { self.interval.max(interval) } else { interval };
    }

    /// When the waiting input is due for a commit.
    pub(crate) fn due_at(&self) -> Option<Instant> {
        self.since?.checked_add(self.interval)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_input_stays_due_until_the_offset_advances() {
        let begin = Instant::now();
        let at = |second| begin + Duration::from_secs(second);
        let mut backlog = Backlog::default();
        backlog.settle(Offset(5), at(0));
        backlog.observe_end(Offset(5), at(1));
        assert_eq!(backlog.due_at(), None);
        backlog.observe_end(Offset(9), at(2));
        backlog.allow(Duration::from_secs(30));
        backlog.allow(Duration::from_secs(1));
        backlog.settle(Offset(5), at(40));
        backlog.observe_end(Offset(12), at(41));
        assert_eq!(backlog.due_at(), Some(at(32)), "a commit without input is no advance");
        backlog.settle(Offset(6), at(50));
        assert_eq!(backlog.due_at(), Some(at(50)));
        backlog.settle(Offset(12), at(51));
        assert_eq!(backlog.due_at(), None);
    }
}
