//! The leader epochs of the batches that a reader has fetched. They show where a truncated log diverges from what was read (KIP-320).

/// How many of a partition's most recent leader epochs are kept.
const EPOCHS_MAX: usize = 64;

/// The leader epochs of one partition.
#[derive(Debug, Default)]
pub(crate) struct LeaderEpochs {
    /// The first fetched offset of each epoch, oldest first.
    starts: Vec<(i64, i32)>,
    /// The offset at which reading resumes, and the epoch of the batch before that offset.
    resumed: Option<(i64, i32)>,
}

impl LeaderEpochs {
    /// Records that an earlier reader consumed the log up to `next`, and that its last batch had this epoch.
    pub(crate) fn resume(&mut self, next: i64, epoch: Option<i32>) {
        self.resumed = epoch.map(|epoch| (next, epoch));
    }

    /// Records a fetched batch. Returns false if it starts before the resume offset but has a newer leader epoch than was
    /// consumed there, which means that the log was truncated.
    pub(crate) fn push(&mut self, first: i64, epoch: i32) -> bool {
        if self.resumed.is_some_and(|(next, consumed)| first < next && epoch > consumed) {
            return false;
        }
        if self.starts.last().is_none_or(|(_, last)| *last != epoch) {
            if self.starts.len() == EPOCHS_MAX {
                self.starts.remove(0);
            }
            self.starts.push((first, epoch));
        }
        true
    }

    /// The epoch of the batch before this offset.
    pub(crate) fn before(&self, next: i64) -> Option<i32> {
        let epoch = match self.resumed {
            Some((offset, epoch)) if offset == next => epoch,
            _ => self.starts.iter().rfind(|(first, _)| *first < next)?.1,
        };
        if epoch >= 0 { Some(epoch) } else { None }
    }

    /// The offset at which the logs diverge, given the last common epoch and its end offset on the leader.
    pub(crate) fn divergence(&self, epoch: i32, end: i64) -> i64 {
        self.starts.iter().find(|(_, own)| *own > epoch).map_or(end, |(first, _)| end.min(*first))
    }
}

#[cfg(test)]
mod tests {
    use super::LeaderEpochs;

    #[test]
    fn the_logs_diverge_where_the_common_epoch_ends_first() {
        let mut epochs = LeaderEpochs::default();
        assert!(epochs.push(0, 3) && epochs.push(50, 3) && epochs.push(100, 4));
        assert_eq!([0, 100, 101].map(|next| epochs.before(next)), [None, Some(3), Some(4)]);
        assert_eq!(epochs.divergence(4, 130), 130);
        assert_eq!(epochs.divergence(3, 80), 80);
        assert_eq!(epochs.divergence(3, 120), 100, "the leader has other records from offset 100 on");
    }

    #[test]
    fn reading_ahead_notices_that_consumed_batches_were_replaced() {
        let mut epochs = LeaderEpochs::default();
        epochs.resume(100, Some(3));
        assert_eq!(epochs.before(100), Some(3));
        assert!(epochs.push(80, 3));
        assert!(!epochs.push(90, 5));
        assert!(epochs.push(100, 5));
    }
}
