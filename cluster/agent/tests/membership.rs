//! Nodes join, leave and lose their disks. The agents run in this process with a fake data plane.

use std::collections::BTreeSet;

use hotspare_cluster_core::operation::{
    OperationError, OperationKind, OperationRequest, OperationResponse, OperationState,
};
use hotspare_cluster_core::view::Liveness;
use hotspare_types::{NodeId, Slot};

use crate::common::{ALICE, ClusterSpec, Node, settled, wait};

/// Starts a node. `a`, `b` and `c` form the cluster, and other nodes join it.
async fn start(spec: &ClusterSpec, slot: &str, voters: usize) -> Node {
    let mut options = spec.options(slot);
    options.expected_slots.truncate(3);
    options.tuning.voters = voters;
    Node::start(options, spec.partitions).await.unwrap()
}

async fn start_all(spec: &ClusterSpec, voters: usize) -> Vec<Node> {
    let mut nodes = Vec::new();
    for slot in spec.addresses.keys() {
        nodes.push(start(spec, slot, voters).await);
    }
    let all = nodes.len();
    wait("all belong to it, and all partitions have an active", || {
        let view = nodes[0].view();
        let done = settled(&view, spec.partitions, 1) && view.nodes.len() == all;
        (done && nodes.iter().all(|n| n.id() != NodeId(0))).then_some(())
    })
    .await;
    nodes
}

fn voters(node: &Node) -> BTreeSet<NodeId> {
    node.view().voters.into_iter().collect()
}

async fn submit(node: &Node, kind: OperationKind) -> Result<(), String> {
    let request = OperationRequest {
        kind,
        by: "alice".into(),
        reason: "test".into(),
        request_id: None,
        dry_run: false,
        changes: Vec::new(),
    };
    let id = match node.cluster.submit(request, Some(ALICE)).await {
        Ok(OperationResponse::Begun(id)) => id,
        Ok(other) => panic!("{other:?}"),
        Err(OperationError::Refused(preflight)) => return Err(preflight.detail),
        Err(error) => return Err(error.to_string()),
    };
    wait("the operation has ended", || {
        node.cluster.operation(id).filter(|o| o.state == OperationState::Done).map(drop)
    })
    .await;
    Ok(())
}

async fn stop_all(nodes: Vec<Node>) {
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn voters_grow_and_shrink_and_a_removed_node_rejoins_only_on_request() {
    let folder = tempfile::tempdir().unwrap();
    let spec = ClusterSpec::new(folder.path(), &["a", "b", "c", "d", "e"], 5);
    let mut nodes = start_all(&spec, 5).await;
    wait("all five vote", || (voters(&nodes[0]).len() == 5).then_some(())).await;
    for slot in ["e", "d"] {
        let gone = nodes.pop().unwrap();
        let (id, left) = (gone.id(), nodes.len());
        let refused = submit(&nodes[0], OperationKind::Remove { slot: Slot(slot.into()) }).await.unwrap_err();
        assert!(refused.contains("is live"), "{refused}");
        submit(&nodes[0], OperationKind::Drain { slot: Slot(slot.into()), evacuate: true }).await.unwrap();
        // The removed node also learns how the operation has ended.
        submit(&gone, OperationKind::Remove { slot: Slot(slot.into()) }).await.unwrap();
        wait("it is out, and knows", || {
            let view = nodes[0].view();
            let out = view.tombstones.contains(&id) && view.nodes.len() == left && voters(&nodes[0]).len() == left;
            (out && gone.view().removed && gone.view().problems.iter().any(|p| p.text.contains("--yes"))).then_some(())
        })
        .await;
        let assignments = gone.cluster.assignments();
        wait("its assignments are cleared", || assignments.borrow().by_partition.is_empty().then_some(())).await;
        if slot == "e" {
            // A removed node stops working first and persists the removal shortly afterwards.
            wait("its disk says that it was removed", || {
                let identity = std::fs::read(spec.data_dir(slot).join("identity")).ok()?;
                String::from_utf8_lossy(&identity).contains("\"removed\":true").then_some(())
            })
            .await;
            gone.stop().await;
            let back = start(&spec, slot, 3).await;
            assert!(back.view().removed, "also after a restart");
            let aside = back.cluster.rejoin().await.unwrap();
            assert!(aside.join("identity").exists() && aside.join("raft/log").exists());
            wait("it is a node again, under a new id", || {
                let view = nodes[0].view();
                let back = back.id();
                (back != NodeId(0) && back != id && view.nodes.iter().any(|n| n.node_id == back)).then_some(())
            })
            .await;
            let again = back.cluster.rejoin().await.unwrap_err().to_string();
            assert!(again.contains("was not removed"), "{again}");
            let id = back.id();
            back.stop().await;
            wait("it is seen to be gone", || {
                let state = nodes[0].view().nodes.iter().find(|n| n.node_id == id).map(|n| n.state);
                matches!(state, Some(Liveness::Stopped | Liveness::Dead)).then_some(())
            })
            .await;
            submit(&nodes[0], OperationKind::Remove { slot: Slot(slot.into()) }).await.unwrap();
        } else {
            gone.stop().await;
        }
    }
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_voter_that_is_removed_leaves_its_vote_to_a_learner_and_fences_itself_when_it_comes_back() {
    let folder = tempfile::tempdir().unwrap();
    let spec = ClusterSpec::new(folder.path(), &["a", "b", "c", "d"], 4);
    let mut nodes = start_all(&spec, 3).await;
    let learner = nodes[3].id();
    assert!(!voters(&nodes[0]).contains(&learner));
    let dead = nodes.remove(2);
    let id = dead.id();
    dead.stop().await;
    wait("it can be removed", || {
        let state = nodes[0].view().nodes.iter().find(|n| n.node_id == id).map(|n| n.state);
        matches!(state, Some(Liveness::Stopped | Liveness::Dead)).then_some(())
    })
    .await;
    // The leader may detect the death slightly later.
    while let Err(why) = submit(&nodes[0], OperationKind::Remove { slot: Slot("c".into()) }).await {
        assert!(why.contains("certain") || why.contains("is live") || why.contains("level"), "{why}");
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    wait("the learner votes", || voters(&nodes[0]).contains(&learner).then_some(())).await;
    assert_eq!(voters(&nodes[0]).len(), 3);
    let ghost = start(&spec, "c", 3).await;
    wait("the old disk fences itself", || ghost.view().removed.then_some(())).await;
    assert!(ghost.actives().is_empty());
    wait("it takes no part in raft", || ghost.view().leader.is_none().then_some(())).await;
    ghost.stop().await;
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_declared_lost_is_replaced_without_waiting() {
    let folder = tempfile::tempdir().unwrap();
    let spec = ClusterSpec::new(folder.path(), &["a", "b", "c"], 3);
    let mut nodes = Vec::new();
    let patient = |slot: &str| {
        let mut options = spec.options(slot);
        options.tuning.slot_takeover_after = std::time::Duration::from_secs(3600);
        options
    };
    for slot in spec.addresses.keys() {
        nodes.push(Node::start(patient(slot), spec.partitions).await.unwrap());
    }
    wait("all have an active", || settled(&nodes[0].view(), 3, 1).then_some(())).await;
    let lost = nodes.pop().unwrap();
    let old = lost.id();
    lost.stop().await;
    std::fs::remove_dir_all(spec.data_dir("c")).unwrap();
    let empty = Node::start(patient("c"), spec.partitions).await.unwrap();
    while let Err(why) = submit(&nodes[0], OperationKind::Replace { slot: Slot("c".into()) }).await {
        assert!(why.contains("certain") || why.contains("responds") || why.contains("level"), "{why}");
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    wait("the empty disk votes under a new id", || {
        let view = nodes[0].view();
        (view.tombstones.contains(&old) && view.voters.contains(&empty.id()) && empty.id() != old).then_some(())
    })
    .await;
    empty.stop().await;
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_stops_advising_a_join_once_the_other_cluster_is_gone() {
    let folder = tempfile::tempdir().unwrap();
    let spec = ClusterSpec::new(folder.path(), &["a", "b"], 1);
    let alone = |slot: &str| {
        let mut options = spec.options(slot);
        options.expected_slots = vec![Slot(slot.into())];
        options.tuning.voters = 1;
        options
    };
    for slot in ["a", "b"] {
        let mut options = alone(slot);
        options.seeds = vec![options.listen.clone()];
        let node = Node::start(options, 1).await.unwrap();
        wait("it has formed a cluster", || settled(&node.view(), 1, 0).then_some(())).await;
        node.stop().await;
    }
    let a = Node::start(alone("a"), 1).await.unwrap();
    let b = Node::start(alone("b"), 1).await.unwrap();
    let advises_join = || a.view().problems.iter().any(|problem| problem.text.contains("join --yes"));
    wait("it is refused", || advises_join().then_some(())).await;
    b.stop().await;
    wait("the advice has ended", || (!advises_join()).then_some(())).await;
    assert!(a.cluster.rejoin().await.is_err());
    a.stop().await;
}
