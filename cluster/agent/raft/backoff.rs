//! Keeps a node from interrupting an election that is only slow.

use std::time::{Duration, Instant};

/// After a vote, the others need up to this many fsyncs before a leader's heartbeats flow.
const FSYNCS_PER_ELECTION: u32 = 3;
/// The pause between failed elections grows to `raft.election_timeout_max` times two to this power.
const DOUBLINGS_MAX: u32 = 4;
/// The backoff starts over when no vote was cast for this long after its end.
const RESET_AFTER: Duration = Duration::from_secs(1);

/// Decides when this node may send pre-votes. An election by proof or by transfer has none, and so never waits.
#[derive(Debug)]
pub(super) struct ElectionBackoff {
    base: Duration,
    term: u64,
    /// The terms in a row that have given no lasting leader.
    failures: u32,
    until: Option<Instant>,
}

impl ElectionBackoff {
    pub(super) fn new(base: Duration) -> Self {
        Self { base, term: 0, failures: 0, until: None }
    }

    /// Records that a vote has just been made durable, which `took` this long.
    pub(super) fn voted(&mut self, term: u64, took: Duration, now: Instant) {
        if std::mem::replace(&mut self.term, term) != term {
            let is_repeated = self.until.is_some_and(|until| now < until + took + RESET_AFTER);
            self.failures = if is_repeated { (self.failures + 1).min(DOUBLINGS_MAX) } else { 0 };
        }
        // The cap matters for a disk that has just recovered from a long hang.
        let for_disks = (took * FSYNCS_PER_ELECTION).min(self.base * (2 << DOUBLINGS_MAX));
        self.until = Some(now + for_disks + self.base * ((1 << self.failures) - 1));
    }

    pub(super) fn is_over(&self, now: Instant) -> bool {
        self.until.is_none_or(|until| now >= until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_follows_the_disk_grows_with_each_failed_term_and_starts_over() {
        let ms = Duration::from_millis;
        let mut backoff = ElectionBackoff::new(ms(100));
        let mut now = Instant::now();
        let mut pause_ms = |term, after_ms, fsync_ms| {
            let voted_at = now + ms(after_ms);
            backoff.voted(term, ms(fsync_ms), voted_at);
            now = backoff.until.unwrap();
            (now - voted_at).as_millis()
        };
        assert_eq!([1, 1, 2, 3, 4, 5, 6].map(|term| pause_ms(term, 100, 0)), [0, 0, 100, 300, 700, 1_500, 1_500]);
        assert_eq!(pause_ms(7, 5_000, 150), 450);
        assert_eq!(pause_ms(8, 90_000, 60_000), 3_200);
    }
}
