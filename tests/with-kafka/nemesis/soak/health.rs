//! What the status says during the soak.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use hotspare_harness::node::Node;
use hotspare_os::sync::Mutex;
use serde_json::Value;

use super::deployment::Deployment;

const TICK: Duration = Duration::from_millis(500);

pub fn check_ok(deployment: &Deployment<'_>) -> Result<(), String> {
    deployment.scene.cluster.nodes.iter().try_for_each(|node| {
        let status = node.status().unwrap_or_default();
        if is_ok(&status) { Ok(()) } else { Err(format!("{} reports {}", node.slot, status["findings"])) }
    })
}

pub fn check_standbys(deployment: &Deployment<'_>) -> Result<(), String> {
    let status = deployment.scene.cluster.nodes.iter().find_map(Node::status).unwrap_or_default();
    if has_standbys(&status) { Ok(()) } else { Err(format!("a partition has no standby: {}", status["findings"])) }
}

pub fn is_ok(status: &Value) -> bool {
    status["health"] == "ok"
}

pub fn has_standbys(status: &Value) -> bool {
    status["partitions"]
        .as_array()
        .is_some_and(|all| !all.is_empty() && all.iter().all(|partition| partition["promotable"].as_u64() > Some(0)))
}

/// The status of the Raft leader, by the number of the tick.
type Samples = Mutex<BTreeMap<u32, Value>>;

/// Samples the status until it is dropped.
pub struct StatusLog(Arc<Samples>);

impl StatusLog {
    pub fn start(nodes: &[Node]) -> Self {
        let samples = Arc::default();
        let begin = Instant::now();
        // Each node has a thread, because a frozen one blocks its request.
        for node in nodes {
            let client = Node::new(&node.slot, &node.config, &node.log, &node.http);
            let samples = Arc::downgrade(&samples);
            std::thread::spawn(move || sample(&client, begin, &samples));
        }
        Self(samples)
    }

    /// For how long no leader gave a status that passes the test.
    pub fn seconds_without(&self, test: impl Fn(&Value) -> bool) -> f64 {
        let samples = self.0.lock();
        let last = samples.keys().next_back().expect("a leader has responded");
        let failed = (1..=*last).filter(|tick| !samples.get(tick).is_some_and(&test)).count();
        failed as f64 * TICK.as_secs_f64()
    }

    /// For how long each code led the findings.
    pub fn seconds_by_finding(&self) -> BTreeMap<String, f64> {
        let mut seconds = BTreeMap::new();
        for code in self.0.lock().values().filter_map(|status| status["findings"][0]["code"].as_str()) {
            *seconds.entry(code.to_owned()).or_default() += TICK.as_secs_f64();
        }
        seconds
    }
}

fn sample(node: &Node, begin: Instant, samples: &Weak<Samples>) {
    for tick in 1.. {
        let Some(wait) = (tick * TICK).checked_sub(begin.elapsed()) else { continue };
        std::thread::sleep(wait);
        let status = node.status().unwrap_or_default();
        let Some(samples) = samples.upgrade() else { return };
        if status["is_leader"] == true && status["has_quorum"] == true {
            samples.lock().entry(tick).or_insert(status);
        }
    }
}
