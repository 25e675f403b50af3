//! Chooses what a promotion does about what Kafka has lost. Pure.

use hotspare_types::Epoch;

/// What a promotion finds lost after its fence.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Losses {
    /// The changelog is empty, although the cluster or a checkpoint knows that the partition had state.
    pub(super) has_lost_all: bool,
    /// The replica was read from the changelog, but the changelog ends with another commit.
    pub(super) ends_elsewhere: bool,
    /// The changelog is known to lack the replica's state, or some of its entries.
    pub(super) lacks_state: bool,
    /// Outputs are lost, and replaying the input from the changelog's older state would compute them again.
    pub(super) can_replay_outputs: bool,
    /// The highest epoch that the replica has seen.
    pub(super) epoch_seen: Epoch,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Repair {
    /// Only an operator can say what the state is.
    Bar,
    /// Follow the changelog again, to see whether it holds a newer state.
    Reread,
    /// Ask for a higher epoch.
    NewEpoch,
    /// Continue with the older state, and check that one.
    FallBack,
    Reseed,
}

/// Returns `None` if the tenure can begin.
pub(super) fn plan(losses: Losses, epoch: Epoch) -> Option<Repair> {
    match losses {
        Losses { has_lost_all: true, .. } => Some(Repair::Bar),
        Losses { ends_elsewhere: true, .. } => Some(Repair::Reread),
        // Within one epoch, standbys would keep their newer states.
        Losses { can_replay_outputs: true, epoch_seen, .. } if epoch_seen >= epoch => Some(Repair::NewEpoch),
        Losses { can_replay_outputs: true, .. } => Some(Repair::FallBack),
        Losses { lacks_state: true, .. } => Some(Repair::Reseed),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_outputs_are_replayed_in_a_new_epoch_rather_than_reseeded_over() {
        let damaged = Losses { lacks_state: true, epoch_seen: Epoch(4), ..Losses::default() };
        let replayable = Losses { can_replay_outputs: true, ..damaged };
        assert_eq!([plan(Losses::default(), Epoch(5)), plan(damaged, Epoch(5))], [None, Some(Repair::Reseed)]);
        assert_eq!([4, 5].map(|epoch| plan(replayable, Epoch(epoch))), [Repair::NewEpoch, Repair::FallBack].map(Some));
    }
}
