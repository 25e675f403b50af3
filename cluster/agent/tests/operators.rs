//! The leader authenticates the operations that followers forward.

use hotspare_cluster_agent::Options;
use hotspare_cluster_core::operation::{OperationError, OperationKind, OperationRequest, OperationResponse, TokenHash};

use crate::common::{ALICE, ClusterSpec, Node, wait};

fn pause(dry_run: bool) -> OperationRequest {
    let kind = OperationKind::Pause { partition: None, for_ms: 60_000 };
    OperationRequest {
        kind,
        by: "whoever".into(),
        reason: "test".into(),
        request_id: None,
        dry_run,
        changes: Vec::new(),
    }
}

/// Starts three nodes at this format level. The first node returned is a follower.
async fn nodes(spec: &ClusterSpec, format_level: u32) -> Vec<Node> {
    let mut nodes = Vec::new();
    for slot in ["a", "b", "c"] {
        let options = Options { format_level, ..spec.options(slot) };
        nodes.push(Node::start(options, spec.partitions).await.unwrap());
    }
    let follower = wait("there is a leader that all know", || {
        let all = nodes.iter().all(|node| node.view().leader.is_some() && !node.view().partitions.is_empty());
        nodes.iter().position(|node| !node.view().is_leader).filter(|_| all)
    })
    .await;
    nodes.swap(0, follower);
    nodes
}

fn refusal(response: Result<OperationResponse, OperationError>) -> String {
    match response {
        Err(OperationError::Refused(preflight)) => preflight.detail,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_verifies_forwarded_tokens() {
    let folder = tempfile::tempdir().unwrap();
    let nodes = nodes(&ClusterSpec::new(folder.path(), &["a", "b", "c"], 1), hotspare_types::FORMAT_LEVEL).await;
    let follower = &nodes[0].cluster;
    assert!(refusal(follower.submit(pause(false), None).await).contains("needs the token of an operator"));
    let unknown = Some(TokenHash([2; 32]));
    assert!(refusal(follower.submit(pause(false), unknown).await).contains("the token is not known here"));
    assert!(
        matches!(follower.submit(pause(true), None).await, Ok(OperationResponse::WouldDo(_))),
        "a dry run needs none"
    );
    let Ok(OperationResponse::Begun(id)) = follower.submit(pause(false), Some(ALICE)).await else {
        panic!("it is taken")
    };
    let operation = wait("the operation is known here", || follower.operation(id)).await;
    assert_eq!(operation.by, "alice");
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn before_the_level_is_raised_no_token_is_asked_for() {
    let folder = tempfile::tempdir().unwrap();
    let nodes = nodes(&ClusterSpec::new(folder.path(), &["a", "b", "c"], 1), 3).await;
    let taken = nodes[0].cluster.submit(pause(false), None).await;
    assert!(matches!(taken, Ok(OperationResponse::Begun(_))), "{taken:?}");
    for node in nodes {
        node.stop().await;
    }
}
