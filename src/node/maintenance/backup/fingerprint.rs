//! Finds an input position in a copy of the topic, where offsets differ and many records can share a timestamp.

use std::collections::VecDeque;

use hotspare_kafka::{LogError, Record, Topic, Topics};
use hotspare_replica::scan::scan;
use hotspare_types::{Offset, PartitionId};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use super::survey::Survey;

/// The maximum number of input records in a fingerprint.
const RECORDS: usize = 32;

/// Identifies an input offset by the hashes of the records just before it, oldest first. Holds fewer hashes, or none, if
/// retention has deleted the records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Fingerprint(VecDeque<RecordHash>);

/// The timestamp of a record and the hash of its key and value. Headers do not count, because mirrors may add some.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RecordHash {
    pub(super) timestamp_ms: i64,
    pub(super) hash: u64,
}

impl RecordHash {
    pub(super) fn of(record: &Record<'_>) -> Self {
        let mut hasher = Xxh3::new();
        for part in [record.key, record.value] {
            hasher.update(&part.map_or(u64::MAX, |bytes| bytes.len() as u64).to_le_bytes());
            hasher.update(part.unwrap_or_default());
        }
        Self { timestamp_ms: record.timestamp_ms, hash: hasher.digest() }
    }
}

/// Follows a copy of the input, and finds the position after the fingerprinted records.
///
/// A mirror that restarts can copy them again. Resuming after the last copy counts nothing twice, and skips nothing if that copy has
/// got as far as the earlier ones.
struct Search<'a> {
    wanted: &'a Fingerprint,
    recent: Fingerprint,
    first: Option<Offset>,
    last: Option<Offset>,
    /// The newest record since the first match.
    newest: Option<RecordHash>,
    /// The newest record before the last match, until it has come again.
    awaited: Option<RecordHash>,
}

impl<'a> Search<'a> {
    fn new(wanted: &'a Fingerprint) -> Self {
        Self { wanted, recent: Fingerprint::default(), first: None, last: None, newest: None, awaited: None }
    }

    /// Returns whether the fingerprinted records end with this one. `next` is the offset after it.
    fn push(&mut self, record: RecordHash, next: Offset) -> bool {
        self.recent.push(record);
        self.awaited.take_if(|awaited| *awaited == record);
        if self.first.is_some() && self.newest.is_none_or(|newest| newest.timestamp_ms <= record.timestamp_ms) {
            self.newest = Some(record);
        }
        let is_match = self.wanted.ends_like(&self.recent);
        if is_match {
            self.first.get_or_insert(next);
            (self.last, self.awaited) = (Some(next), self.newest);
        }
        is_match
    }

    /// The error says why the position is unknown.
    fn position(&self) -> Result<Offset, String> {
        let Some((first, last)) = self.first.zip(self.last) else {
            return Err("the input topic does not have the last consumed records with their timestamps".to_owned());
        };
        if first != last && !self.wanted.is_distinctive() {
            return Err(format!(
                "the input topic has the last consumed records more than once, before offsets {first} and {last}"
            ));
        }
        Ok(if self.awaited.is_none() { last } else { first })
    }
}

impl Fingerprint {
    /// Fingerprints the input records just before offset `next`. Returns `None` if that offset is out of range.
    pub(super) fn take(log: &dyn Topics, partition: PartitionId, next: Offset) -> Result<Option<Self>, LogError> {
        let (first, end) = log.bounds(Topic::Input, partition)?;
        if !(first..=end).contains(&next) {
            return Ok(None);
        }
        // Look back more offsets than records are needed, because transaction markers and aborted records also occupy offsets.
        let mut look_back = 2 * RECORDS as i64;
        loop {
            let from = first.max(Offset(next.0.saturating_sub(look_back)));
            let mut fingerprint = Self::default();
            scan(log, Topic::Input, partition, from..next, |record| fingerprint.push(RecordHash::of(record)))?;
            if fingerprint.0.len() == RECORDS || from == first {
                return Ok(Some(fingerprint));
            }
            look_back = look_back.saturating_mul(8);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Searches the input for the offset after the fingerprinted records. The inner error says why it is unknown.
    ///
    /// The input may be long, so the same pass fills the `survey`, from the last match on.
    pub(super) fn find(
        &self,
        log: &dyn Topics,
        partition: PartitionId,
        survey: &mut Survey<'_>,
    ) -> Result<Result<Offset, String>, LogError> {
        let oldest_ms = self.0.iter().map(|record| record.timestamp_ms).min().unwrap_or(-1);
        let (first, end) = log.bounds(Topic::Input, partition)?;
        let from =
            if oldest_ms < 0 { first } else { log.offset_for_time(Topic::Input, partition, oldest_ms)?.max(first) };
        let mut search = Search::new(self);
        scan(log, Topic::Input, partition, from..end, |record| {
            let (record, next) = (RecordHash::of(record), Offset(record.offset.0 + 1));
            if search.push(record, next) {
                survey.begin(next, search.recent.0.iter().copied());
            } else if search.first.is_some() {
                survey.push(record, next);
            }
        })?;
        Ok(search.position())
    }

    /// Whether a second match must be a copy. Few or equal records can also come again by themselves.
    fn is_distinctive(&self) -> bool {
        self.0.len() > 1 && self.0.iter().enumerate().all(|(index, one)| !self.0.range(..index).any(|it| it == one))
    }

    /// Whether one fingerprint is a suffix of the other. Lengths may differ, because a mirrored topic can begin in the middle of
    /// the fingerprinted records.
    fn ends_like(&self, other: &Self) -> bool {
        self.0.iter().rev().zip(other.0.iter().rev()).all(|(one, other)| one == other)
    }

    fn push(&mut self, record: RecordHash) {
        if self.0.len() == RECORDS {
            self.0.pop_front();
        }
        self.0.push_back(record);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a record, and later letters are newer.
    fn position(wanted: &str, input: &str) -> Option<i64> {
        let record = |letter: u8| RecordHash { timestamp_ms: letter.into(), hash: letter.into() };
        let wanted = Fingerprint(wanted.bytes().map(record).collect());
        let mut search = Search::new(&wanted);
        for (letter, next) in input.bytes().zip(1..) {
            search.push(record(letter), Offset(next));
        }
        search.position().ok().map(|offset| offset.0)
    }

    #[test]
    fn of_several_copies_the_last_counts_if_it_skips_nothing() {
        assert_eq!(position("bc", "abcde"), Some(3));
        assert_eq!(position("bc", "abcdeabcdef"), Some(8));
        assert_eq!(position("bc", "abcdeabcdabcde"), Some(12));
        assert_eq!(position("bc", "abcdeabcdz"), Some(3), "only the first copy has e");
        assert_eq!(position("bc", "abd"), None);
        assert_eq!(position("bb", "abbbc"), None, "a device can repeat itself");
    }
}
