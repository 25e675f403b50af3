//! Addresses that lead to the wrong node for a while, as when a pod gets another pod's IP before DNS has caught up.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use hotspare_cluster_agent::Options;
use hotspare_cluster_core::view::Liveness;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::common::{ClusterSpec, Node, wait};

/// Stands for a host name: new connections go to its current target, and open ones stay where they are.
struct Name {
    address: String,
    target: watch::Sender<Option<String>>,
    forwarded: Arc<AtomicUsize>,
}

impl Name {
    async fn new() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (target, current) = watch::channel(None::<String>);
        let forwarded = Arc::new(AtomicUsize::new(0));
        let counter = forwarded.clone();
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let Some(target) = current.borrow().clone() else { continue };
                let Ok(mut server) = TcpStream::connect(target).await else { continue };
                counter.fetch_add(1, Ordering::Relaxed);
                tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
            }
        });
        Self { address, target, forwarded }
    }
}

struct Site {
    spec: ClusterSpec,
    names: BTreeMap<&'static str, Name>,
}

impl Site {
    async fn start(&self, slot: &str) -> Node {
        let seeds = self.names.values().map(|name| name.address.clone()).collect();
        let options = Options { seeds, advertise: self.names[slot].address.clone(), ..self.spec.options(slot) };
        Node::start(options, self.spec.partitions).await.unwrap()
    }

    fn point(&self, name: &str, to_slot: &str) {
        self.names[name].target.send_replace(Some(self.spec.addresses[to_slot].clone()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_is_found_after_its_address_has_led_to_another_node() {
    let folder = tempfile::tempdir().unwrap();
    let names = BTreeMap::from([("a", Name::new().await), ("b", Name::new().await), ("c", Name::new().await)]);
    let mut spec = ClusterSpec::new(folder.path(), &["a", "b", "c"], 1);
    spec.suspect_after = None;
    let site = Site { spec, names };

    // Through the name of c, a connects to b, and b to itself.
    site.point("a", "a");
    site.point("c", "b");
    let (a, b) = (site.start("a").await, site.start("b").await);
    let has_misled_both = || site.names["c"].forwarded.load(Ordering::Relaxed) >= 2;
    wait("a and b have used the wrong address", || has_misled_both().then_some(())).await;

    site.point("b", "b");
    site.point("c", "c");
    let nodes = [a, b, site.start("c").await];
    let sees_all = |node: &Node| node.view().nodes.iter().filter(|peer| peer.state == Liveness::Live).count() == 3;
    wait("each node sees the others", || nodes.iter().all(sees_all).then_some(())).await;
    for node in nodes {
        node.stop().await;
    }
}
