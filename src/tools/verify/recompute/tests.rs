use std::time::Duration;

use async_trait::async_trait;
use hotspare_kafka::{Event as LogEvent, LogError, Reader, Record};
use hotspare_machine::changelog::{Headers, Origin, PROGRESS_KEY};
use hotspare_machine::state_machine::StateMachine;
use hotspare_types::{Epoch, Offset};
use hotspare_windows::changelog::Timestamps;
use hotspare_windows::settings::{PREVIOUS_RULES_VERSION, Settings};

use super::*;
use crate::verify::reader::input_record;
use hotspare_windows::store::TimeFact;

/// 2024-01-01T00:00Z.
const BEGIN_MS: i64 = 1_704_067_200_000;
const MINUTE_MS: i64 = 60_000;

#[derive(Clone, Default)]
struct Stored {
    offset: i64,
    timestamp_ms: i64,
    key: Vec<u8>,
    value: Option<Vec<u8>>,
    headers: Headers,
}

impl Stored {
    fn record(&self) -> Record<'_> {
        Record::observed(
            Offset(self.offset),
            (self.timestamp_ms, false),
            Some(&self.key),
            self.value.as_deref(),
            &self.headers,
        )
    }
}

/// One partition of a topic, with the offset at which it begins or is read.
#[derive(Clone, Default)]
struct Partition(Vec<Stored>, Offset);

impl Partition {
    fn push(&mut self, key: &[u8], value: Option<&[u8]>, timestamp_ms: i64, headers: Headers) {
        let (key, value) = (key.to_vec(), value.map(<[u8]>::to_vec));
        self.0.push(Stored { offset: self.end().0, timestamp_ms, key, value, headers });
    }

    fn end(&self) -> Offset {
        Offset(self.0.last().map_or(0, |last| last.offset + 1))
    }
}

impl Reader for Partition {
    fn assign(&mut self, _: PartitionId, offset: Offset) -> Result<(), LogError> {
        self.1 = offset;
        Ok(())
    }

    fn unassign(&mut self, _: PartitionId) -> Result<(), LogError> {
        Ok(())
    }

    fn poll(&mut self, _: Duration, sink: &mut dyn FnMut(LogEvent<'_>)) {
        let unread = self.0.iter().filter(|stored| stored.offset >= self.1.0);
        unread.for_each(|stored| sink(LogEvent::Record(PartitionId(0), stored.record())));
        self.1 = self.end();
        sink(LogEvent::End(PartitionId(0), self.1));
    }

    fn bounds(&mut self, _: PartitionId) -> Result<(Offset, Offset), LogError> {
        Ok((self.1, self.end()))
    }

    fn note_progress(&mut self, _: PartitionId, _: Offset) {}
}

#[derive(Clone, Default)]
struct Plant {
    input: Partition,
    changelog: Partition,
    output: Partition,
    topic: InputTopic,
    /// What the cluster records before these offsets.
    facts: Vec<(i64, TimeFact)>,
    /// The offset before which the cluster has the rules of an older release.
    migrated_at: Option<i64>,
}

#[async_trait]
impl Topics for Plant {
    fn reader(&self, topic: Topic, _: &str) -> Result<Box<dyn Reader>, LogError> {
        Ok(Box::new(match topic {
            Topic::Input => self.input.clone(),
            Topic::Changelog => self.changelog.clone(),
            _ => self.output.clone(),
        }))
    }

    fn inputs(&self) -> &hotspare_kafka::InputMap {
        static NONE: std::sync::LazyLock<hotspare_kafka::InputMap> = std::sync::LazyLock::new(Default::default);
        &NONE
    }

    fn input_topic_reader(&self, _: &str, name: &str) -> Result<Box<dyn Reader>, LogError> {
        self.reader(Topic::Input, name)
    }

    async fn range(&self, topic: Topic, partition: PartitionId) -> Result<(Offset, Offset), LogError> {
        self.reader(topic, "")?.bounds(partition)
    }

    fn partitions(&self, topic: Topic) -> Result<Option<u32>, LogError> {
        Ok((topic == Topic::Input || !self.changelog.0.is_empty()).then_some(1))
    }

    fn offset_for_time(&self, _: Topic, _: PartitionId, time_ms: i64) -> Result<Offset, LogError> {
        let found = self.input.0.iter().find(|stored| stored.timestamp_ms >= time_ms);
        Ok(found.map_or(self.input.end(), |stored| Offset(stored.offset)))
    }
}

fn at(minute: i64) -> i64 {
    BEGIN_MS + minute * MINUTE_MS
}

fn settings(more: &str) -> Arc<Settings> {
    Arc::new(Settings::from_toml(&format!("[input]\ntopic = 't'\n{more}")).unwrap()).without_window_defaults()
}

impl Plant {
    /// Devices a and b send every ten minutes for six hours, after the given readings.
    fn new(first: &[(&str, i64, i64)]) -> Self {
        let mut plant = Self { topic: InputTopic { id: "one".to_owned(), ..InputTopic::default() }, ..Self::default() };
        let punctual = (0..360).step_by(10).flat_map(|minute| ["a", "b"].map(|device| (device, minute, at(minute))));
        for (device, minute, timestamp_ms) in first.iter().copied().chain(punctual) {
            let value = format!(r#"{{"device_id":"{device}","ts":{},"value":{minute}}}"#, at(minute));
            plant.input.push(device.as_bytes(), Some(value.as_bytes()), timestamp_ms, Vec::new());
        }
        plant
    }

    /// Lets a cluster read the input from the first of these offsets on. At each of them, other settings begin.
    fn with_cluster(mut self, history: &[(i64, &str)]) -> Self {
        let mut first = settings(history[0].1);
        if self.migrated_at.is_some() {
            first = Arc::new(first.without_lineage().unwrap().with_rules_version(PREVIOUS_RULES_VERSION - 1).unwrap());
        }
        let mut store = Store::new(first, PartitionId(0));
        for stored in self.input.0.iter().filter(|stored| stored.offset >= history[0].0) {
            if self.migrated_at == Some(stored.offset) {
                let change = StateMachine::plan_upgrade(&store, Offset(stored.offset)).unwrap().unwrap();
                store.apply_change(change.settings.unwrap());
            }
            if let Some((offset, more)) = history[1..].iter().find(|(offset, _)| *offset == stored.offset) {
                store.apply_change(store.plan_reconfiguration(&settings(more), Offset(*offset)).unwrap());
            }
            for (before, fact) in self.facts.iter().filter(|(before, _)| *before == stored.offset) {
                fact.apply(&mut store, Offset(*before), usize::MAX);
            }
            store.apply(&input_record(&stored.record()));
            let batch = store.batch(Epoch(1), Offset(stored.offset + 1));
            store.committed();
            batch.outputs().for_each(|it| self.output.push(it.key, Some(it.value), 0, Vec::new()));
            batch.entries().for_each(|it| self.changelog.push(it.key, it.value, 0, Vec::new()));
            let (input_topic_id, settings) = (self.topic.id.clone(), store.settings().serialized());
            let origin = Origin { input_topic_id, settings, ..Origin::default() };
            self.changelog.push(PROGRESS_KEY, Some(&batch.progress.encode()), 0, origin.headers());
        }
        self
    }

    fn deleted(mut self, begin: i64) -> Self {
        self.input.0.retain(|stored| stored.offset >= begin);
        self.input.1 = Offset(begin);
        self
    }

    /// Replaces the input by a copy of its records from `begin` on.
    fn copied(self, begin: i64) -> Self {
        let mut plant = self.deleted(begin);
        plant.input.0.iter_mut().for_each(|stored| stored.offset -= begin);
        plant.input.1 = Offset(0);
        plant
    }

    /// Moves the cluster to the end of the input, as `state import` and `restart-input` do.
    fn restarted(mut self) -> Self {
        let last = self.changelog.0.last_mut().unwrap();
        let mut progress = hotspare_windows::changelog::Progress::decode(last.value.as_ref().unwrap()).unwrap();
        let origin = Origin::from_headers(&last.record().headers()).unwrap();
        progress.next_input_offset = self.input.end();
        last.headers = Origin { begun_anew_at: progress.commit, ..origin }.headers();
        last.value = Some(progress.encode());
        self
    }

    /// The number of readings in the windows of one hour, or the refusal.
    fn recompute(&self, hour: i64, more: &str) -> Result<u64, String> {
        let sets =
            "cluster.name=c cluster.expected_slots=a,b,c input.topic=t kafka.properties.bootstrap.servers=127.0.0.1:1";
        let sets: Vec<_> = sets.split(' ').map(str::to_owned).collect();
        let config = hotspare_config::load(None, std::iter::empty(), &sets).unwrap();
        let config = config.with_settings(settings(more));
        let options = Options { from: WallTime(at(hour * 60)), to: WallTime(at(hour * 60 + 60)), ..Options::default() };
        let done = run_on(&config, (self, &[(PartitionId(0), &config, &self.topic)]), &options, &mut |_| {});
        let ((results, report), mut lines) = (done.map_err(|error| error.to_string())?, Vec::new());
        assert_eq!(report.offsets_read, report.offsets_total);
        results.write_lines(&mut lines).unwrap();
        let windows = serde_json::Deserializer::from_slice(&lines).into_iter::<serde_json::Value>();
        Ok(windows.map(|window| window.unwrap()["count"].as_u64().unwrap()).sum())
    }

    #[track_caller]
    fn assert_refuses(&self, hour: i64, cause: &str) {
        let result = self.recompute(hour, "");
        assert!(result.as_ref().is_err_and(|error| error.contains(cause)), "{result:?}");
    }
}

const PLAIN: &[(i64, &str)] = &[(0, "")];

#[test]
fn records_with_stray_timestamps_are_found_before_the_range() {
    for timestamp_ms in [at(0) / 1000, -1, 0] {
        assert_eq!(Plant::new(&[("c", 250, timestamp_ms)]).recompute(4, ""), Ok(13));
    }
}

#[test]
fn stray_timestamps_after_the_deleted_records_do_not_move_their_end() {
    for timestamp_ms in [at(70) / 1000, at(70) * 1000, -1, at(-3000), at(300), i64::MAX] {
        let mut plant = Plant::new(&[]).deleted(14);
        plant.input.0[0].timestamp_ms = timestamp_ms;
        plant.assert_refuses(1, "begins at offset 14");
        assert_eq!(plant.recompute(2, ""), Ok(12), "{timestamp_ms}");
    }
    let mut plant = Plant::new(&[]).deleted(14);
    plant.input.0.iter_mut().for_each(|stored| stored.timestamp_ms /= 1000);
    plant.assert_refuses(1, "only after 2024-01-01T01:25:00");
    plant.input.0.iter_mut().for_each(|stored| stored.timestamp_ms = -1);
    plant.assert_refuses(4, "begins at offset 14");
}

#[test]
fn a_deleted_reading_is_missed_whatever_its_timestamp_was() {
    for timestamp_ms in [at(250), at(0) / 1000, -1] {
        // The window of c stays open, and that of d is published.
        for first in [&[("c", 250, timestamp_ms)][..], &[("d", 250, timestamp_ms), ("d", 310, -1)]] {
            let plant = Plant::new(first).with_cluster(PLAIN).deleted(5);
            plant.assert_refuses(4, "do not reproduce 1 of the cluster's windows");
            assert_eq!(plant.recompute(3, ""), Ok(12));
        }
    }
}

#[test]
fn the_first_step_of_a_silent_meter_is_missed() {
    let mut plant = Plant::new(&[("c", 0, at(0))]);
    let value = format!(r#"{{"device_id":"c","ts":{},"value":7}}"#, at(250));
    plant.input.push(b"c", Some(value.as_bytes()), at(360), Vec::new());
    let plant = plant.with_cluster(&[(0, "[output.increase]")]).deleted(5);
    plant.assert_refuses(4, "do not reproduce 1 of the cluster's windows");
    assert_eq!(plant.recompute(3, "[output.increase]"), Ok(12));
}

#[test]
fn a_range_that_older_rules_computed_needs_the_whole_input() {
    let migrated = |first| Plant { migrated_at: Some(30), ..Plant::new(first) }.with_cluster(PLAIN);
    assert_eq!(migrated(&[]).recompute(1, ""), Ok(12));
    migrated(&[]).deleted(5).assert_refuses(1, "--allow-partial");
    assert_eq!(migrated(&[]).deleted(5).recompute(3, ""), Ok(12));
    // A clock that is years ahead does not matter once all the remaining input follows the migration.
    assert_eq!(migrated(&[("c", 3_000_000, at(3_000_000))]).deleted(31).recompute(4, ""), Ok(12));
}

#[test]
fn other_settings_are_no_reason_to_refuse() {
    let corrected = "missing = [190, 250]";
    let plant = Plant::new(&[]).with_cluster(&[(0, ""), (44, corrected)]).deleted(5);
    assert_eq!([3, 4].map(|hour| plant.recompute(hour, corrected)), [Ok(10), Ok(10)]);
}

#[test]
fn a_copy_or_a_recreated_topic_must_hold_what_the_cluster_has_read() {
    let plant = Plant::new(&[]).with_cluster(PLAIN);
    assert_eq!(plant.clone().restarted().recompute(0, ""), Ok(12));
    let mut partial = plant.clone().copied(14).restarted();
    partial.output = Partition::default();
    partial.assert_refuses(1, "has 58 records where the cluster has read 72");
    assert_eq!(partial.recompute(2, ""), Ok(12));
    let mut recreated = plant.copied(14);
    recreated.topic.id = "two".to_owned();
    recreated.assert_refuses(1, "a different topic");
    assert_eq!(recreated.recompute(2, ""), Ok(12));
}

#[test]
fn a_cluster_that_started_late_does_not_hide_a_whole_input() {
    let plant = Plant::new(&[]).with_cluster(&[(30, "")]);
    assert_eq!([0, 2].map(|hour| plant.recompute(hour, "")), [Ok(12), Ok(12)]);
    plant.deleted(14).assert_refuses(1, "begins at offset 14");
}

#[test]
fn gaps_are_losses_unless_they_are_transaction_markers() {
    let with_gap = |mut plant: Plant, is_compacted| {
        plant.input.0.retain(|stored| stored.offset != 27);
        plant.topic.is_compacted = is_compacted;
        plant
    };
    let alone = with_gap(Plant::new(&[]), true);
    alone.assert_refuses(2, "is compacted and has gaps before offset 28");
    assert_eq!(alone.recompute(3, ""), Ok(12));
    assert_eq!(alone.with_cluster(PLAIN).recompute(2, ""), Ok(11));
    // The topic was truncated, or is no longer compacted.
    with_gap(Plant::new(&[]).with_cluster(PLAIN), false)
        .assert_refuses(2, "do not reproduce 1 of the cluster's windows");
}

#[test]
fn only_the_facts_of_the_cluster_close_the_windows_of_silent_devices() {
    const IDLE: &str = "[window]\nidle_close = '10m'";
    // Device c sends twice. Between its readings, a record is stamped two hours ahead.
    let mut plant = Plant::new(&[("c", 1, at(1)), ("ahead", 120, at(120)), ("c", 2, at(2))]);
    assert_eq!(plant.recompute(0, IDLE), Ok(12 + 2));
    plant.facts = vec![(0, TimeFact::Arrival(Timestamps::Producer(at(1))))];
    assert_eq!(plant.clone().with_cluster(&[(0, IDLE)]).recompute(0, IDLE), Ok(12 + 2));
    // The second reading really came an hour later, and was late for the cluster.
    plant.facts.extend([(2, TimeFact::LogTime(at(61))), (2, TimeFact::Arrival(Timestamps::Producer(at(62))))]);
    assert_eq!(plant.with_cluster(&[(0, IDLE)]).recompute(0, IDLE), Ok(12 + 1));
}
