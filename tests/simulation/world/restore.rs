//! After a backup, the device table changes and loggers upload. Then the state returns to that backup, and nothing may be
//! published again.

use std::time::Duration;

use hotspare_kafka::model::{Isolation, NewRecord};
use hotspare_os::simulation::faults::{Dice, Fault};
use hotspare_os::simulation::seeds::SeedResult;
use hotspare_os::simulation::{Crash, HostId};
use hotspare_windows::changelog::{EntryKey, Fact};

use super::{BACK_WITHIN, World};
use crate::accidents::Accident;
use crate::device_table::committed;
use crate::operators::Deed;
use crate::storm::Event;

/// Only the table raises and clears. The rule on silence makes the nodes record arrivals.
pub const SETTINGS: &str = r#"[input]
topic = "t"
[window]
size = "10s"
[devices]
key = "serial"
columns = { batch = 0, off = false, flag = false }
[[alarm]]
name = "flagged"
raise = "row.flag"
only = "!row.off"
[[alarm]]
name = "offline"
silent = "1h"
"#;

/// An upload of this age is a backlog.
const BACKLOG_AFTER: Duration = Duration::from_secs(62);

impl World {
    pub(super) fn check_restore(mut self) -> SeedResult {
        let mut dice = Dice::new(self.seed, 99);
        self.run_until(Duration::from_secs(5));
        let mut backup = Vec::new();
        let mut backlog_at = Duration::ZERO;
        // From a backup without any version, the replay would skip to the newest.
        let changes_before = 1 + dice.below(3);
        // The last changes come after the input has ended, so they share one offset.
        for index in 0..8 {
            if index == changes_before {
                backup = self.back_up();
                self.upload_with_gaps(&mut dice);
                backlog_at = self.simulation.now() + BACKLOG_AFTER;
            }
            let host = HostId(dice.below(self.shape.nodes as u64).try_into().expect("few"));
            // With `--now`, the replay would switch elsewhere.
            let number = 5 * (dice.below(1 << 20) * 8 + index) + 1;
            self.happen(Event::Deed(Deed::ChangeTable(host, number)));
            self.run_until(self.simulation.now() + Duration::from_millis(1_500 + dice.below(500)));
        }
        self.calm(self.simulation.now() + BACK_WITHIN);
        if !self.producers.is_append_time {
            self.run_until(backlog_at);
        }
        let before = self.alarm_events();

        self.shape.hosts().for_each(|host| self.befall(Fault::Crash(host, Crash::Process)));
        self.happen(Event::Accident(Accident::RecreateChangelog));
        for (partition, records) in (0..).zip(backup) {
            self.kafka.lock().append(self.configs[0].topics.changelog(), partition, &records).expect("it is empty");
        }
        for host in self.shape.hosts() {
            std::fs::remove_dir_all(self.disk(host).join("checkpoints")).ok();
        }
        if dice.chance(500) {
            // A successor finds the notes, and replays the input.
            self.happen(Event::Deed(Deed::KillAt("after_decode")));
        }
        self.run_until(self.simulation.now() + Duration::from_secs(2));
        self.calm(self.simulation.now() + BACK_WITHIN);
        self.await_tables();
        self.run_until(self.simulation.now() + Duration::from_secs(3));

        let after = self.alarm_events();
        if before.is_empty() || after != before {
            let new = Vec::from_iter(after.iter().filter(|event| !before.contains(event)));
            self.checks.failures.push(format!(
                "{} events before the restore, and {} after it: {new:?}",
                before.len(),
                after.len()
            ));
        }
        if !self.producers.is_append_time && !self.has_confirmations() {
            self.checks.failures.push("the replay has not confirmed the watermark of each logger".to_owned());
        }
        self.judge()
    }

    /// Whether the changelog of each partition has a confirmation fact.
    fn has_confirmations(&self) -> bool {
        let kafka = self.kafka.lock();
        (0..self.shape.partitions).all(|partition| {
            committed(&kafka, self.configs[0].topics.changelog(), partition)
                .any(|(key, _)| matches!(EntryKey::decode(key), Some(EntryKey::Fact(Fact::Confirmation(_)))))
        })
    }

    /// In each partition, a logger sends an old reading and a current one, and then one that is late for the old window.
    fn upload_with_gaps(&self, dice: &mut Dice) {
        let mut kafka = self.kafka.lock();
        let now_ms = kafka.now_ms();
        for partition in 0..self.shape.partitions {
            let old_ms = now_ms - 3_600_000 * (2 + dice.below(20).cast_signed());
            let device = format!("logger{partition}");
            let records = [old_ms, now_ms, old_ms].map(|time_ms| {
                let value = serde_json::json!({"device_id": device, "ts": time_ms, "value": 1}).to_string();
                NewRecord {
                    timestamp_ms: now_ms,
                    key: Some(device.clone().into()),
                    value: Some(value.into()),
                    headers: Vec::new(),
                }
            });
            let (topic, number) = self.producers.inputs.of(partition);
            kafka.append(topic, number, &records).expect("the input exists");
        }
    }

    /// The committed records of each partition of the changelog.
    fn back_up(&self) -> Vec<Vec<NewRecord>> {
        let kafka = self.kafka.lock();
        let read = |partition| {
            let found = kafka.fetch(self.configs[0].topics.changelog(), partition, 0, Isolation::Committed, usize::MAX);
            found.expect("the changelog exists").0.iter().filter_map(|entry| entry.data()).cloned().collect()
        };
        (0..self.shape.partitions).map(read).collect()
    }

    fn alarm_events(&self) -> Vec<String> {
        let kafka = self.kafka.lock();
        let events = (0..self.shape.partitions)
            .flat_map(|partition| committed(&kafka, &self.configs[0].topics.alarms, partition));
        events.map(|(_, event)| String::from_utf8_lossy(event).into_owned()).collect()
    }
}
