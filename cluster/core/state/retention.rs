//! Decides which operations the state keeps, and remembers since when it has all of them.

use std::collections::{BTreeMap, VecDeque};

use hotspare_types::WallTime;
use serde::{Deserialize, Serialize};
use strum::{EnumIter, IntoEnumIterator as _};

use crate::operation::{Operation, OperationKind};

/// The number of operations to keep of each group. Before format level 10, of all groups together.
const KEPT_MAX: usize = 1_000;
/// A grown topic can cause many releases, and they are of little interest.
const RELEASES_KEPT_MAX: usize = 10;

/// An operation displaces only operations of its own group, so that frequent work does not erase rare work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, EnumIter)]
#[serde(rename_all = "snake_case")]
pub(super) enum Group {
    Drills,
    Devices,
    Releases,
    Maintenance,
    Versions,
    Configuration,
}

/// For each group that has lost operations, the time from which it has all of them.
pub(super) type CompleteGroups = BTreeMap<Group, WallTime>;

impl Group {
    fn of(kind: &OperationKind) -> Self {
        match kind {
            OperationKind::Drill { .. } | OperationKind::TargetDrill { .. } | OperationKind::FinishDrill { .. } => {
                Self::Drills
            }
            OperationKind::ForgetDevice { .. } | OperationKind::ResetDevice { .. } => Self::Devices,
            OperationKind::ReleaseDevices { .. } => Self::Releases,
            OperationKind::Switchover { .. }
            | OperationKind::Failover { .. }
            | OperationKind::Pause { .. }
            | OperationKind::Resume { .. }
            | OperationKind::Drain { .. }
            | OperationKind::Undrain { .. } => Self::Maintenance,
            OperationKind::ChangeVersion { .. } => Self::Versions,
            OperationKind::Configure { .. }
            | OperationKind::AdoptPartitions { .. }
            | OperationKind::RestartInput { .. }
            | OperationKind::ResetLogTime
            | OperationKind::Finalize { .. }
            | OperationKind::Remove { .. }
            | OperationKind::Replace { .. }
            | OperationKind::UnsafeRecover { .. } => Self::Configuration,
        }
    }

    fn kept_max(self) -> usize {
        if self == Self::Releases { RELEASES_KEPT_MAX } else { KEPT_MAX }
    }

    fn has_finished(self, operation: &Operation) -> bool {
        !operation.is_running() && Self::of(&operation.kind) == self
    }
}

/// Adds an operation, and drops the oldest finished operations of its group beyond the group's limit.
pub(super) fn push(kept: &mut VecDeque<Operation>, complete: &mut CompleteGroups, operation: Operation) {
    let group = Group::of(&operation.kind);
    let finished = kept.iter().filter(|other| group.has_finished(other)).count();
    for _ in group.kept_max()..=finished {
        let oldest = kept.iter().position(|other| group.has_finished(other));
        if let Some(dropped) = oldest.and_then(|index| kept.remove(index)) {
            let since = complete.entry(group).or_default();
            *since = dropped.at.after(1).max(*since);
        }
    }
    kept.push_back(operation);
}

/// Adds an operation as format level 9 does: all groups share one limit, and nothing records what was dropped.
pub(super) fn push_ungrouped(kept: &mut VecDeque<Operation>, operation: Operation) {
    let is_release = |other: &Operation| Group::Releases.has_finished(other);
    if kept.iter().filter(|other| is_release(other)).count() >= RELEASES_KEPT_MAX
        && let Some(oldest) = kept.iter().position(is_release)
    {
        kept.remove(oldest);
    }
    kept.push_back(operation);
    while kept.len() > KEPT_MAX {
        match kept.iter().position(|operation| !operation.is_running()) {
            Some(index) => drop(kept.remove(index)),
            None => break,
        }
    }
}

/// Infers from the last gap in the ids what [`push_ungrouped`] may have dropped. Until the list is full, it drops only releases.
pub(super) fn infer_complete(kept: &VecDeque<Operation>) -> CompleteGroups {
    let mut after_gap = None;
    let mut expected_id = 1;
    for operation in kept {
        if operation.id.0 != expected_id {
            after_gap = Some(operation.at.after(1));
        }
        expected_id = operation.id.0 + 1;
    }
    let Some(since) = after_gap else { return CompleteGroups::new() };
    let trimmed = Group::iter().filter(|group| kept.len() >= KEPT_MAX || *group == Group::Releases);
    trimmed.map(|group| (group, since)).collect()
}

#[cfg(test)]
mod tests {
    use hotspare_types::{OperationId, Slot};
    use proptest::prelude::*;

    use super::*;
    use crate::history::CompleteSince;
    use crate::operation::OperationRequest;
    use crate::state::{Command, Effect, State};

    /// A state, and the group and time of every operation that it has ever begun.
    struct Recorder {
        state: State,
        begun: Vec<(OperationId, Group, WallTime)>,
    }

    impl Recorder {
        fn new(format_level: u32) -> Self {
            Self { state: State { format_level, ..State::default() }, begun: Vec::new() }
        }

        /// Runs operations to their end. Two of them share each millisecond.
        fn run(&mut self, kind: &OperationKind, count: usize) {
            for _ in 0..count {
                let at = WallTime(0).after(self.begun.len() as u64 / 2);
                let request = OperationRequest {
                    kind: kind.clone(),
                    by: String::new(),
                    reason: String::new(),
                    request_id: None,
                    dry_run: false,
                    changes: Vec::new(),
                };
                let effects =
                    self.state.apply(1, Command::Begin { request: Box::new(request), steps: Vec::new(), at }, 1);
                let [Effect::Begun(id)] = effects[..] else { panic!("{effects:?}") };
                self.state.end(id, crate::operation::OperationState::Done, None, at);
                self.begun.push((id, Group::of(kind), at));
            }
        }

        fn kept(&self, group: Group) -> usize {
            self.state.operations.iter().filter(|operation| group.has_finished(operation)).count()
        }
    }

    fn example(group: Group) -> OperationKind {
        match group {
            Group::Drills => OperationKind::Drill { scenarios: Vec::new(), for_ms: 1 },
            Group::Devices => OperationKind::ForgetDevice { device: String::new(), others: Vec::new() },
            Group::Releases => OperationKind::ReleaseDevices { moves: Vec::new() },
            Group::Maintenance => OperationKind::Resume { partition: None },
            Group::Versions => OperationKind::ChangeVersion {
                slot: Slot(String::new()),
                version_before: String::new(),
                version: String::new(),
            },
            Group::Configuration => OperationKind::ResetLogTime,
        }
    }

    fn after_forgetting_a_site(format_level: u32) -> Recorder {
        let mut recorder = Recorder::new(format_level);
        Group::iter().for_each(|group| recorder.run(&example(group), 1));
        assert_eq!(recorder.state.complete_since(), CompleteSince::default());
        recorder.run(&example(Group::Devices), KEPT_MAX);
        recorder
    }

    #[test]
    fn forgotten_devices_displace_only_each_other() {
        let recorder = after_forgetting_a_site(10);
        assert_eq!(Vec::from_iter(Group::iter().map(|group| recorder.kept(group))), [1, KEPT_MAX, 1, 1, 1, 1]);
        let expected = CompleteSince { devices: Some(WallTime(1)), ..CompleteSince::default() };
        assert_eq!(recorder.state.complete_since(), expected);
    }

    #[test]
    fn level_9_keeps_the_state_of_its_release_and_the_upgrade_remembers_what_is_missing() {
        let mut recorder = after_forgetting_a_site(9);
        assert_eq!(Vec::from_iter(Group::iter().map(|group| recorder.kept(group))), [0, KEPT_MAX, 0, 0, 0, 0]);
        let stored = serde_json::to_value(&recorder.state.operations).unwrap();
        assert_eq!(
            BTreeMap::from_iter(stored.as_object().unwrap()).into_keys().collect::<Vec<_>>(),
            ["kept", "newest"]
        );
        assert_eq!(recorder.state.complete_since().drills, Some(WallTime(4)));
        recorder.run(&OperationKind::Finalize { level: 10 }, 1);
        let stored = serde_json::to_string(&recorder.state).unwrap();
        assert_eq!(serde_json::from_str::<State>(&stored).unwrap().complete_since().drills, Some(WallTime(4)));
    }

    proptest! {
        #![proptest_config(hotspare_types::testing::cases(12))]
        #[test]
        fn the_lists_are_bounded_and_complete_since_the_time_that_they_claim(
            bursts in prop::collection::vec((prop::sample::select(Vec::from_iter(Group::iter())), prop_oneof![1..15_usize, 500..1_100_usize]), 1..7),
            upgrade_before in 0..7_usize,
        ) {
            let mut recorder = Recorder::new(9);
            for (number, (group, count)) in bursts.into_iter().enumerate() {
                if number == upgrade_before {
                    recorder.run(&OperationKind::Finalize { level: 10 }, 1);
                }
                recorder.run(&example(group), count);
                prop_assert!(recorder.kept(group) <= group.kept_max());
                let CompleteSince { drills, devices, operations, .. } = recorder.state.complete_since();
                for (id, group, at) in &recorder.begun {
                    let since = match group {
                        Group::Drills => drills,
                        Group::Devices | Group::Releases => devices,
                        _ => operations,
                    };
                    prop_assert!(since.is_some_and(|since| *at < since) || recorder.state.operations.get(*id).is_some(), "{}", id);
                }
            }
        }
    }
}
