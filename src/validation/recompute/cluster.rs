//! What the cluster's own topics know about the input. Without a cluster, a recomputation does without them.

use std::collections::VecDeque;
use std::sync::Arc;

use hotspare_config::Config;
use hotspare_kafka::Topic;
use hotspare_replica::last_commit::{LastCommit, last_commit};
use hotspare_types::batch::Output;
use hotspare_types::{Offset, WallTime};
use hotspare_windows::changelog::{Counters, EntryKey};
use hotspare_windows::settings::Semantics;
use hotspare_windows::store::{Store, StoredSchemas};
use hotspare_windows::window::OutputKey;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use super::range::Coverage;
use super::replay::{Event, Replay, select};
use super::{Options, RecomputeError};
use crate::replay::{TimeFact, recorded_facts};
use crate::verify::VerifyError;
use crate::verify::reader::RangeReader;
use crate::verify::sorter::Sorter;

/// The cluster's last commit for an input partition.
pub(super) struct Cluster {
    /// The number of input records that the state includes.
    pub(super) records: u64,
    pub(super) next_input: Offset,
    /// Whether the cluster has read this very topic, so that `next_input` is one of its offsets.
    pub(super) is_same_topic: bool,
    /// Whether the input offset was moved after the first commit, perhaps to another topic.
    pub(super) is_restarted: bool,
    /// The cluster's settings, newest first, as far back as their offsets can belong to this topic. Empty if they are unreadable.
    pub(super) settings: Vec<Arc<Semantics>>,
}

/// Returns a reader of the same partition of one of the cluster's topics, if that exists.
fn sibling<'a>(input: &RangeReader<'a>, topic: Topic, name: &'a str) -> Option<RangeReader<'a>> {
    let exists = input.log.partitions(topic).is_ok_and(|count| count > Some(input.partition.0));
    exists.then_some(RangeReader { topic, name, ..*input })
}

/// Restores the changelog entries whose keys are wanted. Unreadable ones are left out.
fn restore(
    config: &Config,
    input: &RangeReader<'_>,
    store: &mut Store,
    is_wanted: impl Fn(&[u8]) -> bool,
) -> Result<(), VerifyError> {
    let Some(changelog) = sibling(input, Topic::Changelog, config.topics.changelog()) else { return Ok(()) };
    let (begin, end) = changelog.bounds()?;
    changelog.read(begin, end, |record| {
        if let Some(key) = record.key.filter(|key| is_wanted(key)) {
            store.apply_changelog(key, record.value).ok();
        }
    })?;
    store.flush();
    Ok(())
}

/// The schemas in the cluster's changelog, which the registry may have deleted since.
pub(super) fn stored_schemas(
    config: &Config,
    settings: &Arc<Semantics>,
    input: &RangeReader<'_>,
) -> Result<StoredSchemas, VerifyError> {
    let mut store = Store::new(Arc::clone(settings), input.partition);
    if store.uses_registry() {
        restore(config, input, &mut store, |key| matches!(EntryKey::decode(key), Some(EntryKey::Schema(_))))?;
    }
    Ok(store.stored_schemas())
}

impl Cluster {
    pub(super) fn find(config: &Config, input: &RangeReader<'_>, topic_id: &str) -> Result<Option<Self>, VerifyError> {
        let Some(changelog) = sibling(input, Topic::Changelog, config.topics.changelog()) else { return Ok(None) };
        let found = last_commit::<Counters>(input.log, input.partition)
            .map_err(|source| VerifyError::Log { what: changelog.describe(), source })?;
        let Some(LastCommit { progress, origin, .. }) = found else { return Ok(None) };
        let (origin, next_input) = (origin.unwrap_or_default(), progress.next_input_offset);
        let is_same_topic = origin.topic_mismatch(topic_id, next_input).is_none();
        let recorded = Semantics::from_serialized(&origin.semantics).map(Arc::new);
        let newest = recorded.iter().chain([config.semantics()]).find(|it| it.hash() == progress.semantics_hash);
        let (mut settings, mut until) = (Vec::new(), is_same_topic.then_some(next_input));
        for next in newest.into_iter().flat_map(|newest| newest.lineage()) {
            settings.push(Arc::clone(next));
            // A change with a higher offset than its successor was made in an earlier input topic.
            until = next.predecessor().map(|before| before.change.offset).filter(|offset| Some(*offset) <= until);
            if until.is_none() {
                break;
            }
        }
        let (records, is_restarted) = (progress.counters.records, origin.begun_anew_at > 1);
        Ok(Some(Self { records, next_input, is_same_topic, is_restarted, settings }))
    }

    /// The facts that decided when the cluster closed windows by silence, if producers set the timestamps. Facts before the first
    /// arrival fact are left out, because older rules did not prove silence.
    pub(super) fn facts(
        &self,
        config: &Config,
        input: &RangeReader<'_>,
    ) -> Result<VecDeque<(Offset, TimeFact)>, VerifyError> {
        let is_usable = |settings: &&Arc<Semantics>| self.is_same_topic && settings.uses_log_time();
        let Some(settings) = self.settings.first().filter(is_usable) else { return Ok(VecDeque::new()) };
        let mut store = Store::new(Arc::clone(settings), input.partition);
        restore(config, input, &mut store, |key| {
            matches!(EntryKey::decode(key), Some(EntryKey::Fact(_) | EntryKey::Progress))
        })?;
        let facts = recorded_facts(&store).into_iter();
        Ok(facts.skip_while(|(_, fact)| matches!(fact, TimeFact::LogTime(_))).collect())
    }

    /// Computes the selected windows with the cluster's own settings, and fails unless that gives every window that the cluster
    /// has published or holds open. No timestamp can prove this, because a deleted record can have had any.
    pub(super) fn check_windows(
        &self,
        config: &Config,
        options: &Options,
        (input, coverage): (&RangeReader<'_>, &Coverage),
        mut progress: impl FnMut(i64),
    ) -> Result<(), RecomputeError> {
        let (Some(newest), Some((oldest, changes))) = (self.settings.first(), self.settings.split_last()) else {
            return Ok(());
        };
        let mut rows = Sorter::new(config.node.data_dir.clone());
        let mut note = |is_own: bool, event: Event<'_>| {
            match event {
                Event::Read(offsets) => progress(offsets),
                Event::Window(output, bounds) => {
                    row(newest, output.value, bounds.end, is_own).into_iter().for_each(|it| rows.push(it));
                }
            }
            Ok(())
        };
        // The outputs come first, so that the state that is read afterwards covers all of them.
        let outputs = sibling(input, Topic::Output, config.topics.output());
        let outputs = outputs.map(|reader| reader.bounds().map(|bounds| (reader, bounds))).transpose()?;
        let mut state = Replay::new(Store::new(Arc::clone(newest), input.partition), options);
        restore(config, input, &mut state.store, |_| true)?;
        let next =
            state.store.progress().map(|it| Offset(it.next_input_offset.0 + i64::from(state.store.is_mid_record())));
        state.close(&mut |event| note(false, event))?;
        drop(state);
        if let Some((reader, (begin, end))) = outputs {
            reader.try_read(begin, end, |record| {
                let output = Output { key: record.key.unwrap_or_default(), value: record.value.unwrap_or_default() };
                select(options, newest, output).map_or(Ok(()), |event| note(false, event))
            })?;
        }
        let (_, end) = input.bounds()?;
        let end = next.filter(|_| self.is_same_topic).map_or(end, |next| next.min(end));
        let store = Store::new(Arc::clone(oldest), input.partition);
        let mut replay =
            Replay { changes: changes.to_vec(), facts: self.facts(config, input)?, ..Replay::new(store, options) };
        replay.read(config, input, coverage.start.min(end)..end, &mut |event| note(true, event))?;
        replay.close(&mut |event| note(true, event))?;
        // A window that log time has closed can differ in its time-ordered aggregates, although it has all its readings.
        let is_exact = !self.settings.iter().any(|settings| settings.has_expiry());
        match unmatched(rows, is_exact)? {
            (0, _) => Ok(()),
            (windows, last_end) => Err(RecomputeError::Differs { partition: input.partition, windows, last_end }),
        }
    }
}

/// The window as two numbers, whether it was recomputed, its count, the hash of the output, and its end.
type Row = [u64; 6];

fn row(settings: &Semantics, output: &[u8], end_ms: i64, is_own: bool) -> Option<Row> {
    let key = OutputKey::of(settings.output().format, output)?;
    let window = xxh3_128(key.window.concat().as_bytes());
    Some([(window >> 64) as u64, window as u64, is_own.into(), key.count, xxh3_64(output), end_ms.cast_unsigned()])
}

/// Returns the number of the cluster's windows that the recomputation falls short of, and the latest end among them. It may count
/// more readings, because a deleted record can have made some late.
fn unmatched(rows: Sorter<6>, is_exact: bool) -> std::io::Result<(u64, WallTime)> {
    let (mut windows, mut last_end_ms) = (0, i64::MIN);
    rows.for_each(2, |group| {
        let (theirs, own) = group.split_at(group.partition_point(|[_, _, is_own, ..]| *is_own == 0));
        let is_matched = |&[.., count, hash, _]: &Row| {
            own.iter().any(|&[.., own_count, own_hash, _]| {
                own_count > count || (own_count == count && (own_hash == hash || !is_exact))
            })
        };
        if let Some([.., end_ms]) = theirs.iter().find(|row| !is_matched(row)) {
            (windows, last_end_ms) = (windows + 1, last_end_ms.max(end_ms.cast_signed()));
        }
    })?;
    Ok((windows, WallTime(last_end_ms)))
}
