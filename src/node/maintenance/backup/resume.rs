//! Chooses the input offset at which an imported partition resumes, and warns if records would be skipped or counted twice.

use std::cmp::Ordering;
use std::collections::{BTreeMap, HashMap};

use hotspare_kafka::{Log, LogError, Topic, Topics};
use hotspare_types::{InputPartition, Offset, PartitionId};

use super::BackupError;
use super::fingerprint::Fingerprint;
use super::input::{END, Input, REMEMBERED};
use super::survey::Survey;

/// The input positions that the operator chose. By default, a partition resumes after its last consumed record.
#[derive(Clone, Debug, Default)]
pub struct ResumeAt {
    /// The next offset to read, by partition.
    pub offsets: BTreeMap<PartitionId, Offset>,
    /// Partitions not in `offsets` resume at the first record at or after this time, in milliseconds since 1970.
    pub time_ms: Option<i64>,
    /// Partitions not in `offsets` resume at the committed offsets of this consumer group.
    pub group: Option<(String, BTreeMap<InputPartition, Offset>)>,
}

/// How far the backed-up cluster had read an input partition.
pub(super) struct SourcePosition<'a> {
    pub(super) next: Offset,
    /// Whether the new cluster reads the same input topic (by topic id) as the backed-up cluster, and not a mirrored copy.
    pub(super) is_same_topic: bool,
    pub(super) fingerprint: Option<&'a Fingerprint>,
    /// When the state was exported.
    pub(super) exported_ms: i64,
}

/// The input position at which the new cluster starts.
pub(super) struct ResumePoint {
    pub(super) offset: Offset,
    /// A warning that resuming at `offset` may skip readings or count them twice; `None` if the offset is exact.
    pub(super) warning: Option<String>,
}

impl ResumeAt {
    pub(super) fn resolve(
        &self,
        log: &dyn Log,
        partition: PartitionId,
        source: &SourcePosition<'_>,
        survey: &mut Survey<'_>,
    ) -> Result<ResumePoint, BackupError> {
        let exact = exact_offset(log, partition, source, survey)?;
        let offset = self.chosen(log, partition)?.map_or_else(|| exact.clone(), Ok).map_err(|why| {
            BackupError::Unusable(format!(
                "partition {partition}: {why}. Repair: if a mirror is behind, wait for it; otherwise choose where to resume with \
                 --offsets, --time or --group"
            ))
        })?;
        let (first, end) = log.bounds(Topic::Input, partition)?;
        if !(first..=end).contains(&offset) {
            return Err(BackupError::Unusable(format!(
                "partition {partition} would resume at offset {offset}, but the input has offsets {first} to {end}. \
                 Repair: choose an offset in that range with --offsets"
            )));
        }
        let warning = match exact.map(|exact| (offset.cmp(&exact), exact.0.abs_diff(offset.0), exact)) {
            Ok((Ordering::Equal, ..)) => None,
            Ok((Ordering::Less, count, exact)) => {
                Some(format!("up to {count} records are counted twice: the exact offset is {exact}"))
            }
            Ok((Ordering::Greater, count, exact)) => {
                Some(format!("up to {count} records are skipped: the exact offset is {exact}"))
            }
            Err(why) => Some(format!("readings may be counted twice or skipped: {why}")),
        };
        Ok(ResumePoint { offset, warning })
    }

    fn chosen(&self, log: &dyn Log, partition: PartitionId) -> Result<Option<Offset>, BackupError> {
        if let Some(offset) = self.offsets.get(&partition) {
            return Ok(Some(*offset));
        }
        if let Some((group, offsets)) = &self.group {
            let missing = format!(
                "group \"{group}\" has no offset for partition {partition}. Repair: add --offsets {partition}=OFFSET"
            );
            return log
                .inputs()
                .get(partition)
                .and_then(|input| offsets.get(&input).copied())
                .map(Some)
                .ok_or(BackupError::Refused(missing));
        }
        Ok(self.time_ms.map(|time_ms| log.offset_for_time(Topic::Input, partition, time_ms.max(0))).transpose()?)
    }
}

/// The offset after the last consumed record, or the reason why it is unknown.
fn exact_offset(
    log: &dyn Log,
    partition: PartitionId,
    source: &SourcePosition<'_>,
    survey: &mut Survey<'_>,
) -> Result<Result<Offset, String>, LogError> {
    if source.is_same_topic {
        survey.follow(source.next, source.fingerprint.iter().flat_map(|fingerprint| fingerprint.0.iter().copied()));
        return Ok(Ok(source.next));
    }
    let Some(fingerprint) = source.fingerprint.filter(|fingerprint| !fingerprint.is_empty()) else {
        // With no records to search for, offset 0 is exact only if nothing was consumed before the export or the mirrored topic
        // never had a record.
        let (_, end) = log.bounds(Topic::Input, partition)?;
        let is_unread = source.fingerprint.is_some() && (source.next == Offset(0) || end == Offset(0));
        let why = "the last consumed records were already gone at the time of the export";
        return Ok(if is_unread { Ok(Offset(0)) } else { Err(why.to_owned()) });
    };
    locate(&(log as &dyn Topics, partition), fingerprint, source.exported_ms, survey)
}

/// Finds the offset after the fingerprinted records. A mirror that restarts, or a producer, can have written them several times.
fn locate(
    input: &impl Input,
    fingerprint: &Fingerprint,
    exported_ms: i64,
    survey: &mut Survey<'_>,
) -> Result<Result<Offset, String>, LogError> {
    let matches = fingerprint.find(input, survey)?;
    let (first, last) = match matches[..] {
        [] => {
            return Ok(Err("the input topic does not have the last consumed records with their timestamps".to_owned()));
        }
        [only] => return Ok(Ok(only)),
        [first, .., last] => (first, last),
    };
    let ambiguous =
        format!("the input topic has the last consumed records more than once, before offsets {first} and {last}");
    let distance = last.0 - first.0;
    if !fingerprint.is_distinctive() || distance > REMEMBERED as i64 {
        return Ok(Err(ambiguous));
    }
    // The times of the records that are nowhere but between the matches.
    let mut unique = HashMap::new();
    input.read(first..last, |record, _| _ = unique.insert(record.identity(), record.timestamp_ms))?;
    // Transaction markers can spread the originals over more offsets than their copies.
    for offsets in [Offset(first.0 - 2 * distance)..first, last..END] {
        input.read(offsets, |record, _| _ = unique.remove(&record.identity()))?;
    }
    Ok(match unique.values().min() {
        // The last match then skips nothing, and repeats nothing.
        None => Ok(last),
        // The exported state cannot include them.
        Some(oldest_ms) if *oldest_ms > exported_ms && matches.len() == 2 => Ok(first),
        Some(_) => Err(ambiguous),
    })
}

#[cfg(test)]
mod tests {
    use hotspare_types::WallTime;

    use super::*;

    /// Later letters are newer records.
    fn position(consumed: &str, exported: u8, input: &str) -> Option<i64> {
        let mut fingerprint = Fingerprint::default();
        consumed.as_bytes().read(Offset(0)..END, |record, _| fingerprint.0.push_back(record)).unwrap();
        let mut survey = Survey::new(&[], WallTime(i64::MAX));
        locate(&input.as_bytes(), &fingerprint, exported.into(), &mut survey).unwrap().ok().map(|offset| offset.0)
    }

    #[test]
    fn of_several_matches_one_counts_only_if_that_is_proven() {
        assert_eq!(position("bc", b'c', "abcde"), Some(3));
        assert_eq!(position("bc", b'c', "abd"), None);
        assert_eq!(position("bc", b'c', "abcdeabcdef"), Some(8));
        assert_eq!(position("bc", b'c', "abcabcd"), Some(6));
        assert_eq!(position("bc", b'c', "abcdeabcdabcde"), Some(12));
        assert_eq!(position("bc", b'c', "abczeabcz"), Some(3), "only the first copy has e");
        assert_eq!(position("bc", b'e', "abcdebcf"), None, "the state may include d and e");
        assert_eq!(position("bb", b'b', "abbbc"), None, "a device can repeat itself");
    }
}
