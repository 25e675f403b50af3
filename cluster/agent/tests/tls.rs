//! Mutual TLS over real sockets. A peer needs a certificate that a trusted CA issued for its slot.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use hotspare_cluster_agent::Options;
use hotspare_cluster_agent::tls::{NamedFile, PeerFiles, PeerTls};
use hotspare_cluster_core::view::Liveness;
use hotspare_types::Slot;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};

use crate::common::{ClusterSpec, Node, wait};

type Authority = CertifiedIssuer<'static, KeyPair>;

fn authority() -> Authority {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// Writes certificate, key and authority of a node into a folder.
fn write(folder: &Path, ca: &Authority, names: &[&str]) {
    std::fs::create_dir_all(folder).unwrap();
    let params = CertificateParams::new(names.iter().map(|n| (*n).to_owned()).collect::<Vec<_>>()).unwrap();
    let key = KeyPair::generate().unwrap();
    std::fs::write(folder.join("cert.pem"), params.signed_by(&key, ca).unwrap().pem()).unwrap();
    std::fs::write(folder.join("key.pem"), key.serialize_pem()).unwrap();
    std::fs::write(folder.join("ca.pem"), ca.pem()).unwrap();
}

fn load(folder: &Path, slot: &str) -> PeerTls {
    let named = |key, name: &str| NamedFile { key, path: folder.join(name) };
    let (cert, key, ca) =
        (named("tls.peer_cert", "cert.pem"), named("tls.peer_key", "key.pem"), named("tls.peer_ca", "ca.pem"));
    PeerTls::load(PeerFiles { cert, key, ca }, Slot(slot.into())).unwrap()
}

fn tls(folder: &Path, slot: &str) -> Arc<PeerTls> {
    Arc::new(load(folder, slot))
}

/// Options of a node with a certificate that has its name.
fn secured(spec: &ClusterSpec, ca: &Authority, slot: &str) -> Options {
    let folder = spec.folder.join(format!("tls-{slot}"));
    write(&folder, ca, &[slot]);
    Options { tls: Some(tls(&folder, slot)), ..spec.options(slot) }
}

async fn two_of_three(spec: &ClusterSpec, ca: &Authority) -> Vec<Node> {
    let mut nodes = Vec::new();
    for slot in ["a", "b"] {
        nodes.push(Node::start(secured(spec, ca, slot), spec.partitions).await.unwrap());
    }
    nodes
}

fn refused(node: &Node) -> u64 {
    node.view().refused_connections.get("tls").copied().unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn nodes_with_certificates_form_a_cluster_and_take_over() {
    let (folder, ca) = (tempfile::tempdir().unwrap(), authority());
    let spec = ClusterSpec::new(folder.path(), &["a", "b", "c"], 3);
    let mut nodes = two_of_three(&spec, &ca).await;
    nodes.push(Node::start(secured(&spec, &ca, "c"), spec.partitions).await.unwrap());
    wait("all partitions have an active", || {
        let actives: usize = nodes.iter().map(|node| node.actives().len()).sum();
        (actives == 3).then_some(())
    })
    .await;
    assert!(nodes.iter().all(|node| refused(node) == 0));
    // The node sends no shutdown notice, so its peers only see the connections break.
    let gone = nodes.remove(0);
    gone.stop().await;
    wait("the two others have all", || {
        let actives: usize = nodes.iter().map(|node| node.actives().len()).sum();
        (actives == 3).then_some(())
    })
    .await;
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_certificate_for_another_slot_is_refused() {
    let (folder, ca) = (tempfile::tempdir().unwrap(), authority());
    let spec = ClusterSpec::new(folder.path(), &["a", "b", "c"], 1);
    let nodes = two_of_three(&spec, &ca).await;
    // The node claims to be c but presents d's certificate.
    let stolen = folder.path().join("stolen");
    write(&stolen, &ca, &["d"]);
    let options = Options { tls: Some(tls(&stolen, "d")), ..spec.options("c") };
    let wrong = Node::start(options, spec.partitions).await.unwrap();
    wait("each side has refused it", || {
        let all = nodes.iter().all(|node| refused(node) >= 1);
        (all && refused(&wrong) >= 2).then_some(())
    })
    .await;
    assert!(nodes.iter().chain([&wrong]).all(|node| node.actives().is_empty()), "no cluster was formed with it");
    for node in nodes.into_iter().chain([wrong]) {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_certificate_from_another_ca_is_refused() {
    let (folder, ca) = (tempfile::tempdir().unwrap(), authority());
    let spec = ClusterSpec::new(folder.path(), &["a", "b", "c"], 1);
    let nodes = two_of_three(&spec, &ca).await;
    let wrong = Node::start(secured(&spec, &authority(), "c"), spec.partitions).await.unwrap();
    wait("each side has refused it", || {
        let all = nodes.iter().all(|node| refused(node) >= 2);
        (all && refused(&wrong) >= 2).then_some(())
    })
    .await;
    for node in nodes.into_iter().chain([wrong]) {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_plaintext_peer_is_refused() {
    let (folder, ca) = (tempfile::tempdir().unwrap(), authority());
    let spec = ClusterSpec::new(folder.path(), &["a", "b", "c"], 1);
    let mut nodes = two_of_three(&spec, &ca).await;
    let plain = spec.start("c").await.unwrap();
    wait("each side has refused the other, both as who dials and as who listens", || {
        let all = nodes.iter().all(|node| refused(node) >= 2);
        (all && refused(&plain) >= 4).then_some(())
    })
    .await;
    assert!(nodes.iter().all(|node| node.actives().is_empty()));
    plain.stop().await;
    nodes.push(Node::start(secured(&spec, &ca, "c"), spec.partitions).await.unwrap());
    wait("the cluster is formed", || {
        let actives: usize = nodes.iter().map(|node| node.actives().len()).sum();
        (actives == 1).then_some(())
    })
    .await;
    for node in nodes {
        node.stop().await;
    }
}

/// Shortens the anti-flap backoff, because these tests restart nodes often.
fn without_backoff(mut options: Options) -> Options {
    options.tuning.antiflap_base = Duration::from_millis(1);
    options.tuning.antiflap_max = Duration::from_millis(1);
    options
}

/// Rolling restarts move a working cluster from plaintext to TLS, and then to another CA.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn nodes_change_from_plaintext_to_tls_and_to_another_authority_one_by_one() {
    let (folder, old, new) = (tempfile::tempdir().unwrap(), authority(), authority());
    let slots = ["a", "b", "c"];
    let spec = ClusterSpec::new(folder.path(), &slots, 3);
    let with = |ca: &Authority, slot: &str, plaintext: bool| {
        let files = spec.folder.join(format!("tls-{slot}"));
        write(&files, ca, &[slot]);
        let tls = Some(Arc::new(load(&files, slot).with_plaintext(plaintext)));
        Options { tls, ..without_backoff(spec.options(slot)) }
    };
    let mut nodes = Vec::new();
    for slot in slots {
        nodes.push(Node::start(without_backoff(spec.options(slot)), spec.partitions).await.unwrap());
    }
    let whole = |nodes: &[Node]| {
        let live = |node: &Node| node.view().nodes.iter().filter(|n| n.state == Liveness::Live).count();
        let actives: usize = nodes.iter().map(|node| node.actives().len()).sum();
        (actives == 3 && nodes.iter().all(|node| live(node) == 3)).then_some(())
    };
    wait("all work in plaintext", || whole(&nodes)).await;
    for (ca, plaintext) in [(&old, true), (&old, false), (&old, true), (&new, true), (&new, false)] {
        for (at, slot) in slots.iter().enumerate() {
            nodes.remove(at).stop().await;
            nodes.insert(at, Node::start(with(ca, slot, plaintext), spec.partitions).await.unwrap());
            wait("all work with it", || whole(&nodes)).await;
        }
    }
    assert!(nodes.iter().all(|node| refused(node) == 0), "in the end all speak TLS under the new authority");
    for node in nodes {
        node.stop().await;
    }
}

/// Rotates the CA of a running cluster: nodes first trust both CAs, then present certificates from the new one.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_new_authority_is_taken_without_a_restart() {
    let (folder, old, new) = (tempfile::tempdir().unwrap(), authority(), authority());
    let spec = ClusterSpec::new(folder.path(), &["a", "b", "c"], 1);
    let options: Vec<Options> = ["a", "b", "c"].iter().map(|slot| secured(&spec, &old, slot)).collect();
    let reload = |with: usize| options.iter().take(with).map(|o| o.tls.as_ref().unwrap().reload()).collect::<Vec<_>>();
    let mut nodes = Vec::new();
    for options in &options {
        nodes.push(Node::start(options.clone(), spec.partitions).await.unwrap());
    }
    wait("there is an active", || nodes.iter().any(|node| !node.actives().is_empty()).then_some(())).await;
    let both = format!("{}{}", old.pem(), new.pem());
    for slot in ["a", "b", "c"] {
        std::fs::write(folder.path().join(format!("tls-{slot}/ca.pem")), &both).unwrap();
    }
    assert_eq!(reload(3), [Ok(true), Ok(true), Ok(true)]);
    for slot in ["a", "b"] {
        let folder = folder.path().join(format!("tls-{slot}"));
        write(&folder, &new, &[slot]);
        std::fs::write(folder.join("ca.pem"), &both).unwrap();
    }
    assert_eq!(reload(2), [Ok(true), Ok(true)]);
    // Restart c, so that its peers connect to it with their reloaded certificates.
    nodes.remove(2).stop().await;
    write(&folder.path().join("tls-c"), &new, &["c"]);
    let again = Options { tls: Some(tls(&folder.path().join("tls-c"), "c")), ..spec.options("c") };
    nodes.push(Node::start(again, spec.partitions).await.unwrap());
    wait("c knows the leader again, and the others know c", || {
        let live = |node: &Node| {
            node.view().nodes.iter().filter(|n| n.state == hotspare_cluster_core::view::Liveness::Live).count()
        };
        nodes.iter().all(|node| live(node) == 3).then_some(())
    })
    .await;
    assert!(nodes.iter().all(|node| refused(node) == 0));
    for node in nodes {
        node.stop().await;
    }
}
