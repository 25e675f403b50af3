//! Reads what the cluster published for one partition: outputs, dead letters and alarm events.

use std::ops::Range;

use hotspare_kafka::Topic;
use hotspare_machine::changelog::{Receipt, Receipts};
use hotspare_types::Offset;
use hotspare_windows::window::OutputKey;

use super::Check;
use crate::verify::changelog::Changelog;
use crate::verify::findings::lossy_text;
use crate::verify::reader::{CLOCK_SKEW_MAX_MS, RangeReader};
use crate::verify::resume::first_offset;
use crate::verify::start::StartState;
use crate::verify::{ComparedTopics, Findings, VerifyError};

/// Where the results of the recomputation begin in the published topics. An empty start has no bounds.
#[derive(Default)]
pub(super) struct Begin {
    /// These offsets come from receipts, and are exact. The times apply without them.
    output: Option<Offset>,
    alarms: Option<Offset>,
    /// For a start during a replay: the offset after the outputs of both the start state and the lost commits.
    new_output: Option<Offset>,
    /// The time of the start state.
    pub(super) state_ms: Option<i64>,
    /// The same, if it is a timestamp of the broker.
    commit_ms: Option<i64>,
    /// The records since this time are read.
    pub(super) published_ms: Option<i64>,
    /// Dead letters up to this time are not checked. A reset of the input may have reused their offsets, or older rules wrote them.
    restarted_ms: Option<i64>,
    /// Outputs and events up to this time are not checked. They precede an import or a discard, or older rules may have written them.
    replaced_ms: Option<i64>,
    /// The receipts of the start state.
    receipts: Receipts,
}

impl Begin {
    /// The first offset to read. `--since` leaves out older foreign records, also if no own record has followed them.
    fn offset(&self, by_receipt: Option<Offset>, by_time: Offset) -> Offset {
        by_receipt.filter(|offset| self.commit_ms.is_none() || *offset > by_time).unwrap_or(by_time)
    }
}

/// Whether the record at this offset belongs to a commit that is missing from the changelog.
fn is_abandoned(newest: Option<&Receipt>, offset: Offset) -> bool {
    newest.is_some_and(|receipt| receipt.abandoned.iter().any(|offsets| offsets.contains(&offset)))
}

/// Whether the topic had records of lost commits that this state was still replaying.
fn is_ahead(start: Option<&Receipt>) -> bool {
    start.is_some_and(|receipt| receipt.ahead_from.is_some())
}

/// The offset after those records.
fn ahead_until(start: Option<&Receipt>) -> Option<Offset> {
    Some(start.filter(|_| is_ahead(start))?.abandoned.last()?.end)
}

/// The records before `first` that were still ahead of the start state, so that the active has not published them again.
fn ahead_of_start(
    reader: &RangeReader<'_>,
    start: Option<&Receipt>,
    first: Offset,
) -> Result<Range<Offset>, VerifyError> {
    let Some(from) = start.and_then(|receipt| receipt.ahead_from) else { return Ok(first..first) };
    Ok(from.max(reader.bounds()?.0)..first)
}

impl Check<'_> {
    pub(super) fn find_begin(&self, start: Option<&StartState>, changelog: &Changelog) -> Result<Begin, VerifyError> {
        let Some(StartState { store, at_ms, is_from_changelog, receipts }) = start else { return Ok(Begin::default()) };
        // After a reseed from an older state, the active reprocesses input whose results were published before the reseed. Read
        // back to the state's log time to find those results.
        let published_ms = changelog.reseeded_ms.map_or(*at_ms, |_| store.log_time_ms().min(*at_ms));
        // The reseed may have brought back a state of an older release, whose rules had already published what the replay computes.
        let is_replaying = is_ahead(receipts.output.as_ref());
        let has_older_results =
            self.config.settings().migration().is_some() && (changelog.may_have_reseeded_older || is_replaying);
        let older_rules_ms = changelog.reseeded_ms.filter(|reseeded_ms| has_older_results && reseeded_ms <= at_ms);
        let restarted_ms = changelog.restarted_ms.min(Some(*at_ms)).max(older_rules_ms);
        let follows_reseed = changelog.reseeded_ms < Some(*at_ms)
            && store.progress().is_some_and(|it| it.commit > changelog.origin.reseeded_at);
        let find = |topic, is_compared: bool, start: &Option<_>, newest: &Option<_>| {
            first_offset(&self.reader(topic), start.as_ref().filter(|_| is_compared && follows_reseed), newest.as_ref())
        };
        let newest = &changelog.origin.receipts;
        let output = find(Topic::Output, self.options.against.output, &receipts.output, &newest.output)?;
        let has_alarms = self.alarms.is_some() && !is_ahead(receipts.alarms.as_ref());
        Ok(Begin {
            output: output.filter(|_| !is_replaying),
            alarms: find(Topic::Alarms, has_alarms, &receipts.alarms, &newest.alarms)?,
            new_output: output.zip(ahead_until(receipts.output.as_ref())).map(|(own, lost)| own.max(lost)),
            state_ms: Some(*at_ms),
            commit_ms: is_from_changelog.then_some(*at_ms),
            published_ms: Some(published_ms),
            restarted_ms,
            replaced_ms: restarted_ms.min(changelog.reseeded_ms),
            receipts: receipts.clone(),
        })
    }

    /// Reads the output topic, and returns the number of outputs and the timestamp of the last one.
    pub(super) fn read_outputs(&mut self, begin: &Begin, changelog: &Changelog) -> Result<(u64, i64), VerifyError> {
        let newest = &changelog.origin.receipts;
        if !self.options.against.output {
            return Ok((0, i64::MIN));
        }
        let (mut count, mut last_ms) = (0, i64::MIN);
        let reader = self.reader(Topic::Output);
        let (from, end, _) = reader.since(begin.published_ms)?;
        let first = begin.offset(begin.output, from);
        let ahead = ahead_of_start(&reader, begin.receipts.output.as_ref(), first)?;
        if let Some(offset) = ahead_until(begin.receipts.output.as_ref()) {
            self.outputs.set_ahead_until(offset.0);
        }
        // The lost commits took with them the exact offsets at which they had switched the device table.
        if newest.output.iter().flat_map(|receipt| &receipt.abandoned).any(|offsets| offsets.end > ahead.start) {
            self.outputs.ignore_labels(self.config.settings().column_label_names());
        }
        reader.read(ahead.start, ahead.end, |record| self.outputs.read_earlier(record.key, record.value))?;
        reader.read(first, end, |record| {
            count += 1;
            last_ms = record.timestamp_ms;
            let is_new = begin.new_output.is_some_and(|new| record.offset >= new) && Some(last_ms) >= begin.commit_ms;
            if begin.output.is_some()
                || is_new
                || begin.commit_ms.is_some_and(|start_ms| last_ms > start_ms.saturating_add(CLOCK_SKEW_MAX_MS))
            {
                self.outputs.judge_from(record.offset.0);
            }
            // Timers decide which states of an open window are published. A final output must be right once the restored
            // state has closed its window too.
            let (device, output) = (record.key.unwrap_or_default(), record.value.unwrap_or_default());
            let is_abandoned = is_abandoned(newest.output.as_ref(), record.offset);
            let is_noted = is_abandoned && changelog.store.has_noted_final(device, output);
            self.has_unjudged_finals |= is_noted;
            let is_unchecked = is_noted || (is_abandoned && OutputKey::of(output).is_some_and(|key| !key.is_final));
            if is_unchecked || begin.replaced_ms.is_some_and(|replaced_ms| record.timestamp_ms <= replaced_ms) {
                self.outputs.read_earlier(record.key, record.value);
            } else {
                self.outputs.read(record.offset.0, record.key, record.value, &mut self.findings);
            }
        })?;
        Ok((count, last_ms))
    }

    pub(super) fn read_letters(&mut self, begin: &Begin) -> Result<(), VerifyError> {
        if !self.options.against.dead_letters {
            return Ok(());
        }
        let reader = self.reader(Topic::DeadLetters);
        let (from, end, _) = reader.since(begin.published_ms)?;
        reader.read(from, end, |record| {
            if begin.restarted_ms.is_some_and(|restarted_ms| record.timestamp_ms <= restarted_ms) {
                self.letters.read_earlier((record.key, record.value), &record.headers());
            } else {
                self.letters.read(record.offset.0, (record.key, record.value), &record.headers(), &mut self.findings);
            }
        })
    }

    /// The end of the alarm topic. Stops comparing it if the last rule is gone, and the operator has deleted the topic.
    pub(super) fn alarm_end(&mut self) -> Result<Offset, VerifyError> {
        let is_deleted =
            || self.config.settings().alarms().is_empty() && matches!(self.log.partitions(Topic::Alarms), Ok(None));
        if self.alarms.is_none() || is_deleted() {
            self.alarms = None;
            return Ok(Offset(0));
        }
        Ok(self.reader(Topic::Alarms).bounds()?.1)
    }

    /// Reads the alarm topic. Returns the number of events, and the offset from which all are newer than the start state.
    pub(super) fn read_alarms(&mut self, begin: &Begin, newest: &Receipts) -> Result<(u64, Offset), VerifyError> {
        let reader = self.reader(Topic::Alarms);
        let Some(check) = &mut self.alarms else { return Ok((0, Offset(0))) };
        let (from, end, _) = reader.since(begin.published_ms)?;
        let mut judged_from = begin.offset(begin.alarms, from);
        // A drill is not blamed for foreign events that precede it.
        let is_drill = !self.options.outputs_from.is_empty();
        let start_ms = begin.state_ms.filter(|_| begin.alarms.is_none() || is_drill);
        let ahead = ahead_of_start(&reader, begin.receipts.alarms.as_ref(), judged_from)?;
        reader.read(ahead.start, ahead.end, |record| {
            check.read_abandoned(record.offset.0, record.value.unwrap_or_default())
        })?;
        let mut count = 0;
        reader.read(judged_from, end, |record| {
            count += 1;
            if start_ms.is_some_and(|start_ms| record.timestamp_ms <= start_ms.saturating_add(CLOCK_SKEW_MAX_MS)) {
                judged_from = Offset(record.offset.0 + 1);
            }
            let value = record.value.unwrap_or_default();
            if is_abandoned(newest.alarms.as_ref(), record.offset) {
                check.read_abandoned(record.offset.0, value);
            } else {
                check.read(record.offset.0, value, Some(record.timestamp_ms) > begin.replaced_ms);
            }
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
