//! Finds an input position in a copy of the topic, where offsets differ and many records can share a timestamp.

use std::collections::VecDeque;

use hotspare_kafka::{LogError, Topic, Topics};
use hotspare_replica::scan::scan;
use hotspare_types::{Offset, PartitionId};
use serde::{Deserialize, Serialize};

use super::input::{END, Input, RecordHash};
use super::survey::Survey;

/// The maximum number of input records in a fingerprint.
const RECORDS: usize = 32;

/// Identifies an input offset by the hashes of the records just before it, oldest first. Holds fewer hashes, or none, if
/// retention has deleted the records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Fingerprint(pub(super) VecDeque<RecordHash>);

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

    /// Searches the input for the fingerprinted records, and returns the offset after each match.
    ///
    /// The input may be long, so the same pass fills the `survey`, from the last match on.
    pub(super) fn find(&self, input: &impl Input, survey: &mut Survey<'_>) -> Result<Vec<Offset>, LogError> {
        let oldest_ms = self.0.iter().map(|record| record.timestamp_ms).min().unwrap_or(-1);
        let (mut recent, mut matches) = (Self::default(), Vec::new());
        input.read(input.since(oldest_ms)?..END, |record, next| {
            recent.push(record);
            if self.ends_like(&recent) {
                matches.push(next);
                survey.follow(matches[0], self.0.iter().copied());
                survey.begin(next);
            } else if !matches.is_empty() {
                survey.push(record, next);
            }
        })?;
        Ok(matches)
    }

    /// Whether a second match must be a copy. Few or equal records can also come again by themselves.
    pub(super) fn is_distinctive(&self) -> bool {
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
