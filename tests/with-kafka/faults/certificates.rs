//! TLS between peers: failover, certificate rotation, and rejection of nodes without a valid certificate.

use std::path::Path;
use std::time::{Duration, SystemTime};

use hotspare_harness::broker::Broker;
use hotspare_harness::cluster::{ClusterBuilder, TestCluster};
use hotspare_harness::node::Node;
use hotspare_harness::workload::{MESSY, Workload};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use tempfile::TempDir;

use super::{WITHIN, has_finding};

/// A CA and the folder with the node certificates.
struct Certificates {
    authority: CertifiedIssuer<'static, KeyPair>,
    folder: TempDir,
}

impl Certificates {
    fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).expect("parameters");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority =
            CertifiedIssuer::self_signed(params, KeyPair::generate().expect("a key")).expect("an authority");
        let folder = tempfile::tempdir().expect("a folder");
        std::fs::write(folder.path().join("ca.pem"), authority.pem()).expect("written");
        let certificates = Self { authority, folder };
        (0..3).for_each(|node| certificates.issue(node, &format!("hotspare-{node}.hotspare-peers")));
        certificates
    }

    fn issue(&self, node: usize, name: &str) {
        self.issue_for(node, name, Duration::from_hours(365 * 24));
    }

    fn issue_for(&self, node: usize, name: &str, remaining: Duration) {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::new(vec![name.to_owned()]).expect("a name");
        params.not_after = (SystemTime::now() + remaining).into();
        let cert = params.signed_by(&key, &self.authority).expect("a certificate");
        let file = |what: &str| self.folder.path().join(format!("hotspare-{node}-{what}.pem"));
        std::fs::write(file("cert"), cert.pem()).expect("written");
        std::fs::write(file("key"), key.serialize_pem()).expect("written");
    }

    /// The section `[tls]` of a node.
    fn section(&self, node: usize) -> String {
        let at = |path: &Path| path.display().to_string();
        let file = |what: &str| at(&self.folder.path().join(format!("hotspare-{node}-{what}.pem")));
        let (cert, key, ca) = (file("cert"), file("key"), at(&self.folder.path().join("ca.pem")));
        format!("[tls]\npeer_cert = {cert:?}\npeer_key = {key:?}\npeer_ca = {ca:?}")
    }

    fn plan(&self) -> ClusterBuilder<'static> {
        (0..3).fold(plaintext(), |plan, node| plan.node_config(node, &self.section(node)))
    }
}

fn plaintext() -> ClusterBuilder<'static> {
    TestCluster::of(Broker::shared(), 3, 2).config(MESSY).config("[replication]\nstandbys = 2")
}

/// The active of partition 0 dies, and another one takes over.
fn one_dies(cluster: &mut TestCluster<'_>, workload: &mut Workload) {
    cluster.broker.produce(&cluster.topic, &workload.chunk(100));
    let active = cluster.wait_active(0, WITHIN);
    cluster.nodes[active].kill9();
    cluster.broker.produce(&cluster.topic, &workload.chunk(100));
    cluster.wait_until("another is active", WITHIN, |cluster| {
        cluster.nodes.iter().enumerate().any(|(node, one)| node != active && one.is_active(0)).then_some(())
    });
    cluster.nodes[active].start();
    cluster.wait_ready();
}

fn rejected(cluster: &TestCluster<'_>, node: usize) -> f64 {
    cluster.nodes[node].metric("hotspare_peer_rejected_total", "reason=\"tls\"").unwrap_or_default()
}

fn says(cluster: &mut TestCluster<'_>, node: usize, text: &str) {
    cluster.wait_until(&format!("hotspare-{node} says: {text}"), WITHIN, |cluster| {
        cluster.nodes[node].log_text().contains(text).then_some(())
    });
}

#[test]
fn nodes_with_certificates_survive_deaths_and_take_renewed_ones() {
    let certificates = Certificates::new();
    certificates.issue_for(0, "hotspare-0", Duration::from_hours(24));
    let mut cluster = certificates.plan().start();
    let mut workload = Workload::new(11, 2);
    for renewed in [false, true] {
        if renewed {
            for node in 0..3 {
                certificates.issue(node, &format!("hotspare-{node}"));
                cluster.nodes[node].sighup();
            }
            for node in 0..3 {
                says(&mut cluster, node, "certificates read again: new connections use them");
            }
        }
        cluster.wait_until("only the old certificate is reported as expiring", WITHIN, |cluster| {
            let is_counted = cluster.nodes[0].metric("hotspare_certificate_problems", "")? > 0.0;
            let expiry = cluster.nodes[0].metric("hotspare_certificate_expiry_timestamp_seconds", "peers")?;
            let left = Duration::from_secs_f64(expiry).checked_sub(SystemTime::UNIX_EPOCH.elapsed().ok()?)?;
            ([is_counted, left <= Duration::from_hours(24), has_finding(cluster, 1, "certificate_expiring")]
                == [!renewed; 3])
                .then_some(())
        });
        one_dies(&mut cluster, &mut workload);
    }
    for node in 0..3 {
        assert!(
            rejected(&cluster, node) == 0.0,
            "hotspare-{node} refused a peer:\n{}",
            cluster.nodes[node].log_tail(30)
        );
    }
    // A reload ignores an invalid key file.
    std::fs::write(certificates.folder.path().join("hotspare-0-key.pem"), "none").expect("written");
    cluster.nodes[0].sighup();
    says(&mut cluster, 0, "the file contains no private key in PEM format. Repair: ");
    cluster.wait_until("a node that could not start again must not stop", WITHIN, |cluster| {
        cluster.nodes[1].status()?["nodes"][0]["stop_objections"].to_string().contains("certificate").then_some(())
    });
    cluster.wait_clean();
}

/// First all nodes accept both plaintext and TLS, then only TLS. `HOTSPARE_TEST_OLD_NODE` optionally names the program
/// that runs before the change.
#[test]
fn nodes_change_from_plaintext_to_tls_one_by_one_and_survive_deaths_at_each_step() {
    let certificates = Certificates::new();
    let mut cluster = plaintext().prepare();
    if let Ok(old) = std::env::var("HOTSPARE_TEST_OLD_NODE") {
        cluster.nodes = cluster.nodes.iter().map(|node| node.run_by(&old)).collect();
    }
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    let mut workload = Workload::new(13, 2);
    for both in [true, false] {
        for node in 0..3 {
            cluster.nodes[node].sigterm();
            cluster.nodes[node].wait_exit_code(0, WITHIN);
            let config = &cluster.nodes[node].config;
            let mut table: toml::Table =
                std::fs::read_to_string(config).expect("a configuration").parse().expect("TOML");
            table.extend(certificates.section(node).parse::<toml::Table>().expect("TOML"));
            let peers = table["peers"].as_table_mut().expect("a section");
            peers.insert("plaintext".to_owned(), both.into());
            std::fs::write(config, table.to_string()).expect("written");
            cluster.nodes[node] = cluster.nodes[node].run_by(env!("CARGO_BIN_EXE_hotspare"));
            cluster.nodes[node].start();
            cluster.wait_ready();
            one_dies(&mut cluster, &mut workload);
        }
    }
    for node in 0..3 {
        assert!(rejected(&cluster, node) == 0.0, "in the end all speak TLS:\n{}", cluster.nodes[node].log_tail(30));
    }
    cluster.wait_clean();
}

#[test]
fn a_node_without_tls_is_kept_out_and_both_sides_say_why() {
    let certificates = Certificates::new();
    let mut cluster = certificates.plan().start();
    cluster.nodes[2].sigterm();
    cluster.nodes[2].wait_exit_code(0, WITHIN);
    let config = std::fs::read_to_string(&cluster.nodes[2].config).expect("a configuration");
    let mut table: toml::Table = config.parse().expect("TOML");
    table.remove("tls");
    std::fs::write(&cluster.nodes[2].config, table.to_string()).expect("written");
    cluster.nodes[2].start();
    says(
        &mut cluster,
        0,
        "does not speak TLS, and this node does; set tls.peer_cert, tls.peer_key and tls.peer_ca there too",
    );
    says(
        &mut cluster,
        2,
        "speaks TLS, and this node does not; set tls.peer_cert, tls.peer_key and tls.peer_ca here too",
    );
    cluster.wait_until("it is counted", WITHIN, |cluster| {
        [0, 1, 2].iter().all(|node| rejected(cluster, *node) > 0.0).then_some(())
    });
    cluster.nodes[2].sighup();
    says(&mut cluster, 2, "ignoring SIGHUP: no certificates are configured");
    assert!(cluster.nodes[2].is_running());
    // A node refuses to start with another node's certificate.
    cluster.nodes[2].kill9();
    std::fs::write(&cluster.nodes[2].config, config).expect("written");
    certificates.issue(2, "hotspare-1");
    cluster.nodes[2].start();
    cluster.nodes[2].wait_exit_code(1, WITHIN);
    says(
        &mut cluster,
        2,
        "it names hotspare-1, but this node is hotspare-2. Repair: issue a certificate with the DNS name hotspare-2",
    );
    certificates.issue(2, "hotspare-2");
    cluster.nodes[2].start();
    cluster.wait_ready();
    cluster.broker.produce(&cluster.topic, &Workload::new(12, 2).chunk(100));
    cluster.wait_clean();
}
