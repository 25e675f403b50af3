//! Raft resumes after a storage error, and after a data folder was restored from an old copy.

use std::process::Command;
use std::time::Duration;

use hotspare_cluster_core::operation::{OperationKind, OperationRequest};

use crate::common::{ALICE, ClusterSpec, Node, settled, wait};

async fn pause(node: &Node) -> bool {
    let kind = OperationKind::Pause { partition: None, for_ms: 600_000 };
    let request = OperationRequest {
        kind,
        by: "alice".into(),
        reason: "test".into(),
        request_id: None,
        dry_run: false,
        changes: Vec::new(),
    };
    node.cluster.submit(request, Some(ALICE)).await.is_ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_cannot_write_a_snapshot_resumes_with_the_state_of_its_peers() {
    let folder = tempfile::tempdir().unwrap();
    let spec = ClusterSpec::new(folder.path(), &["a", "b", "c"], 1);
    let mut nodes = Vec::new();
    for slot in ["a", "b", "c"] {
        let mut options = spec.options(slot);
        options.tuning.snapshot_entries = 4;
        nodes.push(Node::start(options, 1).await.unwrap());
    }
    let leads = |node: &Node| node.view().is_leader && settled(&node.view(), 1, 1);
    let leader = wait("there is a leader", || nodes.iter().position(leads)).await;
    let victim = nodes.remove(leader);
    // Stop one follower, so that the leader is still retrying replication to it when the leader's storage fails.
    nodes.remove(0).stop().await;
    let peer = nodes.remove(0);
    for _ in 0..10 {
        pause(&victim).await;
    }

    // A directory in the place of a temporary file makes the write fail.
    let raft = spec.data_dir(&victim.view().slot).join("raft");
    let obstacles = ["snapshot.tmp", "log.tmp"].map(|name| raft.join(name));
    for obstacle in &obstacles {
        wait("no write is under way", || std::fs::create_dir(obstacle).ok()).await;
    }
    for _ in 0..20 {
        if victim.view().raft_failed.is_none() {
            pause(&victim).await;
        }
    }
    wait("the peer knows that raft has stopped", || peer.view().nodes.into_iter().find(|node| node.raft_stopped()))
        .await;
    let before = victim.cluster.operations().len();

    for obstacle in &obstacles {
        std::fs::remove_dir(obstacle).unwrap();
    }
    wait("raft resumes", || {
        assert!(victim.cluster.operations().len() >= before, "the state never goes back");
        victim.view().led_index.filter(|_| victim.view().raft_failed.is_none())
    })
    .await;
    for _ in 0..10 {
        pause(&victim).await;
    }
    wait("both nodes have the same new state", || {
        let operations = victim.cluster.operations();
        (operations.len() > before && operations == peer.cluster.operations()).then_some(())
    })
    .await;
    victim.stop().await;
    peer.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_an_old_data_folder_does_not_elect_a_node_that_lacks_committed_entries() {
    let folder = tempfile::tempdir().unwrap();
    let spec = ClusterSpec::new(folder.path(), &["a", "b", "c"], 1);
    // Only `b` will have all entries, and it is the last to start an election.
    let mut slow = spec.options("b");
    slow.tuning.raft_election_timeout_min = Duration::from_secs(1);
    slow.tuning.raft_election_timeout_max = Duration::from_millis(1_500);
    slow.tuning.quorum_loss_probe_interval = Duration::from_secs(3);
    slow.tuning.proof_election = false;
    let (a, b, c) =
        (spec.start("a").await.unwrap(), Node::start(slow, 1).await.unwrap(), spec.start("c").await.unwrap());
    wait("all vote", || {
        [&a, &b, &c]
            .iter()
            .all(|it| settled(&it.view(), 1, 1) && it.view().nodes.iter().filter(|node| node.voter).count() == 3)
            .then_some(())
    })
    .await;
    c.stop().await;
    a.stop().await;
    let (current, copy) = (spec.data_dir("c"), folder.path().join("copy"));
    assert!(Command::new("cp").arg("-a").args([&current, &copy]).status().unwrap().success());

    let c = spec.start("c").await.unwrap();
    wait("there is a leader", || c.view().led_index).await;
    assert!(pause(&c).await);
    let operations = wait("b has the operation", || Some(b.cluster.operations()).filter(|all| !all.is_empty())).await;
    c.stop().await;
    std::fs::remove_dir_all(&current).unwrap();
    std::fs::rename(&copy, &current).unwrap();

    let nodes = [spec.start("a").await.unwrap(), b, spec.start("c").await.unwrap()];
    let has_operation = |node: &Node| node.cluster.operations().iter().any(|it| it.id == operations[0].id);
    wait("all nodes have the operation", || nodes.iter().all(has_operation).then_some(())).await;
    for node in nodes {
        node.stop().await;
    }
}
