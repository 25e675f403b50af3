//! Clusters with several input topics, which change while the cluster runs.

use std::time::Duration;

use hotspare_cluster_core::operation::OperationKind;
use hotspare_kafka::model::{Isolation, Kafka, TopicConfig};
use hotspare_machine::changelog::{SETTINGS_KEY, SettingsRecord};
use hotspare_os::simulation::faults::Dice;
use hotspare_types::PartitionId;
use hotspare_windows::settings::Settings;
use serde_json::{Value, json};

use crate::world::{STORM_BEGIN, STORM_END, Seen};

/// What happens to the input of partition 1. Partition 0 always reads the first topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Nothing,
    TopicAdded,
    PartitionAdded,
    Retired,
}

/// The input topics of a seed.
#[derive(Clone, Debug)]
pub struct Inputs {
    first: String,
    /// `None` for a cluster with one topic.
    change: Option<(Change, Duration)>,
}

const SECOND: &str = "u";

impl Inputs {
    /// A third of the seeds have several topics, if they may. With a ledger, a topic is retired only after its last reading.
    pub fn of_seed(seed: u64, settings: &str, may_have_several: bool, retired_at: Option<Duration>) -> Self {
        let (first, dice) =
            (Settings::from_toml(settings).expect("a configuration").topic().to_owned(), &mut Dice::new(seed, 54));
        let change = dice.pick(&[Change::Nothing, Change::TopicAdded, Change::PartitionAdded, Change::Retired]);
        let at = retired_at.filter(|_| change == Change::Retired).unwrap_or(dice.time(STORM_BEGIN, STORM_END / 2));
        Self { first, change: (may_have_several && seed % 3 == 1).then_some((change, at)) }
    }

    fn has(&self, change: Change) -> bool {
        self.change.is_some_and(|(own, _)| own == change)
    }

    fn is_due(&self, change: Change, now: Duration) -> bool {
        self.change.is_some_and(|(own, at)| own == change && now >= at)
    }

    /// The topic and number that a partition of the cluster reads.
    pub fn of(&self, partition: u32) -> (&str, u32) {
        let is_second = partition == 1 && self.change.is_some() && !self.has(Change::PartitionAdded);
        if is_second { (SECOND, 0) } else { (&self.first, partition) }
    }

    pub fn retires(&self, partition: u32) -> bool {
        partition == 1 && self.has(Change::Retired)
    }

    /// Converts settings for one topic.
    pub fn settings(&self, mut settings: Value, now: Duration) -> Value {
        if self.change.is_some() {
            settings["input"].as_object_mut().expect("a table").remove("topic");
            settings["input"]["topics"] =
                if self.has(Change::PartitionAdded) { json!([self.first]) } else { json!([self.first, SECOND]) };
        }
        if self.is_due(Change::Retired, now) {
            settings["input"]["retired"] = json!([SECOND]);
        }
        settings
    }

    /// Like [`Self::settings`], for the nodes' files.
    pub fn toml(&self, text: &str) -> String {
        if self.change.is_none() {
            return text.to_owned();
        }
        let settings =
            self.settings(Settings::from_toml(text).expect("a configuration").settings_json(), Duration::ZERO);
        Settings::from_json(settings).expect("a configuration").to_toml().expect("plain tables")
    }

    /// Creates the topics and partitions that are due.
    pub fn create(&self, kafka: &mut Kafka, partitions: u32, settings: &TopicConfig, now: Duration) {
        let count = |kafka: &Kafka, topic| kafka.describe(topic).map_or(0, |(_, count)| count);
        if count(kafka, &self.first) == 0 {
            let partitions = if self.change.is_some() { 1 } else { partitions };
            kafka.create_topic(&self.first, partitions, settings.clone()).expect("it is new");
        }
        let has_second = self.has(Change::Nothing) || self.has(Change::Retired) || self.is_due(Change::TopicAdded, now);
        if has_second && count(kafka, SECOND) == 0 {
            kafka.create_topic(SECOND, 1, settings.clone()).expect("it is new");
        }
        if self.is_due(Change::PartitionAdded, now) && count(kafka, &self.first) == 1 {
            kafka.add_topic_partition(&self.first).expect("it exists");
        }
    }

    /// The operation that the change still needs, as far as this node knows.
    pub fn next_operation(&self, node: &Seen, kafka: &Kafka, changelog: &str, now: Duration) -> Option<OperationKind> {
        let inputs = self
            .change
            .map(|_| node.cluster.view())
            .filter(|view| !view.partitions.is_empty())?
            .proposed_inputs()
            .to_vec();
        if !inputs.is_empty() {
            return Some(OperationKind::AdoptPartitions { count: inputs.len().try_into().expect("few"), inputs });
        }
        if !self.is_due(Change::Retired, now) {
            return None;
        }
        let current = settings_of(node, kafka, changelog).filter(|settings| !settings.is_retired())?;
        let mut settings = self.settings(current.settings_json(), now);
        settings.as_object_mut()?.remove("source");
        Some(OperationKind::Configure { settings: settings.to_string(), before: None })
    }

    /// Whether a retirement has yet to reach this node's replica.
    pub fn awaits_retirement(&self, node: &Seen, kafka: &Kafka, changelog: &str) -> bool {
        self.retires(1) && settings_of(node, kafka, changelog).is_some_and(|settings| !settings.is_retired())
    }

    /// Checks that a published record names its input, and returns it as a cluster with one topic would have written it.
    pub fn without_topic(&self, partition: u32, record: &[u8]) -> Result<Vec<u8>, String> {
        let (text, (topic, number)) = (String::from_utf8_lossy(record), self.of(partition));
        let named = format!(r#""topic":"{topic}","partition":{number},"#);
        if text.contains(&named) != self.change.is_some() {
            return Err(format!("partition {partition} has published {text}"));
        }
        Ok(text.replace(&named, &format!(r#""partition":{partition},"#)).into_bytes())
    }
}

/// The settings of the node's replica of partition 1.
fn settings_of(node: &Seen, kafka: &Kafka, changelog: &str) -> Option<Settings> {
    let pointer = node.statuses.get(PartitionId(1))?.origin?.settings_record?;
    let (entries, _) = kafka.fetch(changelog, 1, pointer.from.0, Isolation::Committed, 100).ok()?;
    let record =
        entries.iter().filter_map(|entry| entry.data()).find(|data| data.key.as_deref() == Some(SETTINGS_KEY))?;
    Settings::from_serialized(&SettingsRecord::decode(record.value.as_deref()?)?.text)
}
