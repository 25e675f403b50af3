//! Random fleets and faults, judged by the ledger and compared with the releases.

use hotspare_fleet::ledger::fleet::{Fleet, Reading};
use hotspare_fleet::ledger::settings::{DrawnSettings, pick};
use hotspare_fleet::ledger::{Ledger, Sent, Stage, alarms};
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::Value;

use super::partition::{BEGIN_MS, Partition, RULES_VERSION, try_with};
use super::seeds;

const STEP_MS: i64 = 50;
const END_MS: i64 = BEGIN_MS + 70_000;
const TRANSACTION_MS: i64 = 7_000;
const OUTAGE_MS: i64 = 14_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    None,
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

struct Run {
    partition: Partition,
    /// By offset.
    readings: Vec<Outcome>,
    verdict: Result<(), String>,
}

#[derive(Debug)]
struct Outcome {
    reading: Reading,
    sent_ms: i64,
    is_counted: bool,
}

impl Scenario {
    fn draw(seed: u64, faults: &[Fault]) -> Self {
        let random = &mut ChaCha8Rng::seed_from_u64(seed);
        random.set_stream(1);
        let mut settings = DrawnSettings::draw(random);
        let fault = pick(random, faults);
        settings.outage_max_ms = (fault == Fault::BridgeDown).then_some(2 * OUTAGE_MS);
        // The ledger allows no loss, so the old rules get no time to cause one. `days` upgrades at any moment.
        let is_upgrade = fault == Fault::Upgrade;
        Self {
            seed,
            has_alarms: settings.retention_ms.is_none(),
            is_append_time: random.random_bool(0.4) && !is_upgrade,
            fault_ms: BEGIN_MS + STEP_MS * random.random_range(if is_upgrade { 1..20 } else { 100..400 }),
            settings,
            fault,
        }
    }

    fn toml(&self) -> String {
        self.settings.toml() + if self.has_alarms { alarms::RULES } else { "" }
    }

    fn run(&self, rules_version: u32) -> Run {
        let Self { fault, fault_ms, .. } = *self;
        let mut partition = Partition::new(&self.toml(), if fault == Fault::Upgrade { 3 } else { rules_version });
        partition.is_append_time = self.is_append_time;
        let mut fleet = Fleet::new(self.seed, 1, BEGIN_MS);
        let mut ledger = Ledger::new(vec![self.settings.clone()]);
        ledger.alarms = self.has_alarms.then(Default::default);
        let (mut unread, mut readings, mut outages_ms) = (Vec::new(), Vec::new(), 0);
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
            for reading in fleet.due(now_ms) {
                unread.push((now_ms, reading.clone()));
                ledger.record(Sent { reading, arrival_ms: now_ms..=now_ms, offset: 0, outages_ms });
                partition.seen.last_record_ms = Some(now_ms);
            }
            match fault {
                Fault::KafkaDown if (fault_ms..fault_ms + OUTAGE_MS).contains(&now_ms) => continue,
                Fault::Transactions if (now_ms - BEGIN_MS) % TRANSACTION_MS != 0 => partition.observe(),
                _ => {
                    for (sent_ms, reading) in unread.drain(..) {
                        let timestamp_ms = if self.is_append_time { sent_ms } else { reading.time_ms };
                        let is_counted = partition.read(timestamp_ms, &reading.json());
                        readings.push(Outcome { reading, sent_ms, is_counted });
                    }
                    partition.prove();
                }
            }
        }
        let verdict = judge(&mut partition, &mut ledger, outages_ms);
        Run { partition, readings, verdict }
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
        if let Err(error) = scenario.run(RULES_VERSION).verdict {
            panic!("seed {seed}, {:?} at {}: {error}\n{}", scenario.fault, scenario.fault_ms, scenario.toml());
        }
    }
}

#[test]
fn the_ledger_finds_the_faults_of_rules_version_3() {
    type Filter = fn(&DrawnSettings) -> bool;
    let cases: [(&str, Fault, Filter, &str); 4] = [
        (
            "a lagging mirror",
            Fault::None,
            |it| it.windows.iter().all(|it| it.fill_ms.is_none()) && it.retention_ms.is_none(),
            "were sent in time",
        ),
        ("a lockout by fill", Fault::None, |it| it.retention_ms.is_none(), "counts 0 readings"),
        ("an import", Fault::NewOffsets, |it| it.retention_ms.is_some(), "window"),
        ("a transactional producer", Fault::Transactions, |_| true, "is silent, but not offline"),
    ];
    for (name, fault, applies, symptom) in cases {
        let scenarios = (0..500).map(|seed| Scenario::draw(seed, &[fault])).filter(|it| applies(&it.settings));
        let mut failing = scenarios.filter(|it| it.run(3).verdict.is_err_and(|error| error.contains(symptom)));
        let is_found = failing.any(|scenario| {
            assert_eq!(scenario.run(RULES_VERSION).verdict, Ok(()));
            fault == Fault::None || Scenario { fault: Fault::None, ..scenario }.run(3).verdict.is_ok()
        });
        assert!(is_found, "{name}");
    }
}

/// The offsets that a release does not count, given the facts that its active would have recorded.
fn refused_by(program: &str, scenario: &Scenario, sample: &[Value]) -> Vec<usize> {
    let settings = scenario.toml().replace("[output]\n", "[output]\ndead_letter = ['late', 'rejected', 'duplicate']\n");
    let lines = try_with(program, &settings, sample);
    lines.iter().filter_map(|line| line["dead_letter"]["offset"].as_u64()).map(|offset| offset as usize).collect()
}

/// Whether the changelog gives the reason why the reading at `offset` no longer counts. Each reason needs a reading that the release lost.
fn is_documented_loss(settings: &DrawnSettings, readings: &[Outcome], refused: &[usize], offset: usize) -> bool {
    let lost = &readings[offset];
    let earlier = || (0..offset).filter(|at| readings[*at].reading.device == lost.reading.device);
    let counted = || earlier().filter(|at| readings[*at].is_counted);
    let is_overtaken =
        counted().any(|at| refused.contains(&at) && readings[at].reading.time_ms >= lost.reading.time_ms);
    let idle_ms = settings.windows.iter().filter_map(|window| window.idle_close_ms).min();
    let is_buffered_too_long = counted().next_back().zip(idle_ms).is_some_and(|(last, idle_ms)| {
        lost.sent_ms - readings[last].sent_ms > idle_ms && earlier().any(|at| at >= last && refused.contains(&at))
    });
    is_overtaken || is_buffered_too_long
}

/// Whether the reading at `offset` is a duplicate or came after `idle_close`. The changelog says that 0.2.0 could count those.
fn is_fault_of_rules_version_2(settings: &DrawnSettings, readings: &[Outcome], offset: usize) -> bool {
    let lost = &readings[offset];
    let counted = || readings[..offset].iter().filter(|it| it.is_counted && it.reading.device == lost.reading.device);
    let is_duplicate = counted().any(|it| it.reading.time_ms == lost.reading.time_ms);
    let has_timed_out = counted().next_back().is_some_and(|last| {
        settings.windows.iter().all(|window| window.idle_close_ms.is_some_and(|ms| lost.sent_ms - last.sent_ms > ms))
    });
    is_duplicate || has_timed_out
}

#[test]
fn each_reading_that_a_release_counts_still_counts() {
    let mut lost = Vec::new();
    for (commit, rules_version) in [("2286ae0", 2), ("38ce555", 3)] {
        let Some(program) = hotspare_harness::release(commit) else { return };
        // The last two seeds show the faults of 0.2.0.
        for seed in seeds(40).chain([2873, 2995]) {
            let scenario = Scenario::draw(seed, &[Fault::None, Fault::KafkaDown, Fault::Transactions]);
            let scenario = Scenario { has_alarms: false, ..scenario };
            let refused = refused_by(&program, &scenario, &scenario.run(rules_version).partition.sample());
            let readings = scenario.run(RULES_VERSION).readings;
            for (offset, reading) in
                readings.iter().enumerate().filter(|(at, it)| !it.is_counted && !refused.contains(at))
            {
                let is_old_fault =
                    rules_version == 2 && is_fault_of_rules_version_2(&scenario.settings, &readings, offset);
                if !is_old_fault && !is_documented_loss(&scenario.settings, &readings, &refused, offset) {
                    lost.push(format!("{commit}, seed {seed}, {:?}, offset {offset}: {reading:?}", scenario.fault));
                }
            }
        }
    }
    assert!(lost.is_empty(), "{}", lost.join("\n"));
}
