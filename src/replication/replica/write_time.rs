//! Finds out when the records at some place of the input were written, although producers may have set wrong timestamps.

use hotspare_kafka::Record;
use xxhash_rust::xxh3::xxh3_64;

/// How many offsets are read at a time in search of the first records. Transaction markers take offsets too.
pub const PROBE_OFFSETS: i64 = 1000;
/// How many timestamps vote, and how many of them may come from one key.
const VOTES: usize = 9;
const VOTES_OF_KEY_MAX: usize = 3;
/// 2000-01-01T00:00Z. No record of a Kafka topic was written earlier.
const WRITTEN_MIN_MS: i64 = 946_684_800_000;

/// Takes the records from that place on.
pub struct WriteTime {
    now_ms: i64,
    /// Each timestamp with the hash of its record's key.
    votes: Vec<(i64, Option<u64>)>,
}

impl WriteTime {
    #[must_use]
    pub fn new(now_ms: i64) -> Self {
        Self { now_ms, votes: Vec::new() }
    }

    /// The broker's timestamp needs no second opinion.
    pub fn add(&mut self, record: &Record<'_>, is_append_time: bool) {
        if self.votes.len() >= if is_append_time { 1 } else { VOTES } {
            return;
        }
        let key = record.key.map(xxh3_64);
        let has_vote = key.is_none() || self.votes.iter().filter(|vote| vote.1 == key).count() < VOTES_OF_KEY_MAX;
        // Producers also write seconds, microseconds and nanoseconds.
        let timestamp_ms = record.timestamp_ms;
        let meanings = [timestamp_ms, timestamp_ms.saturating_mul(1000), timestamp_ms / 1000, timestamp_ms / 1_000_000];
        let written_ms = meanings.into_iter().find(|ms| (WRITTEN_MIN_MS..=self.now_ms).contains(ms));
        self.votes.extend(written_ms.filter(|_| has_vote).map(|ms| (ms, key)));
    }

    #[must_use]
    pub fn is_unknown(&self) -> bool {
        self.votes.is_empty()
    }

    /// The median outvotes a few wrong clocks. Without a record, it is the present.
    #[must_use]
    pub fn time_ms(mut self) -> i64 {
        self.votes.sort_unstable();
        self.votes.get(self.votes.len() / 2).map_or(self.now_ms, |(ms, _)| *ms)
    }
}
