//! Seeds with a device table: its settings, the changes that operators make, and what must hold afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use hotspare_config::Config;
use hotspare_device_table::{ChangeRequest, Edit};
use hotspare_kafka::model::{Isolation, Kafka};
use hotspare_os::simulation::HostId;
use hotspare_os::simulation::faults::Dice;
use hotspare_os::sync::Mutex;
use hotspare_windows::changelog::{EntryKey, Fact};
use hotspare_windows::settings::Settings;
use serde_json::{Value, json};

use crate::accidents::Scenario;
use crate::operators::Deed;
use crate::world::{STORM_END, Seen, Shape};

/// The plain input and the ledger's fleet have up to six devices each.
const DEVICES: u64 = 6;

#[derive(Clone, Default)]
pub struct Tables {
    /// By the number of each change that was sent, its version if a node has confirmed it.
    sent: Arc<Mutex<BTreeMap<u64, Option<u64>>>>,
}

/// Adds the table and a label to settings, and rules if they have some already.
pub fn extend(mut settings: Value) -> Value {
    settings["devices"] =
        json!({ "key": "serial", "columns": { "batch": 0, "limit": 500, "off": false, "flag": false } });
    let mut labels = settings["input"]["label"].as_array().cloned().unwrap_or_default();
    labels.push(json!({ "name": "batch", "column": "batch" }));
    settings["input"]["label"] = labels.into();
    if let Some(rules) = settings.get_mut("alarm").and_then(Value::as_array_mut) {
        rules.push(json!({ "name": "flagged", "raise": "row.flag", "only": "!row.off" }));
        rules.push(json!({ "name": "over", "raise": "value > row.limit", "for": "1s", "clear_for": "1s", "only": "row.listed" }));
        if rules.iter().any(|rule| rule.get("silent").is_some()) {
            rules.push(json!({ "name": "quiet", "silent": "10s", "only": "!row.off" }));
        }
    }
    settings
}

pub fn extend_toml(text: &str) -> String {
    let settings = extend(Settings::from_toml(text).expect("a configuration").settings_json());
    Settings::from_json(settings).expect("a configuration").to_toml().expect("plain tables")
}

/// The operators' changes, some of them at the same moment through two nodes.
pub fn draw(seed: u64, shape: Shape, scenario: Option<Scenario>) -> Vec<(Duration, Deed)> {
    let mut dice = Dice::new(seed, 98);
    let mut drawn = Vec::new();
    let mut at = Duration::from_secs(2);
    for index in 0..8 {
        if index > 0 && dice.chance(800) {
            at = dice.time(Duration::from_secs(2), STORM_END);
        }
        // Only the active can write lost outputs again, so it has to survive.
        if index == 3 && dice.chance(300) && scenario != Some(Scenario::LostOutputs) {
            drawn.push((at, Deed::KillAt("before_table_seal")));
        }
        let host = HostId(dice.below(shape.nodes as u64).try_into().expect("few"));
        drawn.push((at, Deed::ChangeTable(host, dice.below(1 << 20) * 8 + index)));
    }
    drawn
}

/// Whether a device is switched off, and whether it is flagged, in the file with this number.
fn flags(number: u64, device: u64) -> (bool, bool) {
    let bits = number >> (3 + 3 * device);
    (bits & 3 == 0, bits & 4 == 0)
}

fn file(number: u64) -> Vec<u8> {
    let mut text = "serial,batch,limit,off,flag\n".to_owned();
    for device in 0..DEVICES {
        let (off, flag) = flags(number, device);
        text.extend(['d', 'm'].map(|prefix| format!("{prefix}{device},{number},{},{off},{flag}\n", number % 1_000)));
    }
    text.into_bytes()
}

impl Tables {
    pub async fn change(self, node: Seen, number: u64) {
        let Some(schema) = node.table.schema() else { return };
        let request = node.table.request(&node.cluster.view(), schema, "alice".to_owned());
        let request = ChangeRequest { reason: number.to_string(), is_immediate: number.is_multiple_of(5), ..request };
        self.sent.lock().insert(number, None);
        let result = node.table.service.change(request, Edit::File { bytes: file(number), remove: None }).await;
        tracing::info!(?result, "table changed");
        self.sent.lock().insert(number, result.ok().map(|result| result.change.version));
    }

    /// Checks that every confirmed change has its version, and that all partitions have reached the newest. Returns that change.
    pub fn check_versions(&self, nodes: &[Seen]) -> Result<Option<u64>, String> {
        let mut newest = None;
        for node in nodes.iter().filter(|node| node.table.schema().is_some()) {
            let catalog = node.table.service.catalog().ok_or("a node has not read the device topic")?;
            let numbers: Vec<u64> =
                catalog.seals.iter().map(|seal| seal.change.reason.parse().expect("a number")).collect();
            for (number, version) in self.sent.lock().iter() {
                if version.is_some_and(|version| numbers.get(version as usize - 1) != Some(number)) {
                    return Err(format!(
                        "change {number} was confirmed as version {version:?}, but the versions are {numbers:?}"
                    ));
                }
            }
            for table in node.statuses.all().values().filter_map(|status| status.stats.table) {
                if table.version != numbers.len() as u64 {
                    return Err(format!("a replica has version {} of {}", table.version, numbers.len()));
                }
            }
            newest = numbers.last().copied();
        }
        Ok(newest)
    }
}

pub fn committed<'a>(kafka: &'a Kafka, topic: &str, partition: u32) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
    let start = kafka.bounds(topic, partition).map_or(0, |bounds| bounds.start);
    let entries = kafka
        .fetch(topic, partition, start, Isolation::Committed, usize::MAX)
        .into_iter()
        .flat_map(|(entries, _)| entries);
    entries.filter_map(|entry| entry.data()?.key.as_deref().zip(entry.data()?.value.as_deref()))
}

/// Checks that no switch has gone back.
pub fn check_switches(kafka: &Kafka, config: &Config, partition: u32) -> Result<(), String> {
    let mut versions = BTreeMap::new();
    for (key, _) in committed(kafka, config.topics.changelog(), partition) {
        if let Some(EntryKey::Fact(Fact::TableSwitch(switch))) = EntryKey::decode(key) {
            versions.insert(switch.number, switch.table.version);
        }
    }
    if versions.values().is_sorted_by(|earlier, later| earlier < later) {
        Ok(())
    } else {
        Err(format!("partition {partition} has switched by {versions:?}"))
    }
}

/// Checks the open alarms of the ledger's meters against the last file. Each meter has had some alarm by now.
pub fn check_alarms(kafka: &Kafka, config: &Config, partition: u32, number: u64) -> Result<(), String> {
    let mut open = BTreeMap::<u64, BTreeSet<String>>::new();
    for (key, event) in committed(kafka, &config.topics.alarms, partition) {
        let [b'm', digit] = key else { continue };
        let event: Value = serde_json::from_slice(event).map_err(|error| error.to_string())?;
        let rule = event["alarm"].as_str().unwrap_or_default().to_owned();
        let rules = open.entry((digit - b'0').into()).or_default();
        if event["state"] == "raised" {
            rules.insert(rule)
        } else {
            rules.remove(&rule)
        };
    }
    for (device, rules) in open {
        let (is_off, is_flagged) = flags(number, device);
        if rules.contains("flagged") != (is_flagged && !is_off) || rules.contains("quiet") == is_off {
            return Err(format!("m{device} has off = {is_off} and flag = {is_flagged}, but the open alarms {rules:?}"));
        }
    }
    Ok(())
}
