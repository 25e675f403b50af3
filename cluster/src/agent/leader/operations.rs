//! Handles operation requests on the Raft leader.

use hotspare_types::{Epoch, PartitionId};
use tokio::sync::oneshot;

use super::{Input, Leader, Node};
use crate::operation::{Operation, OperationError, OperationRequest, OperationResponse};
use crate::planner::{Approval, preflight};
use crate::raft::{ApplyResult, Group, ProposeError};
use crate::state::{Batch, Command};

impl Leader {
    /// Validates a request. An accepted request gets its reply after the commit.
    pub(crate) fn handle_operation(
        &self,
        request: OperationRequest,
        reply: oneshot::Sender<Result<OperationResponse, OperationError>>,
    ) {
        let is_caught_up = self.node.raft_status().led_index.is_some();
        let (since, group) = match (self.since, self.node.group().filter(|_| is_caught_up)) {
            (Some(since), Some(group)) => (since, group),
            _ => return drop(reply.send(Err(OperationError::NoLeader))),
        };
        let known = request.request_id.as_deref().and_then(|id| {
            let state = self.node.replicated.read();
            let same =
                |operation: &Operation| (operation.id, operation.kind == request.kind, operation.is_running_drill());
            state.operations.find_by_request_id(id).map(same)
        });
        match known.filter(|_| !request.dry_run) {
            // Repeating the request of a running drill extends its lease.
            Some((_, true, true)) => return self.begin(group, request, Vec::new(), reply),
            Some((id, true, false)) => return drop(reply.send(Ok(OperationResponse::Begun(id)))),
            Some((id, false, _)) => {
                let detail = format!("this request id belongs to a different operation, {id}; choose a new request id");
                return drop(reply.send(Err(OperationError::refused(detail))));
            }
            None => {}
        }
        let checked = self.with_facts(self.node.now(), since, |facts, state| preflight(facts, state, &request.kind));
        let Approval { preflight, steps } = match checked {
            Ok(resolved) => resolved,
            Err(error) => return drop(reply.send(Err(error))),
        };
        if request.dry_run {
            return drop(reply.send(Ok(OperationResponse::WouldDo(preflight))));
        }
        self.begin(group, request, steps, reply);
    }

    fn begin(
        &self,
        group: Group,
        request: OperationRequest,
        steps: Vec<(PartitionId, Epoch)>,
        reply: oneshot::Sender<Result<OperationResponse, OperationError>>,
    ) {
        let command = Command::Begin { request: Box::new(request), steps, at: Node::wall() };
        let node = self.node.clone();
        self.node.spawn_task(async move {
            fail::fail_point!("leader_before_act");
            let result = group.propose(Batch { commands: vec![command] }).await;
            fail::fail_point!("leader_after_act");
            // The caller may have stopped waiting.
            let _ = reply.send(to_response(result));
            let _ = node.inputs.send(Input::Wake).await;
        });
    }
}

fn to_response(result: Result<ApplyResult, ProposeError>) -> Result<OperationResponse, OperationError> {
    match result {
        Ok(ApplyResult { begun: Some(id), .. }) => Ok(OperationResponse::Begun(id)),
        Ok(ApplyResult { ignored, .. }) => Err(OperationError::refused(format!("{}; try again", ignored.join("; ")))),
        Err(ProposeError::NotLeader(_)) => Err(OperationError::NoLeader),
        Err(error @ ProposeError::Failed(_)) => Err(OperationError::Unknown(error.to_string())),
    }
}
