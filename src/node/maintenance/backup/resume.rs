//! Chooses the input offset at which an imported partition resumes, and warns if records would be skipped or counted twice.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use hotspare_kafka::{Log, LogError, Topic};
use hotspare_types::{InputPartition, Offset, PartitionId};

use super::BackupError;
use super::fingerprint::Fingerprint;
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
    fingerprint.find(log, partition, survey)
}
