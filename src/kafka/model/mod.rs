//! A Kafka in memory, for simulations and tests: deterministic, without threads and without a clock of its own.
//!
//! [`Kafka`] is the broker, and [`ModelLog`] implements [`Log`](crate::Log) on it. A [`World`] provides the time and
//! all random choices. `tests/log/` runs the same scenarios on the model and on a real Kafka and requires the same
//! trace.
//!
//! # What is modelled, as of Kafka 4.3 and as librdkafka asks (no transactions of version 2, KIP-890 part 2)
//!
//! - topics with ids, partitions, offsets, headers, both kinds of timestamps and their check (`LogValidator`);
//! - transactions (KIP-98; `TransactionCoordinator`): producer ids and epochs, fencing by `InitProducerId`,
//!   `CONCURRENT_TRANSACTIONS` until the markers are written, one marker a partition, which occupies an offset even where nothing was
//!   produced; answers to a commit that is asked again; timeouts with a new epoch; verification of partitions (KIP-890 part 1);
//! - sequence numbers: the last batch is acknowledged again, a gap is refused (`ProducerStateManager`);
//! - the last stable offset, readers of either isolation, positions that pass over control records and aborted ones;
//! - segments, rolled by `segment.ms` as `LogSegment.shouldRoll` does; compaction of whole ones, which spares the active one and
//!   what follows the first that is not stable, and tombstones that expire at the first pass after their horizon (KIP-534; `Cleaner`);
//! - topics that are recreated under a transaction or a reader, which then reads nothing of the new one, and records deleted from
//!   the front;
//! - transactional ids that are forgotten after long silence;
//! - markers that the coordinator skips because their partition has no leader, as in a controlled shutdown;
//! - leader epochs, and tails that are lost together with their producer state (KIP-101, KIP-320);
//! - lost requests, lost responses and outages.
//!
//! # What is not modelled
//!
//! More than one broker (replication, the high watermark), consumer groups, quotas, authorization, idempotent producers
//! without transactions, compression and sizes of envelopes, removal of markers and of empty batches by the cleaner (no reader can
//! tell), deletion by retention time.

mod broker;
mod compaction;
mod coordinator;
mod link;
mod log;
mod partition;
mod reader;
#[cfg(test)]
mod tests;
mod world;
mod writer;

pub use self::broker::{Bounds, Kafka};
pub use self::log::{ModelLog, ModelOptions};
pub use self::partition::{Content, Entry, Isolation, NewRecord, Producer, TopicConfig};
pub use self::world::{Choice, SeededWorld, World};

/// The Kafka error codes that the model returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{self:?}")]
pub enum Code {
    OffsetOutOfRange = 1,
    UnknownTopicOrPartition = 3,
    MessageTooLarge = 10,
    InvalidTimestamp = 32,
    TopicAlreadyExists = 36,
    OutOfOrderSequence = 45,
    InvalidProducerEpoch = 47,
    InvalidTxnState = 48,
    InvalidProducerIdMapping = 49,
    ConcurrentTransactions = 51,
    InvalidRecord = 87,
    UnknownTopicId = 100,
}

impl Code {
    /// Whether a newer producer owns the transactional id.
    fn is_fenced(self) -> bool {
        matches!(self, Self::InvalidProducerEpoch | Self::InvalidProducerIdMapping)
    }
}
