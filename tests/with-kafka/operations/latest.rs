//! Rules on several metrics of a device, on real nodes. What the pumps have sent decides which events are right.

use std::collections::BTreeMap;

use hotspare_harness::budget;
use hotspare_os::wall_clock_ms;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::alarms::events;
use super::*;

const SETTINGS: &str = r#"
input.value = [{ name = "value", name_pointer = "/tag", pointer = "/v" }]
replication.standbys = 2
failover = { antiflap_base = "1ms", antiflap_max = "1ms" }
[[alarm]]
name = "dry"
raise = "latest.valve == 1 && latest.flow < 3"
[[alarm]]
name = "long"
raise = "latest.valve == 1 && latest.flow < 3"
for = "1h"
[[alarm]]
name = "fresh"
raise = "latest.valve == 1 && latest.flow < 3"
max_age = { flow = "40m" }
"#;
/// Far longer than the test, so that only readings complete a duration.
const STEP_MS: i64 = 1_500_000;
const FOR_MS: i64 = 3_600_000;
const MAX_AGE_MS: i64 = 2_400_000;
/// Stands for the values in an event that has none.
const NO_VALUE: i64 = -1;

/// The state, the time, the valve and the flow.
type Event = (String, i64, i64, i64);

#[derive(Default)]
struct Pump {
    time_ms: i64,
    valve: Option<i64>,
    flow: Option<i64>,
    flow_expires_ms: i64,
    dry_since_ms: Option<i64>,
    /// The events that the readings so far must cause, by rule.
    wanted: BTreeMap<&'static str, Vec<Event>>,
}

impl Pump {
    fn note(&mut self, rule: &'static str, is_open: bool, time_ms: i64) {
        let events = self.wanted.entry(rule).or_default();
        if let Some((valve, flow)) = self.valve.zip(self.flow).filter(|_| is_open == events.len().is_multiple_of(2)) {
            events.push((if is_open { "raised" } else { "cleared" }.to_owned(), time_ms, valve, flow));
        }
    }

    /// Measures one value, and returns its payload. The valve is sent only when it changes.
    fn measure(&mut self, name: &str, random: &mut ChaCha8Rng) -> String {
        self.time_ms += STEP_MS;
        if let Some(end_ms) = self.dry_since_ms.map(|ms| ms + FOR_MS).filter(|end_ms| *end_ms <= self.time_ms) {
            self.note("long", true, end_ms);
        }
        let fresh = self.wanted.entry("fresh").or_default();
        if self.flow_expires_ms < self.time_ms && !fresh.len().is_multiple_of(2) {
            fresh.push(("cleared".to_owned(), self.flow_expires_ms, NO_VALUE, NO_VALUE));
        }
        let (tag, value) = if random.random_bool(0.2) {
            ("valve", *self.valve.insert(1 - self.valve.unwrap_or(0)))
        } else {
            self.flow_expires_ms = self.time_ms + MAX_AGE_MS;
            ("flow", *self.flow.insert(random.random_range(0..4)))
        };
        let is_dry = self.valve == Some(1) && self.flow.is_some_and(|flow| flow < 3);
        self.dry_since_ms = is_dry.then_some(self.dry_since_ms.unwrap_or(self.time_ms));
        self.note("dry", is_dry, self.time_ms);
        self.note("fresh", is_dry && self.time_ms <= self.flow_expires_ms, self.time_ms);
        if !is_dry {
            self.note("long", false, self.time_ms);
        }
        payload(name, self.time_ms, tag, value)
    }
}

fn payload(device: &str, time_ms: i64, tag: &str, value: i64) -> String {
    format!(r#"{{"device":"{device}","ts":{time_ms},"tag":"{tag}","v":{value}}}"#)
}

#[test]
fn pumps_get_each_event_once_through_kills_and_a_split_pump_is_named() {
    let mut cluster = TestCluster::of(Broker::shared(), 3, 3).config(SETTINGS).start();
    let random = &mut ChaCha8Rng::seed_from_u64(118);
    let begin_ms = wall_clock_ms() - 4_000 * STEP_MS;
    let mut pumps =
        Vec::from_iter((0..6).map(|number| (format!("p{number}"), Pump { time_ms: begin_ms, ..Pump::default() })));
    let mut send = |cluster: &TestCluster<'_>| {
        let records = (0..)
            .zip(&mut pumps)
            .map(|(number, (name, pump))| Rec::new(number % 3, name.clone(), pump.measure(name, random)));
        cluster.broker.produce(&cluster.topic, &records.collect::<Vec<_>>());
    };
    for _ in 0..budget(4, 100) {
        let active = cluster.wait_active(0, WITHIN);
        (0..20).for_each(|_| send(&cluster));
        cluster.nodes[active].kill9();
        (0..20).for_each(|_| send(&cluster));
        cluster.nodes[active].start();
        cluster.wait_ready();
    }
    cluster.wait_clean();
    let published = events(&cluster);
    assert!(published.iter().any(|event| event["reason"] == "expired"));
    for (name, pump) in &pumps {
        for (rule, wanted) in &pump.wanted {
            let own = published.iter().filter(|event| event["device"] == **name && event["alarm"] == *rule);
            let number = |value: &Value| value.as_i64().unwrap_or(NO_VALUE);
            let found = own.map(|event| {
                let state = event["state"].as_str().expect("text").to_owned();
                (state, number(&event["time_ms"]), number(&event["latest"]["valve"]), number(&event["latest"]["flow"]))
            });
            assert!(!wanted.is_empty());
            assert_eq!(&found.collect::<Vec<_>>(), wanted, "{rule} of {name}");
        }
    }

    let now_ms = wall_clock_ms();
    let records = [(0, "split", "valve"), (1, "split", "flow"), (2, "whole", "valve"), (2, "whole", "flow")];
    let records = records.map(|(partition, device, tag)| Rec::new(partition, tag, payload(device, now_ms, tag, 1)));
    cluster.broker.produce(&cluster.topic, &records);
    cluster.wait_until("the command shows the values, and names the split pump", WITHIN, |cluster| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_hotspare"));
        let output = command.args(["alarms", "--server", &cluster.nodes[0].http.to_string()]).output().ok()?;
        let [listed, warned] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).expect("text"));
        let is_listed = listed.lines().any(|line| line.contains("whole") && line.contains("flow=1 valve=1"));
        (is_listed && warned.contains("The metrics of \"split\" are in different partitions")).then_some(())
    });
}
