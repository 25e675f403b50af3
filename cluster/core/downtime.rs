//! The status, the metrics and the drills say for how long a partition was down. The number should be what a consumer
//! of the outputs sees. But no node sees all of it: the active may be dead, and the Raft leader may have changed.
//!
//! The simple design adds up the failovers, each from the old active's last heartbeat to the successor's first commit.
//! That is wrong in both directions. If Kafka is unreachable for ten minutes, no failover happens, and the sum is zero.
//! If an active is cut off from its peers but keeps committing, the sum includes time in which the partition worked.
//! Adding the waits that nodes report does not fix the sum: a wait that ends in a failover then counts twice.
//!
//! This module weighs evidence instead. `ongoing` gathers the evidence in the nodes' reports about a partition that is
//! down now, and `promotion` gathers the evidence about a finished promotion. `duration_ms` applies one rule to both.
//! The oldest sign of a fault starts the downtime, unless a later commit or promotion shows that the partition still
//! worked. Such evidence never shortens a wait that the active has timed itself.
//!
//! The status and the gauges show an ongoing downtime at once. The history stores downtime for the counters and the
//! drills, as promotions and as *standstills*: periods in which partitions processed nothing, with or without a
//! failover. `tracker` times the standstills, and decides when to report them. The Raft leader reports all partitions.
//! Each node also reports its own actives, because there may be no leader with a quorum. Reports can therefore repeat,
//! overlap and arrive out of order, so the history remembers each partition's recently counted periods, and adds only
//! the rest (`history/counted.rs`).
//!
//! The invariant is that recorded downtime covers only gaps between commits, and that no moment of a partition counts
//! twice. Promise P19 in `docs/internals/promises-and-invariants.md` gives the tolerances and the exceptions.
//!
//! The module is pure: it has no clock and no IO.

pub mod ongoing;
pub mod promotion;
pub mod tracker;

/// Something that is known about a partition, and how long before the end of the downtime it began or happened.
#[derive(Clone, Copy, Debug)]
struct Evidence {
    source: Source,
    age_ms: f64,
}

#[derive(Clone, Copy, Debug)]
enum Source {
    /// The active waits for Kafka, or has stopped reading for a switchover.
    OwnWait,
    /// The last sign of life of the active.
    LastSign,
    /// The start of a failover that did not succeed.
    EarlierFailover,
    /// The last note of a process whose end no node saw.
    LastRun,
    /// No node reaches Kafka.
    KafkaOutage,
    /// The active's input has stalled for long enough to alarm an operator.
    InputStall,
    /// The partition has no running active; since when is unknown.
    NotRunning,
    /// The last commit that a replica has seen.
    Commit,
    /// The end of the last successful promotion.
    Promotion,
}

impl Source {
    fn aged(self, age_ms: u64) -> Evidence {
        Evidence { source: self, age_ms: age_ms as f64 }
    }
}

/// The length of the interval in which the partition was down, or `None` if nothing says that it was.
///
/// The oldest sign of a fault starts the interval, unless the partition is known to have worked later: an active that is cut off from
/// its peers keeps committing, and the clocks of two nodes may differ. What the active has timed itself always counts.
fn duration_ms(evidence: &[Evidence]) -> Option<f64> {
    let mut is_down = false;
    let mut timed_ms = 0.0;
    let mut suspected_ms = 0.0;
    let mut worked_ms = f64::INFINITY;
    for &Evidence { source, age_ms } in evidence {
        match source {
            Source::Commit | Source::Promotion => worked_ms = age_ms.min(worked_ms),
            Source::OwnWait => {
                is_down = true;
                timed_ms = age_ms.max(timed_ms);
            }
            Source::LastSign
            | Source::EarlierFailover
            | Source::LastRun
            | Source::KafkaOutage
            | Source::InputStall
            | Source::NotRunning => {
                is_down = true;
                suspected_ms = age_ms.max(suspected_ms);
            }
        }
    }
    is_down.then_some(worked_ms.min(suspected_ms).max(timed_ms))
}

#[cfg(test)]
mod tests {
    use super::Source::*;
    use super::*;

    #[test]
    fn the_oldest_sign_counts_from_the_newest_work_on() {
        assert_eq!(duration_ms(&[Commit.aged(7)]), None);
        assert_eq!(duration_ms(&[LastSign.aged(54), Commit.aged(900)]), Some(54.0));
        assert_eq!(duration_ms(&[EarlierFailover.aged(800), LastSign.aged(54)]), Some(800.0));
        assert_eq!(duration_ms(&[LastSign.aged(5_000), Commit.aged(90), Promotion.aged(700)]), Some(90.0));
        assert_eq!(duration_ms(&[KafkaOutage.aged(9_000), OwnWait.aged(600), Commit.aged(7)]), Some(600.0));
    }
}
