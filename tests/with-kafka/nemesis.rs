//! Injects a seeded sequence of faults into a cluster in its own network. After each fault, the outputs must equal
//! those of a clean run and agree with the ledger of the devices, and all replicas must have the same digest.
//!
//! `tests/nemesis/run` runs for a time instead of a number of faults. The variables are `HOTSPARE_NEMESIS_SECONDS`, `_SEED`, `_BROKERS`,
//! `_FAULTS`, `_SUMMARY` (a file for the summary line) and `_REQUIRED` (fail instead of skipping).

#![allow(clippy::print_stderr, reason = "its reader looks there")]

mod faults;
mod load;
mod meters;
mod schedule;
mod site;
mod soak;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use faults::Scene;
use hotspare_fleet::ledger::Stage;
use hotspare_harness::network::Network;
use hotspare_harness::workload::Workload;
use hotspare_harness::{budget, skip, verdict};
use load::Load;
use meters::Meters;
use schedule::{KINDS, Kind, Schedule, Step};
use site::{NODES, PARTITIONS, Places, start_brokers, start_nodes};

/// A timeout that is generous enough for a busy machine.
const WITHIN: Duration = Duration::from_secs(120);

fn variable(name: &str) -> Option<String> {
    std::env::var(format!("HOTSPARE_NEMESIS_{name}")).ok().filter(|value| !value.is_empty())
}

fn number(name: &str, default: u64) -> u64 {
    let wrong = |text: String| panic!("HOTSPARE_NEMESIS_{name}={text}: not a whole number");
    variable(name).map_or(default, |text| text.parse().unwrap_or_else(|_| wrong(text)))
}

fn chosen_kinds() -> Vec<Kind> {
    let kind = |name: &str| {
        let found = KINDS.into_iter().find(|kind| kind.to_string() == name);
        found.unwrap_or_else(|| {
            panic!("there is no fault {name}; there are: {}", KINDS.map(|kind| kind.to_string()).join(", "))
        })
    };
    variable("FAULTS").map_or(KINDS.to_vec(), |names| names.split(',').map(kind).collect())
}

/// Counts the faults and prints the summary line, even if the run fails.
struct Tally {
    begin: Instant,
    seed: u64,
    brokers: usize,
    faults: BTreeMap<Kind, usize>,
    left_out: BTreeMap<Kind, String>,
    longest: BTreeMap<Kind, Duration>,
    checks: usize,
    at: Option<Step>,
    failovers: Option<usize>,
    readings: u64,
}

impl Tally {
    fn say(&self, text: &str) {
        eprintln!("nemesis {:>6.1} s  {text}", self.begin.elapsed().as_secs_f64());
    }

    fn line(&self) -> String {
        let faults: Vec<String> = self.faults.iter().map(|(kind, count)| format!("{kind} {count}")).collect();
        let left_out: Vec<String> = self.left_out.iter().map(|(kind, why)| format!("{kind} ({why})")).collect();
        let left_out = if left_out.is_empty() { String::new() } else { format!("; left out: {}", left_out.join(", ")) };
        let pause = self.longest.iter().max_by_key(|(_, pause)| **pause);
        let pause = pause.map_or("none".to_owned(), |(kind, pause)| format!("{} ms ({kind})", pause.as_millis()));
        let held = match &self.at {
            Some(step) if std::thread::panicking() => format!("FAILED at {step}"),
            None if std::thread::panicking() => "FAILED".to_owned(),
            _ => "held: 0 lost, 0 doubled, 0 wrong, ledger and digests equal".to_owned(),
        };
        format!(
            "nemesis: seed {}, {} brokers, {:.0} s, {} readings: {} faults ({}){left_out}; longest time without a commit {pause}; \
             failovers {}; verified {} times; {held}",
            self.seed,
            self.brokers,
            self.begin.elapsed().as_secs_f64(),
            self.readings,
            self.faults.values().sum::<usize>(),
            faults.join(", "),
            self.failovers.map_or("unknown".to_owned(), |count| count.to_string()),
            self.checks,
        )
    }
}

impl Drop for Tally {
    fn drop(&mut self) {
        let line = self.line();
        eprintln!("{line}");
        if let Some(path) = variable("SUMMARY") {
            let written = std::fs::write(&path, line + "\n");
            written.unwrap_or_else(|error| eprintln!("{path}: {error}"));
        }
    }
}

/// Waits until every partition commits again, then pauses the input and verifies all outputs.
fn check(scene: &mut Scene<'_>, load: &Load, tally: &mut Tally) {
    let before = load.seen();
    let cluster = &mut scene.cluster;
    cluster.wait_until("every partition commits again", WITHIN, |_| {
        load.seen().iter().zip(&before).all(|(now, before)| now > before).then_some(())
    });
    cluster.wait_ready();
    let held = load.hold();
    let report = cluster.wait_consumed();
    assert!(report.is_clean(), "not what a clean run gives: {}", verdict::text(&report));
    let outputs = cluster.broker.read_committed(&cluster.output_topic());
    if let Err(error) = held.meters.check(&outputs, Stage::Before(i64::MAX)) {
        panic!("not what the devices have sent: {error}");
    }
    for part in &report.partitions {
        let partition = part.partition.0;
        cluster.wait_until(&format!("all replicas of partition {partition} are equal"), WITHIN, |cluster| {
            let of = |node: &hotspare_harness::node::Node| {
                let status = node.status()?;
                let replica =
                    status["local"].as_array()?.iter().find(|replica| replica["partition"] == partition)?.clone();
                let is_fit = replica["role"] == "active" || replica["role"] == "standby";
                (is_fit && replica["digest_equal"] == true).then(|| {
                    let progress = &replica["progress"];
                    [&progress["commit"], &progress["digest"], &progress["entries"]].map(ToString::to_string)
                })
            };
            let digests: Option<Vec<_>> = cluster.nodes.iter().map(of).collect();
            digests.filter(|all| all.iter().all(|one| *one == all[0])).map(|_| ())
        });
    }
    drop(held);
    tally.checks += 1;
    tally.readings = load.fed();
}

/// Stops the input, and waits until the windows of the silent devices are closed.
fn check_silence(scene: &Scene<'_>, load: &Load) {
    let (held, begin, cluster) = (load.hold(), Instant::now(), &scene.cluster);
    while let Err(error) = held.meters.check(&cluster.broker.read_committed(&cluster.output_topic()), Stage::Silent) {
        assert!(begin.elapsed() < WITHIN, "after {WITHIN:?} of silence, {error}");
        std::thread::sleep(Duration::from_millis(500));
    }
}

fn run(scene: &mut Scene<'_>, load: &Load, tally: &mut Tally) {
    check(scene, load, tally);
    load.longest_pause();
    let mut kinds = chosen_kinds();
    kinds.retain(|kind| *kind != Kind::UnreadableInput || tally.brokers == 1);
    assert!(!kinds.is_empty(), "the fault unreadable-input needs a single broker");
    let steps = Schedule::new(tally.seed, PARTITIONS.unsigned_abs(), NODES).filter(|step| kinds.contains(&step.kind));
    let (begin, seconds) = (tally.begin, number("SECONDS", 0));
    let goes_on = |(index, _): &(u64, Step)| {
        if seconds > 0 { begin.elapsed().as_secs() < seconds } else { *index < budget(4, 20) }
    };
    for (_, step) in (0..).zip(steps).take_while(goes_on) {
        std::thread::sleep(step.calm);
        tally.say(&step.to_string());
        tally.at = Some(step.clone());
        match scene.suffer(&step) {
            Ok(victim) => {
                *tally.faults.entry(step.kind).or_default() += 1;
                tally.say(&format!("   it was {victim}; healed"));
            }
            Err(why) => {
                skip(&format!("the nemesis fault {}", step.kind), &why);
                tally.left_out.insert(step.kind, why);
                continue;
            }
        }
        if matches!(step.kind, Kind::LostMarker | Kind::LostTail | Kind::DeletedChangelog) {
            load.reassign();
        }
        check(scene, load, tally);
        let pause = load.longest_pause();
        let longest = tally.longest.entry(step.kind).or_default();
        *longest = (*longest).max(pause);
        tally.say(&format!("   clean, digests equal; longest time without a commit {} ms", pause.as_millis()));
    }
    check_silence(scene, load);
    let history = scene.cluster.history();
    tally.failovers = Some(history.iter().filter(|event| event["kind"] == "failover").count());
}

/// Records a skip if this machine cannot make network namespaces.
fn network(brokers: usize) -> Option<(Network, Places)> {
    let made = Network::new().and_then(|mut network| {
        let places = Places::in_network(&mut network, brokers)?;
        Ok((network, places))
    });
    if let Err(reason) = &made {
        assert!(variable("REQUIRED").is_none(), "no network can be made for the nemesis: {reason}");
        skip("the nemesis", reason);
    }
    made.ok()
}

#[test]
fn whatever_fails_the_result_is_that_of_a_clean_run() {
    let seed = number("SEED", 1);
    let brokers = usize::try_from(number("BROKERS", 1)).expect("few");
    assert!(brokers == 1 || brokers == 3, "HOTSPARE_NEMESIS_BROKERS={brokers}: it must be 1 or 3");
    let Some((network, places)) = network(brokers) else { return };
    let running = start_brokers(&places);
    let settings = meters::settings(seed).toml();
    let (cluster, disks) = start_nodes(&running, &places, &settings);
    let mut scene = Scene { brokers: &running, cluster, places, disks };
    for partition in 0..PARTITIONS.unsigned_abs() {
        scene.cluster.wait_active(partition, WITHIN);
    }
    let load = Load::new(PARTITIONS, Meters::new(seed));
    let mut tally = Tally {
        begin: Instant::now(),
        seed,
        brokers,
        faults: BTreeMap::new(),
        left_out: BTreeMap::new(),
        longest: BTreeMap::new(),
        checks: 0,
        at: None,
        failovers: None,
        readings: 0,
    };
    tally.say(&format!("seed {seed}, {brokers} brokers; packets are delayed {}", network.delay()));
    tally.say(&format!("settings: {}", settings.replace('\n', "; ")));
    let (topic, changelog) = (scene.cluster.topic.clone(), scene.cluster.changelog_topic());
    std::thread::scope(|scope| {
        struct End<'l>(&'l Load);
        impl Drop for End<'_> {
            fn drop(&mut self) {
                self.0.end();
            }
        }
        let _end = End(&load);
        scope.spawn(|| load.feed(&running.all[0], &topic, Workload::new(seed, PARTITIONS)));
        scope.spawn(|| load.watch(&running.all[0], &changelog));
        run(&mut scene, &load, &mut tally);
    });
    // Stop the nodes before their disks are unmounted.
    scene.cluster.nodes.iter_mut().filter(|node| node.pid().is_some()).for_each(hotspare_harness::node::Node::kill9);
}
