//! The demo's local cluster and its load, as the target of a drill.

use std::io;
use std::time::Duration;

use hotspare_api::client::Client;
use hotspare_api::document::{PartitionDoc, StatusDoc};
use toml::toml;

use super::options::Options;
use super::screen::Screen;
use super::webhook::Webhook;
use crate::drill::DrillError;
use crate::drill::engine::Target;
use crate::drill::preflight::live_slots;
use crate::local::supervisor::client_args;
use crate::local::{ClusterOptions, LocalCluster, merge};
use hotspare_verify::feed::{FeedError, FeedReport};
use hotspare_verify::worker::Worker;

pub(super) struct DemoCluster<'a> {
    pub(super) options: &'a Options,
    pub(super) local: LocalCluster,
    pub(super) load: Option<Worker<Result<FeedReport, FeedError>>>,
    pub(super) screen: Screen,
    pub(super) webhook: Webhook,
}

impl<'a> DemoCluster<'a> {
    /// Writes the configuration files for windows of the given size. Starts no node.
    pub(super) fn prepare(options: &'a Options, window: &str) -> io::Result<Self> {
        let properties = options.kafka.properties.iter();
        let properties = properties.map(|(name, property)| property.read(name).map(|value| (name.to_owned(), value)));
        let cluster = ClusterOptions {
            program: &std::env::current_exe()?.display().to_string(),
            name: &options.name,
            input_topic: &options.input(),
            kafka_properties: properties.collect::<Result<_, _>>().map_err(io::Error::other)?,
            nodes: options.nodes as usize,
            voters: [5, 3].into_iter().find(|voters| *voters <= options.nodes as usize).unwrap_or(1),
            hosts: Vec::new(),
        };
        let webhook = Webhook::start()?;
        let settings = toml! {
            // All nodes stop together, so waiting for a handover is pointless.
            node.shutdown_timeout = "2s"
            node.shutdown_linger = "0s"
            replication.standbys = (options.standbys)
            // The default anti-flap window would delay the third failover.
            failover.antiflap_window = "1s"
            input.time.unit = "s"
            input.value = [{ name = "temp", pointer = "/data/temp" }, { name = "humidity", pointer = "/data/humidity" }]
            window.size = window
            output.emit = "changes"
            delivery.webhook.url = (webhook.url.as_str())
            alarm = [
                { name = "warm", metrics = ["temp"], raise = "value > 22.05", clear = "value < 21.95" },
                { name = "unsteady", metrics = ["humidity"], raise = "window.max - window.min > 1" },
            ]
        };
        let local = LocalCluster::prepare(&cluster, |_, config| merge(config, settings.clone()))?;
        Ok(Self { options, local, load: None, screen: Screen::new(), webhook })
    }

    /// Describes the first node that is not ready. Fails if a node has exited.
    pub(super) fn unready_node(&mut self) -> Result<Option<String>, DrillError> {
        for node in &mut self.local.nodes {
            if !node.is_running() {
                return Err(DrillError::Failed(format!("{} exited unexpectedly", node.slot)));
            }
        }
        Ok(self.local.nodes.iter().find_map(|node| {
            let error = Client::new(&client_args(std::slice::from_ref(node))).get("/readyz").err()?;
            Some(format!("{} is not ready: {error}", node.slot))
        }))
    }
}

impl Target for DemoCluster<'_> {
    /// Zero, because `--kill-every` already spaces out the kills.
    const STABLE_FOR: Duration = Duration::ZERO;

    fn tick(&mut self, status: &StatusDoc) -> Result<(), DrillError> {
        self.screen.draw(self.options, status);
        let Some(load) = self.load.as_mut().filter(|load| load.is_finished()) else { return Ok(()) };
        let reason = load.stop().and_then(Result::err).map_or(String::new(), |error| format!(": {error}"));
        Err(DrillError::Inconclusive(format!("the load generator stopped early{reason}")))
    }

    fn recovery_timeout(&self) -> Duration {
        Duration::from_secs(90)
    }

    /// The demo's health check ignores the cluster's overall health, because warnings such as a slow failover must not stop the
    /// demo.
    fn missing(&mut self, status: &StatusDoc, _waited: Duration) -> Result<Option<String>, DrillError> {
        let Options { nodes, partitions, standbys, .. } = *self.options;
        let is_redundant = |part: &&PartitionDoc| part.confirmed && part.promotable >= standbys.min(nodes - 1);
        let is_complete = status.leader.is_some()
            && live_slots(status).count() == nodes as usize
            && status.partitions.iter().filter(is_redundant).count() == partitions as usize;
        Ok(self.unready_node()?.or_else(|| (!is_complete).then(|| status.summary.clone())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_configuration_of_every_node_is_accepted() {
        for nodes in [1, 3, 5] {
            let mut options = Options { nodes, standbys: 2, name: "demo".to_owned(), ..Options::default() };
            options.kafka.properties = "bootstrap.servers=127.0.0.1:9092\nsasl.password=\"".parse().unwrap();
            for node in &DemoCluster::prepare(&options, "1m").unwrap().local.nodes {
                let config = hotspare_config::load(Some(&node.config), std::iter::empty(), &[]);
                let config = config.unwrap_or_else(|errors| panic!("{errors}"));
                assert_eq!(config.node.slot, node.slot);
                let topics = &config.topics;
                assert_eq!(
                    options.topics()[1..],
                    [topics.changelog(), topics.output(), topics.dead_letters(), &topics.alarms]
                );
            }
        }
    }
}
