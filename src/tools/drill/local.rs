//! A cluster of `hotspare node` processes on this machine. `hotspare local`, the demo and the test harness all start their nodes here.

pub mod from_file;
mod node;
mod prometheus;
pub(crate) mod supervisor;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::{fs, io};

use hotspare_os::port::Port;
use hotspare_os::wall_clock_ms;
pub use node::{LocalNode, tail_of};
pub use prometheus::start_prometheus;
pub(crate) use prometheus::start_with_shipped_rules;
use tempfile::TempDir;
use toml::{Table, Value, toml};

pub struct ClusterOptions<'a> {
    /// The path of the `hotspare` executable.
    pub program: &'a str,
    pub name: &'a str,
    pub input_topic: &'a str,
    pub kafka_properties: BTreeMap<String, String>,
    pub nodes: usize,
    /// The first `voters` nodes form the cluster, and the others join it.
    pub voters: usize,
    /// A dedicated IP address for each node. Nodes without one use free loopback ports.
    pub hosts: Vec<String>,
}

/// Dropping the cluster kills its nodes and deletes its folder.
#[derive(Debug)]
pub struct LocalCluster {
    /// Node `i` has the slot `hotspare-i`.
    pub nodes: Vec<LocalNode>,
    dir: TempDir,
    _ports: Vec<(Port, Port)>,
}

impl LocalCluster {
    /// Reserves ports and writes the configuration files, but starts nothing. `configure` edits the configuration of node `i`.
    pub fn prepare(options: &ClusterOptions<'_>, configure: impl Fn(usize, &mut Table)) -> io::Result<Self> {
        let dir = tempfile::Builder::new().prefix(&format!("hotspare-{}-", options.name)).tempdir()?;
        let ports_of = |index: usize| match options.hosts.get(index) {
            Some(host) => Ok((Port::at(host, 7400), Port::at(host, 7401))),
            None => Ok((Port::try_reserve()?, Port::try_reserve()?)),
        };
        let ports = (0..options.nodes).map(ports_of).collect::<io::Result<Vec<_>>>()?;
        let slot_of = |index| format!("hotspare-{index}");
        let voter_slots: Vec<String> = (0..options.voters).map(slot_of).collect();
        let seeds: Vec<String> = ports.iter().take(options.voters).map(|(peers, _)| peers.address()).collect();
        let mut nodes = Vec::new();
        for (index, (peers, http)) in ports.iter().enumerate() {
            let slot = slot_of(index);
            let folder = dir.path().join(&slot);
            let mut config = toml! {
                cluster.name = (options.name)
                cluster.expected_slots = (voter_slots.clone())
                cluster.voters = (options.voters)
                cluster.seeds = (seeds.clone())
                node.slot = (slot.as_str())
                node.data_dir = (folder.join("data").display().to_string())
                peers.listen = (peers.address())
                peers.advertise = (peers.address())
                http.listen = (http.address())
                kafka.properties = (options.kafka_properties.clone())
                topics.replication_factor = 1
                topics.min_insync_replicas = 1
                input.topic = (options.input_topic)
            };
            configure(index, &mut config);
            let file = folder.join("hotspare.toml");
            fs::create_dir(&folder)?;
            fs::write(&file, config.to_string())?;
            nodes.push(LocalNode::new(options.program, &slot, &file, &folder.join("log"), &http.address()));
        }
        Ok(Self { nodes, dir, _ports: ports })
    }

    /// Contains a folder for each node, with `hotspare.toml`, `log` and `data`.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Keeps the folder after the cluster is dropped.
    pub fn keep(&mut self) -> &Path {
        self.dir.disable_cleanup(true);
        self.dir()
    }
}

/// Applies `overrides` to `base`. Tables are merged recursively, and other values are replaced.
pub fn merge(base: &mut Table, overrides: Table) {
    for (key, value) in overrides {
        match (base.get_mut(&key), value) {
            (Some(Value::Table(inner)), Value::Table(value)) => merge(inner, value),
            (_, value) => drop(base.insert(key, value)),
        }
    }
}

/// Returns a name that is unique across processes. Appends at most 18 letters, digits and dashes to `prefix`.
pub fn unique_name(prefix: &str) -> String {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    let count = COUNT.fetch_add(1, Ordering::Relaxed);
    format!("{prefix}-{:05x}{:x}-{count}", (wall_clock_ms() / 1000) & 0xf_ffff, std::process::id())
}
