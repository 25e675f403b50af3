//! What happens during the soak. It hits the program under test and the last release alike.

use hotspare_fleet::ledger::settings::pick;
use hotspare_harness::node::revive;
use hotspare_harness::wait_until;
use hotspare_os::wall_clock_ms;
use rand::seq::SliceRandom as _;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::deployment::Deployment;
use super::fleet::FREEZERS;
use super::{Day, HOUR, NODES, PARTITIONS, WITHIN, deliveries, health};
use crate::nemesis::schedule::{Kind, Schedule, Step};

const TABLE_SETTINGS: &str = "devices = { key = 'serial', columns = { site = '', margin = 0.0 } }
    input.label = [{ name = 'site', column = 'site' }]";

#[derive(Debug)]
pub enum Trouble {
    Fault(Step),
    NodeStaysAway,
    RollingRestartOfBrokers,
    QuietNight,
    ChangedRule,
    ChangedTable,
    GrownTopic,
    Reseed,
    Import,
}

impl Trouble {
    pub fn of_day(seed: u64, has_table: bool) -> Vec<Self> {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut schedule = Schedule::new(seed, PARTITIONS.unsigned_abs(), NODES);
        let mut step =
            |kinds: &[Kind]| Step { kind: pick(&mut random, kinds), ..schedule.next().expect("it is endless") };
        let for_an_hour = |step| Step { hold: HOUR, ..step };
        let faults = [
            step(&[Kind::Kill, Kind::LostVolume]),
            for_an_hour(step(&[Kind::CutKafka, Kind::CutKafkaOneWay])),
            for_an_hour(step(&[Kind::Slow, Kind::CutPeersOneWay])),
            for_an_hour(step(&[Kind::Freeze])),
            step(&[Kind::WrongClock]),
        ];
        let mut troubles = Vec::from(faults.map(Self::Fault));
        troubles.extend([
            Self::NodeStaysAway,
            Self::RollingRestartOfBrokers,
            Self::QuietNight,
            Self::ChangedRule,
            Self::GrownTopic,
            if random.random() { Self::Reseed } else { Self::Import },
        ]);
        if has_table {
            troubles.push(Self::ChangedTable);
        }
        troubles.shuffle(&mut random);
        troubles
    }
}

impl Day<'_> {
    pub(super) fn suffer(&mut self, trouble: &Trouble) {
        match trouble {
            Trouble::Fault(step) => {
                self.on_each(|it| drop(it.scene.suffer(step).expect("these faults need only the network")));
            }
            Trouble::NodeStaysAway => self.keep_node_away(),
            Trouble::RollingRestartOfBrokers => self.restart_brokers(),
            Trouble::QuietNight => self.pass_night(),
            Trouble::ChangedRule => {
                let limit = if self.baseline.is_some() { "-16.5" } else { "-16.5 - row.margin" };
                self.on_each(|it| it.apply(&deliveries::rules(limit)));
            }
            Trouble::ChangedTable => {
                self.eventually(|it| deliveries::check_delicate_are_fine(&self.series(), &it.webhook.events()));
                self.apply_table("2,5");
            }
            Trouble::GrownTopic => {
                self.current.scene.cluster.broker.add_partitions(FREEZERS, PARTITIONS as usize + 1);
                self.on_each(|it| it.operate("adopt-partitions --config hotspare.toml --wait 60s"));
                self.fleet.lock().spread(wall_clock_ms());
            }
            Trouble::Reseed => self.on_each(Deployment::reseed),
            Trouble::Import => self.on_each(Deployment::import),
        }
    }

    pub(super) fn add_device_table(&mut self) {
        self.current.apply(&format!("{TABLE_SETTINGS}\n{}", deliveries::rules("-15.0 - row.margin")));
        self.fleet.lock().add_delicate_freezers(wall_clock_ms());
        self.apply_table("");
        self.fleet.lock().note_listed(wall_clock_ms());
    }

    fn apply_table(&mut self, delicate_margin: &str) {
        let table = self.fleet.lock().table(delicate_margin);
        std::fs::write(self.current.operator.path("devices.csv"), table).expect("a file");
        self.current.operate("devices apply devices.csv --config hotspare.toml");
    }

    fn keep_node_away(&mut self) {
        self.on_each(|it| {
            let active = it.scene.cluster.wait_active(0, WITHIN);
            it.scene.cluster.nodes[active].kill9();
        });
        std::thread::sleep(5 * HOUR);
        self.eventually(health::check_standbys);
        self.on_each(|it| assert_eq!(revive(&mut it.scene.cluster.nodes), 1));
    }

    fn restart_brokers(&self) {
        let brokers = self.current.scene.brokers;
        for broker in &brokers.all {
            broker.restart();
            for topic in broker.topics().keys() {
                wait_until("the broker is in sync", WITHIN, || brokers.is_in_sync(topic).then_some(()));
            }
        }
    }

    /// The night outlasts `max_outage`, so every device is reported as offline.
    fn pass_night(&mut self) {
        let evening_ms = wall_clock_ms();
        self.fleet.lock().fall_asleep();
        std::thread::sleep(7 * HOUR);
        self.fleet.lock().wake_up();
        self.on_each(|it| it.downtime.ignore_gaps(evening_ms..wall_clock_ms()));
        std::thread::sleep(HOUR / 2);
    }
}
