//! Injects and heals each kind of fault.

use std::process::Command;
use std::time::Duration;

use hotspare_harness::brokers::Brokers;
use hotspare_harness::cluster::TestCluster;
use hotspare_harness::node::Node;
use hotspare_harness::records::{Rec, send};
use hotspare_os::wall_clock_ms;
use rdkafka::producer::Producer as _;

use super::schedule::{Kind, Step, Victim};
use super::site::{BREAKS, Disks, FULL, Places};
use super::{WITHIN, meters};
use hotspare_fleet::ledger::fleet::Reading;

/// The system under test.
pub struct Scene<'b> {
    pub brokers: &'b Brokers,
    pub cluster: TestCluster<'b>,
    pub places: Places,
    /// Disks that can be filled and broken.
    pub disks: Disks,
}

/// How long each step of a producer may take.
const HELD: Duration = Duration::from_secs(30);

/// The packet loss of a slow link, in percent.
const LOST: u32 = 3;

impl Scene<'_> {
    /// The number of the node that a step hits.
    fn victim(&self, step: &Step) -> usize {
        match (step.kind, step.victim) {
            (Kind::FullDisk, _) => FULL,
            (Kind::ReadOnlyDisk, _) => BREAKS,
            (_, Victim::Active(partition)) => self.cluster.active_of(partition).unwrap_or(0),
            (_, Victim::Leader) => self.cluster.raft_leader().unwrap_or(0),
            (_, Victim::Node(node)) => node,
        }
    }

    /// Injects the fault, holds it, and heals it. Returns the victim's name, or why this machine cannot inject the
    /// fault.
    pub fn suffer(&mut self, step: &Step) -> Result<String, String> {
        let victim = self.victim(step);
        match step.kind {
            Kind::KillBroker | Kind::RestartBroker => return Ok(self.restart_broker(step)),
            Kind::LostMarker => return self.lose_marker(step),
            Kind::LostTail => return Ok(self.lose_tail(step)),
            Kind::DeletedChangelog => return Ok(self.delete_changelog()),
            Kind::FreezeAll | Kind::CutKafkaAll | Kind::UnreadableInput | Kind::WrongClock => {
                self.hit_all(step);
                return Ok("the whole cluster".to_owned());
            }
            Kind::FullDisk => self.fill_disk(step.hold)?,
            Kind::ReadOnlyDisk => self.break_disk(victim, step.hold)?,
            Kind::Kill | Kind::LostVolume => {
                self.cluster.nodes[victim].kill9();
                std::thread::sleep(step.hold);
                if step.kind == Kind::LostVolume {
                    self.wipe(victim);
                }
                self.cluster.nodes[victim].start();
            }
            Kind::HeldInput => self.hold_input(step, victim),
            Kind::Freeze => {
                self.cluster.nodes[victim].sigstop();
                std::thread::sleep(step.hold);
                self.cluster.nodes[victim].sigcont();
            }
            Kind::CutPeers | Kind::CutPeersOneWay | Kind::CutKafka | Kind::CutKafkaOneWay | Kind::Slow => {
                self.cut(step, victim);
                std::thread::sleep(step.hold);
                self.places.heal();
            }
        }
        Ok(self.cluster.nodes[victim].slot.clone())
    }

    /// Starts a stopped node with another program.
    pub fn start_program(&mut self, node: usize, program: &str) {
        self.cluster.nodes[node].command[self.places.nodes[node].prefix().len()] = program.to_owned();
        self.cluster.nodes[node].start();
    }

    fn hit_all(&mut self, step: &Step) {
        match step.kind {
            Kind::CutKafkaAll => {
                (0..self.cluster.nodes.len()).for_each(|node| self.cut(step, node));
                self.await_outage(step);
                self.places.heal();
            }
            Kind::UnreadableInput => {
                // A topic with any ACL allows only what its ACLs allow.
                self.change_input_acls("--add --allow-principal User:* --operation All");
                self.change_input_acls("--add --deny-principal User:* --operation Read");
                self.await_outage(step);
                self.change_input_acls("--remove --force --deny-principal User:* --operation Read");
            }
            Kind::WrongClock if !step.unheard => self.send_strays(step),
            _ => {
                self.cluster.nodes.iter_mut().for_each(Node::sigstop);
                if step.kind == Kind::WrongClock {
                    self.send_strays(step);
                }
                std::thread::sleep(step.hold);
                self.cluster.nodes.iter_mut().for_each(Node::sigcont);
            }
        }
    }

    fn await_outage(&mut self, step: &Step) {
        std::thread::sleep(step.hold);
        self.cluster.wait_until("every node reports an outage", WITHIN, |cluster| {
            let reports = |node: &Node| node.status().is_some_and(|status| status["health"] == "outage");
            cluster.nodes.iter().all(reports).then_some(())
        });
    }

    /// Runs `kafka-acls.sh` on the input topic.
    fn change_input_acls(&self, words: &str) {
        let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/kafka/kafka"));
        command.args(["tool", "org.apache.kafka.tools.AclCommand", "--topic", &self.cluster.topic]);
        command.args(["--bootstrap-server", self.cluster.broker.bootstrap()]).args(words.split(' '));
        let output = command.output().expect("the tool runs");
        assert!(output.status.success(), "{words}: {output:?}");
    }

    /// Sends one record or hundreds from a clock that is a day behind, and as many from one that is 55 minutes ahead.
    fn send_strays(&self, step: &Step) {
        let count = if step.number.is_multiple_of(2) { 1 } else { 300 };
        let strays = |offset_ms| Reading::strays(step.partition().into(), wall_clock_ms(), offset_ms, count);
        let records: Vec<_> = strays(-86_400_000).chain(strays(3_300_000)).map(|it| meters::record(&it)).collect();
        self.cluster.broker.produce(&self.cluster.topic, &records);
    }

    /// Kills the victim while an input transaction is open, then commits or aborts the transaction.
    fn hold_input(&mut self, step: &Step, victim: usize) {
        let producer = self.brokers.all[0].transactional_producer(&self.cluster.topic);
        producer.begin_transaction().expect("a transaction");
        send(&producer, &self.cluster.topic, &Rec::new(0, "held", "no reading"));
        producer.flush(HELD).expect("it is written");
        self.cluster.nodes[victim].kill9();
        std::thread::sleep(step.hold);
        let ended = if step.unheard { producer.abort_transaction(HELD) } else { producer.commit_transaction(HELD) };
        ended.expect("the end of the transaction");
        self.cluster.nodes[victim].start();
    }

    fn cut(&self, step: &Step, victim: usize) {
        let node = &self.places.nodes[victim];
        let peers = self.places.nodes.iter().enumerate().filter(|(other, _)| *other != victim);
        let others: Vec<_> = match step.kind {
            Kind::Slow => return node.slow(LOST),
            Kind::CutPeers | Kind::CutPeersOneWay => peers.map(|(_, place)| place).collect(),
            _ => self.places.brokers.iter().collect(),
        };
        let one_way = matches!(step.kind, Kind::CutPeersOneWay | Kind::CutKafkaOneWay);
        for other in others {
            if !one_way || step.unheard {
                other.cut_from(node);
            }
            if !one_way || !step.unheard {
                node.cut_from(other);
            }
        }
    }

    fn lose_marker(&self, step: &Step) -> Result<String, String> {
        let topic = if step.unheard { self.cluster.output_topic() } else { self.cluster.changelog_topic() };
        // The kill may hit an open transaction, and then the log does not end with a marker.
        for _ in 0..5 {
            if self.brokers.cut_power(|_, broker| broker.size_without_last_marker(&topic, step.partition().into())) {
                return Ok(format!("{topic}/{}", step.partition()));
            }
            std::thread::sleep(step.hold);
        }
        Err("the log never ended with a marker".to_owned())
    }

    fn lose_tail(&self, step: &Step) -> String {
        let topic = self.cluster.changelog_topic();
        let sizes: Vec<_> =
            self.brokers.all.iter().map(|broker| broker.log_size(&topic, step.partition().into())).collect();
        std::thread::sleep(step.hold);
        self.brokers.cut_power(|index, _| sizes.get(index).cloned());
        format!("{topic}/{}", step.partition())
    }

    fn delete_changelog(&mut self) -> String {
        let topic = self.cluster.changelog_topic();
        self.cluster.broker.request_topic_deletion(&topic);
        self.cluster.wait_until("the nodes have recreated the changelog", WITHIN, |cluster| {
            // The brokers learn of the deletion after the controller has confirmed it.
            std::thread::sleep(Duration::from_secs(1));
            cluster.broker.topics().contains_key(&topic).then_some(())
        });
        topic
    }

    fn restart_broker(&self, step: &Step) -> String {
        let leader = self.brokers.leader(&self.cluster.changelog_topic(), step.partition().into());
        match step.kind {
            Kind::KillBroker => self.brokers.all[leader].kill9(),
            _ => self.brokers.all[leader].stop(),
        };
        std::thread::sleep(step.hold);
        self.brokers.all[leader].start_again();
        format!("broker {} of {}", leader + 1, self.brokers.all.len())
    }

    /// Empties the data folder but keeps it, because it may be a mount point.
    fn wipe(&self, node: usize) {
        let data = self.cluster.dir().join(format!("hotspare-{node}/data"));
        for entry in std::fs::read_dir(&data).expect("the node's data").flatten() {
            let is_folder = entry.file_type().is_ok_and(|kind| kind.is_dir());
            let removed = if entry.file_name() == "lost+found" {
                Ok(())
            } else if is_folder {
                std::fs::remove_dir_all(entry.path())
            } else {
                std::fs::remove_file(entry.path())
            };
            removed.expect("what the node wrote can be removed");
        }
    }

    fn fill_disk(&self, hold: Duration) -> Result<(), String> {
        let disk = self.disks.full.as_ref().map_err(Clone::clone)?;
        disk.fill();
        std::thread::sleep(hold);
        disk.free();
        Ok(())
    }

    fn break_disk(&mut self, node: usize, hold: Duration) -> Result<(), String> {
        let disk = std::mem::replace(&mut self.disks.breaks, Err("the disk could not be repaired".to_owned()))?;
        disk.fail();
        std::thread::sleep(hold);
        if self.cluster.nodes[node].is_running() {
            self.cluster.nodes[node].kill9();
        }
        self.disks.breaks = disk.repaired();
        self.disks.breaks.as_ref().expect("the disk can be repaired");
        self.cluster.nodes[node].start();
        Ok(())
    }
}
