//! Sections of the data plane: topics, active, replication, checkpoint.

use hotspare_types::units::{ByteSize, Timespan};

use super::section;

section! {
    /// `[topics]`: the three topics that hotspare writes. Equal on all nodes.
    pub struct TopicsSection {
        /// Topic of the state. If empty: `CLUSTER-changelog`.
        pub changelog: String = String::new(),
        /// Topic of the windows. If empty: `CLUSTER-windows`.
        pub output: String = String::new(),
        /// Topic of the records that were rejected or late. If empty: `CLUSTER-dead-letters`.
        pub dead_letters: String = String::new(),
        /// `true`: nodes create those of the three topics that are missing.
        pub create: bool = true,
        /// Copies of each partition on different brokers. Set it to `1` on a Kafka with one broker.
        pub replication_factor: u32 = 3,
        /// Copies that must have a record before it counts as written. From 1 to `replication_factor`. Set it to `1`
        /// on a Kafka with one broker.
        pub min_insync_replicas: u32 = 2,
        /// How often the settings of the topics are checked.
        pub check_interval: Timespan = Timespan::from_secs(60),
        /// Size at which the changelog begins a new segment. At least 1 MiB. Kafka never compacts the newest segment.
        pub changelog_segment_bytes: ByteSize = ByteSize::from_mib(64),
        /// Longest time until the changelog begins a new segment.
        pub changelog_segment: Timespan = Timespan::from_secs(600),
        /// Kafka compacts the changelog when this share of it is new. From 0 to 1.
        pub changelog_min_cleanable_dirty_ratio: f64 = 0.1,
        /// Kafka compacts a record after this time at the latest.
        pub changelog_max_compaction_lag: Timespan = Timespan::from_secs(3600),
        /// How long Kafka keeps the marks of deleted entries. A checkpoint that is older is discarded, and the
        /// replica is built from the changelog. At least 10 times `checkpoint.interval`.
        pub changelog_delete_retention: Timespan = Timespan::from_secs(86_400),
    }
}

impl TopicsSection {
    /// Name of the changelog topic.
    #[must_use]
    pub fn changelog(&self) -> &str {
        &self.changelog
    }

    /// Name of the output topic.
    #[must_use]
    pub fn output(&self) -> &str {
        &self.output
    }

    /// Name of the dead-letter topic.
    #[must_use]
    pub fn dead_letters(&self) -> &str {
        &self.dead_letters
    }
}

section! {
    /// `[active]`: the active replica of a partition. Equal on all nodes.
    pub struct ActiveSection {
        /// Longest time between two commits. Outputs appear at a commit.
        ///
        /// Lower it for fresher outputs, raise it for less work of the brokers.
        pub commit_interval: Timespan = Timespan::from_ms(100),
        /// Changed entries after which an active commits before its time.
        pub commit_entries_max: u64 = 25_000,
        /// Bytes after which an active commits before its time.
        pub commit_bytes_max: ByteSize = ByteSize::from_mib(8),
        /// Kafka ends a transaction that is open for this time. From 20 times `commit_interval` to 15m, the brokers'
        /// `transaction.max.timeout.ms`.
        pub transaction_timeout: Timespan = Timespan::from_secs(10),
        /// Input that a node fetches ahead, for all its partitions together.
        pub input_bytes_max: ByteSize = ByteSize::from_mib(64),
    }
}

section! {
    /// `[replication]`: standby replicas.
    pub struct ReplicationSection {
        /// Standbys of each partition, 0 to 10. Equal on all nodes. With `1` a partition survives one death, with `2`
        /// a second one before the first is repaired.
        pub standbys: u32 = 1,
        /// A node becomes ready when none of its replicas is further behind than this.
        pub ready_lag: Timespan = Timespan::from_secs(1),
        /// The same in changelog records.
        pub ready_lag_records: u64 = 10_000,
        /// A ready node becomes unready when a replica was 4 times as far behind for this time.
        pub unready_after: Timespan = Timespan::from_secs(30),
        /// Changelog that a node fetches ahead.
        pub buffer_bytes_max: ByteSize = ByteSize::from_mib(64),
        /// Accepted without effect.
        pub fetch_wait: Timespan = Timespan::from_ms(5),
    }
}

section! {
    /// `[state]`: where a node keeps the state of its replicas.
    pub struct StateSection {
        /// `true`: in files under `node.data_dir`. For state that is larger than memory. What is used often stays in
        /// memory; the rest is read from the disk when a reading needs it.
        pub on_disk: bool = false,
    }
}

section! {
    /// `[checkpoint]`: copies of the state on disk, from which a node starts quickly.
    pub struct CheckpointSection {
        /// Longest time between two checkpoints of a partition.
        pub interval: Timespan = Timespan::from_secs(60),
        /// Changelog after which a checkpoint is written before its time.
        pub changelog_bytes: ByteSize = ByteSize::from_mib(64),
        /// Checkpoints that are kept of each partition, 1 to 100.
        pub keep: u32 = 2,
        /// Bytes a second at which checkpoints are written. `0` is no limit. Lower it where checkpoints disturb the
        /// Raft log on the same disk.
        pub bytes_per_s_max: ByteSize = ByteSize::from_mib(50),
    }
}
