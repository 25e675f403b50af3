//! Handles operation requests on the Raft leader.

use std::ops::ControlFlow;

use hotspare_cluster_core::operation::{OperationError, OperationKind, OperationRequest, OperationResponse};
use hotspare_cluster_core::planner::preflight;
use hotspare_cluster_core::state::Command;
use hotspare_types::{Epoch, PartitionId};

use super::Leader;
use crate::agent::messages::{Action, OperationReply};
use crate::agent::snapshot::{Context, Snapshot};

/// The response, or else the steps of the operation to commit.
type Decision = ControlFlow<Result<OperationResponse, OperationError>, Vec<(PartitionId, Epoch)>>;

impl Leader {
    /// Validates a request. An accepted request gets its reply after the commit.
    pub(crate) fn handle_operation(
        &self,
        known: &Snapshot,
        cx: &Context<'_>,
        mut request: OperationRequest,
        reply: OperationReply,
    ) -> Action {
        match self.decide(known, cx, &request) {
            Decision::Continue(steps) => {
                if matches!(request.kind, OperationKind::Finalize { .. }) {
                    request.changes = vec![cx.state.describe_upgrade(&cx.options.version)];
                }
                let command = Command::Begin { request: Box::new(request), steps, at: cx.wall };
                Action::BeginOperation(Box::new(command), reply)
            }
            Decision::Break(response) => Action::Reply(reply, Box::new(response)),
        }
    }

    fn decide(&self, known: &Snapshot, cx: &Context<'_>, request: &OperationRequest) -> Decision {
        if self.since.is_none() || cx.raft.led_index.is_none() {
            return Decision::Break(Err(OperationError::NoLeader));
        }
        let request_id = if request.dry_run { None } else { request.request_id.as_deref() };
        match request_id.and_then(|id| cx.state.operations.find_by_request_id(id)) {
            Some(earlier) if earlier.kind != request.kind => Decision::Break(Err(OperationError::refused(format!(
                "this request id belongs to a different operation, {}; choose a new request id",
                earlier.id
            )))),
            // Repeating the request of a running drill extends its lease.
            Some(earlier) if earlier.is_running_drill() => Decision::Continue(Vec::new()),
            Some(earlier) => Decision::Break(Ok(OperationResponse::Begun(earlier.id))),
            None => match self.with_survey(known, cx, |survey| preflight(survey, cx.state, &request.kind)) {
                Ok(approval) if !request.dry_run => Decision::Continue(approval.steps),
                checked => Decision::Break(checked.map(|approval| OperationResponse::WouldDo(approval.preflight))),
            },
        }
    }
}
