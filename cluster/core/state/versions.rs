//! Records the versions of the nodes, so that the history shows each upgrade.

use hotspare_types::{NodeId, WallTime};

use super::{Effect, State};
use crate::operation::{Operation, OperationKind, OperationState};

impl State {
    pub(super) fn record_version(&mut self, node: NodeId, version: String, at: WallTime) -> Vec<Effect> {
        let Some(known) = self.nodes.get_mut(&node).filter(|known| known.version != version) else {
            return vec![Effect::Ignored("the node is unknown or already up to date")];
        };
        let version_before = std::mem::replace(&mut known.version, version.clone());
        if !version_before.is_empty() {
            let by = known.slot.to_string();
            let kind = OperationKind::ChangeVersion { slot: known.slot.clone(), version_before, version };
            self.record_operation(kind, by, "the node has started with another version".to_owned(), None, at);
        }
        Vec::new()
    }

    /// Describes the upgrade to `version` that a `finalize` completes. The upgrade begins after the previous `finalize`.
    pub fn describe_upgrade(&self, version: &str) -> String {
        let mut oldest = self.unrecorded_version();
        for Operation { kind, state, .. } in self.operations.iter().rev() {
            match kind {
                OperationKind::Finalize { .. } if *state == OperationState::Done => break,
                OperationKind::ChangeVersion { version_before, .. } => oldest = Some(version_before.as_str()),
                _ => {}
            }
        }
        match oldest {
            Some(oldest) => format!("version {oldest} → {version}"),
            None => format!("version {version}"),
        }
    }
}
