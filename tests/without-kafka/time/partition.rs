//! Drives a store as an active does, with a standby beside it.

use std::process::Command;
use std::sync::Arc;

use hotspare_machine::state_machine::{Arrival, InputObservation, StateMachine, Timers};
use hotspare_readings::InputRecord;
use hotspare_types::{Epoch, InputSilence, Offset, PartitionId};
use hotspare_windows::changelog::{InputOutageKind, Progress, Timestamps};
use hotspare_windows::settings::Settings;
pub use hotspare_windows::settings::{PREVIOUS_RULES_VERSION, RULES_VERSION};
use hotspare_windows::store::{SettingsRequest, Store};
use hotspare_windows::store::{TimeFact, recorded_facts};
use serde_json::{Value, json};

/// A full hour.
pub const BEGIN_MS: i64 = 1_767_261_600_000;
pub const MINUTE_MS: i64 = 60_000;

pub struct Partition {
    pub active: Store,
    standby: Store,
    pub is_append_time: bool,
    pub now_ms: i64,
    next: Offset,
    pub seen: InputObservation,
    /// How far the highest timestamp was ahead of the real time. Without an arrival fact, log time continues from there.
    lead_ms: i64,
    pub silence: Option<InputSilence>,
    pub outputs: Vec<Value>,
    pub events: Vec<Value>,
    /// The changelog records of the last commit.
    pub committed_entries: usize,
    records: Vec<Value>,
}

/// The time this many minutes after the begin.
pub fn ms(minute: i64) -> i64 {
    BEGIN_MS + minute * MINUTE_MS
}

/// The lines that `try` of this program prints.
pub fn try_with(program: &str, settings: &str, sample: &[Value]) -> Vec<Value> {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("c.toml"), config(settings)).unwrap();
    std::fs::write(folder.path().join("r.jsonl"), Vec::from_iter(sample.iter().map(Value::to_string)).join("\n"))
        .unwrap();
    let output =
        Command::new(program).args(["try", "--config", "c.toml", "r.jsonl"]).current_dir(&folder).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    std::str::from_utf8(&output.stdout).unwrap().lines().map(|line| line.parse().unwrap()).collect()
}

fn config(settings: &str) -> String {
    format!("[input]\ntopic = 't'\n{settings}")
}

impl Partition {
    pub fn new(settings: &str, rules_version: u32) -> Self {
        let settings = Settings::from_toml(&config(settings)).unwrap().with_rules_version(rules_version).unwrap();
        let settings = Arc::new(settings);
        Self {
            active: Store::new(Arc::clone(&settings), PartitionId(0)),
            standby: Store::new(settings, PartitionId(0)),
            is_append_time: false,
            now_ms: BEGIN_MS,
            next: Offset(0),
            seen: new_tenure(BEGIN_MS),
            lead_ms: -BEGIN_MS,
            silence: None,
            outputs: Vec::new(),
            events: Vec::new(),
            records: Vec::new(),
            committed_entries: 0,
        }
    }

    fn commit(&mut self) {
        let batch = self.active.seal(Epoch(1), self.next);
        batch.entries().for_each(|entry| drop(self.standby.restore(entry.key, entry.value).unwrap()));
        self.committed_entries = batch.entries().count();
        self.standby.restore(Progress::key(), Some(&batch.progress.encode())).unwrap();
        assert_eq!(self.standby.digest(), batch.progress.digest);
        self.outputs.extend(batch.outputs().map(|output| serde_json::from_slice::<Value>(output.value).unwrap()));
        self.events.extend(batch.alarms().map(|event| serde_json::from_slice::<Value>(event.value).unwrap()));
    }

    /// A fetch succeeds.
    pub fn observe(&mut self) {
        self.seen.now_ms = self.now_ms;
        self.silence = self.active.observe_input(self.next, self.seen);
    }

    /// Reads a record now. Returns whether a reading counted.
    pub fn read(&mut self, timestamp_ms: i64, value: &str) -> bool {
        let Self { next: offset, is_append_time, now_ms, .. } = *self;
        self.seen.last_record_ms = Some(now_ms);
        self.lead_ms = self.lead_ms.max(timestamp_ms - now_ms);
        self.observe();
        while !self.active.advance_time(Arrival { offset, timestamp_ms, is_append_time, now_ms }, 2) {
            self.commit();
        }
        self.records.push(json!({"partition": 0, "offset": offset, "timestamp": timestamp_ms, "value": value}));
        let counted = self.active.counters().counted;
        self.active.apply(&InputRecord {
            offset,
            timestamp_ms,
            key: None,
            value: Some(value.as_bytes()),
            headers: Vec::new(),
        });
        self.next.0 += 1;
        self.commit();
        self.active.counters().counted > counted
    }

    /// A device sends a reading, and stamps the record itself unless the broker does.
    pub fn send(&mut self, device: &str, time_ms: i64, value: f64) -> bool {
        let timestamp_ms = if self.is_append_time { self.now_ms } else { time_ms };
        self.read(timestamp_ms, &json!({"device_id": device, "ts": time_ms, "value": value}).to_string())
    }

    /// A fetch finds that the input is consumed.
    pub fn prove(&mut self) {
        self.observe();
        let clock = Timers::clock(&self.active);
        let proven_ms =
            self.now_ms - clock.tolerance_ms.max(250) + if clock.is_real_time { 0 } else { self.lead_ms.min(0) };
        while proven_ms > clock.log_time_ms && !self.active.tick(self.next, proven_ms, 2) {
            self.commit();
        }
        if self.active.has_changes() {
            self.commit();
        }
    }

    /// Lets time pass without a record, up to this many minutes after the begin.
    pub fn wait_until(&mut self, minute: i64) {
        while self.now_ms < BEGIN_MS + minute * MINUTE_MS {
            self.now_ms += 10_000;
            self.prove();
        }
    }

    /// Kafka responds again.
    pub fn reconnect(&mut self) {
        self.seen.interruption_ms = Some((self.seen.now_ms, self.now_ms));
    }

    pub fn fail_over(&mut self) {
        self.active.roll_back();
        std::mem::swap(&mut self.active, &mut self.standby);
        self.seen = new_tenure(self.now_ms);
    }

    /// Rebuilds both replicas from the entries of the state, as a reseed or an import does.
    pub fn move_state(&mut self, has_new_offsets: bool) {
        self.commit();
        [self.active, self.standby] = [(); 2].map(|()| {
            let mut store = Store::new(Arc::clone(self.active.settings()), PartitionId(0));
            self.active.for_each_entry(|key, value| drop(store.restore(key, Some(value)).unwrap()));
            store.restore(Progress::key(), Some(&self.active.progress().unwrap().encode())).unwrap();
            if has_new_offsets {
                store.rebase_facts();
            }
            store
        });
        if has_new_offsets {
            self.next.0 /= 2;
        }
        self.seen = new_tenure(self.now_ms);
    }

    fn switch(&mut self, settings: Arc<Settings>) {
        let decoded = Settings::from_serialized(&settings.serialized()).unwrap();
        assert_eq!(decoded.hash(), settings.hash());
        self.active.switch_settings(settings, false);
        self.standby.switch_settings(Arc::new(decoded), true);
        self.commit();
    }

    pub fn start_on_cut_input(&mut self, written_ms: i64) {
        self.commit();
        self.switch(self.active.plan_cut_input(self.next, Some(written_ms), self.now_ms).unwrap());
    }

    pub fn upgrade(&mut self) {
        self.commit();
        self.switch(self.active.plan_upgrade(self.next).unwrap().unwrap().settings.unwrap());
    }

    pub fn configure(&mut self, settings: &str) -> Result<(), String> {
        let settings = Settings::from_toml(&config(settings)).unwrap().settings_json().to_string();
        let request = SettingsRequest { settings, expected_hash: None };
        self.switch(self.active.plan_change(&request, self.next, self.now_ms)?.settings.unwrap());
        Ok(())
    }

    /// The records and facts so far, as a sample for `hotspare try`.
    pub fn sample(&self) -> Vec<Value> {
        let mut lines = Vec::new();
        for (before, fact) in recorded_facts(&self.active) {
            let line = match fact {
                TimeFact::LogTime(time_ms) => json!({"partition": 0, "log_time": time_ms}),
                TimeFact::Arrival(Timestamps::Delayed { time_ms, delay_s }) => {
                    json!({"partition": 0, "arrival": time_ms, "delay_s": delay_s})
                }
                TimeFact::Arrival(Timestamps::Producer(time_ms)) => json!({"partition": 0, "arrival": time_ms}),
                TimeFact::Outage(from_ms, to_ms, kind) => {
                    json!({"partition": 0, "outage": [from_ms, to_ms], "silent_topic": kind == InputOutageKind::SilentTopic})
                }
                TimeFact::Hold { from_ms, held_ms } => json!({"partition": 0, "hold": [from_ms, held_ms]}),
                _ => continue,
            };
            lines.push((before.0, line));
        }
        lines.extend((0..).zip(self.records.iter().cloned()));
        lines.sort_by_key(|(offset, _)| *offset);
        lines.into_iter().map(|(_, line)| line).collect()
    }

    /// The counts of a device's final windows.
    pub fn counts(&self, device: &str) -> Vec<i64> {
        let finals = self.outputs.iter().filter(|output| output["device"] == device && output["final"] == true);
        finals.map(|output| output["count"].as_i64().unwrap()).collect()
    }

    /// A device sends these members at this minute, and the active fails over afterwards.
    pub fn report(&mut self, minute: i64, members: &str) {
        self.wait_until(minute);
        self.read(ms(minute), &format!(r#"{{"device_id":"a","ts":{},{members}}}"#, ms(minute)));
        self.fail_over();
    }

    /// The reason and the minute of each event of a rule, such as `raised 5, expired 15`.
    pub fn timeline(&self, rule: &str) -> String {
        let describe = |event: &Value| {
            let word = if event["reason"] == "expired" { &event["reason"] } else { &event["state"] };
            format!("{} {}", word.as_str().unwrap(), (event["time_ms"].as_i64().unwrap() - BEGIN_MS) / MINUTE_MS)
        };
        Vec::from_iter(self.events.iter().filter(|event| event["alarm"] == rule).map(describe)).join(", ")
    }

    /// How many events a rule has published for a device. The alarm is open if the number is odd.
    pub fn event_count(&self, rule: &str, device: &str) -> usize {
        self.events.iter().filter(|event| event["alarm"] == rule && event["device"] == device).count()
    }
}

fn new_tenure(now_ms: i64) -> InputObservation {
    InputObservation { now_ms, since_ms: now_ms, interruption_ms: None, last_record_ms: None, grown_ms: None }
}
