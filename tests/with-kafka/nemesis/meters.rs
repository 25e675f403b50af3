//! Devices that send in real time and keep a ledger, beside the messy workload.

use hotspare_harness::broker::Broker;
use hotspare_harness::records::Rec;
use hotspare_os::wall_clock_ms;
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;

use super::site::PARTITIONS;
use hotspare_fleet::ledger::fleet::{Fleet, Reading};
use hotspare_fleet::ledger::settings::{Definition, DrawnSettings};
use hotspare_fleet::ledger::{Ledger, Sent, Stage};

/// The window in which most readings of the messy workload count.
const WIDE: Definition = Definition {
    name: "wide",
    size_ms: 10_000,
    advance_ms: 10_000,
    grace_ms: 5_000,
    idle_close_ms: Some(1_000),
    idle_close_early: true,
    fill_ms: None,
};

/// Random settings with `idle_close`.
pub fn settings(seed: u64) -> DrawnSettings {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut drawn = std::iter::repeat_with(|| DrawnSettings::draw(&mut random));
    // While a broker is down, a delayed reading waits in the producer. The ledger cannot say whether a hopping window with an
    // aggregate in order of time takes it afterwards.
    let is_predictable = |settings: &DrawnSettings| {
        !settings.is_in_order() || settings.windows.iter().all(|it| it.advance_ms == it.size_ms)
    };
    let found = drawn.find(|settings| settings.windows[0].idle_close_ms.is_some() && is_predictable(settings));
    let mut settings = found.expect("the draws never end");
    settings.windows.push(WIDE);
    // The times of the messy workload are years old, so `retention` would make all of it late.
    DrawnSettings { retention_ms: None, outage_max_ms: None, ..settings }
}

pub fn record(reading: &Reading) -> Rec {
    let partition = i32::try_from(reading.partition).expect("few partitions");
    Rec { timestamp: reading.time_ms, ..Rec::new(partition, reading.device.clone(), reading.json()) }
}

#[derive(Debug)]
pub struct Meters {
    fleet: Fleet,
    ledger: Ledger,
}

impl Meters {
    pub fn new(seed: u64) -> Self {
        let fleet = Fleet::new(seed, PARTITIONS.unsigned_abs(), wall_clock_ms());
        Self { fleet, ledger: Ledger::new(vec![settings(seed)]) }
    }

    /// Sends the readings that are due, and returns their number.
    pub fn send(&mut self, broker: &Broker, topic: &str) -> usize {
        let begin_ms = wall_clock_ms();
        let readings = self.fleet.due(begin_ms);
        let records: Vec<_> = readings.iter().map(record).collect();
        broker.produce(topic, &records);
        let arrival_ms = begin_ms..=wall_clock_ms();
        for reading in readings {
            // The offset does not matter, because the nemesis compares only when all input is consumed.
            self.ledger.record(Sent { reading, arrival_ms: arrival_ms.clone(), offset: 0, outages_ms: 0 });
        }
        records.len()
    }

    /// Compares all committed outputs with the ledger.
    pub fn check(&self, outputs: &[Rec], stage: Stage) -> Result<(), String> {
        let mut ledger = self.ledger.clone();
        outputs.iter().try_for_each(|output| ledger.publish(output.value.as_deref().unwrap_or_default()))?;
        (0..PARTITIONS.unsigned_abs()).try_for_each(|partition| ledger.check(partition, stage))
    }
}
