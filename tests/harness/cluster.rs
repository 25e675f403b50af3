//! A cluster of `hotspare node` processes on a broker.

use std::path::Path;
use std::time::Duration;

use tempfile::TempDir;
use toml::{Table, Value};

use super::broker::Broker;
use super::network::NetworkHost;
use super::node::Node;
use super::ports::Port;
use super::{unique_name, wait_until_or_explain};

const READY_WITHIN: Duration = Duration::from_secs(90);

/// The default settings of test clusters, for readings such as `{"device":"a","ts":1700000000,"value":1.5}`.
const DEFAULT_CONFIG: &str = r#"
[input]
format = "json"
[input.device]
pointer = "/device"
[input.time]
pointer = "/ts"
[[input.value]]
name = "value"
pointer = "/value"
[window]
kind = "tumbling"
size = "10s"
[topics]
replication_factor = 1
min_insync_replicas = 1
"#;

#[derive(Debug)]
pub struct ClusterBuilder<'b> {
    broker: &'b Broker,
    nodes: usize,
    partitions: i32,
    topic_settings: Vec<(&'static str, &'static str)>,
    removed_keys: Vec<(&'static str, &'static str)>,
    config: Table,
    per_node: Vec<(usize, Table)>,
    env: Vec<(String, String)>,
    hosts: Vec<NetworkHost>,
}

impl<'b> ClusterBuilder<'b> {
    /// Overrides the configuration of every node with TOML. Tables are merged; other values are replaced.
    #[must_use]
    pub fn config(mut self, overrides: &str) -> Self {
        merge(&mut self.config, table(overrides));
        self
    }

    /// Overrides the configuration of one node.
    #[must_use]
    pub fn node_config(mut self, node: usize, overrides: &str) -> Self {
        self.per_node.push((node, table(overrides)));
        self
    }

    /// Removes a key that the harness would otherwise set.
    #[must_use]
    pub fn without(mut self, section: &'static str, key: &'static str) -> Self {
        self.removed_keys.push((section, key));
        self
    }

    /// Sets a configuration entry of the input topic.
    #[must_use]
    pub fn topic_setting(mut self, name: &'static str, value: &'static str) -> Self {
        self.topic_settings.push((name, value));
        self
    }

    /// Sets an environment variable for every node.
    #[must_use]
    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.env.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Runs each node on its own network host.
    #[must_use]
    pub fn hosts(mut self, places: &[NetworkHost]) -> Self {
        self.hosts = places.to_vec();
        self
    }

    fn ports(&self) -> Vec<(Port, Port)> {
        let of = |number| match self.hosts.get(number) {
            Some(NetworkHost { host, .. }) => (Port::at(host, 7400), Port::at(host, 7401)),
            None => (Port::reserve(), Port::reserve()),
        };
        (0..self.nodes).map(of).collect()
    }

    /// Creates the input topic and the files; starts nothing.
    pub fn prepare(self) -> TestCluster<'b> {
        let name = self.config.get("cluster").and_then(|cluster| cluster.get("name")).and_then(Value::as_str);
        let name = name.map_or_else(|| unique_name("test"), str::to_owned);
        let topic = self.config.get("input").and_then(|input| input.get("topic")).and_then(Value::as_str);
        let topic = topic.map_or_else(|| format!("{name}-readings"), str::to_owned);
        if !self.broker.topics().contains_key(&topic) {
            self.broker.create_topic(&topic, self.partitions, &self.topic_settings);
        }
        let dir = tempfile::Builder::new().prefix("hotspare-test-").tempdir().expect("a folder for the cluster");
        let ports = self.ports();
        let voters = if self.nodes < 3 { 1 } else { 3 };
        let slots: Vec<String> = (0..self.nodes).map(|number| format!("hotspare-{number}")).collect();
        let mut nodes = Vec::new();
        for (number, (peers, http)) in ports.iter().enumerate() {
            let base = dir.path().join(&slots[number]);
            std::fs::create_dir(&base).expect("a folder for the node");
            let mut config = table(DEFAULT_CONFIG);
            merge(&mut config, base_config(&name, &topic, self.broker, &slots[..voters], &ports[..voters], voters));
            merge(&mut config, node_config(&slots[number], &base, peers, http));
            merge(&mut config, self.config.clone());
            for (_, overrides) in self.per_node.iter().filter(|(node, _)| *node == number) {
                merge(&mut config, overrides.clone());
            }
            for (section, key) in &self.removed_keys {
                if let Some(Value::Table(section)) = config.get_mut(*section) {
                    section.remove(*key);
                }
            }
            let file = base.join("hotspare.toml");
            std::fs::write(&file, config.to_string()).expect("a configuration file");
            let mut node = Node::new(&slots[number], &file, &base.join("log"), &http.address());
            node.env.extend(self.env.iter().cloned());
            if let Some(place) = self.hosts.get(number) {
                node.move_to(place);
            }
            nodes.push(node);
        }
        TestCluster {
            broker: self.broker,
            name,
            topic,
            partitions: self.partitions,
            nodes,
            dir: Some(dir),
            _ports: ports,
        }
    }

    /// Starts all nodes and waits until they are ready and each partition has an active.
    pub fn start(self) -> TestCluster<'b> {
        let mut cluster = self.prepare();
        cluster.nodes.iter_mut().for_each(Node::start);
        cluster.wait_ready();
        for partition in 0..cluster.partitions.unsigned_abs() {
            cluster.wait_active(partition, READY_WITHIN);
        }
        cluster
    }
}

/// Dropping the cluster kills its nodes and deletes its files. If the test has failed, it prints the logs first.
#[derive(Debug)]
pub struct TestCluster<'b> {
    pub broker: &'b Broker,
    /// The cluster name, which is also the prefix of its topics.
    pub name: String,
    /// The input topic.
    pub topic: String,
    pub partitions: i32,
    /// The nodes; `nodes[i]` has the slot `hotspare-i`.
    pub nodes: Vec<Node>,
    dir: Option<TempDir>,
    _ports: Vec<(Port, Port)>,
}

impl<'b> TestCluster<'b> {
    /// Starts a cluster on the shared broker. See [`ClusterBuilder::config`] for `overrides`.
    pub fn start(nodes: usize, partitions: i32, overrides: &str) -> TestCluster<'static> {
        TestCluster::of(Broker::shared(), nodes, partitions).config(overrides).start()
    }

    pub fn of(broker: &'b Broker, nodes: usize, partitions: i32) -> ClusterBuilder<'b> {
        ClusterBuilder {
            broker,
            nodes,
            partitions,
            topic_settings: vec![("retention.ms", "-1")],
            removed_keys: Vec::new(),
            config: Table::new(),
            per_node: Vec::new(),
            env: Vec::new(),
            hosts: Vec::new(),
        }
    }

    pub fn output_topic(&self) -> String {
        format!("{}-windows", self.name)
    }

    pub fn changelog_topic(&self) -> String {
        format!("{}-changelog", self.name)
    }

    pub fn dead_letter_topic(&self) -> String {
        format!("{}-dead-letters", self.name)
    }

    /// Contains a folder for each node, with `hotspare.toml`, `log` and `data`.
    pub fn dir(&self) -> &Path {
        self.dir.as_ref().expect("kept until the cluster is dropped").path()
    }

    /// Waits until every started node is ready.
    pub fn wait_ready(&mut self) {
        self.wait_until("all running nodes are ready", READY_WITHIN, |cluster| {
            let mut dead = Vec::new();
            for node in &mut cluster.nodes {
                if node.pid().is_some() && !node.is_running() {
                    dead.push(node.slot.clone());
                }
            }
            assert!(dead.is_empty(), "ended instead of becoming ready: {dead:?}");
            cluster.nodes.iter().all(|node| node.pid().is_none() || node.is_ready()).then_some(())
        });
    }

    /// Polls until `check` returns a value. On timeout, panics with the state of each node.
    pub fn wait_until<T>(&mut self, what: &str, within: Duration, mut check: impl FnMut(&mut Self) -> Option<T>) -> T {
        let this = std::cell::RefCell::new(self);
        wait_until_or_explain(what, within, || check(&mut this.borrow_mut()), || this.borrow_mut().describe())
    }

    /// The index of the node that reports itself active for the partition.
    pub fn active_of(&self, partition: u32) -> Option<usize> {
        self.nodes.iter().position(|node| node.is_active(partition))
    }

    /// Waits until the partition has an active, and returns that node's index.
    pub fn wait_active(&mut self, partition: u32, within: Duration) -> usize {
        self.wait_until(&format!("partition {partition} has an active"), within, |cluster| cluster.active_of(partition))
    }

    /// Describes each node, for failure messages.
    pub fn describe(&mut self) -> String {
        self.nodes.iter_mut().map(Node::describe).collect::<Vec<_>>().join("\n")
    }
}

impl Drop for TestCluster<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let nodes = self.describe();
            eprintln!("=== cluster {} when the test failed\n{nodes}", self.name);
            for node in &self.nodes {
                eprintln!("=== the end of the log of {}\n{}", node.slot, node.log_tail(100));
            }
        }
        self.nodes.clear();
        if std::env::var_os("HOTSPARE_TEST_KEEP").is_some()
            && let Some(dir) = self.dir.take()
        {
            eprintln!("=== files of cluster {}: {}", self.name, dir.keep().display());
        }
    }
}

fn base_config(
    name: &str,
    topic: &str,
    broker: &Broker,
    slots: &[String],
    ports: &[(Port, Port)],
    voters: usize,
) -> Table {
    let strings = |list: Vec<String>| Value::Array(list.into_iter().map(Value::String).collect());
    let mut cluster = Table::new();
    cluster.insert("name".to_owned(), name.into());
    cluster.insert("expected_slots".to_owned(), strings(slots.to_vec()));
    cluster.insert("seeds".to_owned(), strings(ports.iter().map(|(peers, _)| peers.address()).collect()));
    cluster.insert("voters".to_owned(), Value::Integer(i64::try_from(voters).expect("few voters")));
    let mut config = Table::new();
    config.insert("cluster".to_owned(), Value::Table(cluster));
    config.insert("input".to_owned(), Value::Table(Table::from_iter([("topic".to_owned(), Value::from(topic))])));
    let properties = broker.client_properties().into_iter().map(|(name, value)| (name, Value::from(value))).collect();
    config.insert(
        "kafka".to_owned(),
        Value::Table(Table::from_iter([("properties".to_owned(), Value::Table(properties))])),
    );
    config
}

fn node_config(slot: &str, base: &Path, peers: &Port, http: &Port) -> Table {
    let section = |pairs: &[(&str, String)]| {
        Value::Table(pairs.iter().map(|(key, value)| ((*key).to_owned(), Value::from(value.as_str()))).collect())
    };
    Table::from_iter([
        (
            "node".to_owned(),
            section(&[("slot", slot.to_owned()), ("data_dir", base.join("data").display().to_string())]),
        ),
        ("peers".to_owned(), section(&[("listen", peers.address()), ("advertise", peers.address())])),
        ("http".to_owned(), section(&[("listen", http.address())])),
    ])
}

fn table(text: &str) -> Table {
    text.parse().unwrap_or_else(|error| panic!("configuration of a test: {error}\n{text}"))
}

fn merge(base: &mut Table, over: Table) {
    for (key, value) in over {
        match (base.get_mut(&key), value) {
            (Some(Value::Table(inner)), Value::Table(value)) => merge(inner, value),
            (_, value) => {
                base.insert(key, value);
            }
        }
    }
}
