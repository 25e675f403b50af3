//! Who is killed. Pure.

use serde::Serialize;

/// What a node is at the moment at which it is killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Active of a partition, and not the Raft leader.
    Active,
    /// The Raft leader, and active of no partition.
    Leader,
    /// Both.
    Both,
}

impl Role {
    /// Its name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Leader => "leader",
            Self::Both => "both",
        }
    }
}

/// Who is killed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Victim {
    /// Number of the node.
    pub(super) node: usize,
    pub(super) role: Role,
    /// Partitions whose active it is.
    pub(super) partitions: Vec<u32>,
}

/// Chooses the next victim: in turn an active, a leader that is an active, and the leader whatever it is, each where
/// there is one. `actives` holds the partitions of each node; `chance` decides between equals.
pub(super) fn choose(turn: usize, leader: Option<usize>, actives: &[Vec<u32>], chance: u64) -> Option<Victim> {
    let has_actives = |node: usize| actives.get(node).is_some_and(|partitions| !partitions.is_empty());
    let others: Vec<usize> = (0..actives.len()).filter(|node| has_actives(*node) && leader != Some(*node)).collect();
    let other = || {
        let count = u64::try_from(others.len()).ok().filter(|count| *count > 0)?;
        others.get(usize::try_from(chance % count).ok()?).copied()
    };
    let node = match turn % 3 {
        0 => other().or(leader),
        1 => leader.filter(|leader| has_actives(*leader)).or_else(other),
        _ => leader.or_else(other),
    }?;
    let role = match (leader == Some(node), has_actives(node)) {
        (false, _) => Role::Active,
        (true, true) => Role::Both,
        (true, false) => Role::Leader,
    };
    Some(Victim { node, role, partitions: actives.get(node)?.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roles_take_turns_where_there_are_such_nodes() {
        let actives = [vec![0, 1], vec![2], vec![3]];
        let role = |turn, leader, actives: &[Vec<u32>]| {
            choose(turn, leader, actives, 0).map(|victim| (victim.node, victim.role))
        };
        assert_eq!(role(0, Some(0), &actives), Some((1, Role::Active)));
        assert_eq!(role(1, Some(0), &actives), Some((0, Role::Both)));
        assert_eq!(role(2, Some(0), &actives), Some((0, Role::Both)));
        let spread = [vec![], vec![0, 2], vec![1, 3]];
        assert_eq!(role(1, Some(0), &spread), Some((1, Role::Active)));
        assert_eq!(role(2, Some(0), &spread), Some((0, Role::Leader)));
        assert_eq!(role(0, Some(0), &[vec![0]]), Some((0, Role::Both)), "there is only one");
        assert_eq!(role(2, None, &spread), Some((1, Role::Active)));
        assert_eq!(role(0, None, &[vec![], vec![]]), None);
        let chosen: Vec<_> = (0..2).filter_map(|chance| choose(0, Some(0), &spread, chance)).collect();
        assert_eq!((chosen[0].node, chosen[1].node), (1, 2));
        assert_eq!(chosen[1].partitions, [1, 3]);
    }
}
