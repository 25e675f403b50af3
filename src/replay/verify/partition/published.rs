//! Reads what the cluster published for one partition: outputs, dead letters and alarm events.

use hotspare_kafka::Topic;
use hotspare_types::Offset;

use super::Check;
use crate::verify::findings::lossy_text;
use crate::verify::reader::{CLOCK_SKEW_MAX_MS, RangeReader};
use crate::verify::{ComparedTopics, Findings, VerifyError};

impl Check<'_> {
    /// Reads the output topic, and returns the number of outputs and the timestamp of the last one. Outputs up to `replaced_ms`
    /// predate `hotspare state import` or `discard` and are not checked.
    pub(super) fn read_outputs(
        &mut self,
        since_ms: Option<i64>,
        start_ms: Option<i64>,
        replaced_ms: Option<i64>,
    ) -> Result<(u64, i64), VerifyError> {
        if !self.options.against.output {
            return Ok((0, i64::MIN));
        }
        let (mut count, mut last_ms) = (0, i64::MIN);
        let reader = self.reader(Topic::Output);
        let (from, end, _) = reader.since(since_ms)?;
        reader.read(from, end, |record| {
            count += 1;
            last_ms = record.timestamp_ms;
            if start_ms.is_some_and(|start_ms| last_ms > start_ms.saturating_add(CLOCK_SKEW_MAX_MS)) {
                self.outputs.judge_from(record.offset.0);
            }
            if replaced_ms.is_some_and(|replaced_ms| record.timestamp_ms <= replaced_ms) {
                self.outputs.read_earlier(record.key, record.value);
            } else {
                self.outputs.read(record.offset.0, record.key, record.value, &mut self.findings);
            }
        })?;
        Ok((count, last_ms))
    }

    /// Reads the dead-letter topic. Records up to `restarted_ms` predate a reset of the input offset and are not checked, because
    /// their input offsets may have been reused.
    pub(super) fn read_letters(&mut self, since_ms: Option<i64>, restarted_ms: Option<i64>) -> Result<(), VerifyError> {
        if !self.options.against.dead_letters {
            return Ok(());
        }
        let reader = self.reader(Topic::DeadLetters);
        let (from, end, _) = reader.since(since_ms)?;
        reader.read(from, end, |record| {
            if restarted_ms.is_some_and(|restarted_ms| record.timestamp_ms <= restarted_ms) {
                self.letters.read_earlier((record.key, record.value), &record.headers());
            } else {
                self.letters.read(record.offset.0, (record.key, record.value), &record.headers(), &mut self.findings);
            }
        })
    }

    /// The end of the alarm topic. Stops comparing it if the last rule is gone, and the operator has deleted the topic.
    pub(super) fn alarm_end(&mut self) -> Result<Offset, VerifyError> {
        let is_deleted =
            || self.config.semantics().alarms().is_empty() && matches!(self.log.partitions(Topic::Alarms), Ok(None));
        if self.alarms.is_none() || is_deleted() {
            self.alarms = None;
            return Ok(Offset(0));
        }
        Ok(self.reader(Topic::Alarms).bounds()?.1)
    }

    /// Reads the alarm topic. Returns the number of events, and the offset from which all are newer than the state at `start_ms`.
    pub(super) fn read_alarms(
        &mut self,
        since_ms: Option<i64>,
        start_ms: Option<i64>,
        replaced_ms: Option<i64>,
    ) -> Result<(u64, Offset), VerifyError> {
        let reader = self.reader(Topic::Alarms);
        let Some(check) = &mut self.alarms else { return Ok((0, Offset(0))) };
        let (mut judged_from, end, _) = reader.since(since_ms)?;
        let mut count = 0;
        reader.read(judged_from, end, |record| {
            count += 1;
            if start_ms.is_some_and(|start_ms| record.timestamp_ms <= start_ms.saturating_add(CLOCK_SKEW_MAX_MS)) {
                judged_from = Offset(record.offset.0 + 1);
            }
            check.read(record.offset.0, record.value.unwrap_or_default(), Some(record.timestamp_ms) > replaced_ms);
        })?;
        Ok((count, judged_from))
    }
}

/// Fails if retention may have deleted the missing records, because their absence then does not prove a loss.
pub(super) fn check_deleted(
    readers: &[RangeReader<'_>; 3],
    against: ComparedTopics,
    since_ms: Option<i64>,
    missing: u64,
) -> Result<(), VerifyError> {
    for (reader, is_read) in readers.iter().zip([against.output, against.dead_letters, against.alarms]) {
        if missing > 0
            && is_read
            && let (begin, _, true) = reader.since(since_ms)?
        {
            return Err(VerifyError::Deleted { what: reader.describe(), begin: begin.0, missing });
        }
    }
    Ok(())
}

/// Fetches the content of the outputs and events that the report shows as examples. The comparison kept only their hashes.
pub(super) fn load_examples(
    [output, _, alarms]: &[RangeReader<'_>; 3],
    findings: &mut Findings,
) -> Result<(), VerifyError> {
    for example in findings.examples.wrong.iter_mut().chain(&mut findings.examples.duplicated) {
        let (what @ ("final" | "change" | "alarm"), None, Some(offset)) =
            (example.what, &example.found, example.offset)
        else {
            continue;
        };
        let reader = if what == "alarm" { alarms } else { output };
        reader.read(Offset(offset), Offset(offset.saturating_add(1)), |record| {
            example.found = record.value.map(lossy_text);
        })?;
    }
    Ok(())
}
