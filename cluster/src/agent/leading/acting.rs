//! What operators ask of the leader.

use hotspare_types::{Epoch, PartitionId};
use tokio::sync::oneshot;

use super::{Input, Leading, Node};
use crate::operation::{ActError, ActRequest, Acted, Operation};
use crate::planner::{Resolved, preflight};
use crate::raft::{Applied, Group, ProposeError};
use crate::state::{Batch, Command};

impl Leading {
    /// Takes or refuses a request; the answer comes when it is committed.
    pub(crate) fn act(&self, request: ActRequest, reply: oneshot::Sender<Result<Acted, ActError>>) {
        let knows_all = self.node.raft_status().led_index.is_some();
        let (since, group) = match (self.since, self.node.group().filter(|_| knows_all)) {
            (Some(since), Some(group)) => (since, group),
            _ => return drop(reply.send(Err(ActError::NoLeader))),
        };
        let known = request.request_id.as_deref().and_then(|id| {
            let state = self.node.replicated.read();
            let same =
                |operation: &Operation| (operation.id, operation.act == request.act, operation.is_running_drill());
            state.operations.of_request(id).map(same)
        });
        match known.filter(|_| !request.dry_run) {
            // It is to be kept longer.
            Some((_, true, true)) => return self.begin(group, request, Vec::new(), reply),
            Some((id, true, false)) => return drop(reply.send(Ok(Acted::Begun(id)))),
            Some((id, false, _)) => {
                let detail = format!("this request id is that of {id}, which is another act; choose a new one");
                return drop(reply.send(Err(ActError::refused(detail))));
            }
            None => {}
        }
        let checked = self.with_facts(self.node.now(), since, |facts, state| preflight(facts, state, &request.act));
        let Resolved { preflight, steps } = match checked {
            Ok(resolved) => resolved,
            Err(error) => return drop(reply.send(Err(error))),
        };
        if request.dry_run {
            return drop(reply.send(Ok(Acted::WouldDo(preflight))));
        }
        self.begin(group, request, steps, reply);
    }

    fn begin(
        &self,
        group: Group,
        request: ActRequest,
        steps: Vec<(PartitionId, Epoch)>,
        reply: oneshot::Sender<Result<Acted, ActError>>,
    ) {
        let command = Command::Begin { request: Box::new(request), steps, at: Node::wall() };
        let node = self.node.clone();
        self.node.spawn_task(async move {
            fail::fail_point!("leader_before_act");
            let result = group.propose(Batch { commands: vec![command] }).await;
            fail::fail_point!("leader_after_act");
            // Whoever asked may have gone.
            let _ = reply.send(answer_of(result));
            let _ = node.inputs.send(Input::Poke).await;
        });
    }
}

fn answer_of(result: Result<Applied, ProposeError>) -> Result<Acted, ActError> {
    match result {
        Ok(Applied { begun: Some(id), .. }) => Ok(Acted::Begun(id)),
        Ok(Applied { ignored, .. }) => Err(ActError::refused(format!("{}; ask again", ignored.join("; ")))),
        Err(ProposeError::NotLeader(_)) => Err(ActError::NoLeader),
        Err(error @ ProposeError::Failed(_)) => Err(ActError::Unknown(error.to_string())),
    }
}
