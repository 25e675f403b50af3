//! Sections of the data plane: topics, active, replication, checkpoint.

use hotspare_types::units::{ByteSize, Timespan};

use super::section;

section! {
    /// `[topics]`: the topics that hotspare writes. Must be the same on all nodes.
    pub struct TopicsSection {
        /// The topic that stores the state. Default: `CLUSTER-changelog`.
        pub changelog: String = String::new(),
        /// The topic for window results. Default: `CLUSTER-windows`.
        pub output: String = String::new(),
        /// The topic for rejected and late records. Default: `CLUSTER-dead-letters`.
        pub dead_letters: String = String::new(),
        /// The topic for the events of alarms. Only a cluster with an `[[alarm]]` needs it. Default: `CLUSTER-alarms`.
        pub alarms: String = String::new(),
        /// The compacted topic of the device table. Only a cluster with `[devices]` needs it. Default: `CLUSTER-devices`.
        pub devices: String = String::new(),
        /// Whether nodes create these topics if they are missing.
        pub create: bool = true,
        /// The Kafka replication factor. Set it to `1` if Kafka has only one broker.
        pub replication_factor: u32 = 3,
        /// The `min.insync.replicas` of the topics, from 1 to `replication_factor`. Set it to `1` if Kafka has only one
        /// broker.
        pub min_insync_replicas: u32 = 2,
        /// How often the settings of the topics are checked.
        pub check_interval: Timespan = Timespan::from_secs(60),
        /// The size at which the changelog rolls a new segment. At least 1 MiB. Kafka never compacts the active
        /// segment.
        pub changelog_segment_bytes: ByteSize = ByteSize::from_mib(64),
        /// The age at which the changelog rolls a new segment.
        pub changelog_segment: Timespan = Timespan::from_secs(600),
        /// Kafka compacts the changelog when this fraction of it is uncompacted. From 0 to 1.
        pub changelog_min_cleanable_dirty_ratio: f64 = 0.1,
        /// The maximum time before a changelog record becomes eligible for compaction.
        pub changelog_max_compaction_lag: Timespan = Timespan::from_secs(3600),
        /// How long Kafka keeps tombstones. An older checkpoint is discarded, and the replica is rebuilt from the
        /// changelog. At least 10 times `checkpoint.interval`.
        pub changelog_delete_retention: Timespan = Timespan::from_secs(86_400),
    }
}

impl TopicsSection {
    #[must_use]
    pub fn changelog(&self) -> &str {
        &self.changelog
    }

    #[must_use]
    pub fn output(&self) -> &str {
        &self.output
    }

    #[must_use]
    pub fn dead_letters(&self) -> &str {
        &self.dead_letters
    }
}

section! {
    /// `[active]`: the active replica of a partition. Must be the same on all nodes.
    pub struct ActiveSection {
        /// The time between commits. Outputs become visible at a commit.
        ///
        /// If it is not set, a batch without outputs waits 3s (up to 30s under overload), and commits slow down while the broker is busy or the
        /// input has a backlog. A value that you set is the maximum in all cases. Lower it for fresher outputs. Raise it to reduce broker load.
        pub commit_interval: Timespan = Timespan::from_ms(100),
        /// An active commits early after this many changed entries. The alarms' last-seen times do not count.
        pub commit_entries_max: u64 = 25_000,
        /// An active commits early after this many bytes.
        pub commit_bytes_max: ByteSize = ByteSize::from_mib(8),
        /// Kafka aborts a transaction that stays open for this long. From 20 times `commit_interval` to 15m, the
        /// brokers' default `transaction.max.timeout.ms`.
        pub transaction_timeout: Timespan = Timespan::from_secs(10),
        /// The size of a node's input prefetch buffer, shared by all its partitions.
        pub input_bytes_max: ByteSize = ByteSize::from_mib(64),
    }
}

section! {
    /// `[replication]`: standby replicas.
    pub struct ReplicationSection {
        /// The number of standbys per partition, 0 to 10. Must be the same on all nodes. `1` tolerates one node
        /// failure. `2` tolerates a second failure before the first is repaired.
        pub standbys: u32 = 1,
        /// A node becomes ready when none of its replicas lags by more than this time.
        pub ready_lag: Timespan = Timespan::from_secs(1),
        /// The lag limit for readiness, in changelog records.
        pub ready_lag_records: u64 = 10_000,
        /// A ready node becomes unready when a replica exceeds 4 times the lag limit for this long.
        pub unready_after: Timespan = Timespan::from_secs(30),
        /// The size of a node's changelog prefetch buffer.
        pub buffer_bytes_max: ByteSize = ByteSize::from_mib(64),
        /// Accepted without effect.
        pub fetch_wait: Timespan = Timespan::from_ms(5),
    }
}

section! {
    /// `[state]`: where a node keeps the state of its replicas.
    pub struct StateSection {
        /// `true` keeps the state in files under `node.data_dir`, for state that exceeds memory. Frequently used parts
        /// stay in memory, and the rest is read on demand.
        pub on_disk: bool = false,
    }
}

section! {
    /// `[checkpoint]`: state snapshots on disk, which speed up restarts.
    pub struct CheckpointSection {
        /// The maximum time between checkpoints of a partition. While the node restores other replicas, a standby waits up to
        /// 30s longer.
        pub interval: Timespan = Timespan::from_secs(60),
        /// A checkpoint is written early after this many changelog bytes, but not before 8 changelog records for each entry
        /// of the state.
        pub changelog_bytes: ByteSize = ByteSize::from_mib(64),
        /// The number of checkpoints to keep per partition, 1 to 100.
        pub keep: u32 = 2,
        /// Rate limit for writing checkpoints, in bytes per second. `0` means no limit. Lower it if checkpoints slow
        /// down the Raft log on the same disk.
        pub bytes_per_s_max: ByteSize = ByteSize::from_mib(50),
    }
}
