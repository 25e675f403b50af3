//! Puts the brokers, the nodes and the client into separate network namespaces.

use hotspare_harness::brokers::{BrokerAddress, Brokers};
use hotspare_harness::cluster::TestCluster;
use hotspare_harness::disk::Disk;
use hotspare_harness::network::{Network, NetworkHost};
use hotspare_harness::node::Node;
use hotspare_harness::workload::MESSY;

pub const PARTITIONS: i32 = 2;
pub const NODES: usize = 3;
/// The node whose disk can be filled, and the one whose disk can break.
pub const FULL: usize = 1;
pub const BREAKS: usize = 2;

const SETTINGS: &str = r#"
[replication]
standbys = 2
[cluster]
slot_takeover_after = "3s"
[checkpoint]
interval = "2s"
[peers]
plaintext = true
[active]
commit_interval = "100ms"
"#;

#[derive(Debug)]
pub struct Places {
    pub brokers: Vec<NetworkHost>,
    pub nodes: Vec<NetworkHost>,
    pub client: NetworkHost,
}

impl Places {
    /// Creates the namespaces and moves this thread into the client's.
    pub fn in_network(network: &mut Network, brokers: usize) -> Result<Places, String> {
        let brokers =
            (1..=brokers).map(|number| network.add_host(&format!("kafka{number}"))).collect::<Result<_, _>>()?;
        let nodes = (0..NODES).map(|number| network.add_host(&format!("node{number}"))).collect::<Result<_, _>>()?;
        let client = network.add_host("client")?;
        client.enter()?;
        Ok(Places { brokers, nodes, client })
    }

    /// Creates the namespaces of a second cluster, which has the same brokers and client.
    pub fn with_other_nodes(&self, network: &mut Network) -> Result<Places, String> {
        let nodes = (0..NODES).map(|number| network.add_host(&format!("other{number}"))).collect::<Result<_, _>>()?;
        Ok(Places { brokers: self.brokers.clone(), nodes, client: self.client.clone() })
    }

    /// Ends all cuts and delays.
    pub fn heal(&self) {
        self.brokers.iter().chain(&self.nodes).for_each(NetworkHost::heal);
    }
}

/// The faulty disks, or why this machine cannot mount them.
#[derive(Debug)]
pub struct Disks {
    pub full: Result<Disk, String>,
    pub breaks: Result<Disk, String>,
}

impl Disks {
    pub fn none() -> Self {
        let absent = || Err("the nodes have ordinary folders".to_owned());
        Self { full: absent(), breaks: absent() }
    }
}

/// A single broker gets an authorizer. Several would need a super user to elect a controller, and no ACL restricts that user.
pub fn start_brokers(places: &Places) -> Brokers {
    let authorizer = [
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("allow.everyone.if.no.acl.found", "true"),
    ];
    let properties: &[_] = if places.brokers.len() == 1 { &authorizer } else { &[] };
    Brokers::start_with(places.brokers.iter().map(BrokerAddress::at).collect(), properties)
}

pub fn start_nodes<'b>(brokers: &'b Brokers, places: &Places, settings: &str) -> (TestCluster<'b>, Disks) {
    let plan = TestCluster::of(&brokers.all[0], NODES, PARTITIONS).config(MESSY).config(SETTINGS);
    let plan = plan.config(settings).config(&brokers.topics_config());
    let mut cluster = plan.hosts(&places.nodes).production_timeouts().prepare();
    let data = |node: usize| cluster.dir().join(format!("hotspare-{node}/data"));
    let disks = Disks { full: Disk::in_memory(&data(FULL), 16 * 1024), breaks: Disk::breakable(&data(BREAKS), 32) };
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    (cluster, disks)
}
