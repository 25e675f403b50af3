//! One cluster of the soak with its receivers, and what its operator does by the manual.

use std::path::Path;

use hotspare_drill::local::merge;
use hotspare_harness::alertmanager::Alertmanager;
use hotspare_harness::brokers::Brokers;
use hotspare_harness::cluster::TestCluster;
use hotspare_harness::node::{Node, node_program};
use hotspare_harness::records::Rec;
use hotspare_harness::webhook::Webhook;
use hotspare_os::wall_clock_ms;
use hotspare_types::FORMAT_LEVEL;

use super::downtime::Downtime;
use super::fleet::{FREEZERS, METERS};
use super::{HOUR, LAST_RELEASE_LEVEL, NODES, PARTITIONS, WITHIN, deliveries, minutes, windows};
use crate::nemesis::faults::Scene;
use crate::nemesis::site::{Disks, Places};
use crate::recovery::operator::Operator;

/// The default fits Alertmanager's real intervals, and would outlast the compressed day.
const FIRING_MIN: &str = "delivery.firing_min = '30s'";

pub struct Deployment<'a> {
    pub scene: Scene<'a>,
    pub operator: Operator,
    pub webhook: Webhook,
    pub alertmanager: Alertmanager,
    pub downtime: Downtime,
}

impl<'a> Deployment<'a> {
    /// Starts a cluster with the default timeouts, one standby and the settings of the last release's guides. Records a skip if
    /// Alertmanager is missing.
    pub fn start(brokers: &'a Brokers, places: Places, seed: u64, program: &str) -> Option<Self> {
        let alertmanager = Alertmanager::start_at(&places.client.host)?;
        let webhook = Webhook::start_at(&places.client.host);
        let operator = Operator::with_program(program);
        let settings = format!(
            "auth.tokens_file = {tokens:?}
            peers.plaintext = true
            cluster.slot_takeover_after = '3s'
            planner.rebalance_after = {half_hour}
            delivery.webhook.url = '{webhook}'
            delivery.alertmanager.url = '{alertmanager}'
            output.increase.metrics = ['energy']
            output.time_weighted_mean.metrics = ['temperature']
            [input]
            topic = '{FREEZERS}'
            topics = ['{FREEZERS}', '{METERS}']
            max_outage = {max_outage}
            limits.max_future = {grace}
            value = [{{ name = 'temperature', pointer = '/value' }}]
            override.{METERS}.value = [{{ name = 'energy', pointer = '/value' }}]",
            tokens = operator.path("tokens"),
            half_hour = minutes(30),
            webhook = webhook.url(),
            alertmanager = alertmanager.url(),
            max_outage = minutes(4 * 60),
            grace = minutes(5),
        );
        let mut builder = TestCluster::of(&brokers.all[0], NODES, PARTITIONS)
            .config(&windows::settings(seed).toml())
            .config(&settings)
            .config(FIRING_MIN)
            .config(&brokers.topics_config())
            .config(&deliveries::rules("-15.0"))
            .without("input", "topic")
            .env("NO_PROXY", &places.client.host)
            .hosts(&places.nodes)
            .production_timeouts();
        if seed.is_multiple_of(2) {
            builder = builder.without("input", "max_outage");
        }
        let mut scene = Scene { brokers, cluster: builder.prepare(), places, disks: Disks::none() };
        (0..NODES).for_each(|node| scene.start_program(node, program));
        scene.cluster.wait_ready();
        Some(Self { scene, operator, webhook, alertmanager, downtime: Downtime::default() })
    }

    pub fn outputs(&self) -> Vec<Rec> {
        self.scene.cluster.broker.read_committed(&self.scene.cluster.output_topic())
    }

    pub fn alarm_events(&self) -> Vec<Rec> {
        self.scene.cluster.broker.read_committed(&self.scene.cluster.alarm_topic())
    }

    /// Upgrades one node after the other, and finalizes if there is a new format level.
    pub fn upgrade(&mut self) {
        for index in 0..NODES {
            let node = &mut self.scene.cluster.nodes[index];
            node.sigterm();
            node.wait_exit_code(0, WITHIN);
            self.scene.start_program(index, &node_program());
            self.scene.cluster.wait_ready();
        }
        self.operator.program = node_program().into();
        if FORMAT_LEVEL > LAST_RELEASE_LEVEL {
            self.operate("upgrade finalize --reason soak --wait 60s");
        }
    }

    /// The changelog and all checkpoints are lost, and the changelog is reseeded from a backup.
    pub fn reseed(&mut self) {
        self.back_up();
        self.lose_changelog("data/checkpoints");
        self.scene.cluster.nodes.iter_mut().for_each(Node::start);
        self.scene.cluster.wait_until("the status names the repair", WITHIN, |cluster| {
            cluster.nodes[0].status()?["findings"].to_string().contains("state reseed").then_some(())
        });
        self.operate("state reseed backup --config hotspare.toml");
    }

    /// The changelog and all disks are lost, and a new cluster imports a backup.
    pub fn import(&mut self) {
        self.back_up();
        self.downtime.read_history(&self.scene.cluster);
        let killed_ms = self.lose_changelog("data");
        let import = "state import backup --config hotspare.toml";
        if self.operator.program == Path::new(&node_program()) {
            self.operate(import);
        } else {
            // The last release fails if a leader does not know the new changelog yet.
            self.operate(&format!("{import} || hotspare {import}"));
        }
        self.scene.cluster.nodes.iter_mut().for_each(Node::start);
        self.downtime.ignore(killed_ms..wall_clock_ms());
    }

    /// Returns when the backup is so old that timers have closed windows of the unplugged freezer since.
    fn back_up(&mut self) {
        self.operate("state export backup --config hotspare.toml");
        std::thread::sleep(HOUR * 3 / 2);
    }

    /// Kills all nodes, and deletes the changelog and this folder of each node. Returns the time of the kill.
    fn lose_changelog(&mut self, folder: &str) -> i64 {
        let cluster = &mut self.scene.cluster;
        cluster.nodes.iter_mut().for_each(Node::kill9);
        let killed_ms = wall_clock_ms();
        cluster.broker.delete_topic(&cluster.changelog_topic());
        for folder in cluster.nodes.iter().map(|node| node.config.with_file_name(folder)).filter(|it| it.exists()) {
            std::fs::remove_dir_all(folder).expect("the folder can be removed");
        }
        killed_ms
    }

    pub fn apply(&mut self, changes: &str) {
        self.scene.cluster.nodes.iter().for_each(|node| edit_config(node, changes));
        self.operate("config apply --config hotspare.toml --wait 60s");
    }

    pub fn operate(&mut self, arguments: &str) {
        self.operator.connect(&self.scene.cluster, "hotspare.toml");
        self.operator.run(&format!("hotspare {arguments}"), 0, &[]);
    }
}

fn edit_config(node: &Node, changes: &str) {
    let mut config = std::fs::read_to_string(&node.config).expect("a file").parse().expect("TOML");
    merge(&mut config, changes.parse().expect("TOML"));
    std::fs::write(&node.config, config.to_string()).expect("a file");
}
