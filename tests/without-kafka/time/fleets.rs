//! Random fleets and faults, judged by the ledger.

use hotspare_fleet::ledger::fleet::{Fleet, Reading};
use hotspare_fleet::ledger::settings::{DrawnSettings, pick};
use hotspare_fleet::ledger::{Ledger, Sent, Stage, alarms};
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::partition::{BEGIN_MS, PREVIOUS_RULES_VERSION, Partition, RULES_VERSION};
use super::seeds;

const STEP_MS: i64 = 50;
const END_MS: i64 = BEGIN_MS + 70_000;
const TRANSACTION_MS: i64 = 7_000;
const OUTAGE_MS: i64 = 14_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Failover,
    /// A reseed, or an import with the same offsets.
    Rebuild,
    NewOffsets,
    Upgrade,
    KafkaDown,
    /// With `max_outage`.
    BridgeDown,
    Transactions,
}

struct Scenario {
    seed: u64,
    settings: DrawnSettings,
    has_alarms: bool,
    is_append_time: bool,
    fault: Fault,
    fault_ms: i64,
}

impl Scenario {
    fn draw(seed: u64, faults: &[Fault]) -> Self {
        let random = &mut ChaCha8Rng::seed_from_u64(seed);
        random.set_stream(1);
        let mut settings = DrawnSettings::draw(random);
        let fault = pick(random, faults);
        settings.outage_max_ms = (fault == Fault::BridgeDown).then_some(2 * OUTAGE_MS);
        Self {
            seed,
            has_alarms: settings.retention_ms.is_none(),
            is_append_time: random.random_bool(0.4),
            fault_ms: BEGIN_MS + STEP_MS * random.random_range(100..400),
            settings,
            fault,
        }
    }

    fn toml(&self) -> String {
        self.settings.toml_for_batches() + if self.has_alarms { alarms::RULES } else { "" }
    }

    fn run(&self) -> Result<(), String> {
        let Self { fault, fault_ms, .. } = *self;
        let mut partition =
            Partition::new(&self.toml(), if fault == Fault::Upgrade { PREVIOUS_RULES_VERSION } else { RULES_VERSION });
        partition.is_append_time = self.is_append_time;
        let mut fleet = Fleet::new(self.seed, 1, BEGIN_MS);
        let mut ledger = Ledger::new(vec![self.settings.clone()]);
        ledger.alarms = self.has_alarms.then(Default::default);
        let (mut unread, mut outages_ms) = (Vec::new(), 0);
        for now_ms in (BEGIN_MS..=END_MS).step_by(STEP_MS as usize) {
            partition.now_ms = now_ms;
            match (fault, now_ms - fault_ms) {
                (Fault::Failover, 0) => partition.fail_over(),
                (Fault::Rebuild | Fault::NewOffsets, 0) => partition.move_state(fault == Fault::NewOffsets),
                (Fault::Upgrade, 0) => partition.upgrade(),
                (Fault::KafkaDown | Fault::BridgeDown, 0) => {
                    fleet.cut_off(now_ms + OUTAGE_MS);
                    outages_ms = OUTAGE_MS;
                }
                (Fault::KafkaDown, OUTAGE_MS) => partition.reconnect(),
                (_, 15_000) => fleet.scrap_one(),
                _ => {}
            }
            let due = fleet.due(now_ms);
            // The previous rules take a batch in the order in which it is written.
            let batch_max = if fault == Fault::Upgrade && now_ms <= fault_ms { 1 } else { usize::MAX };
            let records = Reading::records(&due).flat_map(|readings| readings.chunks(batch_max));
            unread.extend(records.map(|readings| (now_ms, readings.to_vec())));
            for reading in due {
                ledger.record(Sent { reading, arrival_ms: now_ms..=now_ms, offset: 0, outages_ms });
                partition.seen.last_record_ms = Some(now_ms);
            }
            match fault {
                Fault::KafkaDown if (fault_ms..fault_ms + OUTAGE_MS).contains(&now_ms) => continue,
                Fault::Transactions if (now_ms - BEGIN_MS) % TRANSACTION_MS != 0 => partition.observe(),
                _ => {
                    for (sent_ms, readings) in unread.drain(..) {
                        let timestamp_ms =
                            if self.is_append_time { sent_ms } else { readings[readings.len() - 1].time_ms };
                        partition.read(timestamp_ms, &Reading::batch_json(&readings));
                    }
                    partition.prove();
                }
            }
        }
        judge(&mut partition, &mut ledger, outages_ms)
    }
}

/// Checks the results at the end of the input, and again after a silence.
fn judge(partition: &mut Partition, ledger: &mut Ledger, outages_ms: i64) -> Result<(), String> {
    for stage in [Stage::Before(i64::MAX), Stage::Silent] {
        partition.outputs.drain(..).try_for_each(|output| ledger.publish(output.to_string().as_bytes()))?;
        partition.events.drain(..).try_for_each(|event| ledger.publish_alarm(event.to_string().as_bytes()))?;
        ledger.check(0, stage)?;
        ledger.check_offline(END_MS - 2 * TRANSACTION_MS, outages_ms)?;
        for _ in 0..ledger.silence_max_ms() / 1_000 + 3 {
            partition.now_ms += 1_000;
            partition.prove();
        }
    }
    Ok(())
}

#[test]
fn delays_outages_and_moves_of_the_state_change_no_window_and_no_alarm() {
    use Fault::{BridgeDown, Failover, KafkaDown, NewOffsets, Rebuild, Transactions, Upgrade};
    // With seed 2556, a timeout has less than a second left when the bridge fails.
    for seed in seeds(150).chain([2556]) {
        let scenario =
            Scenario::draw(seed, &[Failover, Rebuild, NewOffsets, Upgrade, KafkaDown, BridgeDown, Transactions]);
        if let Err(error) = scenario.run() {
            panic!("seed {seed}, {:?} at {}: {error}\n{}", scenario.fault, scenario.fault_ms, scenario.toml());
        }
    }
}
