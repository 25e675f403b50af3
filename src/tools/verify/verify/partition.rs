//! Verifies one partition.

mod published;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_advice::replay::{Commits, Replay, Schedule, TIMERS_MAX};
use hotspare_config::Config;
use hotspare_device_table::TableReader;
use hotspare_kafka::{Topic, Topics};
use hotspare_machine::state_machine::StateMachine;
use hotspare_types::{Epoch, Offset, PartitionId};
use hotspare_windows::changelog::{Counters, Origin, Progress, Receipts};
use hotspare_windows::settings::Emit;
use hotspare_windows::store::Store;
use serde::Serialize;
use xxhash_rust::xxh3::xxh3_128;

use super::alarms::AlarmCheck;
use super::arrivals::ArrivalCheck;
use super::changelog::Changelog;
use super::clean_run::{CleanRun, open_windows};
use super::letters::DeadLetterCheck;
use super::outputs::OutputCheck;
use super::reader::{RangeReader, input_record};
use super::share::Share;
use super::start::{self, RepeatableRange, StartState};
use super::{ComparedTopics, Findings, Options, VerifyError, state, tables};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How many records at the end of the changelog are searched for the newest commit.
const PROGRESS_SEARCH_RECORDS: i64 = 10_000;

#[derive(Clone, Debug, Serialize)]
pub struct PartitionReport {
    pub partition: PartitionId,
    /// Epoch of the newest progress record; 0 without one.
    pub epoch: Epoch,
    /// Number of the newest commit.
    pub commit: u64,
    /// The input offset at which the recomputation started.
    pub first_input_offset: Offset,
    /// The input offset of a state in `--states` that could not be continued, if the recomputation started later than that.
    pub unchecked_from: Option<Offset>,
    /// Time of the commit from which the recomputation resumed, or `None` if it started at the first input record.
    pub since: Option<String>,
    /// The commit at which the input offset was last reset, by a repair or by starting in the middle of the topic. Earlier
    /// results cannot be recomputed.
    pub input_restarted_at: Option<u64>,
    /// The input offset at which the partition left the rules of an older release. Earlier results cannot be recomputed.
    pub migrated_at: Option<Offset>,
    /// The commit that completed the last reseed of the changelog.
    pub reseeded_at: Option<u64>,
    /// Whether `--states` has saved nothing, because some results cannot be checked yet.
    pub saving_postponed: bool,
    /// Input records that were deleted before they were read, as `restart-input` recorded them.
    pub input_lost: u64,
    /// The input offset at which the recomputation ended (exclusive).
    pub next_input_offset: Offset,
    pub input_end: Offset,
    /// Records that were in the input when verification started and that the cluster has not consumed.
    pub unread: u64,
    /// Input records that were read when log time was clearly past their arrival. Those that became late count as lost.
    pub passed_over: u64,
    /// Input records that the recomputation read.
    pub records: u64,
    /// Readings that the recomputation added to windows.
    pub counted: u64,
    pub windows_final: u64,
    pub windows_open: u64,
    /// Records read from the output topic.
    pub outputs: u64,
    pub dead_letters: u64,
    /// Records read from the alarm topic.
    pub alarm_events: u64,
    pub lost: u64,
    pub duplicated: u64,
    pub wrong: u64,
}

/// The state at the start of the recomputation. The report counts only changes since then.
#[derive(Default)]
struct InitialState {
    next_input: Offset,
    counters: Counters,
    open_windows: BTreeSet<u128>,
}

impl InitialState {
    fn of(start: Option<&StartState>) -> Self {
        let Some(StartState { store, .. }) = start else { return Self::default() };
        let next_input = store.progress().map(|progress| progress.next_input_offset).unwrap_or_default();
        Self { next_input, counters: store.counters().clone(), open_windows: open_windows(store) }
    }
}

struct Check<'a> {
    config: &'a Config,
    log: &'a dyn Topics,
    options: &'a Options,
    partition: PartitionId,
    outputs: OutputCheck,
    letters: DeadLetterCheck,
    /// `None` if the alarm topic is not compared.
    alarms: Option<AlarmCheck>,
    tables: TableReader<'a>,
    findings: Findings,
    /// Whether a later run has to judge final outputs that a restored state has yet to compute again.
    has_unjudged_finals: bool,
    /// The input offset at which the previous run with `--states` ended.
    saved_input_offset: Option<Offset>,
}

/// Saves the current state in `options.states` as the starting point of a later verification.
pub(super) fn save_state(
    config: &Config,
    log: &dyn Topics,
    options: &Options,
    partition: PartitionId,
) -> Result<(), VerifyError> {
    let mut check = Check::new(config, log, options, partition);
    let replayed = check.changelog(Offset(0))?;
    start::save(config, options, &replayed)
}

pub(super) fn check(
    config: &Config,
    log: &dyn Topics,
    options: &Options,
    partition: PartitionId,
) -> Result<(PartitionReport, Findings), VerifyError> {
    Check::new(config, log, options, partition).run()
}

impl<'a> Check<'a> {
    fn new(config: &'a Config, log: &'a dyn Topics, options: &'a Options, partition: PartitionId) -> Self {
        let (settings, folder) = (config.settings(), &config.node.data_dir);
        Self {
            config,
            log,
            options,
            partition,
            outputs: OutputCheck::new(
                partition,
                settings.may_repeat_outputs(),
                options.outputs_from.get(&partition).map_or(0, |offset| offset.0.cast_unsigned()),
                folder.clone(),
            ),
            letters: DeadLetterCheck::new(partition, folder.clone()),
            alarms: (options.against.alarms && settings.lineage().any(|it| !it.alarms().is_empty()))
                .then(|| AlarmCheck::new(partition, folder.clone())),
            tables: TableReader::new(log),
            findings: Findings::default(),
            has_unjudged_finals: false,
            saved_input_offset: None,
        }
    }

    fn reader(&self, topic: Topic) -> RangeReader<'a> {
        let topics = &self.config.topics;
        let name = match topic {
            Topic::Input => &self.config.input.topic,
            Topic::Changelog => topics.changelog(),
            Topic::Output => topics.output(),
            Topic::DeadLetters => topics.dead_letters(),
            Topic::Alarms => &topics.alarms,
            Topic::Devices => &topics.devices,
        };
        RangeReader { log: self.log, topic, name, partition: self.partition, stop: &self.options.stop }
    }

    fn run(mut self) -> Result<(PartitionReport, Findings), VerifyError> {
        if self.config.settings().needs_migration() {
            return Err(VerifyError::NotMigrated { partition: self.partition });
        }
        let against = self.options.against;
        let (input_begin, initial_input_end) = self.reader(Topic::Input).bounds()?;
        // Fetch the end offset of the output topic before reading the changelog, so that the newest progress record covers all
        // outputs below that offset.
        let covered_output_end = if against.output { self.reader(Topic::Output).bounds()?.1 } else { Offset(0) };
        let covered_alarm_end = self.alarm_end()?;
        let mut replayed = self.changelog(input_begin)?;
        let mut arrivals = ArrivalCheck::new(self.partition, std::mem::take(&mut replayed.commits_ahead));
        let start = self.start(replayed.replay_begin(input_begin), &replayed)?;
        if !replayed.store.releases().is_empty() {
            // A released device that sends again reopens its window.
            self.outputs.allow_repeats();
        }
        let topics_begin = self.find_begin(start.as_ref(), &replayed)?;
        let since_ms = topics_begin.state_ms;
        // This decides which labels are compared, so it precedes the outputs of overdue timers.
        let (outputs, last_output_ms) = self.read_outputs(&topics_begin, &replayed)?;
        let progress = replayed.store.progress().cloned();
        let had_overdue_timers = self.fire_overdue(&mut replayed.store)?;
        let changelog = &replayed.store;
        let (end, reaches_newest) = self.end_of_run(progress.as_ref());
        // The clean run has no state that matches a commit within a record.
        let reaches_newest = reaches_newest && !changelog.is_mid_record();
        self.read_letters(&topics_begin)?;
        let (alarm_events, judged_from) = self.read_alarms(&topics_begin, &replayed.origin.receipts)?;
        let is_replaying =
            end < initial_input_end && replayed.reseeded_ms.is_some_and(|reseeded_ms| last_output_ms <= reseeded_ms);
        let input_end = self.reader(Topic::Input).bounds()?.1;
        let unread = if reaches_newest && !self.config.settings().is_retired() {
            self.unread(end, initial_input_end)?
        } else {
            0
        };
        let mut begin = InitialState::of(start.as_ref());
        if self.options.to == Some(end) && self.config.settings().migration().is_some_and(|it| end <= it.offset) {
            return Err(VerifyError::EndsBeforeStart { partition: self.partition, begin: begin.next_input, end });
        }
        let clean = self.clean_run(start, end, changelog, &mut arrivals, &mut begin.open_windows)?;
        let reaches_newest = reaches_newest && !is_mid_timers(changelog, &clean, end < input_end);
        if against.output && reaches_newest && self.config.settings().emit() == Emit::Changes {
            // Skip windows that have not changed since the start or since a settings change. Their last output may be
            // older than the range that was read, or may have used other settings.
            clean.for_each_open_window(|open| {
                if !begin.open_windows.contains(&xxh3_128(open.as_bytes())) {
                    self.outputs.expect_current(open.as_bytes());
                }
            });
        }
        if against.changelog && reaches_newest {
            state::compare(self.partition, changelog, &clean, &mut self.findings);
        }
        let readers = [Topic::Output, Topic::DeadLetters, Topic::Alarms].map(|topic| self.reader(topic));
        let Self { config, options, partition, outputs: output_check, letters, alarms, mut findings, .. } = self;
        let lost_entries = findings.lost;
        // If the recomputation stopped before the newest commit, or the active is still reprocessing input after a reseed,
        // unmatched outputs may be valid. An end offset of 0 ignores them.
        output_check
            .finish(
                since_ms.map_or(Some(0), |_| options.outputs_from.get(&partition).map(|offset| offset.0)),
                if reaches_newest && !is_replaying { covered_output_end.0 } else { 0 },
                &mut findings,
            )
            .map_err(VerifyError::Scratch)?;
        letters.finish(begin.next_input.0..end.0, &mut findings).map_err(VerifyError::Scratch)?;
        let against = ComparedTopics { alarms: alarms.is_some(), ..against };
        if let Some(alarms) = alarms {
            let judged_end = if reaches_newest && !is_replaying { covered_alarm_end.0 } else { 0 };
            alarms.finish(judged_from.0..judged_end, &mut findings).map_err(VerifyError::Scratch)?;
        }
        published::check_deleted(&readers, against, topics_begin.published_ms, findings.lost - lost_entries)?;
        published::load_examples(&readers, &mut findings)?;
        let is_complete = reaches_newest && !had_overdue_timers && !self.has_unjudged_finals;
        let may_save = against.changelog && findings.is_clean();
        if may_save && is_complete {
            start::save(config, options, &replayed)?;
        }
        let (counters, before) = (clean.counters(), &begin.counters);
        let report = PartitionReport {
            partition,
            epoch: progress.as_ref().map_or(Epoch(0), |progress| progress.epoch),
            commit: progress.as_ref().map_or(0, |progress| progress.commit),
            first_input_offset: begin.next_input,
            unchecked_from: self.saved_input_offset.filter(|offset| *offset < begin.next_input),
            since: since_ms.map(start::format_time),
            input_restarted_at: Some(replayed.origin.begun_anew_at).filter(|commit| *commit > 0),
            migrated_at: config.settings().migration().map(|change| change.offset),
            reseeded_at: Some(replayed.origin.reseeded_at).filter(|commit| *commit > 0),
            saving_postponed: options.states.is_some() && may_save && !is_complete,
            input_lost: changelog.counters().lost,
            next_input_offset: end,
            input_end,
            unread,
            passed_over: arrivals.passed_over,
            records: counters.records - before.records,
            counted: counters.counted - before.counted,
            windows_final: counters.windows_final - before.windows_final,
            windows_open: clean.windows_open(),
            outputs,
            dead_letters: counters.dead_letters - before.dead_letters,
            alarm_events,
            lost: findings.lost,
            duplicated: findings.duplicated,
            wrong: findings.wrong,
        };
        Ok((report, findings))
    }

    /// Fires the timers that the active has left overdue, as the clean run will. Their results need not be published yet. Returns
    /// whether there were any.
    fn fire_overdue(&mut self, state: &mut Store) -> Result<bool, VerifyError> {
        tables::supply(&mut self.tables, state)?;
        let Some(&Progress { epoch, commit, next_input_offset, .. }) = state.progress() else { return Ok(false) };
        loop {
            let is_done = state.fire_overdue(TIMERS_MAX);
            if state.has_changes() {
                let batch = state.seal(epoch, next_input_offset);
                batch.outputs().for_each(|output| self.outputs.read_earlier(Some(output.key), Some(output.value)));
                if let Some(check) = &mut self.alarms {
                    batch.alarms().for_each(|event| check.read(0, event.value, false));
                }
            }
            if is_done {
                return Ok(state.progress().is_some_and(|progress| progress.commit != commit));
            }
        }
    }

    /// Chooses the state from which the recomputation resumes. `None` means an empty state and the first input record.
    fn start(&mut self, input_begin: Offset, replayed: &Changelog) -> Result<Option<StartState>, VerifyError> {
        let (partition, options) = (self.partition, self.options);
        let settings = self.config.settings();
        let has_all_settings = settings.folded_changes() == 0 && settings.migration().is_none();
        let replayable = RepeatableRange { input_begin, restarted_at: replayed.origin.begun_anew_at };
        if options.since_ms.is_none() {
            let saved = options.states.as_ref().and_then(|folder| start::load(folder, self.config, partition));
            self.saved_input_offset = saved.as_ref().and_then(|it| Some(it.start.store.progress()?.next_input_offset));
            let is_recreated = saved.as_ref().is_some_and(|saved| !saved.is_from_topic(&options.changelog_topic_id));
            if let Some(saved) = saved.filter(|saved| saved.leads_to(replayed, replayable, is_recreated)) {
                return Ok(Some(saved.start));
            }
            if replayable.is_complete() && has_all_settings {
                return Ok(None);
            }
            if let Some(evidence) = state_loss(replayed, is_recreated) {
                return Err(VerifyError::StartedEmpty { partition, evidence });
            }
        }
        let Some(commit) = replayable.choose(&replayed.complete_commits, options.since_ms) else {
            let oldest =
                replayable.choose(&replayed.complete_commits, None).map(|commit| start::format_time(commit.at_ms));
            let since = options.since_ms.map(start::format_time);
            return Err(VerifyError::NoStart { partition, since, oldest, input_begin });
        };
        let mut store = Store::new(start::settings_of(self.config, commit.semantics_hash), partition);
        let (begin, _) = self.reader(Topic::Changelog).bounds()?;
        let mut receipts = Receipts::default();
        self.reader(Topic::Changelog).read(begin, commit.end, |record| {
            if record.offset.0 + 1 == commit.end.0 {
                receipts = Origin::from_headers(&record.headers()).unwrap_or_default().receipts;
            }
            // Ignore unreadable records. This commit's digest matched in the first read, so they are not part of its state.
            store.apply_changelog(record.key.unwrap_or_default(), record.value).ok();
        })?;
        Ok(Some(StartState { store, at_ms: commit.at_ms, is_from_changelog: true, receipts }))
    }

    /// Counts the records in this input range that no commit covers. Waits up to `catch_up_timeout` for the cluster to
    /// consume them.
    fn unread(&self, mut read: Offset, initial_input_end: Offset) -> Result<u64, VerifyError> {
        let begin = Instant::now();
        loop {
            let mut unread = 0;
            self.reader(Topic::Input).read(read, initial_input_end, |_| {
                unread += 1;
            })?;
            if unread == 0 || begin.elapsed() >= self.options.catch_up_timeout {
                return Ok(unread);
            }
            std::thread::sleep(POLL_INTERVAL);
            let changelog = self.reader(Topic::Changelog);
            let (first, end) = changelog.bounds()?;
            changelog.read(Offset(first.0.max(end.0 - PROGRESS_SEARCH_RECORDS)), end, |record| {
                if record.key == Some(Progress::key())
                    && let Some(progress) = record.value.and_then(|value| Progress::decode(value).ok())
                {
                    read = progress.next_input_offset;
                }
            })?;
        }
    }

    fn changelog(&mut self, input_begin: Offset) -> Result<Changelog, VerifyError> {
        let reader = self.reader(Topic::Changelog);
        let mut changelog = Changelog::read(&reader, self.config.settings(), self.options, input_begin)?;
        if self.options.against.changelog {
            self.findings.merge(std::mem::take(&mut changelog.findings));
        }
        Ok(changelog)
    }

    /// Returns the input offset at which the recomputation ends, and whether it is the offset of the newest commit.
    fn end_of_run(&self, progress: Option<&Progress>) -> (Offset, bool) {
        let end = progress.map_or(Offset(0), |progress| progress.next_input_offset);
        match self.options.to {
            Some(to) if to < end => (to, false),
            _ => (end, true),
        }
    }

    /// Recomputes the input from `start` to `end` (exclusive), with the log-time facts from the changelog. Adds the windows that
    /// were open at a settings change to `unchanged`.
    fn clean_run(
        &mut self,
        start: Option<StartState>,
        end: Offset,
        changelog: &Store,
        arrivals: &mut ArrivalCheck,
        unchanged: &mut BTreeSet<u128>,
    ) -> Result<Store, VerifyError> {
        let (against, from) = (self.options.against, self.options.from.unwrap_or(Offset(0)));
        let settings = self.config.settings();
        let store = match start {
            Some(start) => start.store,
            None => Store::new(Arc::clone(settings.lineage().last().unwrap_or(settings)), self.partition),
        };
        let mut schedule = Schedule::recorded(&store, changelog);
        schedule.add_changes(store.settings(), settings);
        let mut replay = Replay::new(store, Commits::EachStep);
        let input = self.reader(Topic::Input);
        let partition = self.partition;
        let mut load = |id| tables::load(&mut self.tables, partition, id);
        let mut clean = CleanRun {
            outputs: against.output.then_some(&mut self.outputs),
            letters: against.dead_letters.then_some(&mut self.letters),
            alarms: self.alarms.as_mut(),
            unchanged: (against.output && settings.emit() == Emit::Changes).then_some(unchanged),
            schemas: changelog.stored_schemas(),
            is_checked: false,
        };
        let mut share = self.options.progress.as_ref().map(|line| Share::new(line, replay.next_offset()..end));
        input.try_read::<VerifyError>(replay.next_offset(), end, |record| {
            if let Some(share) = &mut share {
                share.reach(record.offset);
            }
            clean.is_checked = record.offset >= from;
            schedule.advance(&mut replay, record.offset, &mut clean, &mut load)?;
            let is_audited = clean.is_checked && replay.store.settings().has_expiry();
            // The record's arrival and the log time before it, if log time has passed the arrival.
            let mut overdue = None;
            let mut closed_early = Vec::new();
            let input = input_record(record);
            replay.record_with(&input, &mut clean, |store| {
                let log_time_ms = store.log_time_ms();
                let find =
                    || is_audited.then(|| arrivals.overdue_ms(record, log_time_ms)).flatten().zip(Some(log_time_ms));
                match *overdue.get_or_insert_with(find) {
                    Some((arrived_ms, _)) => closed_early.extend(store.apply_audited(&input, arrived_ms)),
                    None => StateMachine::apply(store, &input),
                }
            })?;
            if let Some(times) = overdue.flatten() {
                arrivals.report(record.offset, times, closed_early, &mut self.findings);
            }
            Ok(())
        })?;
        clean.is_checked = true;
        schedule.advance(&mut replay, end, &mut clean, load)?;
        replay.raise_log_time(end, i64::MIN, &mut clean)?;
        replay.store.copy_observations(changelog);
        replay.commit(&mut clean)?;
        Ok(replay.store)
    }
}

/// Whether the newest commit holds only some of the timers that a log-time fact or the next input record fires. The clean run
/// has no state that matches such a commit.
fn is_mid_timers(changelog: &Store, clean: &Store, has_more_input: bool) -> bool {
    let log_time_ms = changelog.log_time_ms();
    changelog.is_mid_change()
        || changelog.log_time_facts().any(|(_, fact_ms)| fact_ms > log_time_ms)
        || (has_more_input && log_time_ms > clean.log_time_ms())
}

/// Returns evidence that the partition had state before this changelog began, unless a repair accounts for that state.
fn state_loss(changelog: &Changelog, is_recreated: bool) -> Option<String> {
    if changelog.origin.reseeded_at > 0 {
        return None;
    }
    if is_recreated {
        return Some("the saved state is from an earlier changelog topic".to_owned());
    }
    let epoch = changelog.first_epoch.filter(|epoch| *epoch > Epoch(1) && changelog.origin.begun_anew_at == 1)?;
    Some(format!("the first commit has epoch {epoch}, so the partition had an active before"))
}
