//! The list of all metrics. The exporter, the reference page and the tests are derived from it.

use Kind::{Counter, Gauge, GaugeSum, Histogram};
use Source::{History, Leader, Node, Progress};

use super::{PHASE_BOUNDS_S, TOTAL_BOUNDS_S};

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind {
    /// A gauge that takes the maximum over partitions when per-partition series are off.
    Gauge,
    /// A gauge that takes the sum over partitions when per-partition series are off.
    GaugeSum,
    Counter,
    /// A histogram with these upper bucket bounds.
    Histogram(&'static [f64]),
}

/// Where a metric's values come from, which determines how to query it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// From the replicated history: all nodes export the same value, and a restart does not reset it. Absent until the
    /// node has caught up with the Raft log.
    History,
    /// From progress records: the active and its standbys export the same value. Absent while the replica restores.
    Progress,
    /// Exported only by the Raft leader, while a quorum has responded within the last second.
    Leader,
    /// Local to the node.
    Node,
}

/// A label with all its possible values; `values` is empty if they are not known in advance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Label {
    pub name: &'static str,
    pub values: &'static [&'static str],
}

/// A metric definition. The exporter adds the prefix `hotspare_` and the labels `cluster` and `slot`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Metric {
    pub name: &'static str,
    pub kind: Kind,
    pub source: Source,
    /// Callers pass label values in this order.
    pub labels: &'static [Label],
    pub help: &'static str,
}

impl Metric {
    /// All combinations of label values; empty if any label has no fixed set of values.
    #[must_use]
    pub fn label_combinations(&self) -> Vec<Vec<&'static str>> {
        self.labels.iter().fold(vec![Vec::new()], |before, label| {
            let extended = |begin: &Vec<_>| Vec::from_iter(label.values.iter().map(|it| [&begin[..], &[*it]].concat()));
            before.iter().flat_map(extended).collect()
        })
    }

    /// The label values of a series in the order of the catalogue. The `prometheus` crate sorts labels by name.
    #[must_use]
    pub fn label_values(&self, series: &prometheus::proto::Metric) -> Vec<String> {
        let value = |label: &Label| series.get_label().iter().find(|pair| pair.name() == label.name);
        self.labels.iter().filter_map(value).map(|pair| pair.value().to_owned()).collect()
    }
}

macro_rules! catalogue {
    ($($id:ident = $name:literal, $kind:expr, $source:ident, [$($label:literal: $values:expr),*], $help:literal;)*) => {
        $(
            #[doc = $help]
            pub const $id: Metric = Metric {
                name: $name,
                kind: $kind,
                source: $source,
                labels: &[$(Label { name: $label, values: &$values }),*],
                help: $help,
            };
        )*
        /// All metrics, in the order of the reference page.
        pub const ALL: &[&Metric] = &[$(&$id),*];
    };
}

const KINDS: [&str; 2] = ["failover", "switchover"];
pub const FAILOVER_REASONS: [&str; 8] =
    ["process_dead", "silent", "stuck", "stalled", "operator", "promotion_failed", "epoch_jump", "shutdown"];
pub const SWITCHOVER_REASONS: [&str; 4] = ["operator", "drain", "shutdown", "rebalance"];
const REASONS: [&str; 10] = [
    "process_dead",
    "silent",
    "stuck",
    "stalled",
    "operator",
    "promotion_failed",
    "epoch_jump",
    "drain",
    "shutdown",
    "rebalance",
];
const RESULTS: [&str; 3] = ["success", "failed", "superseded"];
const PHASES: [&str; 9] =
    ["prepare", "last_commit", "detect", "held", "elect", "decide", "fence", "catch_up", "first_output"];
const OUTCOMES: [&str; 6] = ["counted", "late", "missing", "duplicate", "rejected", "null_record"];
const INCIDENT_KINDS: [&str; 8] = [
    "changelog_reseeded",
    "outputs_rewritten",
    "outputs_ahead",
    "input_truncated",
    "outputs_lost",
    "read_back_denied",
    "device_reset",
    "log_time_reset",
];
const ANY: [&str; 0] = [];
const SHORT_BOUNDS_S: &[f64] = &[0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5];
const COMMIT_BOUNDS_S: &[f64] = &[0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0];
const ENTRY_BOUNDS: &[f64] = &[1.0, 10.0, 100.0, 1000.0, 10_000.0, 100_000.0];
const DELAY_BOUNDS_S: &[f64] = &[0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 60.0, 600.0];
const LONG_BOUNDS_S: &[f64] = &[0.01, 0.05, 0.1, 0.5, 1.0, 5.0, 10.0, 30.0, 60.0, 300.0];
const HTTP_BOUNDS_S: &[f64] = &[0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1.0, 5.0, 10.0];

catalogue! {
    BUILD_INFO = "build_info", Gauge, Node, ["version": ANY, "commit": ANY], "Constant 1; version and commit of the binary.";
    NODE_INFO = "node_info", Gauge, Node, ["node_id": ANY, "store_uuid": ANY, "zone": ANY], "Constant 1; the node's identity.";
    CONFIG_INFO = "config_info", Gauge, Node, ["hash": ANY, "semantics_hash": ANY], "Constant 1; hashes of the cluster-wide settings and of the aggregation settings.";
    CONFIG_MISMATCH = "config_mismatch", Gauge, Node, [], "1 if a live node differs in a setting that must be equal on all nodes, or its configuration is invalid.";

    FAILOVERS = "failovers_total", Counter, History, ["kind": KINDS, "reason": REASONS, "result": RESULTS], "Failovers and switchovers that have ended.";
    FAILOVER_DURATION = "failover_duration_seconds", Histogram(TOTAL_BOUNDS_S), History, ["kind": KINDS, "reason": REASONS], "Downtime of each partition in successful failovers and switchovers.";
    FAILOVER_PHASE = "failover_phase_seconds", Histogram(PHASE_BOUNDS_S), History, ["kind": KINDS, "phase": PHASES], "Duration of each phase of successful failovers and switchovers.";
    FAILOVER_LAST_DURATION = "failover_last_duration_seconds", Gauge, History, ["kind": KINDS], "Downtime of the slowest partition in the last failover or switchover.";
    FAILOVER_LAST_TIMESTAMP = "failover_last_timestamp_seconds", Gauge, History, ["kind": KINDS], "When that outage began.";
    OUTAGE_LAST = "outage_last_seconds", Gauge, History, ["kind": ["failover", "switchover", "standstill"], "cause": ANY], "Duration of the newest outage of each kind in the retained history.";
    OUTAGE_LAST_CAUGHT_UP = "outage_last_caught_up_seconds", Gauge, History, ["kind": ["failover", "switchover", "standstill"]], "Time from the start of that outage until its partitions had caught up with the input. Absent while that is unknown.";
    OUTAGE_LAST_PROTECTED = "outage_last_protected_seconds", Gauge, History, ["kind": ["failover", "switchover", "standstill"]], "Time from the start of that outage until all partitions had warm standbys again. Absent until then, and if no active was replaced.";
    OUTAGE_START = "outage_start_timestamp_seconds", Gauge, History, ["kind": ["failover", "switchover", "standstill"], "cause": ANY, "drill": ["true", "false"], "at": ANY], "When each of the newest 20 outages of the last 24 hours began; at is a time that identifies the outage. An outage appears 10 to 20 seconds after its end. Switchovers appear only if a drill caused them. Absent without a quorum.";
    UNAVAILABLE = "unavailable_seconds_total", Counter, History, ["kind": ["failover", "switchover", "standstill"]], "Partition-seconds without a working active. Time in which a failover and a standstill overlap counts once.";
    AVAILABILITY = "availability_ratio", Gauge, History, [], "Fraction of the time without an outage, averaged over all partitions. Covers 30 days, or the retained history if that is shorter.";
    FAILOVER_RECENT = "failover_recent_seconds", Gauge, History, ["reason": FAILOVER_REASONS, "statistic": ["p50_30d", "p99_30d", "max_30d", "max_15m", "drill_max_15m"]], "Exact outage durations of the failovers in the retained history; max_15m excludes drills. Absent if there was no failover.";
    FAILOVERS_LAST_HOUR = "failovers_last_hour", Gauge, History, ["kind": KINDS, "reason": REASONS], "Finished failovers and switchovers of the last hour, counted per partition.";
    FALSE_FAILOVERS = "false_failovers_total", Counter, History, ["reason": FAILOVER_REASONS], "Failovers whose old active turned out to be alive.";
    FAILOVERS_WITHHELD = "failovers_withheld_total", Counter, History, ["reason": ["no_candidate", "paused", "antiflap", "same_offset", "observe_only", "kafka_unreachable"]], "Failovers that were needed but not started. Each occurrence of a reason counts once.";
    FAILOVERS_BLOCKED_NO_QUORUM = "failovers_blocked_no_quorum_total", Counter, Node, [], "Actives that died while there was no quorum to replace them.";
    SUSPICIONS = "suspicions_total", Counter, Node, ["outcome": ["confirmed", "refuted", "cleared"]], "Suspected failures of other nodes, by outcome.";

    NODES = "nodes", GaugeSum, Leader, ["state": ["live", "suspect", "dead", "draining", "removed"]], "Nodes by state; a node that never started counts as dead.";
    PARTITIONS = "partitions", GaugeSum, Leader, ["state": ["active", "promoting", "no_active"]], "Partitions by state.";
    UNAVAILABLE_PARTITIONS = "unavailable_partitions", Gauge, Node, [], "Partitions that this node knows to be stopped: no active, no commits, or no Kafka.";
    LONGEST_WAIT = "longest_wait_seconds", Gauge, Leader, ["on": ["input", "commit", "quota", "refused", "size_limit", "schema", "reseed"]], "The longest current wait of any partition, by what its active waits for. A failover that does not help does not reset it.";
    PROMOTABLE_STANDBYS = "promotable_standbys", Gauge, Leader, ["partition": ANY], "Standbys that have caught up and could take over now. Absent while no node reaches Kafka.";
    PARTITION_INPUT = "partition_input_info", Gauge, Leader, ["partition": ANY, "topic": ANY, "topic_partition": ANY], "What each partition reads, in a cluster with several input topics. Always 1.";
    SILENT_INPUTS = "silent_inputs", Gauge, Leader, [], "Input topics that had steady traffic and now get no record. Always 0 without timeouts.";
    INPUT_OUTAGES = "input_outages", Gauge, Leader, [], "Silent input topics that have input.max_outage, and so should never be silent.";
    UNDER_REPLICATED = "under_replicated_partitions", Gauge, Leader, [], "Partitions with fewer promotable standbys than configured.";
    FAILURE_TOLERANCE = "failure_tolerance", Gauge, Leader, [], "How many arbitrary machines can fail without losing the quorum or a partition. A node without node.machine counts as a machine.";
    ZONES = "zones", Gauge, Leader, [], "Zones of the nodes, apart from those with only nofailover nodes. Absent if no node has one.";
    CRITICAL_ZONES = "critical_zones", Gauge, Leader, [], "Zones whose loss would take the quorum, all copies of a partition, or the memory for a standby. Kafka's own replicas are not judged.";

    FAILOVER_PREDICTED = "failover_predicted_seconds", Gauge, Leader, ["scenario": ["killed", "silent", "switchover"]], "Predicted time to replace the active of the slowest partition; +Inf if a partition has no standby that could take over.";
    FAILOVER_PREDICTION_SAMPLES = "failover_prediction_samples", Gauge, Leader, [], "Failovers of this cluster that the prediction is based on; 0 while it uses built-in times.";
    FAILOVER_OBJECTIVE = "failover_objective_seconds", Gauge, Leader, ["failure": ["killed", "silent", "stalled"]], "How long a failover may take: failover.objective, failover.objective_silent, and the latter plus failover.stalled_after.";
    NODE_STOP_SAFE = "node_stop_safe", Gauge, Leader, ["target": ANY], "1 if hotspare can-stop allows stopping the node now.";
    PAUSED = "paused", Gauge, History, [], "1 while automatic failovers are paused for the cluster or any partition.";
    PAUSE_END = "pause_end_timestamp_seconds", Gauge, History, [], "When the last current pause ends.";
    DRILL_RUNNING = "drill_running", Gauge, History, [], "1 while hotspare drill fails nodes on purpose.";
    DRILLS = "drills_total", Counter, History, ["scenario": ANY, "verdict": ["pass", "fail", "unknown"]], "Completed drills.";
    DRILL_LAST = "drill_last_timestamp_seconds", Gauge, History, ["scenario": ANY], "When the last drill of this scenario ended with the verdict pass or fail.";
    DRILL_FAILOVERS = "drill_failovers_total", Counter, History, ["kind": ANY, "reason": ANY, "result": ANY], "The part of hotspare_failovers_total that counts the failovers of drills.";
    DRILL_FALSE_FAILOVERS = "drill_false_failovers_total", Counter, History, ["reason": ANY], "The part of hotspare_false_failovers_total that drills caused.";
    NODE_DRAINING = "node_draining", Gauge, Node, [], "1 while this node is being drained.";
    NODE_NOFAILOVER = "node_nofailover", Gauge, Node, [], "1 if this node is configured never to take over.";
    REPLICA_ROLE = "replica_role", GaugeSum, Node, ["partition": ANY, "role": ["active", "standby", "restoring", "promoting", "fenced", "divergent"]], "1 for the role that the replica has.";
    ACTIVE_CLAIMS = "active_claims", GaugeSum, Node, ["partition": ANY], "1 if the replica considers itself the active.";
    REPLICA_EPOCH = "replica_epoch", Gauge, Progress, ["partition": ANY], "An active's own epoch, or the highest epoch that a standby has seen.";
    COMMIT_NUMBER = "commit_number", Gauge, Progress, ["partition": ANY], "Commit last applied or written.";
    CHANGELOG_APPLIED = "changelog_applied_offset", Gauge, Node, ["partition": ANY], "Next changelog offset to apply.";
    CHANGELOG_LSO = "changelog_lso_offset", Gauge, Node, ["partition": ANY], "Last stable offset of the changelog as last seen.";
    CHANGELOG_UNREADABLE = "changelog_unreadable_records", GaugeSum, Node, ["partition": ANY], "Changelog records that cannot be read and were not replaced yet; must be 0.";
    INVARIANT_VIOLATIONS = "invariant_violations_total", Counter, Node, ["invariant": ANY], "Violations of invariants; must be 0.";
    DIGEST_CHECKS = "digest_checks_total", Counter, Node, ["partition": ANY, "result": ["equal", "different"]], "Comparisons of the state's digest with the active's.";
    FENCED = "fenced_total", Counter, Node, ["partition": ANY, "cause": ["superseded", "transaction_timeout", "unknown"]], "How often Kafka fenced an active on this node.";
    STANDBY_LAG_RECORDS = "standby_lag_records", Gauge, Node, ["partition": ANY], "Changelog records that a standby has not applied.";
    STANDBY_LAG_SECONDS = "standby_lag_seconds", Gauge, Node, ["partition": ANY], "Age of the oldest changelog record that a standby has not applied; 0 if it has caught up.";
    LAST_APPLIED = "last_applied_timestamp_seconds", Gauge, Node, ["partition": ANY], "When the replica last applied or wrote a commit.";
    LAST_COMMIT = "last_commit_timestamp_seconds", Gauge, Node, ["partition": ANY], "When the active last committed.";
    STATE_ENTRIES = "state_entries", GaugeSum, Node, ["partition": ANY], "Entries of the state at the last commit.";
    STATE_SERIES = "state_series", GaugeSum, Node, ["partition": ANY], "Series of the state.";
    STATE_BYTES = "state_bytes", GaugeSum, Node, ["partition": ANY], "Memory held for the state, including working copies, commit buffers and the copy for a running checkpoint.";
    STATE_LIMIT_RATIO = "state_limit_ratio", Gauge, Node, ["partition": ANY], "Usage of input.limits.max_series or max_entries, whichever is higher. At 1, new series are rejected. Without limits, the value is 0.";
    MEMORY_LIMIT_RATIO = "memory_limit_ratio", Gauge, Node, [], "The memory that the node needs during a checkpoint, as a share of what its cgroup, ulimit -d or machine allows.";
    STATE_BYTES_LIMIT = "state_bytes_limit", Gauge, Node, [], "The value of node.state_bytes_max, or 0 for no limit. A node with a larger state is not ready.";
    DEVICES_ON_TWO_PARTITIONS = "devices_on_two_partitions", Gauge, Node, [], "Devices on more than one partition of this node's replicas: their windows are split.";
    RESTORE_REMAINING = "restore_remaining_records", GaugeSum, Node, ["partition": ANY], "Changelog records that a restoring replica has yet to apply.";
    CHECKPOINT_LAST = "checkpoint_last_timestamp_seconds", Gauge, Node, ["partition": ANY], "When this process last wrote a checkpoint.";
    CHECKPOINT_BYTES = "checkpoint_bytes", GaugeSum, Node, ["partition": ANY], "Size of the last checkpoint.";
    RESTORE_SECONDS = "restore_seconds", Histogram(LONG_BOUNDS_S), Node, ["source": ["checkpoint", "peer", "changelog"]], "Time from the start of a restore until the replica has caught up.";
    CHECKPOINT_SECONDS = "checkpoint_seconds", Histogram(LONG_BOUNDS_S), Node, [], "Time to write and verify a checkpoint.";
    CHECKPOINT_FAILURES = "checkpoint_failures_total", Counter, Node, ["stage": ["memory", "write", "verify", "load", "fetch"]], "Failures to write, verify, load or fetch a checkpoint. `memory` counts those that were skipped because the copy did not fit.";
    CHECKPOINTS_DISCARDED = "checkpoints_discarded_total", Counter, Node, ["reason": ["checksum", "age", "topic_id", "kafka_cluster_id", "format", "cluster", "partition", "semantics", "offset", "io"]], "Checkpoints rejected during a restore.";

    INPUT_RECORDS = "input_records_total", Counter, Progress, ["partition": ANY], "Records of the input topic.";
    INPUT_LOST = "input_lost_records_total", Counter, Progress, ["partition": ANY], "Input records that were deleted before they were read.";
    WINDOWS_FINAL = "windows_final_total", Counter, Progress, ["partition": ANY], "Final windows.";
    METER_RESTARTS = "increase_restarts_total", Counter, Progress, ["partition": ANY], "Counter resets that the increase aggregate detected; counted at the latest when the window closes.";
    STEPS_DROPPED = "increase_steps_dropped_total", Counter, Progress, ["partition": ANY], "Counter steps that the increase aggregate dropped: above max_step or max_rate, or from a replaced meter.";
    IDLE_CLOSED = "idle_closed_readings_total", Counter, Progress, ["partition": ANY], "Readings that missed a window only because idle_close had closed it.";
    ALARM_IGNORED = "alarm_ignored_readings_total", Counter, Progress, ["partition": ANY], "Readings that the conditions of alarms did not see: repeated, out of order, or beyond a limit of the state.";
    SUBJECTS_EVICTED = "alarm_subjects_evicted_total", Counter, Progress, ["partition": ANY], "Devices and series beyond their retention whose alarms were forgotten early, to make room for live ones.";
    LABEL_FAILURES = "label_failures_total", Counter, Progress, ["partition": ANY], "Readings with a label whose expression has failed. The label is null, or keeps its last value.";
    DEAD_LETTERS = "dead_letters_total", Counter, Progress, ["partition": ANY], "Dead letters.";
    ALARMS_OPEN = "alarms_open", GaugeSum, Node, ["partition": ANY, "alarm": ANY], "Open alarms of each rule at the last commit. Only the active exports it.";
    DELIVERY_EVENTS = "delivery_events_total", Counter, Node, ["receiver": ANY, "outcome": ["delivered", "refused", "expired"]], "Alarm events by outcome. For `expired`, each gap that retention has left counts once.";
    DELIVERY_FAILURES = "delivery_failures_total", Counter, Node, ["receiver": ANY], "Requests that the receiver did not accept.";
    DELIVERY_FAILING = "delivery_failing", Gauge, Node, ["receiver": ANY], "1 if delivery has been failing for 10 seconds, or is more than a minute behind.";
    DEVICE_TABLE_VERSION = "device_table_version", Gauge, Leader, [], "The newest version of the device table.";
    DEVICES_LISTED = "devices_listed", Gauge, Leader, [], "Rows of the device table.";
    DEVICES_MISSING = "devices_missing", Gauge, Leader, [], "Listed devices that have not reported. Absent while a partition cannot respond.";
    DEVICES_UNLISTED = "devices_unlisted", Gauge, Leader, [], "Reporting devices without a row. Absent while a partition cannot respond.";
    DEVICES_EXCLUDED = "devices_excluded", Gauge, Leader, ["alarm": ANY], "Reporting devices that a rule excludes because of the device table.";
    DELIVERY_LAG = "delivery_lag_seconds", Gauge, Node, ["receiver": ANY], "Age of the oldest alarm event that this node has yet to deliver.";
    ALARM_FAILURES = "alarm_failures_total", Counter, Node, ["partition": ANY, "alarm": ANY], "Readings and windows for which a condition of the rule was neither true nor false.";
    ALARM_FAILURES_ONGOING = "alarm_failures_ongoing", Gauge, Node, ["partition": ANY, "alarm": ANY, "error": ANY], "Series for which the rule keeps failing, up to 1,000. Only from the active. The error is empty at 0.";
    CONSUMED = "consumed_total", Counter, Progress, ["partition": ANY], "Readings (valid or not) and null records consumed; equals the sum of readings_total.";
    READINGS = "readings_total", Counter, Progress, ["partition": ANY, "outcome": OUTCOMES], "Consumed readings by outcome; each has exactly one.";
    READINGS_REJECTED = "readings_rejected_total", Counter, Progress, ["partition": ANY, "reason": ANY], "Rejections by the reasons of docs/reference/semantics.md.";
    READINGS_UNACCOUNTED = "readings_unaccounted", GaugeSum, Progress, ["partition": ANY], "Difference between consumed_total and the sum of readings_total; must be 0.";
    INPUT_LAG_RECORDS = "input_lag_records", GaugeSum, Node, ["partition": ANY], "Input records that the active has not read.";
    INPUT_LAG_SECONDS = "input_lag_seconds", Gauge, Node, ["partition": ANY], "Age of the newest committed input record, or 0 if no input is waiting.";
    COMMITS = "commits_total", Counter, Node, ["result": ["committed", "aborted", "fenced"]], "Transactions of this node's actives.";
    COMMIT_SECONDS = "commit_seconds", Histogram(COMMIT_BOUNDS_S), Node, [], "Time to write and commit a transaction.";
    COMMIT_INTERVAL = "commit_interval_seconds", Gauge, Node, ["partition": ANY, "reason": ["configured", "quiet", "crowded", "backlog", "busy_broker", "promotion"]], "The time between an active's commits that is in force, and its reason. Alarm events and full batches are committed earlier.";
    COMMIT_ENTRIES = "commit_entries", Histogram(ENTRY_BOUNDS), Node, [], "Changed entries of a committed transaction.";
    END_TO_END = "end_to_end_seconds", Histogram(DELAY_BOUNDS_S), Node, [], "Age of the oldest input record of a transaction when it commits.";

    KAFKA_ERRORS = "kafka_errors_total", Counter, Node, ["client": ["standby", "input", "writer", "queries"], "class": ["retriable", "abort", "fatal"]], "Errors of Kafka clients.";
    KAFKA_LAST_CONTACT = "kafka_last_contact_timestamp_seconds", Gauge, Node, [], "When a broker last responded; initially the start of the process.";
    KAFKA_RTT = "kafka_rtt_seconds", Gauge, Node, ["broker": ANY], "Round-trip time of a request to each broker, measured every kafka.statistics_interval.";
    TOPIC_SETTING_WRONG = "topic_setting_wrong", Gauge, Node, ["topic": ANY, "setting": ANY], "1 if the topic setting differs from what hotspare requires.";
    INCIDENTS = "incidents_total", Counter, Node, ["kind": INCIDENT_KINDS], "Incidents that the replicas of this node reported: Kafka lost or changed data, or an operator reset a device. hotspare history describes each one.";
    INCIDENT_LAST = "incident_last_timestamp_seconds", Gauge, Node, ["kind": INCIDENT_KINDS], "When any node last reported an incident of this kind; absent after 24 hours.";
    OUTPUTS_LOST = "outputs_lost_timestamp_seconds", Gauge, Node, ["detail": ANY], "When any node reported outputs that cannot be written again; detail names the partition and the windows. The newest 10 of the last 24 hours.";

    RAFT_STOPPED = "raft_stopped", Gauge, Node, [], "1 while Raft has stopped on this node, as on a full disk.";
    RAFT_IS_LEADER = "raft_is_leader", Gauge, Node, [], "1 if this node is the Raft leader.";
    RAFT_HAS_LEADER = "raft_has_leader", Gauge, Node, [], "1 if a Raft leader with a quorum is known.";
    RAFT_TERM = "raft_term", Gauge, Node, [], "Raft term.";
    RAFT_COMMITTED_INDEX = "raft_committed_index", Gauge, Node, [], "Newest log entry known to be committed.";
    RAFT_APPLIED_INDEX = "raft_applied_index", Gauge, Node, [], "Newest log entry applied here.";
    RAFT_VOTERS = "raft_voters", Gauge, Node, [], "Number of Raft voters.";
    RAFT_QUORUM_ACK = "raft_quorum_ack_timestamp_seconds", Gauge, Node, [], "When a quorum last responded to this Raft leader.";
    RAFT_ELECTIONS = "raft_elections_total", Counter, Node, ["cause": ["timeout", "proof", "transfer"], "result": ["won", "lost"]], "Elections in which this node was a candidate.";
    RAFT_LEADER_CHANGES = "raft_leader_changes_total", Counter, Node, [], "How often another node became the Raft leader.";
    RAFT_FSYNC = "raft_fsync_seconds", Histogram(SHORT_BOUNDS_S), Node, [], "Time to sync the Raft log to disk.";
    RAFT_COMMIT = "raft_commit_seconds", Histogram(SHORT_BOUNDS_S), Node, [], "Time for this Raft leader to commit a decision.";
    PEER_RTT = "peer_rtt_seconds", Histogram(SHORT_BOUNDS_S), Node, ["peer": ANY], "Round-trip time of requests to a peer, including the peer's processing.";
    PEER_LAST_HEARD = "peer_last_heard_timestamp_seconds", Gauge, Node, ["peer": ANY], "When this node last heard from the peer.";
    PEER_REJECTED = "peer_rejected_total", Counter, Node, ["reason": ["cluster_id", "cluster_name", "store_uuid", "tombstoned", "slot", "myself", "version", "protocol", "magic", "tls"]], "Refused connections of peers, on either side.";
    RUNTIME_TICK_AGE = "runtime_tick_age_seconds", Gauge, Node, [], "Time since the async runtime last ticked.";
    CERTIFICATE_EXPIRY = "certificate_expiry_timestamp_seconds", Gauge, Node, ["purpose": ANY], "When the certificate chain for peers, http or kafka expires. Absent without a certificate.";
    CERTIFICATE_PROBLEMS = "certificate_problems", Gauge, Node, [], "Certificates of this node that expire soon, have expired or cannot be read.";
    LOG_LINES_DROPPED = "log_lines_dropped_total", Counter, Node, [], "Log lines that were dropped because standard error was closed or not read.";
    HTTP_REQUESTS = "http_requests_total", Counter, Node, ["route": ANY, "code": ANY], "Completed HTTP requests.";
    HTTP_REQUEST_SECONDS = "http_request_seconds", Histogram(HTTP_BOUNDS_S), Node, ["route": ANY, "code": ANY], "Duration of HTTP requests.";
}

/// The metrics that are recorded when something happens. A scrape derives all others from the node's state.
pub const RECORDED: &[&Metric] = &[
    &CERTIFICATE_EXPIRY,
    &CERTIFICATE_PROBLEMS,
    &CHECKPOINTS_DISCARDED,
    &CHECKPOINT_FAILURES,
    &CHECKPOINT_SECONDS,
    &COMMITS,
    &COMMIT_ENTRIES,
    &COMMIT_SECONDS,
    &END_TO_END,
    &FAILOVERS_BLOCKED_NO_QUORUM,
    &FENCED,
    &HTTP_REQUESTS,
    &HTTP_REQUEST_SECONDS,
    &INCIDENTS,
    &DELIVERY_EVENTS,
    &DELIVERY_FAILING,
    &DELIVERY_FAILURES,
    &DELIVERY_LAG,
    &KAFKA_ERRORS,
    &KAFKA_RTT,
    &PEER_RTT,
    &RAFT_COMMIT,
    &RAFT_ELECTIONS,
    &RAFT_FSYNC,
    &RAFT_LEADER_CHANGES,
    &RESTORE_SECONDS,
    &TOPIC_SETTING_WRONG,
];
