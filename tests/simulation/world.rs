//! Runs one seed: the nodes and Kafka go through a storm of faults and then recover.

mod availability;
mod events;
pub mod no_failover;
mod placement;
mod restore;
mod routine;
mod sweep;
pub mod zones;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_cluster_agent::Cluster;
use hotspare_config::Config;
use hotspare_delivery::Routes;
use hotspare_fleet::ledger::Stage;
use hotspare_kafka::Log;
use hotspare_kafka::model::{Kafka, LogEndLookups};
use hotspare_os::simulation::faults::{Dice, Fault};
use hotspare_os::simulation::seeds::SeedResult;
use hotspare_os::simulation::{Crash, HostId, Simulation};
use hotspare_os::sync::Mutex;
use hotspare_replica::pacer::QUIET_INTERVAL;
use hotspare_server::device_table::NodeTable;
use hotspare_server::health::Health;
use hotspare_server::replication::Statuses;
use hotspare_types::Role;
use hotspare_windows::settings::Settings;
use tokio::sync::oneshot;

use crate::absences::Absence;
use crate::accidents::Scenario;
use crate::checks::Checks;
use crate::device_table::{self, Tables};
use crate::failpoints;
use crate::input::{self, Input};
use crate::kafka::{self, BEGIN_MS, Weather};
use crate::mistakes::{Mistake, Mistaken};
use crate::oracle::Oracle;
use crate::producers::{FEED_END, Producers};
use crate::receivers::Receivers;
use crate::storm::{self, Event};
use crate::topics::Inputs;

pub const NAMES: [&str; 12] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"];
pub const STORM_BEGIN: Duration = Duration::from_secs(3);
pub const STORM_END: Duration = Duration::from_secs(13);
/// After the faults end, all input must be consumed and all replicas must converge within this time.
const BACK_WITHIN: Duration = Duration::from_secs(15);
/// The time within which an active's periodic check detects a loss that no later write reveals.
const LOSS_FOUND_WITHIN: Duration = Duration::from_millis(2_500);
/// An outage is in the history this long after its end.
const REPORTED_WITHIN: Duration = Duration::from_secs(2);
/// A node that has taken a wrong clock for the real time follows the others within this time.
const CLOCK_CORRECTED_WITHIN: Duration = Duration::from_secs(4);
/// The interval between invariant checks, in milliseconds.
const LOOK_EVERY: u128 = 5;
const LONG_LOOK_EVERY: u128 = 200;
const LEDGER_EVERY: u128 = 200;
const TIDY_EVERY: u128 = 500;
const REPORTS_EVERY: u128 = 1_000;

/// What happens to the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trial {
    Storm,
    /// One lasting fault, with the default timeouts.
    GrayFailure,
    /// An ordinary event in Kafka, with the default timeouts.
    Routine,
    /// One kind of request fails, with the default timeouts.
    Sweep,
    LostNode,
    /// A node stays away for a long time, with the default timeouts.
    Absence,
    /// A long fault that no failover ends, with the default timeouts.
    NoFailover,
    /// A zone is lost with its nodes and its broker, with the default timeouts.
    ZoneLoss,
    /// The device table changes, and then the state returns to a backup.
    Restore,
}

impl Trial {
    pub fn has_default_timeouts(self) -> bool {
        !matches!(self, Self::Storm | Self::LostNode | Self::Restore)
    }
}

/// How large the cluster is, and what happens to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shape {
    pub nodes: usize,
    /// The number of Raft voters. The first nodes begin as such.
    pub voters: usize,
    pub partitions: u32,
    pub trial: Trial,
}

impl Shape {
    pub const USUAL: Self = Self { nodes: 3, voters: 3, partitions: 2, trial: Trial::Storm };
    /// One active on each node.
    pub const EVEN: Self = Self { nodes: 3, voters: 3, partitions: 3, trial: Trial::GrayFailure };
    /// The cluster size for the scenario that loses a node with many actives.
    pub const LARGE: Self = Self { nodes: 12, voters: 3, partitions: 96, trial: Trial::LostNode };
    /// The same scenario at a fraction of the cost.
    pub const MEDIUM: Self = Self { nodes: 6, voters: 3, partitions: 24, trial: Trial::LostNode };

    fn hosts(self) -> impl Iterator<Item = HostId> {
        (0..self.nodes).map(HostId)
    }
}

/// Handles for inspecting a running node.
#[derive(Clone)]
pub struct Seen {
    pub cluster: Cluster,
    pub statuses: Statuses,
    pub health: Arc<Health>,
    pub table: Arc<NodeTable>,
}

/// The inspection handles of each host, or `None` if it runs no process.
pub type Nodes = Vec<Arc<Mutex<Option<Seen>>>>;

pub struct World {
    seed: u64,
    shape: Shape,
    scenario: Option<Scenario>,
    mistake: Option<Mistake>,
    simulation: Simulation,
    folder: tempfile::TempDir,
    configs: Vec<Arc<Config>>,
    kafka: Arc<Mutex<Kafka>>,
    weather: Arc<Mutex<Weather>>,
    begin: Instant,
    producers: Producers,
    /// The host whose data folder was backed up.
    copied: Option<HostId>,
    nodes: Nodes,
    /// The shutdown signal of each process, or `None` once it was sent.
    stops: Vec<Option<oneshot::Sender<()>>>,
    /// Processes to be started.
    starts: Vec<(Duration, HostId)>,
    /// The host whose process is not started again when it has shut down.
    kept_down: Option<HostId>,
    has_plain_topics: bool,
    slow_clocks: BTreeSet<HostId>,
    dice: Dice,
    /// The messages with which processes exited.
    ends: Arc<Mutex<Vec<String>>>,
    checks: Checks,
    receivers: Option<Receivers>,
    tables: Option<Tables>,
}

impl World {
    pub fn new(seed: u64, shape: Shape, scenario: Option<Scenario>, mistake: Option<Mistake>) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let simulation = Simulation::new(seed, &input::ADDRESSES[..shape.nodes]);
        mistake.inspect(|mistake| mistake.arm());
        let mut input = Input::new(seed, shape);
        let oracle = Oracle::of_seed(seed, shape.partitions).filter(|_| shape.trial == Trial::Storm);
        let settings = match &oracle {
            Some(oracle) => oracle.settings(),
            None if shape.trial == Trial::Restore => restore::SETTINGS.to_owned(),
            None if input::has_default_windows(shape, seed) => input::DEFAULT_WINDOWS.to_owned(),
            None => input.settings(seed),
        };
        let has_table = shape.trial == Trial::Storm && mistake.is_none() && Dice::new(seed, 97).chance(400);
        let settings = if has_table { device_table::extend_toml(&settings) } else { settings };
        // After a retirement, no device goes offline and no empty window is published, as the ledger would expect.
        let needs_silence = oracle.as_ref().is_some_and(Oracle::needs_silence);
        let retired_at = oracle.as_ref().map(|_| FEED_END + Duration::from_millis(200));
        let mut inputs =
            Inputs::of_seed(seed, &settings, shape.trial == Trial::Storm && scenario.is_none(), retired_at);
        if needs_silence && inputs.retires(1) {
            inputs = Inputs::of_seed(seed, &settings, false, None);
        }
        let settings = inputs.toml(&settings);
        // If replicas hold the only copies of the state, two faults must not destroy all of them.
        let needs_two = shape.nodes > shape.voters || scenario.is_some_and(Scenario::destroys_records);
        let choices = if shape.trial.has_default_timeouts() { [1, 1, 2] } else { [1, 2, 2] };
        let standbys = match shape.trial {
            Trial::Absence => Absence::of_seed(seed).standbys,
            _ if needs_two && shape.trial != Trial::ZoneLoss => 2,
            _ => Dice::new(seed, 10).pick(&choices),
        };
        tracing::info!(settings, standbys, ?inputs);
        let names = &NAMES[..shape.nodes];
        let config = |name: &&str| Arc::new(input::config(shape, name, folder.path(), &settings, seed, standbys));
        let configs: Vec<_> = names.iter().map(config).collect();
        let has_plain_topics = shape.trial == Trial::Storm && Dice::new(seed, 92).chance(200);
        tracing::info!(has_plain_topics);
        let mut kafka = kafka::broker(&configs[0], shape.partitions, !has_plain_topics);
        if scenario.is_none() && mistake.is_none() && Dice::new(seed, 94).chance(200) {
            tracing::info!("kafka hides offsets");
            kafka.hide_offsets();
        }
        if mistake.is_none() && storm::blockage(seed, shape).is_empty() && Dice::new(seed, 102).chance(200) {
            kafka.log_end_lookups = Dice::new(seed, 103).pick(&[LogEndLookups::Ignored, LogEndLookups::Refused]);
            tracing::info!(?kafka.log_end_lookups);
        }
        let mut producers = Producers::new(input, oracle, inputs.clone(), shape);
        producers.is_append_time |= shape.trial == Trial::Restore && seed.is_multiple_of(2);
        producers.feed(&mut kafka, Duration::ZERO);
        let kafka = Arc::new(Mutex::new(kafka));
        let nodes: Nodes = names.iter().map(|_| Arc::default()).collect();
        let has_receivers = shape.trial == Trial::Storm && mistake.is_none() && Dice::new(seed, 95).chance(700);
        tracing::info!(has_receivers);
        Self {
            tables: (has_table || shape.trial == Trial::Restore).then(Tables::default),
            receivers: has_receivers.then(|| Receivers::new(seed, &nodes)),
            seed,
            shape,
            scenario,
            mistake,
            simulation,
            folder,
            configs,
            kafka,
            weather: Arc::new(Mutex::new(Weather::new(Dice::new(seed, 3)))),
            begin: Instant::now(),
            producers,
            copied: None,
            nodes,
            stops: names.iter().map(|_| None).collect(),
            starts: Vec::new(),
            kept_down: None,
            has_plain_topics,
            slow_clocks: BTreeSet::new(),
            dice: Dice::new(seed, 5),
            ends: Arc::default(),
            checks: Checks::new(shape, scenario, inputs),
        }
    }

    /// With a failpoint, the seed takes the tour that leads there instead of a storm.
    pub fn run(mut self, failpoint: Option<&'static str>) -> SeedResult {
        self.shape.hosts().for_each(|host| self.start(host));
        match self.shape.trial {
            Trial::Storm => self.storm(failpoint),
            Trial::GrayFailure => self.check_availability(),
            Trial::Routine => self.check_routine(),
            Trial::Sweep => self.check_request_fault(),
            Trial::LostNode => self.lose_a_node(),
            Trial::Absence => self.check_absence(),
            Trial::NoFailover => self.check_no_failover(),
            Trial::ZoneLoss => self.check_zone_loss(),
            Trial::Restore => return self.check_restore(),
        }
        self.calm(self.simulation.now() + BACK_WITHIN);
        if let Some(host) = self.copied {
            self.put_back(host);
            self.calm(self.simulation.now() + BACK_WITHIN);
        }
        self.await_silence();
        if self.shape.trial == Trial::Storm {
            self.await_tables();
            self.await_rest();
            self.await_receivers();
            self.calm(self.simulation.now() + BACK_WITHIN);
        }
        self.check_downtime();
        if failpoint.is_some() && !failpoints::is_reached() {
            self.checks.failures.push(failpoints::NOT_REACHED.to_owned());
        }
        self.judge()
    }

    fn storm(&mut self, failpoint: Option<&'static str>) {
        let mut events = storm::draw(self.seed, self.shape, self.scenario, self.producers.oracle.is_some());
        if self.tables.is_some() {
            let deeds = device_table::draw(self.seed, self.shape, self.scenario);
            events.extend(deeds.into_iter().map(|(at, deed)| (at, Event::Deed(deed))));
            events.sort_by_key(|(at, _)| *at);
        }
        if let Some(point) = failpoint {
            events.retain(|(_, event)| matches!(event, Event::Accident(_)));
            events.extend(failpoints::tour(self.seed, self.shape, point));
            events.sort_by_key(|(at, _)| *at);
        }
        let is_only_fault = events.iter().all(|(_, event)| !matches!(event, Event::Fault(_)));
        self.producers.gateway.must_stop_timeouts = is_only_fault;
        let mut events = events.into_iter().peekable();
        while self.simulation.now() < STORM_END && self.checks.failures.is_empty() {
            if self.simulation.now() == STORM_BEGIN {
                self.copy_a_disk();
            }
            while let Some((_, event)) = events.next_if(|(at, _)| *at <= self.simulation.now()) {
                self.happen(event);
            }
            self.go_on();
        }
        events.filter(|(_, event)| !matches!(event, Event::Deed(_))).for_each(|(_, event)| self.happen(event));
        failpoints::disarm();
    }

    /// The node with the most actives loses its power, and comes back a while after.
    fn lose_a_node(&mut self) {
        self.run_until(Duration::from_secs(6));
        let counts: Vec<_> = self.shape.hosts().map(|host| (count_actives(self.seen(host)), host)).collect();
        let (most, lost) = counts.iter().copied().max().expect("there are nodes");
        tracing::info!(?counts, "actives before the loss");
        if most == 0 || counts.iter().map(|(count, _)| count).sum::<usize>() != self.shape.partitions as usize {
            self.checks.failures.push(format!("not all partitions have begun after 6 s: {counts:?}"));
        }
        self.befall(Fault::Crash(lost, Crash::Power));
        self.run_until(Duration::from_secs(9));
        let others = self.shape.hosts().filter(|host| *host != lost).map(|host| count_actives(self.seen(host)));
        let left = others.sum::<usize>();
        if left != self.shape.partitions as usize {
            self.checks.failures.push(format!("3 s after the loss of {most} actives {left} partitions have one"));
        }
        self.befall(Fault::Start { host: lost, without_disk: false });
        self.run_until(STORM_END);
    }

    /// For every tenth seed, backs up a node's data folder before the storm, to be restored afterwards.
    fn copy_a_disk(&mut self) {
        if self.seed.is_multiple_of(10) {
            let host = HostId(usize::try_from(self.seed / 10).expect("a short one") % self.shape.nodes);
            let disk = self.disk(host);
            let copied = Command::new("cp").arg("-a").args([&disk, &disk.with_extension("copy")]).status();
            assert!(copied.is_ok_and(|status| status.success()), "cannot copy {}", disk.display());
            self.copied = Some(host);
        }
    }

    fn put_back(&mut self, host: HostId) {
        self.befall(Fault::Crash(host, Crash::Process));
        let disk = self.disk(host);
        std::fs::remove_dir_all(&disk).expect("it is ours");
        std::fs::rename(disk.with_extension("copy"), disk).expect("it is ours");
        self.befall(Fault::Start { host, without_disk: false });
    }

    /// Ends all faults. The cluster must recover by `end`.
    fn calm(&mut self, end: Duration) {
        for host in self.shape.hosts() {
            self.simulation.set_frozen(host, false);
            let is_due = self.starts.iter().any(|(_, due)| *due == host);
            if !self.simulation.is_running(host) && !is_due {
                self.start(host);
            }
        }
        let earliest_end =
            self.producers.end_at + if self.scenario.is_some() { LOSS_FOUND_WITHIN } else { Duration::ZERO };
        while self.checks.failures.is_empty() {
            self.go_on();
            let now = self.simulation.now();
            if is_time(now, TIDY_EVERY) {
                self.tidy();
            }
            if now > earliest_end && is_time(now, LOOK_EVERY) {
                let kafka = self.kafka.lock();
                if self.checks.is_level(&self.nodes, &kafka, &self.configs[0]) {
                    break;
                }
            }
            if now > end {
                let missing = self.checks.missing.clone();
                self.checks.failures.push(format!("not level {BACK_WITHIN:?} after all faults: {missing}"));
            }
        }
    }

    /// Runs until the windows of the silent devices are closed, and agree with the ledger.
    fn await_silence(&mut self) {
        let Some(oracle) = &self.producers.oracle else { return };
        let end = self.simulation.now() + oracle.closed_within();
        while self.checks.failures.is_empty() {
            self.go_on();
            if is_time(self.simulation.now(), LEDGER_EVERY) {
                match self.compare_ledger(|_, _| Stage::Silent) {
                    Ok(true) => return self.calm(self.simulation.now() + BACK_WITHIN),
                    _ if self.simulation.now() < end => {}
                    Ok(false) => self.checks.failures.push("the commits do not end".to_owned()),
                    Err(error) => self.checks.failures.push(format!("in the end, {error}")),
                }
            }
        }
    }

    /// Runs until a check passes. Its last error counts if that takes too long.
    fn await_check(&mut self, within: Duration, check: impl Fn(&mut Self) -> Result<(), String>) {
        let end = self.simulation.now() + within;
        while self.checks.failures.is_empty() {
            match check(self) {
                Ok(()) => return,
                Err(error) if self.simulation.now() >= end => self.checks.failures.push(error),
                Err(_) => (0..TIDY_EVERY).for_each(|_| self.go_on()),
            }
        }
    }

    /// All partitions come to use the last file of devices, and their alarms agree with it.
    fn await_tables(&mut self) {
        let Some(tables) = self.tables.clone() else { return };
        self.await_check(BACK_WITHIN, |world| {
            let nodes: Vec<_> = world.shape.hosts().filter_map(|host| world.seen(host)).collect();
            let Some(number) = tables.check_versions(&nodes)? else { return Ok(()) };
            let kafka = world.kafka.lock();
            (0..world.shape.partitions).try_for_each(|partition| {
                device_table::check_switches(&kafka, &world.configs[0], partition)?;
                device_table::check_alarms(&kafka, &world.configs[0], partition, number)
            })
        });
    }

    /// P18: each receiver comes to have the open alarms, and has got nothing wrong on the way.
    fn await_receivers(&mut self) {
        let Some(receivers) = self.receivers.clone() else { return };
        let topic = self.configs[0].topic_names().alarms;
        self.await_check(BACK_WITHIN, |world| receivers.check(&world.kafka.lock(), &topic, world.scenario.is_some()));
    }

    /// P19: the history agrees with the observer, once the last reports have arrived.
    fn check_downtime(&mut self) {
        let interval_ms = self.commit_interval().as_millis().try_into().expect("short");
        self.await_check(REPORTED_WITHIN, |world| {
            let Some(seen) = world.shape.hosts().find_map(|host| world.seen(host)) else { return Ok(()) };
            world.checks.observer.check(&seen.cluster, interval_ms)
        });
    }

    /// How long an active may let input wait.
    fn commit_interval(&self) -> Duration {
        let config = &self.configs[0];
        if config.is_commit_interval_flexible() { QUIET_INTERVAL } else { config.active.commit_interval.get() }
    }

    /// Returns whether the ledger could judge all partitions.
    fn compare_ledger(&mut self, stage: impl Fn(&Checks, u32) -> Stage) -> Result<bool, String> {
        let Some(oracle) = &mut self.producers.oracle else { return Ok(true) };
        let (kafka, topics) = (self.kafka.lock(), self.configs[0].topic_names());
        (0..self.shape.partitions).try_fold(true, |is_complete, partition| {
            Ok(oracle.check(&kafka, (&topics, &self.producers.inputs), partition, stage(&self.checks, partition))?
                && is_complete)
        })
    }

    fn judge(mut self) -> SeedResult {
        if self.checks.failures.is_empty() {
            let log = kafka::log_outside(&self.kafka, &self.configs[0]);
            self.checks.verify(&self.configs[0], &log);
            self.checks.history(&self.nodes);
            let seen: Vec<_> = self.shape.hosts().filter_map(|host| self.seen(host)).collect();
            seen.iter().for_each(|seen| self.checks.counters(seen));
            tell_operations(self.seen(HostId(0)));
        }
        let failure = (!self.checks.failures.is_empty()).then(|| self.checks.failures.join("; "));
        SeedResult { trace: self.simulation.trace(), timed_kills: self.checks.observer.timed_kills, failure }
    }

    /// Stops early if a check fails.
    fn run_until(&mut self, end: Duration) {
        while self.simulation.now() < end && self.checks.failures.is_empty() {
            self.go_on();
        }
    }

    /// Advances the simulation by one step.
    fn go_on(&mut self) {
        self.producers.feed(&mut self.kafka.lock(), self.simulation.now());
        let idle_step = self.weather.lock().idle_step;
        match idle_step {
            Some(step) => self.simulation.step_by(step),
            None => self.simulation.step(),
        }
        let now = self.simulation.now();
        let is_long = matches!(self.shape.trial, Trial::Absence | Trial::Sweep);
        if is_time(now, if is_long { LONG_LOOK_EVERY } else { LOOK_EVERY }) {
            let kafka = self.kafka.lock();
            self.checks.look(&self.nodes, &kafka, &self.configs[0], now);
        }
        // While Kafka loses records, outputs and state may differ until the repair.
        if is_time(now, LEDGER_EVERY) && self.scenario.is_none() {
            self.checks.look_at_status(&self.nodes, &self.configs[0], now);
            let stage = |checks: &Checks, partition| Stage::Before(checks.consumed.get(&partition).map_or(0, |it| *it));
            let result = self.compare_ledger(stage);
            self.checks.failures.extend(result.err());
        }
        if is_time(now, REPORTS_EVERY) {
            let (nodes, interval) = (self.running(), self.commit_interval());
            let result = self.checks.outage_reports.check(&nodes, interval, now);
            self.checks.failures.extend(result.err());
        }
        if is_time(now, TIDY_EVERY) {
            self.change_inputs();
        }
        for host in self.shape.hosts() {
            self.look_at_end(host);
        }
        let (due, later): (Vec<_>, Vec<_>) = self.starts.iter().copied().partition(|(at, _)| *at <= now);
        self.starts = later;
        due.into_iter().for_each(|(_, host)| self.befall(Fault::Start { host, without_disk: false }));
    }

    /// Schedules a restart for a process that was stopped or killed.
    fn look_at_end(&mut self, host: HostId) {
        let was_told = self.stops[host.0].is_none();
        let died = self.simulation.is_killed(host);
        if !died && !self.simulation.has_ended(host) {
            return;
        }
        let ends = self.ends.lock().split_off(0);
        if !died && (!was_told || ends.iter().any(|end| end != "Ok(())")) {
            self.checks.failures.push(format!("{} has ended: {}", NAMES[host.0], ends.join(", ")));
        }
        self.befall(Fault::Crash(host, Crash::Process));
        if self.kept_down == Some(host) {
            return;
        }
        let pause = self.dice.time(Duration::from_millis(50), Duration::from_secs(2));
        self.starts.push((self.simulation.now() + pause, host));
    }

    fn seen(&self, host: HostId) -> Option<Seen> {
        self.nodes[host.0].lock().clone()
    }

    fn running(&self) -> Vec<(HostId, Seen)> {
        self.shape.hosts().filter_map(|host| Some((host, self.seen(host)?))).collect()
    }

    fn disk(&self, host: HostId) -> PathBuf {
        self.folder.path().join(NAMES[host.0])
    }

    fn start(&mut self, host: HostId) {
        // A starting node adopts the earlier of its own clock and its first peer's. It may then read a backlog from any time of the storm.
        if self.has_plain_topics
            && !self.slow_clocks.is_empty()
            && let Some(oracle) = &mut self.producers.oracle
        {
            let ms = |at: Duration| BEGIN_MS + i64::try_from(at.as_millis()).expect("a short simulation");
            oracle.ledger.allow_ahead(ms(STORM_BEGIN)..=ms(STORM_END + CLOCK_CORRECTED_WITHIN));
        }
        let mut config = Arc::clone(&self.configs[host.0]);
        let is_again = self.nodes[host.0].lock().is_some();
        if is_again && self.seed % 5 == 4 {
            // Simulate an edit of the node's configuration file while it was down.
            let other = format!("[input]\ntopic = \"{}\"\n[window]\nsize = \"7s\"\n", self.producers.inputs.of(0).0);
            let other = Settings::from_toml(&other).expect("a configuration");
            config = Arc::new(config.with_settings(Arc::new(other)));
        }
        let log = self.log(host);
        let routes = Vec::from_iter(self.receivers.iter().flat_map(|receivers| receivers.routes(host, &log)));
        let (seen, ends) = (Arc::clone(&self.nodes[host.0]), Arc::clone(&self.ends));
        let (stop, told) = oneshot::channel();
        self.stops[host.0] = Some(stop);
        let stop = async {
            if told.await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        self.simulation.start(host, async move {
            let started = |cluster: &Cluster, statuses: &Statuses, health: &Arc<Health>, table: &Arc<NodeTable>| {
                let node = Seen {
                    cluster: cluster.clone(),
                    statuses: statuses.clone(),
                    health: Arc::clone(health),
                    table: Arc::clone(table),
                };
                *seen.lock() = Some(node);
            };
            let routes = Routes(routes.into_iter().map(|route| (route, tokio::runtime::Handle::current())).collect());
            let result = hotspare_server::run_simulated(&config, log, routes, started, stop).await;
            ends.lock().push(format!("{result:?}"));
        });
    }

    fn log(&self, host: HostId) -> Arc<dyn Log> {
        // Each node has a transactional id of its own, so that nobody is fenced.
        let owner = if self.mistake == Some(Mistake::NoFencing) { NAMES[host.0] } else { "plant" };
        let way = |follows| kafka::Way { host, follows, begin: self.begin, weather: Arc::clone(&self.weather) };
        let log = kafka::NodeLog::new(owner, way, &self.kafka, &self.configs[host.0], self.shape);
        match self.mistake {
            Some(Mistake::EpochKept) => Arc::new(log.keeping_epoch()),
            Some(mistake) => Arc::new(Mistaken { log: Arc::new(log), mistake }),
            None => Arc::new(log),
        }
    }
}

fn is_time(now: Duration, every_ms: u128) -> bool {
    now.as_millis().is_multiple_of(every_ms)
}

fn count_actives(seen: Option<Seen>) -> usize {
    seen.map_or(0, |seen| seen.statuses.all().values().filter(|status| status.role == Role::Active).count())
}

/// Logs all operations, for debugging a single seed.
fn tell_operations(seen: Option<Seen>) {
    for operation in seen.iter().flat_map(|seen| seen.cluster.operations()) {
        let steps: Vec<_> = operation.steps.iter().map(|step| (step.partition, step.state)).collect();
        tracing::info!(name = operation.kind.name(), state = ?operation.state, ?steps, detail = ?operation.detail, "operation");
    }
}
