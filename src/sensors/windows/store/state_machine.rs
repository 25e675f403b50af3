//! Implements `StateMachine` for the store, so that it can be replicated.

use std::ops::ControlFlow;
use std::sync::Arc;

use hotspare_machine::batch::Urgency;
use hotspare_machine::replay::{Deduplication, Destination, PublishedRecord, ReplayStage};
use hotspare_machine::state_machine::{
    Arrival, Clock, InputObservation, MachineSettings, SettingsChange, SettingsPlan, StateMachine, Summary, Timers,
};
use hotspare_readings::InputRecord;
use hotspare_types::sensors::release::ReleaseKind;
use hotspare_types::{Epoch, InputPartition, InputSilence, Offset, PartitionId, WallTime};
use xxhash_rust::xxh3::xxh3_128;

use super::records::WINDOWS_PER_PART;
use super::{Backing, Batch, BatchSize, Operation, RestoreOutcome, Stats, Store};
use crate::alarms::AlarmEvent;
use crate::changelog::{ChangelogError, Counters, EntryKey, Fact, Origin, Progress};
use crate::settings::{Emit, Settings};
use crate::window::OutputKey;

impl StateMachine for Store {
    type Settings = Settings;
    type Counters = Counters;
    type Storage = Backing;
    type Stats = Stats;
    type Operation = Operation;

    fn empty(settings: Arc<Settings>, partition: PartitionId, backing: &Backing) -> Self {
        Self::with_backing(settings, partition, backing)
    }

    fn settings(&self) -> &Arc<Settings> {
        self.settings()
    }

    #[inline]
    fn progress(&self) -> Option<&Progress> {
        self.progress()
    }

    fn summary(&self) -> Summary {
        Summary {
            partition: self.partition(),
            digest: self.digest(),
            entries: self.entries(),
            log_time_ms: self.log_time_ms(),
            has_changes: self.has_changes(),
            consumed: self.consumed(),
            keys: self.series(),
            keys_added: self.engine.series().inserted() + self.engine.alarms().subjects().inserted(),
            has_moved_keys: self.releases().keys().any(|release| release.kind != ReleaseKind::Forgotten),
            bytes: self.bytes(),
            stored_bytes: self.engine.bytes(),
            limit: self.nearest_limit(),
            settings_hash: self.settings().settings_hash(),
        }
    }

    fn try_for_each_entry(&self, mut visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>) -> ControlFlow<()> {
        let mut key = Vec::new();
        let mut emit = |entry: &EntryKey<'_>, value: &[u8]| {
            key.clear();
            entry.write_key(&mut key);
            visit(&key, value)
        };
        self.engine.tables().iter().try_for_each(|table| table.try_for_each_entry(&mut emit))
    }

    #[inline]
    fn apply(&mut self, record: &InputRecord<'_>) {
        self.apply_part(record, WINDOWS_PER_PART);
    }

    #[inline]
    fn is_mid_record(&self) -> bool {
        self.is_mid_record()
    }

    fn reject(&mut self, record: &InputRecord<'_>) {
        self.reject_internal(record);
    }

    fn count_lost(&mut self, records: u64) {
        self.count_lost(records);
    }

    #[inline]
    fn pending(&self) -> BatchSize {
        self.pending()
    }

    fn urgency(&self) -> Urgency {
        let open = self.engine.open();
        let is_quiet = open.outputs.outputs().len() == 0 && open.revised.is_empty() && open.dead_letters.is_empty();
        if !open.alarms.is_empty() {
            Urgency::Urgent
        } else if is_quiet && self.settings.emit() != Emit::Changes {
            Urgency::Quiet
        } else {
            Urgency::Normal
        }
    }

    fn uses_urgent_topic(&self) -> bool {
        self.settings.needs_urgent_topic()
            || !self.engine.alarms().subjects().is_unused()
            || self.has_notes(Destination::Alarms)
    }

    fn stats(&self) -> Stats {
        Stats {
            alarms: self.alarm_counts(),
            device_troubles: self.engine.device_troubles(&self.settings),
            table: self.table_in_force(),
            schema: self.settings.devices().cloned(),
            settings: Some(Arc::clone(&self.settings)),
        }
    }

    fn seal(&mut self, epoch: Epoch, next_input: Offset) -> Batch {
        let batch = self.build_batch(epoch, next_input, true);
        self.committed();
        batch
    }

    fn roll_back(&mut self) {
        self.undo();
    }

    fn unseal(&mut self) {
        self.revert_commit();
    }

    #[inline]
    fn restore(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<RestoreOutcome, ChangelogError> {
        self.apply_changelog(key, value)
    }

    fn switch_settings(&mut self, settings: Arc<Settings>, is_committed: bool) {
        if is_committed {
            self.reconfigure(settings);
        } else {
            self.apply_change(settings);
        }
    }

    fn begin_migration(&mut self) {
        self.store_retention_cutoff();
    }

    fn plan_upgrade(&self, offset: Offset) -> Option<SettingsPlan<Settings>> {
        self.settings().has_rules_upgrade().then(|| {
            let next = self.settings().upgraded(self.change_at(offset));
            let next = next.ok_or("the settings do not compile with the new rules")?;
            Ok(SettingsChange { description: next.describe_rules(), settings: Some(Arc::new(next)) })
        })
    }

    fn plan_cut_input(&self, offset: Offset, written_ms: Option<i64>, now_ms: i64) -> Option<Arc<Settings>> {
        if !self.settings.has_current_rules() {
            return None;
        }
        let next = self.settings.on_cut_input(self.change_at(offset), written_ms, now_ms)?;
        Some(Arc::new(next))
    }

    fn flush(&mut self) {
        self.flush();
    }

    fn prefetch(&mut self, key: &[u8]) {
        self.prefetch(key);
    }

    fn reserve(&mut self, entries: u64) {
        self.reserve(entries);
    }

    fn describe_key(key: &[u8]) -> Option<String> {
        let (kind, device, metric) = match EntryKey::decode(key)? {
            EntryKey::Window(window) => (format!("window from {} ms", window.start_ms), window.device, window.metric),
            EntryKey::Auxiliary(lane, key) => {
                (format!("entry of lane {lane} at {} ms", key.start_ms), key.device, key.metric)
            }
            EntryKey::Series(series) => ("series".to_owned(), series.device, series.metric),
            EntryKey::Identity(series, _) => ("identity".to_owned(), series.device, series.metric),
            EntryKey::Subject(key) => match key.metric {
                Some(metric) => ("alarms".to_owned(), key.device, metric),
                None => return Some(format!("alarms of device {:?}", key.device)),
            },
            EntryKey::Fact(Fact::LogTime(before)) => {
                return Some(format!("log-time fact before input offset {before}"));
            }
            EntryKey::Fact(Fact::Arrival(from)) => return Some(format!("arrival fact at input offset {from}")),
            EntryKey::Fact(Fact::Release(_)) => return Some("release of a device".to_owned()),
            EntryKey::Fact(Fact::TableSwitch(_)) => return Some("switch of the device table".to_owned()),
            EntryKey::Fact(_) => return Some("clock of the partition".to_owned()),
            EntryKey::UnfinishedRecord => return Some("unfinished record".to_owned()),
            EntryKey::Note(_) => return Some("note of a published record".to_owned()),
            EntryKey::Schema(_) => return Some("schema".to_owned()),
            EntryKey::Progress | EntryKey::Unknown => return None,
        };
        Some(format!("{kind} of device {device:?}, metric {metric:?}"))
    }
}

impl Timers for Store {
    fn clock(&self) -> Clock {
        self.clock()
    }

    fn begin_history(&mut self, until: Offset) {
        let has_ended = self.engine.time().facts().get(Fact::HistoryEnded).is_some();
        if !self.settings.alarms().is_empty() && !has_ended {
            self.engine.change_time(|time, open| time.set_history(Some(until), open));
        }
    }

    fn limit_history(&mut self, input_end: Offset) {
        if self.engine.time().facts().get(Fact::HistoryUntil) > Some(input_end.0) {
            self.engine.change_time(|time, open| time.set_history(Some(input_end), open));
        }
    }

    fn observe_input(&mut self, next_input: Offset, observation: InputObservation) -> Option<InputSilence> {
        self.engine.input_watch(&self.settings).observe_input(next_input, observation)
    }

    #[inline]
    fn advance_time(&mut self, arrival: Arrival, timers_max: usize) -> bool {
        self.engine.await_record(&self.settings, arrival, timers_max)
    }

    fn is_due(&mut self, log_time_ms: i64, timers_max: usize) -> bool {
        self.engine.would_end_hold(&self.settings, log_time_ms)
            || self.engine.is_expiry_due(&self.settings, log_time_ms, timers_max) != Some(false)
    }

    fn tick(&mut self, next_input: Offset, log_time_ms: i64, timers_max: usize) -> bool {
        if !self.engine.pass_history(&self.settings, next_input, timers_max) {
            return false;
        }
        let Some(log_time_ms) = self.engine.update_hold(&self.settings, next_input, log_time_ms, timers_max) else {
            return false;
        };
        self.engine.input_watch(&self.settings).note_readable(next_input, log_time_ms);
        let is_done = self.engine.tick(&self.settings, next_input, log_time_ms, timers_max);
        self.ticked_ms = self.ticked_ms.max(is_done.then_some(log_time_ms));
        is_done
    }
}

impl Deduplication for Store {
    fn note_published(&mut self, record: PublishedRecord<'_>) {
        self.engine.note_published(&self.settings, record);
    }

    fn has_notes(&self, destination: Destination) -> bool {
        self.engine.notes().has_any(destination)
    }

    fn set_replay_stage(&mut self, destination: Destination, stage: ReplayStage) -> bool {
        self.engine.set_replay_stage(&self.settings, destination, stage)
    }

    fn end_replay(&mut self) {
        self.engine.end_replay();
    }
}

impl MachineSettings for Settings {
    fn hash(&self) -> u64 {
        self.hash()
    }

    fn compatible_hashes(self: &Arc<Self>) -> impl Iterator<Item = u64> {
        self.hashes()
    }

    fn encode(&self) -> String {
        self.serialized()
    }

    fn record_number(&self) -> Option<u64> {
        if self.are_in_headers() { None } else { Some(self.changes()) }
    }

    fn decode(&self, encoded: &str, hash: u64) -> Option<Self> {
        // A cluster with one input topic never switches to another.
        let has_topic =
            |found: &Self| found.topic() == self.topic() || found.has_several_topics() || self.has_several_topics();
        self.decode_related(encoded).filter(|found| found.hash() == hash && has_topic(found))
    }

    fn input_of(&self, partition: PartitionId) -> Option<InputPartition> {
        if self.has_several_topics() {
            self.source().cloned()
        } else {
            Some(InputPartition::new(self.topic(), partition.0))
        }
    }

    fn for_input(self: &Arc<Self>, input: &InputPartition) -> Result<Arc<Self>, String> {
        self.for_input(input)
    }

    fn has_several_topics(&self) -> bool {
        self.has_several_topics()
    }

    fn is_retired(&self) -> bool {
        self.is_retired()
    }

    fn version(self: &Arc<Self>, hash: u64) -> Option<Arc<Self>> {
        self.with_hash(hash)
    }

    #[inline]
    fn needs_migration(&self) -> bool {
        self.needs_migration()
    }

    fn has_cut_input(&self) -> bool {
        self.cut_input().is_some()
    }

    fn partial_until(&self) -> Option<WallTime> {
        self.cut_input()?.partial_until_ms.map(WallTime)
    }

    fn for_new_state(&self) -> Option<Self> {
        self.without_lineage()
    }

    fn for_format_level(self: &Arc<Self>, level: u32) -> Result<Arc<Self>, String> {
        self.at_format_level(level).map_err(|error| error.to_string())
    }

    fn differing_keys(&self, configured: &Arc<Self>) -> Vec<String> {
        self.differences(&configured.beside(self)).into_iter().map(|difference| difference.key).collect()
    }

    fn needs_urgent_topic(&self) -> bool {
        !self.alarms().is_empty()
    }

    fn has_forgotten(&self, origin: &Origin) -> bool {
        match origin.settings_record {
            Some(record) => record.number < self.folded_changes() as u64,
            None => self.supersedes(&origin.settings),
        }
    }

    /// The version of an output is its count, or `u64::MAX` if it is final.
    fn identify(&self, record: PublishedRecord<'_>) -> Option<(u128, u64)> {
        match record.destination {
            Destination::Outputs => {
                let key = OutputKey::of(record.value?)?;
                Some((xxh3_128(key.window.concat().as_bytes()), if key.is_final { u64::MAX } else { key.count }))
            }
            Destination::Alarms => Some((AlarmEvent::parse(record.value?)?.identity(), u64::MAX)),
            Destination::DeadLetters => None,
        }
    }
}
