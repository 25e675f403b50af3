//! Carries what operators ask for to the Raft leader.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_types::{OperationId, Slot};

use super::duties::slot_at;
use super::node::Node;
use super::serve;
use crate::drill::Fault;
use crate::operation::{ActError, ActRequest, Acted, PassedOn, TokenHash};
use crate::transport::{Request, Response};

/// For the leader to answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// A leader that is just being elected is waited for so long.
const LEADER_WITHIN: Duration = Duration::from_secs(2);
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// Asks the leader, whichever node that is. A request without an id gets one, so that it can be asked again.
pub(crate) async fn act(
    node: &Arc<Node>,
    mut request: ActRequest,
    token: Option<TokenHash>,
) -> Result<Acted, ActError> {
    request.request_id.get_or_insert_with(|| uuid::Uuid::new_v4().to_string());
    let begin = Instant::now();
    let asked = PassedOn { request, token };
    loop {
        let answer = once(node, &asked).await;
        let again = matches!(answer, Err(ActError::NoLeader | ActError::Unknown(_)));
        if !again || begin.elapsed() > LEADER_WITHIN {
            return answer;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Asks the node itself, whichever it is.
pub(crate) async fn inject(
    node: &Arc<Node>,
    slot: &Slot,
    drill: OperationId,
    fault: Fault,
    token: Option<TokenHash>,
) -> Result<u64, String> {
    if *slot == node.identity().slot {
        return serve::inject(node, drill, &fault);
    }
    match node.links.request(slot, &Request::Inject { drill, fault, token }, ANSWER_WITHIN).await {
        Ok(Response::Injected(answer)) => answer,
        Ok(other) => Err(format!("{slot} answered {other:?}")),
        Err(error) => Err(error.to_string()),
    }
}

async fn once(node: &Arc<Node>, asked: &PassedOn) -> Result<Acted, ActError> {
    let status = node.raft_status();
    if status.is_leader {
        return serve::act(node, asked.request.clone()).await;
    }
    let slot = status.leader.and_then(|id| slot_at(node, id)).ok_or(ActError::NoLeader)?;
    match node.links.request(&slot, &Request::Act(Box::new(asked.clone())), ANSWER_WITHIN).await {
        Ok(Response::Acted(answer)) => answer,
        Ok(other) => Err(ActError::Unknown(format!("{slot} answered {other:?}"))),
        Err(error) => Err(ActError::Unknown(error.to_string())),
    }
}
