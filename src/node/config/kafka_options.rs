//! Converts the configuration into the options of the Kafka client.

use std::collections::BTreeMap;
use std::sync::Arc;

use hotspare_kafka::{Admin, ClientKind, InputMap, KafkaOptions, LogError, PropertySource, TopicNames};
use hotspare_windows::settings::InputSection;

use crate::{KafkaSection, Sections};

impl KafkaSection {
    /// The client properties. `client_id` applies unless the user has set `client.id`.
    #[must_use]
    pub fn clients(&self, client_id: &str) -> PropertySource {
        let (kafka, client_id) = (self.clone(), client_id.to_owned());
        Arc::new(move |kind| {
            let properties = match kind {
                ClientKind::Consumer => kafka.consumer_properties(),
                ClientKind::Producer => kafka.producer_properties(),
                ClientKind::Admin => kafka.admin_properties(),
            };
            let mut properties = properties.map_err(|error| error.to_string())?;
            properties.entry("client.id".to_owned()).or_insert_with(|| client_id.clone());
            Ok(properties)
        })
    }
}

impl Sections {
    /// The client properties with this node's rack, unless the user has set `client.rack`.
    fn clients_in_rack(&self) -> PropertySource {
        let clients = self.kafka.clients(&self.cluster.name);
        if !self.kafka.read_from_zone {
            return clients;
        }
        let rack = self.kafka.racks.get(&self.node.zone).unwrap_or(&self.node.zone).clone();
        Arc::new(move |kind| {
            let mut properties = clients(kind)?;
            properties.entry("client.rack".to_owned()).or_insert_with(|| rack.clone());
            Ok(properties)
        })
    }

    #[must_use]
    pub fn kafka_options(&self) -> KafkaOptions {
        KafkaOptions {
            clients: self.clients_in_rack(),
            group_id: self.kafka.group_id.clone(),
            cluster: self.cluster.name.clone(),
            topics: self.topic_names(),
            transaction_timeout: self.active.transaction_timeout.get(),
            operation_timeout: self.kafka.operation_timeout.get(),
            warm_handles_max: self.failover.warm_handles_max as usize,
            statistics_interval: self.kafka.statistics_interval.get(),
            changelog_bytes_max: self.replication.buffer_bytes_max.get(),
            input_bytes_max: self.active.input_bytes_max.get(),
            input_partitions: Arc::default(),
        }
    }

    #[must_use]
    pub fn kafka_admin(&self) -> Admin {
        Admin::new(&self.kafka.clients(&self.cluster.name), self.kafka.operation_timeout.get())
    }

    /// Whether the cluster writes to this topic, or would with alarms.
    #[must_use]
    pub fn is_own_topic(&self, topic: &str) -> bool {
        [self.topics.changelog(), self.topics.output(), self.topics.dead_letters(), &self.topics.alarms]
            .contains(&topic)
            || (!self.devices.is_empty() && topic == self.topics.devices)
    }

    /// The partition counts of the topics that `input` selects among those that `list` finds.
    pub fn find_inputs(
        &self,
        input: &InputSection,
        list: impl FnOnce(Option<&[&str]>) -> Result<BTreeMap<String, u32>, LogError>,
    ) -> Result<BTreeMap<String, u32>, LogError> {
        let names: Vec<_> =
            input.topics.iter().chain([&input.topic]).map(String::as_str).filter(|it| !it.is_empty()).collect();
        let (mut found, is_selected) = (list(input.topic_pattern.is_none().then_some(&names[..]))?, input.selector());
        found.retain(|topic, _| is_selected(topic) && (names.contains(&topic.as_str()) || !self.is_own_topic(topic)));
        Ok(found)
    }

    #[must_use]
    pub fn topic_names(&self) -> TopicNames {
        TopicNames {
            input: self.input.topic.clone(),
            inputs: InputMap::default(),
            changelog: self.topics.changelog().to_owned(),
            output: self.topics.output().to_owned(),
            dead_letters: self.topics.dead_letters().to_owned(),
            alarms: self.topics.alarms.clone(),
            devices: self.topics.devices.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rack_is_the_zone_or_its_name_and_only_on_request() {
        let rack = |more: &str| {
            let sets =
                "cluster.name=plant cluster.expected_slots=a,b,c input.topic=t kafka.properties.bootstrap.servers=k";
            let sets = Vec::from_iter(format!("{sets} node.zone=west {more}").split_whitespace().map(str::to_owned));
            let options = crate::load(None, std::iter::empty(), &sets).unwrap().kafka_options();
            (options.clients)(ClientKind::Consumer).unwrap().remove("client.rack")
        };
        assert_eq!(rack(""), None);
        assert_eq!(rack("kafka.read_from_zone=true kafka.racks.east=az1").unwrap(), "west");
        assert_eq!(rack("kafka.read_from_zone=true kafka.racks.west=az2").unwrap(), "az2");
        assert_eq!(rack("kafka.read_from_zone=true kafka.consumer.client.rack=own").unwrap(), "own");
    }

    #[test]
    fn a_client_id_of_the_users_own_is_kept() {
        let sets = [
            "cluster.name=plant",
            "cluster.expected_slots=a,b,c",
            "input.topic=iot",
            "kafka.properties.bootstrap.servers=k",
        ];
        let id = |more: Option<&str>| {
            let sets: Vec<String> = sets.iter().copied().chain(more).map(str::to_owned).collect();
            let options = crate::load(None, std::iter::empty(), &sets).unwrap().kafka_options();
            (options.clients)(ClientKind::Producer).unwrap().remove("client.id").unwrap()
        };
        assert_eq!(id(None), "plant");
        assert_eq!(id(Some("kafka.properties.client.id=quota-7")), "quota-7");
    }
}
