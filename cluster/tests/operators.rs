//! What operators ask for through a node that does not lead: the leader finds out itself who that is.

mod common;

use common::{ALICE, Node, Place, wait};
use hotspare_cluster::{Act, ActError, ActRequest, Acted, Options, TokenHash};

fn pause(dry_run: bool) -> ActRequest {
    let act = Act::Pause { partition: None, for_ms: 60_000 };
    ActRequest { act, by: "whoever".into(), reason: "test".into(), request_id: None, dry_run }
}

/// Three nodes of this format level, one that follows first.
async fn nodes(place: &Place, format_level: u32) -> Vec<Node> {
    let mut nodes = Vec::new();
    for slot in ["a", "b", "c"] {
        let options = Options { format_level, ..place.options(slot) };
        nodes.push(Node::start(options, place.partitions).await.unwrap());
    }
    let follower = wait("there is a leader that all know", || {
        let all = nodes.iter().all(|node| node.view().leader.is_some() && !node.view().partitions.is_empty());
        nodes.iter().position(|node| !node.view().is_leader).filter(|_| all)
    })
    .await;
    nodes.swap(0, follower);
    nodes
}

fn refusal(answer: Result<Acted, ActError>) -> String {
    match answer {
        Err(ActError::Refused(preflight)) => preflight.detail,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_takes_the_name_from_its_own_tokens_and_refuses_who_has_none() {
    let folder = tempfile::tempdir().unwrap();
    let nodes = nodes(&Place::new(folder.path(), &["a", "b", "c"], 1), hotspare_types::FORMAT_LEVEL).await;
    let follower = &nodes[0].cluster;
    assert!(refusal(follower.act(pause(false), None).await).contains("needs the token of an operator"));
    let unknown = Some(TokenHash([2; 32]));
    assert!(refusal(follower.act(pause(false), unknown).await).contains("the token is not known here"));
    assert!(matches!(follower.act(pause(true), None).await, Ok(Acted::WouldDo(_))), "a dry run needs none");
    let Ok(Acted::Begun(id)) = follower.act(pause(false), Some(ALICE)).await else { panic!("it is taken") };
    let operation = wait("the operation is known here", || follower.operation(id)).await;
    assert_eq!(operation.by, "alice");
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn before_the_level_is_raised_no_token_is_asked_for() {
    let folder = tempfile::tempdir().unwrap();
    let nodes = nodes(&Place::new(folder.path(), &["a", "b", "c"], 1), 3).await;
    let taken = nodes[0].cluster.act(pause(false), None).await;
    assert!(matches!(taken, Ok(Acted::Begun(_))), "{taken:?}");
    for node in nodes {
        node.stop().await;
    }
}
