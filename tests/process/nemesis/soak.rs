//! A compressed day of a cold chain and its meters. It begins on the last release, and the troubles come in a seeded order.
//! Ledgers that share no code with hotspare judge the windows, the deliveries and the recorded downtime.

mod deliveries;
mod downtime;
mod fleet;
mod troubles;
mod windows;

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use downtime::Downtime;
use fleet::{FREEZERS, Fleet, METERS};
use hotspare_harness::alertmanager::Alertmanager;
use hotspare_harness::broker::Broker;
use hotspare_harness::cluster::TestCluster;
use hotspare_harness::webhook::Webhook;
use hotspare_harness::{release, verdict};
use hotspare_system::sync::Mutex;
use hotspare_system::wall_clock_ms;
use troubles::Trouble;

use super::faults::Scene;
use super::site::{Disks, NODES, PARTITIONS, Places, start_brokers};
use super::{WITHIN, meters, network, number};
use crate::recovery::operator::Operator;

/// A minute and an hour of the compressed day.
const MINUTE_MS: i64 = 200;
const HOUR_MS: i64 = 60 * MINUTE_MS;

/// A duration of the compressed day, as a TOML value.
fn minutes(count: i64) -> String {
    format!("'{}ms'", count * MINUTE_MS)
}

struct Day<'a> {
    seed: u64,
    begin_ms: i64,
    scene: Scene<'a>,
    fleet: &'a Mutex<Fleet>,
    operator: Operator,
    webhook: Webhook,
    alertmanager: Alertmanager,
    downtime: Downtime,
}

impl Day<'_> {
    fn run(&mut self) {
        self.wait_for_hour(2);
        self.say("upgrade");
        self.upgrade();
        let upgraded_ms = wall_clock_ms();
        self.downtime.ignore(0..upgraded_ms);
        self.fleet.lock().add_late_data(upgraded_ms);
        for (hour, trouble) in (4..).step_by(2).zip(Trouble::of_day(self.seed)) {
            self.wait_for_hour(hour);
            self.say(&format!("{trouble:?}"));
            self.with_unplugged_freezer(|day| day.suffer(&trouble));
            self.eventually(Self::check_health);
        }
        self.wait_for_hour(24);
        self.say("the fleet stops");
        self.fleet.lock().stop();
        self.judge(upgraded_ms);
    }

    /// A freezer fails as the trouble begins. It is repaired only when its alarm has been delivered.
    fn with_unplugged_freezer(&mut self, trouble: impl FnOnce(&mut Self)) {
        let device = self.fleet.lock().unplug();
        trouble(self);
        self.eventually(|day| deliveries::check_offline(&device, "raised", &day.webhook.events()));
        self.fleet.lock().plug_in();
        self.eventually(|day| deliveries::check_offline(&device, "cleared", &day.webhook.events()));
    }

    fn check_health(&self) -> Result<(), String> {
        self.scene.cluster.nodes.iter().try_for_each(|node| {
            let status = node.status().unwrap_or_default();
            if status["health"] == "ok" { Ok(()) } else { Err(format!("{} reports {}", node.slot, status["findings"])) }
        })
    }

    fn judge(&mut self, upgraded_ms: i64) {
        let cluster = &self.scene.cluster;
        let windows = self.eventually(|day| {
            let (series, outputs) = (day.fleet.lock().series(), cluster.broker.read_committed(&cluster.output_topic()));
            windows::check(day.seed, &series, &outputs)
        });
        self.say(&format!("{windows} outputs agree with the devices"));
        self.fleet.lock().stop_probes();
        let alarms = self.eventually(|day| {
            let (series, events) = (day.fleet.lock().series(), day.webhook.events());
            deliveries::check_firing(&events, &day.alertmanager, upgraded_ms)?;
            deliveries::check(&series, &events, upgraded_ms)
        });
        self.say(&format!("the webhook has all alarms and no false one: {alarms:?}"));
        self.downtime.read_history(cluster);
        let downtime = self.downtime.check(&cluster.broker.read_committed(&cluster.alarm_topic()));
        self.say(&downtime.unwrap_or_else(|error| panic!("{error}")));
        let report = self.scene.cluster.wait_consumed();
        assert!(report.is_clean(), "verify disagrees with the ledgers: {}", verdict::text(&report));
    }

    fn eventually<T>(&self, check: impl Fn(&Self) -> Result<T, String>) -> T {
        let begin = Instant::now();
        loop {
            match check(self) {
                Ok(value) => return value,
                Err(error) => assert!(begin.elapsed() < WITHIN, "seed {}: {error}", self.seed),
            }
            std::thread::sleep(Duration::from_secs(1));
        }
    }

    fn wait_for_hour(&self, hour: i64) {
        let left_ms = self.begin_ms + hour * HOUR_MS - wall_clock_ms();
        std::thread::sleep(Duration::from_millis(left_ms.try_into().unwrap_or(0)));
    }

    fn say(&self, text: &str) {
        let (now_ms, seed) = (wall_clock_ms(), self.seed);
        let minute = (now_ms - self.begin_ms) / MINUTE_MS;
        eprintln!("soak {seed} at {:02}:{:02} ({now_ms})  {text}", minute / 60, minute % 60);
    }
}

/// A cluster with the default timeouts and one standby, and with those settings of the guides that the last release knows.
fn prepare<'b>(broker: &'b Broker, places: &Places, operator: &Operator, seed: u64) -> TestCluster<'b> {
    broker.create_topic(METERS, PARTITIONS, &[]);
    let settings = format!(
        "auth.tokens_file = {tokens:?}
        peers.plaintext = true
        cluster.slot_takeover_after = '3s'
        planner.rebalance_after = {half_hour}
        output.increase.metrics = ['energy']
        output.time_weighted_mean.metrics = ['temperature']
        [input]
        topic = '{FREEZERS}'
        topics = ['{FREEZERS}', '{METERS}']
        limits.max_future = {grace}
        value = [{{ name = 'temperature', pointer = '/value' }}]
        override.{METERS}.value = [{{ name = 'energy', pointer = '/value' }}]",
        tokens = operator.path("tokens"),
        half_hour = minutes(30),
        grace = minutes(5),
    );
    TestCluster::of(broker, NODES, PARTITIONS)
        .config(&windows::settings(seed).toml())
        .config(&settings)
        .config(&deliveries::released_rules())
        .without("input", "topic")
        .env("NO_PROXY", &places.client.host)
        .hosts(&places.nodes)
        .production_timeouts()
        .prepare()
}

/// Sends what is due, until the other end of the channel is dropped.
fn feed(broker: &Broker, fleet: &Mutex<Fleet>, end: &mpsc::Receiver<()>) {
    while end.recv_timeout(Duration::from_millis(50)) == Err(RecvTimeoutError::Timeout) {
        for topic in [FREEZERS, METERS] {
            let readings = fleet.lock().due(topic, wall_clock_ms());
            broker.produce(topic, &Vec::from_iter(readings.iter().map(meters::record)));
        }
    }
}

#[test]
fn a_day_of_mixed_trouble_agrees_with_the_ledgers() {
    let Some(old) = release("38ce555") else { return };
    let Some((_network, places)) = network(1) else { return };
    let Some(alertmanager) = Alertmanager::start_at(&places.client.host) else { return };
    let (seed, operator, webhook) = (number("SEED", 1), Operator::new(), Webhook::start_at(&places.client.host));
    let brokers = start_brokers(&places);
    let broker = &brokers.all[0];
    let cluster = prepare(broker, &places, &operator, seed);
    let mut scene = Scene { brokers: &brokers, cluster, places, disks: Disks::none() };
    (0..NODES).for_each(|node| scene.start_program(node, &old));
    scene.cluster.wait_ready();
    let begin_ms = wall_clock_ms();
    let fleet = &Mutex::new(Fleet::new(seed, begin_ms));
    let downtime = Downtime::default();
    let mut day = Day { seed, begin_ms, scene, fleet, operator, webhook, alertmanager, downtime };
    day.say(&windows::settings(seed).toml().replace('\n', "; "));
    std::thread::scope(|scope| {
        let (_running, end) = mpsc::channel();
        scope.spawn(move || feed(broker, fleet, &end));
        day.run();
    });
}
