//! A Kafka cluster of several real brokers.

use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer};

use super::broker::{Broker, LaunchOptions, LogSize, wanted_security};
use super::network::NetworkHost;
use super::ports::Port;
use super::wait_until;

/// A broker responds only after a majority has started, which is slow on a busy machine.
const WITHIN: Duration = Duration::from_secs(90);

#[derive(Debug)]
pub struct BrokerAddress {
    prefix: Vec<String>,
    host: String,
    clients: Port,
    controller: Port,
}

impl BrokerAddress {
    pub fn loopback() -> BrokerAddress {
        let (clients, controller) = (Port::reserve(), Port::reserve());
        BrokerAddress { prefix: Vec::new(), host: "127.0.0.1".to_owned(), clients, controller }
    }

    pub fn at(host: &NetworkHost) -> BrokerAddress {
        let port = |number| Port::at(&host.host, number);
        BrokerAddress { prefix: host.prefix(), host: host.host.clone(), clients: port(9092), controller: port(9093) }
    }
}

#[derive(Debug)]
pub struct Brokers {
    /// Broker `i` has id `i + 1`, and the rack `rack-ID`. A client of any broker reaches the whole cluster.
    pub all: Vec<Broker>,
    _addresses: Vec<BrokerAddress>,
}

impl Brokers {
    /// Starts a broker at each address. With three or more, topics have three replicas and `min.insync.replicas=2`.
    pub fn start(addresses: Vec<BrokerAddress>) -> Brokers {
        Self::start_with(addresses, &[])
    }

    /// Like [`Brokers::start`], with further properties for each broker.
    pub fn start_with(addresses: Vec<BrokerAddress>, further: &[(&str, &str)]) -> Brokers {
        let (replicas, min_isr) = if addresses.len() < 3 { (1, "1") } else { (3, "2") };
        let list = |each: &dyn Fn((usize, &BrokerAddress)) -> String| {
            (1..).zip(&addresses).map(each).collect::<Vec<_>>().join(",")
        };
        let bootstrap = list(&|(_, address)| address.clients.address());
        let voters = list(&|(id, address)| format!("{id}@{}", address.controller.address()));
        let cluster_arguments =
            ["--cluster-id", "hotspareTestingCluster", "--voters", &voters].map(str::to_owned).to_vec();
        // Only a single broker can be secured, because several would need a shared certificate authority.
        let more = if addresses.len() == 1 { wanted_security() } else { cluster_arguments };
        let options = |id: usize, address: &BrokerAddress| LaunchOptions {
            prefix: address.prefix.clone(),
            arguments: [
                ("--host", address.host.clone()),
                ("--port", address.clients.number.to_string()),
                ("--controller-port", address.controller.number.to_string()),
                ("--id", id.to_string()),
            ]
            .into_iter()
            .flat_map(|(name, value)| [name.to_owned(), value])
            .chain(more.clone())
            .collect(),
            bootstrap: Some(bootstrap.clone()),
            replication: replicas,
        };
        let replicas = replicas.to_string();
        let properties = [
            ("offsets.topic.replication.factor", &*replicas),
            ("transaction.state.log.replication.factor", &replicas),
            ("transaction.state.log.min.isr", min_isr),
            ("share.coordinator.state.topic.replication.factor", &replicas),
            ("share.coordinator.state.topic.min.isr", min_isr),
            ("default.replication.factor", &replicas),
            ("min.insync.replicas", min_isr),
            ("replica.selector.class", "org.apache.kafka.common.replica.RackAwareReplicaSelector"),
            // Remove a killed broker from the in-sync replicas quickly.
            ("replica.lag.time.max.ms", "2000"),
        ];
        let properties = &[&properties, further].concat()[..];
        let all = std::thread::scope(|scope| {
            let start = |(id, address)| {
                let options = options(id, address);
                let rack = format!("rack-{id}");
                scope.spawn(move || {
                    Broker::start_at(options, &[properties, &[("broker.rack", &*rack)][..]].concat(), &[])
                })
            };
            let starting: Vec<_> = (1..).zip(&addresses).map(start).collect();
            starting.into_iter().map(|started| started.join().expect("a broker")).collect()
        });
        Brokers { all, _addresses: addresses }
    }

    /// Kills all brokers, truncates each to the size that `kept` returns for its index, and starts them again. Returns whether
    /// every broker was truncated.
    pub fn cut_power(&self, kept: impl Fn(usize, &Broker) -> Option<LogSize>) -> bool {
        self.all.iter().for_each(Broker::pause);
        let mut truncated = 0;
        for (index, broker) in self.all.iter().enumerate() {
            broker.kill9();
            if let Some(size) = kept(index, broker) {
                broker.truncate(&size);
                truncated += 1;
            }
        }
        // A broker responds only when a majority runs.
        std::thread::scope(|scope| {
            for broker in &self.all {
                scope.spawn(|| broker.start_again());
            }
        });
        truncated == self.all.len()
    }

    /// The `[topics]` section that matches the number of brokers.
    pub fn topics_config(&self) -> String {
        let (replicas, min_isr) = if self.all.len() < 3 { (1, 1) } else { (3, 2) };
        format!("[topics]\nreplication_factor = {replicas}\nmin_insync_replicas = {min_isr}")
    }

    /// Whether all replicas of a topic are in sync.
    pub fn is_in_sync(&self, topic: &str) -> bool {
        let client: BaseConsumer = self.all[0].client().create().expect("a client");
        let Ok(metadata) = client.fetch_metadata(Some(topic), WITHIN) else { return false };
        metadata.topics()[0].partitions().iter().all(|partition| partition.isr().len() == self.all.len())
    }

    /// The index of the broker that leads a partition.
    pub fn leader(&self, topic: &str, partition: usize) -> usize {
        let client: BaseConsumer = self.all[0].client().create().expect("a client");
        wait_until(&format!("{topic}/{partition} has a leader"), WITHIN, || {
            let metadata = client.fetch_metadata(Some(topic), WITHIN).ok()?;
            usize::try_from(metadata.topics().first()?.partitions().get(partition)?.leader() - 1).ok()
        })
    }
}
