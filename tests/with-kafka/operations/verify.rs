//! `verify` after each kind of repair. The tests drive one replica step by step on the Kafka model.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use hotspare_config::Config;
use hotspare_kafka::model::{Kafka, ModelLog, ModelOptions, NewRecord, SeededWorld, TopicConfig, World};
use hotspare_kafka::{Log, Message, Topic, TopicNames, Topics as _};
use hotspare_machine::changelog::{RESEED_KEY, Receipt};
use hotspare_os::sync::{Mutex, MutexGuard};
use hotspare_os::task::block_on;
use hotspare_readings::InputRecord;
use hotspare_replica::machine::Replica;
use hotspare_replica::reseed::{Limits, reseed_offline};
use hotspare_types::{Epoch, Offset, OperationId, PartitionId};
use hotspare_verify::verify;
use hotspare_verify::verify::{Options, PartitionReport, VerifyError};
use hotspare_windows::changelog::{Origin, Progress};
use hotspare_windows::settings::{DeviceReset, Settings};
use hotspare_windows::store::Store;

const P0: PartitionId = PartitionId(0);
const BEGIN_MS: i64 = 1_800_000_000_000;
const CONFIG: &str = "[cluster]\nname = \"plant\"\nexpected_slots = [\"a\", \"b\", \"c\"]\n[kafka.properties]\n\
    \"bootstrap.servers\" = \"unused.invalid:9092\"\n[input]\ntopic = \"input\"\n[output]\nemit = \"changes\"\n\
    [[window]]\nname = \"ten\"\nsize = \"10m\"\nidle_close = \"1h\"\n";
const NO_GRACE: &str = "grace = \"0s\"\n";

struct Partition {
    kafka: Arc<Mutex<Kafka>>,
    world: Arc<SeededWorld>,
    log: ModelLog,
    config: Config,
    options: Options,
    folder: tempfile::TempDir,
    store: Store,
    origin: Origin,
    epoch: Epoch,
    input: Vec<NewRecord>,
    next: i64,
    /// Commits leave out the records for these topics.
    muted: Vec<Topic>,
    /// The next output that contains this text is published twice.
    doubled: Option<&'static str>,
}

impl Partition {
    /// A partition that has read 25 records.
    fn new() -> Self {
        Self::with_timestamps(false)
    }

    fn with_timestamps(log_append_time: bool) -> Self {
        let mut kafka = Kafka::default();
        let [input, changelog, output, dead_letters] = ["input", "changelog", "output", "letters"].map(|name| {
            kafka.create_topic(name, 1, TopicConfig { log_append_time, ..TopicConfig::default() }).unwrap();
            name.to_owned()
        });
        let (kafka, world) = (Arc::new(Mutex::new(kafka)), Arc::new(SeededWorld::new(1, 0, BEGIN_MS)));
        let options = ModelOptions {
            cluster: "plant".to_owned(),
            topics: TopicNames { input, changelog, output, dead_letters, ..TopicNames::default() },
            transaction_timeout: Duration::from_secs(10),
            operation_timeout: Duration::from_secs(10),
        };
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("hotspare.toml");
        std::fs::write(&file, format!("{CONFIG}{NO_GRACE}")).unwrap();
        let config = hotspare_config::load(Some(&file), std::iter::empty(), &[]).unwrap();
        let mut this = Self {
            log: ModelLog::new(Arc::clone(&kafka), world.clone(), options),
            store: Store::new(Arc::clone(config.settings()), P0),
            options: Options { changelog_topic_id: "first".to_owned(), ..Options::default() },
            origin: Origin::default(),
            epoch: Epoch(1),
            input: Vec::new(),
            next: 0,
            muted: Vec::new(),
            doubled: None,
            kafka,
            world,
            config,
            folder,
        };
        this.feed(25);
        this
    }

    fn kafka(&self) -> MutexGuard<'_, Kafka> {
        let mut kafka = self.kafka.lock();
        kafka.advance_to(self.world.now_ms());
        kafka
    }

    fn recreate(&mut self, topic: &str) {
        self.kafka().delete_topic(topic).unwrap();
        self.kafka().create_topic(topic, 1, TopicConfig::default()).unwrap();
        if topic == "changelog" {
            self.options.changelog_topic_id.push('+');
        }
    }

    /// Produces and reads one record a minute. Each fourth offset becomes a dead letter.
    fn feed(&mut self, count: i64) {
        for offset in self.next..self.next + count {
            self.produce(offset);
            self.read(offset..offset + 1);
        }
    }

    fn produce(&mut self, offset: i64) {
        self.world.wait(Duration::from_secs(60));
        let (timestamp_ms, value) = (self.world.now_ms(), if offset % 4 == 0 { "[]" } else { "1" });
        let value = format!(r#"{{"device_id":"a","ts":{timestamp_ms},"value":{value}}}"#);
        let record = NewRecord { timestamp_ms, value: Some(value.into()), ..NewRecord::default() };
        self.kafka().append("input", 0, std::slice::from_ref(&record)).unwrap();
        self.input.push(record);
    }

    fn read(&mut self, offsets: Range<i64>) {
        self.next = offsets.end;
        for offset in offsets {
            let record = &self.input[usize::try_from(offset).unwrap()];
            let (timestamp_ms, value) = (record.timestamp_ms, record.value.as_deref());
            self.store.apply(&InputRecord { offset: Offset(offset), timestamp_ms, key: None, value, headers: vec![] });
        }
        self.commit();
    }

    fn commit(&mut self) {
        self.world.wait(Duration::from_millis(1));
        let batch = self.store.batch(self.epoch, Offset(self.next));
        self.store.committed();
        self.origin.settings = self.store.settings().serialized();
        if let Some((receipt, last)) = self.origin.receipts.output.as_mut().zip(batch.outputs().last()) {
            let last = Message { topic: Topic::Output, key: Some(last.key), value: Some(last.value), headers: &[] };
            receipt.from = self.log.bounds(Topic::Output, P0).unwrap().1;
            receipt.records = batch.outputs().count();
            receipt.last_hash = hotspare_replica::receipt_hash(&last);
        }
        let (progress, headers) = (batch.progress.encode(), self.origin.headers());
        let message = |topic, key, value, headers| Message { topic, key, value, headers };
        let mut all = Vec::new();
        all.extend(batch.entries().map(|it| message(Topic::Changelog, Some(it.key), it.value, &[][..])));
        for output in batch.outputs() {
            let doubled = self.doubled.take_if(|text| String::from_utf8_lossy(output.value).contains(*text));
            let published = || message(Topic::Output, Some(output.key), Some(output.value), &[]);
            all.extend(doubled.map(|_| published()).into_iter().chain([published()]));
        }
        all.extend(
            batch.dead_letters.iter().map(|it| message(Topic::DeadLetters, None, it.value.as_deref(), &it.headers)),
        );
        all.push(message(Topic::Changelog, Some(Progress::key()), Some(&progress), &headers));
        all.retain(|message| !self.muted.contains(&message.topic));
        block_on(block_on(self.log.fence(P0)).unwrap().writer.transact(&all)).unwrap();
    }

    /// Lets time pass without input, and commits a log-time fact.
    fn idle(&mut self, hours: u64) {
        self.world.wait(Duration::from_secs(hours * 3600));
        self.store.record_log_time(Offset(self.next), self.world.now_ms(), usize::MAX);
        self.commit();
    }

    fn configure(&mut self, more: &str) {
        self.apply(&format!("{CONFIG}{more}"));
    }

    fn apply(&mut self, config: &str) {
        let wanted = Settings::from_toml(config).unwrap();
        self.store.reconfigure_in_batch(self.store.plan_reconfiguration(&wanted, Offset(self.next)).unwrap());
        self.commit();
    }

    fn truncate_input(&mut self, length: usize) {
        self.recreate("input");
        self.input.truncate(length);
        for record in self.input.chunks(1) {
            self.kafka().append("input", 0, record).unwrap();
        }
        self.next = i64::try_from(length).unwrap();
    }

    /// A copy of the state with these settings, at the current input offset.
    fn snapshot(&self, settings: &Arc<Settings>) -> Store {
        let mut store = Store::new(Arc::clone(settings), P0);
        self.store.for_each_entry(|key, value| drop(store.apply_changelog(key, Some(value)).unwrap()));
        let mut progress = self.store.progress().unwrap().clone();
        (progress.semantics_hash, progress.next_input_offset) = (settings.hash(), Offset(self.next));
        store.apply_changelog(Progress::key(), Some(&progress.encode())).unwrap();
        store
    }

    fn reseed(&mut self, moves_input: bool) {
        self.origin.begun_anew_at = if moves_input { u64::MAX } else { 0 };
        let limits = Limits { entries: 1, bytes: 1000 };
        let progress = reseed_offline(&self.log, &self.store, self.origin.clone(), limits).unwrap();
        self.store.apply_changelog(Progress::key(), Some(&progress.encode())).unwrap();
        self.origin.reseeded_at = progress.commit;
        self.origin.begun_anew_at = self.origin.begun_anew_at.min(progress.commit);
    }

    fn verify(&self) -> Result<verify::Report, VerifyError> {
        verify::run_on(&self.config, &self.log, &self.options)
    }

    #[track_caller]
    fn assert_verified(&self, offsets: Range<i64>) -> PartitionReport {
        let mut report = self.verify().unwrap();
        assert!(report.is_clean(), "{report:#?}");
        let part = report.partitions.remove(0);
        assert_eq!(part.first_input_offset.0..part.next_input_offset.0, offsets);
        part
    }

    /// The repair has not made `verify` blind: it finds the 5 dead letters and 2 final windows of 20 minutes missing.
    #[track_caller]
    fn assert_finds_losses(&mut self) {
        self.muted = vec![Topic::Output, Topic::DeadLetters];
        self.feed(20);
        self.muted.clear();
        self.feed(2);
        assert_eq!(self.verify().unwrap().lost, 5 + 2);
    }
}

#[test]
fn reused_offsets_are_not_confused_with_their_dead_letters_facts_and_changes() {
    for kept in [0, 17] {
        let mut partition = Partition::new();
        partition.idle(2);
        partition.configure("grace = \"1s\"\n");
        partition.feed(4);
        partition.truncate_input(kept);
        let from = partition.next;
        partition.origin.begun_anew_at = partition.store.progress().unwrap().commit + 1;
        partition.commit();
        partition.feed(3);
        // The fact of the old offset 25 is due to expire between these two.
        partition.idle(100);
        partition.idle(100);
        partition.configure(NO_GRACE);
        partition.feed(30);
        assert_eq!(partition.assert_verified(from..from + 33).input_restarted_at, Some(32));
        partition.assert_finds_losses();
    }
}

#[test]
fn an_input_offset_that_falls_without_a_recorded_operation_is_wrong() {
    let mut partition = Partition::new();
    partition.next = 10;
    partition.commit();
    assert_eq!(partition.verify().unwrap().examples.wrong[0].what, "progress");
}

#[test]
fn a_reseeded_changelog_is_checked_from_the_first_input_record() {
    let mut partition = Partition::new();
    partition.idle(2);
    partition.feed(5);
    partition.kafka().delete_before("changelog", 0, 100).unwrap();
    partition.reseed(false);
    partition.assert_verified(0..30);
    partition.recreate("changelog");
    let marker = Message { topic: Topic::Changelog, key: Some(RESEED_KEY), value: Some(&[1]), headers: &[] };
    block_on(block_on(partition.log.fence(P0)).unwrap().writer.transact(&[marker])).unwrap();
    assert!(matches!(partition.verify(), Err(VerifyError::Reseeding { .. })));
    partition.reseed(false);
    partition.feed(5);
    assert_eq!(partition.assert_verified(0..35).reseeded_at, Some(33));
    partition.assert_finds_losses();
}

#[test]
fn a_replay_from_an_older_checkpoint_finds_its_outputs_before_the_reseed() {
    for first in [0, 25] {
        let mut partition = Partition::new();
        let checkpoint = partition.snapshot(partition.store.settings());
        partition.feed(60);
        partition.kafka().delete_before("input", 0, first).unwrap();
        partition.store = checkpoint;
        partition.reseed(false);
        assert_eq!(partition.assert_verified(first..25).unread, 60);
        partition.muted = vec![Topic::Output, Topic::DeadLetters];
        partition.read(25..85);
        partition.assert_verified(first..85);
        partition.assert_finds_losses();
    }
}

#[test]
fn an_import_under_another_topic_name_is_checked_from_the_imported_state() {
    let mut partition = Partition::new();
    partition.configure("grace = \"1s\"\n");
    ["changelog", "output", "letters"].into_iter().for_each(|topic| partition.recreate(topic));
    partition.truncate_input(0);
    let file = Settings::from_toml(&CONFIG.replace("\"input\"", "\"moved\"")).unwrap();
    partition.config = partition.config.with_settings(Arc::new(file));
    partition.store = partition.snapshot(&Arc::new(partition.store.settings().rebased("moved").unwrap()));
    partition.reseed(true);
    partition.feed(30);
    partition.assert_verified(0..30);
    partition.assert_finds_losses();
}

#[test]
fn after_a_discard_open_windows_count_from_one_again() {
    let mut partition = Partition::new();
    partition.configure(&format!("{NO_GRACE}[[window]]\nname = \"five\"\nsize = \"5m\"\n{NO_GRACE}"));
    partition.feed(10);
    partition.store = Store::new(Arc::clone(partition.config.settings()), P0);
    partition.store.batch(Epoch(1), Offset(35));
    partition.store.committed();
    partition.reseed(true);
    partition.feed(10);
    partition.assert_verified(35..45);
    partition.assert_finds_losses();
}

#[test]
fn a_saved_state_is_checked_across_a_reseed_and_exposes_a_silent_empty_start() {
    let mut partition = Partition::new();
    partition.options.states = Some(partition.folder.path().join("states"));
    partition.assert_verified(0..25);
    partition.feed(10);
    partition.recreate("changelog");
    partition.reseed(false);
    partition.assert_verified(25..35);
    partition.assert_verified(35..35);

    partition.recreate("changelog");
    partition.kafka().delete_before("input", 0, 35).unwrap();
    partition.store = Store::new(Arc::clone(partition.config.settings()), P0);
    (partition.origin, partition.epoch) = (Origin { begun_anew_at: 1, ..Origin::default() }, Epoch(2));
    partition.feed(10);
    assert!(partition.verify().unwrap_err().to_string().contains("an earlier changelog topic"));
    partition.options.states = None;
    assert!(partition.verify().unwrap_err().to_string().contains("the first commit has epoch 2"));
}

#[test]
fn the_input_that_a_saved_state_no_longer_reaches_is_reported() {
    let mut partition = Partition::new();
    partition.options.states = Some(partition.folder.path().join("states"));
    assert_eq!(partition.assert_verified(0..25).unchecked_from, None);
    partition.feed(10);
    partition.kafka().delete_before("input", 0, 30).unwrap();
    assert_eq!(partition.assert_verified(30..35).unchecked_from, Some(Offset(25)));
    assert_eq!(partition.assert_verified(35..35).unchecked_from, None);
}

#[test]
fn replicas_and_verify_follow_more_than_a_hundred_changes() {
    let mut partition = Partition::new();
    for seconds in 1..=105 {
        partition.configure(&format!("grace = \"{seconds}s\"\n"));
        partition.feed(1);
    }
    partition.assert_verified(29..130);
    // A standby begins with the first settings, a restored replica with the newest.
    for settings in [partition.config.settings(), partition.store.settings()] {
        let mut replica = Replica::new(Store::new(Arc::clone(settings), P0), Offset(0));
        for entry in partition.kafka().entries("changelog", 0).unwrap() {
            let Some(record) = entry.data() else { continue };
            let headers: Vec<_> = record.headers.iter().map(|(name, value)| (name.into(), value.as_deref())).collect();
            let origin = || Origin::from_headers(&headers);
            replica.follow(Offset(entry.offset), record.key.as_deref(), record.value.as_deref(), origin).unwrap();
        }
        assert_eq!(replica.settings().hash(), partition.store.settings().hash());
        assert_eq!(replica.state().digest(), partition.store.digest());
    }
}

#[test]
fn a_log_time_fact_over_waiting_readings_is_found() {
    let mut partition = Partition::with_timestamps(true);
    partition.idle(2);
    partition.feed(7);
    assert_eq!(partition.assert_verified(0..32).passed_over, 0);
    // Minutes 153 to 162 wait while log time closes the window up to minute 160. Two of its seven records hold no reading.
    (32..42).for_each(|offset| partition.produce(offset));
    partition.idle(2);
    partition.read(32..42);
    let report = partition.verify().unwrap();
    assert_eq!((report.lost, report.wrong, report.partitions[0].passed_over), (5, 0, 10), "{report:#?}");
    assert_eq!(report.examples.lost[0].what, "reading");
}

#[test]
fn the_windows_of_overdue_timers_are_not_lost_until_their_timers_have_fired() {
    for is_muted in [false, true] {
        let mut partition = Partition::with_timestamps(true);
        partition.options.states = Some(partition.folder.path().join("states"));
        partition.world.wait(Duration::from_secs(2 * 3600));
        assert!(!partition.store.record_log_time(Offset(25), partition.world.now_ms(), 0));
        partition.commit();
        partition.assert_verified(0..25);
        partition.muted = Vec::from_iter(is_muted.then_some(Topic::Output));
        assert!(partition.store.raise_log_time(i64::MIN, usize::MAX));
        partition.commit();
        assert_eq!(partition.verify().unwrap().lost, u64::from(is_muted));
    }
}

/// A partition with receipts, whose next verification resumes from a saved state.
fn resumed() -> Partition {
    let mut partition = Partition::new();
    partition.origin.receipts.output = Some(Receipt::default());
    partition.feed(20);
    partition.options.states = Some(partition.folder.path().join("states"));
    partition.assert_verified(0..45);
    partition
}

#[test]
fn a_resumed_run_finds_a_foreign_output_before_its_first_own_one() {
    let mut partition = resumed();
    let foreign = partition.store.open_windows()[0].replace("\"a\"", "\"other\"");
    let message = Message { topic: Topic::Output, key: Some(b"other"), value: Some(foreign.as_bytes()), headers: &[] };
    block_on(block_on(partition.log.fence(P0)).unwrap().writer.transact(&[message])).unwrap();
    partition.feed(2);
    assert_eq!(partition.verify().unwrap().wrong, 1);
}

#[test]
fn a_resumed_run_does_not_take_an_earlier_output_for_the_one_that_a_reset_repeats() {
    for (muted, doubled) in [(vec![], None), (vec![Topic::Output], None), (vec![], Some("\"final\":true"))] {
        let mut partition = resumed();
        let window: serde_json::Value = partition.store.open_windows()[0].parse().unwrap();
        let reset =
            DeviceReset { operation: OperationId(1), device: window["device"].as_str().unwrap().to_owned(), to_ms: 0 };
        let settings = partition.store.plan_reset(&reset, Offset(partition.next)).unwrap().settings.unwrap();
        partition.config = partition.config.with_settings(Arc::clone(&settings));
        partition.store.apply_change(settings);
        partition.commit();
        partition.muted.clone_from(&muted);
        partition.doubled = doubled;
        let again = partition.input.clone();
        partition.kafka().append("input", 0, &again).unwrap();
        partition.input.extend(again);
        partition.read(45..90);
        let report = partition.verify().unwrap();
        assert_eq!((report.lost >= 4, report.duplicated), (!muted.is_empty(), doubled.is_some().into()), "{report:#?}");
        assert_eq!(report.is_clean(), muted.is_empty() && doubled.is_none(), "{report:#?}");
    }
}

#[test]
fn a_resumed_run_finds_a_doubled_revision_of_a_window_that_was_published_on_time() {
    for doubled in [None, Some("\"final\":false")] {
        let mut partition = resumed();
        partition.apply(&(CONFIG.replace("changes", "on_time") + "grace = \"1d\""));
        partition.feed(30);
        assert!(partition.verify().unwrap().is_clean());
        partition.doubled = doubled;
        let late = partition.input[61].clone();
        partition.kafka().append("input", 0, std::slice::from_ref(&late)).unwrap();
        partition.input.push(late);
        partition.read(75..76);
        let report = partition.verify().unwrap();
        assert_eq!(
            (report.duplicated, report.is_clean()),
            (doubled.is_some().into(), doubled.is_none()),
            "{report:#?}"
        );
    }
}
