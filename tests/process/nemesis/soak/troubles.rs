//! What happens to the cluster during the soak: faults of the nemesis, and what an operator does by the manual.

use std::time::Duration;

use hotspare_devices::ledger::settings::pick;
use hotspare_drill::local::merge;
use hotspare_harness::node::{Node, node_program};
use hotspare_system::wall_clock_ms;
use rand::seq::SliceRandom as _;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::fleet::FREEZERS;
use super::{Day, HOUR_MS, NODES, PARTITIONS, WITHIN, deliveries, minutes};
use crate::nemesis::schedule::{Kind, Schedule, Step};

/// The age of the backup at a restore. It is old enough that timers have closed windows of the unplugged freezer since.
const BACKUP_AGE: Duration = Duration::from_millis(HOUR_MS.unsigned_abs() * 3 / 2);

#[derive(Debug)]
pub enum Trouble {
    Fault(Step),
    ChangedRule,
    GrownTopic,
    /// The changelog and all checkpoints are lost, and the changelog is reseeded from a backup.
    Reseed,
    /// The changelog and all disks are lost, and a new cluster imports a backup.
    Import,
}

impl Trouble {
    pub fn of_day(seed: u64) -> Vec<Self> {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut schedule = Schedule::new(seed, PARTITIONS.unsigned_abs(), NODES);
        let mut step =
            |kinds: &[Kind]| Step { kind: pick(&mut random, kinds), ..schedule.next().expect("it is endless") };
        let for_an_hour = |step| Step { hold: Duration::from_millis(HOUR_MS.unsigned_abs()), ..step };
        let faults = [
            step(&[Kind::Kill]),
            step(&[Kind::Kill, Kind::LostVolume]),
            for_an_hour(step(&[Kind::CutKafka, Kind::CutKafkaOneWay])),
            for_an_hour(step(&[Kind::Slow, Kind::CutPeersOneWay])),
            for_an_hour(step(&[Kind::Freeze])),
            step(&[Kind::WrongClock]),
            step(&[Kind::RestartBroker]),
        ];
        let mut troubles = Vec::from(faults.map(Self::Fault));
        troubles.extend([
            Self::ChangedRule,
            Self::GrownTopic,
            if random.random() { Self::Reseed } else { Self::Import },
        ]);
        troubles.shuffle(&mut random);
        troubles
    }
}

impl Day<'_> {
    /// Upgrades one node after the other, and then turns on what is new.
    pub(super) fn upgrade(&mut self) {
        let (webhook, alertmanager) = (self.webhook.url(), self.alertmanager.url());
        let delivery =
            format!("[delivery]\nfiring_min = '30s'\nwebhook.url = '{webhook}'\nalertmanager.url = '{alertmanager}'");
        for index in 0..NODES {
            let node = &mut self.scene.cluster.nodes[index];
            node.sigterm();
            node.wait_exit_code(0, WITHIN);
            edit_config(node, &delivery);
            self.scene.start_program(index, &node_program());
            self.scene.cluster.wait_ready();
        }
        self.operate("upgrade finalize --reason soak --wait 60s");
        self.apply(&format!("input.max_outage = {}\n{}", minutes(6 * 60), deliveries::rules(-15.0)));
    }

    pub(super) fn suffer(&mut self, trouble: &Trouble) {
        match trouble {
            Trouble::Fault(step) => drop(self.scene.suffer(step).expect("these faults need only the network")),
            Trouble::ChangedRule => self.apply(&deliveries::rules(-16.5)),
            Trouble::GrownTopic => {
                self.scene.cluster.broker.add_partitions(FREEZERS, PARTITIONS as usize + 1);
                self.operate("adopt-partitions --config hotspare.toml --wait 60s");
                self.fleet.lock().spread(wall_clock_ms());
            }
            Trouble::Reseed => {
                self.back_up();
                self.lose_changelog("data/checkpoints");
                self.scene.cluster.nodes.iter_mut().for_each(Node::start);
                self.scene.cluster.wait_until("the status names the repair", WITHIN, |cluster| {
                    cluster.nodes[0].status()?["findings"].to_string().contains("state reseed").then_some(())
                });
                self.operate("state reseed backup --config hotspare.toml");
            }
            Trouble::Import => {
                self.back_up();
                self.downtime.read_history(&self.scene.cluster);
                let killed_ms = self.lose_changelog("data");
                self.operate("state import backup --config hotspare.toml");
                self.scene.cluster.nodes.iter_mut().for_each(Node::start);
                self.downtime.ignore(killed_ms..wall_clock_ms());
            }
        }
    }

    fn back_up(&mut self) {
        self.operate("state export backup --config hotspare.toml");
        std::thread::sleep(BACKUP_AGE);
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

    fn apply(&mut self, changes: &str) {
        self.scene.cluster.nodes.iter().for_each(|node| edit_config(node, changes));
        self.operate("config apply --config hotspare.toml --wait 60s");
    }

    fn operate(&mut self, arguments: &str) {
        self.operator.connect(&self.scene.cluster, "hotspare.toml");
        self.operator.run(&format!("hotspare {arguments}"), 0, &[]);
    }
}

fn edit_config(node: &Node, changes: &str) {
    let mut config = std::fs::read_to_string(&node.config).expect("a file").parse().expect("TOML");
    merge(&mut config, changes.parse().expect("TOML"));
    std::fs::write(&node.config, config.to_string()).expect("a file");
}
