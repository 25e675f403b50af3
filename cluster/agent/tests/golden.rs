//! A node starts from the data folder of an older version.

use std::path::Path;

use hotspare_types::{NodeId, PartitionId};

use crate::common::{ClusterSpec, Node, wait};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_resumes_from_the_files_of_the_first_release() {
    let folder = tempfile::tempdir().unwrap();
    let mut spec = ClusterSpec::new(folder.path(), &["hotspare-0"], 2);
    spec.standbys = 0;
    let data = spec.data_dir("hotspare-0");
    std::fs::create_dir_all(data.join("raft")).unwrap();
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("golden/level-1");
    for (from, to) in [("identity", "identity"), ("raft-log", "raft/log"), ("raft-snapshot", "raft/snapshot")] {
        std::fs::copy(golden.join(from), data.join(to)).unwrap();
    }
    let mut options = spec.options("hotspare-0");
    options.tuning.voters = 1;
    let node = Node::start(options, 2).await.unwrap();
    let actives = wait("both are active again", || Some(node.actives()).filter(|a| a.len() == 2)).await;
    assert_eq!(node.id(), NodeId(1));
    assert!(actives[&PartitionId(0)].0 > 2 && actives[&PartitionId(1)].0 > 2, "{actives:?}");
    assert!(node.cluster.history().len() >= 6, "the history goes on");
    node.stop().await;
}
