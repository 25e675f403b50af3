//! Validates ranges and relations between settings. Each error states the values and the fix.

mod network;

use std::collections::BTreeSet;

use hotspare_types::units::Timespan;

use crate::sections::{Property, RESERVED_PROPERTIES, Sections};

/// Longest transaction that brokers permit by default (`transaction.max.timeout.ms`).
const TRANSACTION_TIMEOUT_MAX: Timespan = Timespan::from_secs(15 * 60);

/// The allowed numbers of voters. An even number tolerates no more failures than the odd number below it.
pub(super) const VOTERS: [u32; 3] = [1, 3, 5];
pub(super) const STANDBYS_MAX: u32 = 10;

#[derive(Debug)]
pub(super) struct Violation {
    pub(super) key: String,
    /// The second key of a rule that relates two settings. If `key` was not set, the error reports where this one was.
    pub(super) other_key: Option<String>,
    pub(super) message: String,
}

/// Checks the name and value of a Kafka client property. The CLI supplies the check, so this crate need not link librdkafka.
pub type PropertyValidator = fn(name: &str, value: &str) -> Result<(), String>;

pub(super) fn check(sections: &Sections, validator: PropertyValidator) -> Vec<Violation> {
    let mut violations = Violations(check_endpoints(sections));
    cluster(sections, &mut violations);
    network::addresses(sections, &mut violations);
    kafka(sections, validator, &mut violations);
    topics(sections, &mut violations);
    timers(sections, &mut violations);
    counts(sections, &mut violations);
    http_limits(sections, &mut violations);
    network::access(sections, &mut violations);
    violations.0
}

pub(super) fn check_endpoints(sections: &Sections) -> Vec<Violation> {
    let mut violations = Violations(Vec::new());
    network::registry(&sections.schema_registry, &mut violations);
    network::delivery(&sections.delivery, &mut violations);
    violations.0
}

struct Violations(Vec<Violation>);

impl Violations {
    fn add(&mut self, key: &str, message: impl Into<String>) {
        self.0.push(Violation { key: key.to_owned(), other_key: None, message: message.into() });
    }

    fn add_between(&mut self, key: &str, other_key: &str, message: impl Into<String>) {
        let other_key = Some(other_key.to_owned());
        self.0.push(Violation { key: key.to_owned(), other_key, message: message.into() });
    }

    /// Requires `value >= factor * other`.
    fn at_least(&mut self, (key, value): (&str, Timespan), factor: u64, (other_key, other): (&str, Timespan)) {
        let min = other.times(factor);
        if value >= min {
            return;
        }
        let max = Timespan::from_ms(value.as_ms() / factor);
        let bound =
            if factor == 1 { format!("{other_key} = {other}") } else { format!("{factor} × {other_key} = {min}") };
        let alternative = if max.as_ms() == 0 { String::new() } else { format!(", or {other_key} to at most {max}") };
        self.add_between(key, other_key, format!("{value} is below {bound}; set it to at least {min}{alternative}"));
    }

    fn positive(&mut self, key: &str, value: Timespan) {
        if value.as_ms() == 0 {
            self.add(key, "must be above 0");
        }
    }

    fn between(&mut self, key: &str, value: u64, min: u64, max: u64) {
        if !(min..=max).contains(&value) {
            self.add(key, format!("{value} is out of range; use {min} to {max}"));
        }
    }
}

/// All expected slots vote when the cluster forms.
const EXPECTED_SLOTS_MAX: usize = 7;

fn cluster(sections: &Sections, violations: &mut Violations) {
    let cluster = &sections.cluster;
    let is_name_byte = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if cluster.name.is_empty() {
        violations.add("cluster.name", "is required; use 1 to 40 characters from a-z, 0-9 and -");
    } else if cluster.name.len() > 40 || !cluster.name.bytes().all(is_name_byte) {
        let length = cluster.name.chars().count();
        violations.add(
            "cluster.name",
            format!(
                "\"{}\" ({length} characters) is invalid; use 1 to 40 characters from a-z, 0-9 and -",
                cluster.name
            ),
        );
    }
    let slots = &cluster.expected_slots;
    let different: BTreeSet<&String> = slots.iter().collect();
    if !VOTERS.contains(&cluster.voters) {
        violations
            .add("cluster.voters", format!("{} is invalid; use 1 (trial without failover), 3 or 5", cluster.voters));
    } else if slots.is_empty() {
        violations.add(
            "cluster.expected_slots",
            format!("is required; list the slots of the first {} voters", cluster.voters),
        );
    } else if different.len() != slots.len() || slots.iter().any(String::is_empty) {
        violations.add("cluster.expected_slots", "a slot is empty or named twice; name each voter once");
    } else if slots.len() > EXPECTED_SLOTS_MAX {
        violations.add(
            "cluster.expected_slots",
            format!(
                "{} slots are more than {EXPECTED_SLOTS_MAX}; name only the first {} voters, \
                 and the other nodes will join them",
                slots.len(),
                cluster.voters
            ),
        );
    } else if slots.len() < cluster.voters as usize {
        violations.add_between(
            "cluster.expected_slots",
            "cluster.voters",
            format!(
                "{} slots are too few for cluster.voters = {}; name at least {} slots, or set voters to 1",
                slots.len(),
                cluster.voters,
                cluster.voters
            ),
        );
    }
    for (key, slot) in [("node.slot", &sections.node.slot)]
        .into_iter()
        .chain(sections.node.zones.keys().map(|slot| ("node.zones", slot)))
    {
        if slot.is_empty() || slot.len() > 253 || slot.contains(|c: char| c.is_whitespace() || c == '/') {
            violations
                .add(key, format!("\"{slot}\" is not a valid slot; set 1 to 253 characters without spaces or slashes"));
        }
    }
    if let Some((slot, _)) = sections.node.zones.iter().find(|(_, zone)| zone.trim().is_empty()) {
        violations.add("node.zones", format!("{slot} has an empty zone; name its zone, or leave it out"));
    }
    if sections.node.preferred && (sections.node.nofailover || !sections.node.replicas) {
        let why = if sections.node.nofailover { "nofailover = true" } else { "replicas = false" };
        violations
            .add("node.preferred", format!("actives cannot run on a node with {why}; remove one of the two settings"));
    }
    if sections.node.data_dir.as_os_str().is_empty() {
        violations.add("node.data_dir", "is empty; set the directory for identity, Raft log and checkpoints");
    }
}

fn kafka(sections: &Sections, validator: PropertyValidator, violations: &mut Violations) {
    let kafka = &sections.kafka;
    if kafka.properties.get("bootstrap.servers").is_none() {
        violations.add(
            "kafka.properties.bootstrap.servers",
            "is required; write [kafka.properties] \"bootstrap.servers\" = \"HOST:PORT,HOST:PORT\"",
        );
    }
    for (table, properties) in kafka.tables() {
        for (name, property) in properties.iter() {
            let key = format!("{table}.{name}");
            if let Some((_, reason)) = RESERVED_PROPERTIES.iter().find(|(rejected, _)| *rejected == name) {
                violations.add(&key, format!("this property is managed by hotspare: {reason}"));
            } else if let Property::Text(text) = property
                && let Err(message) = validator(name, text)
            {
                violations.add(&key, message);
            }
        }
    }
}

fn topics(sections: &Sections, violations: &mut Violations) {
    let topics = &sections.topics;
    let ours = [
        ("topics.changelog", &topics.changelog),
        ("topics.output", &topics.output),
        ("topics.dead_letters", &topics.dead_letters),
    ];
    let mut taken = vec![("input.topic", &sections.input.topic)];
    taken.extend(sections.input.topics.iter().map(|topic| ("input.topics", topic)));
    // An existing cluster may already use the default name of an optional topic for something else.
    let alarms = (!sections.alarm.is_empty()).then_some(("topics.alarms", &topics.alarms));
    let devices = (!sections.devices.is_empty()).then_some(("topics.devices", &topics.devices));
    for (key, name) in ours.into_iter().chain(alarms).chain(devices) {
        if !hotspare_windows::settings::is_topic_name(name) {
            violations.add(
                key,
                format!(
                    "\"{name}\" is not a valid topic name; use 1 to 249 characters from a-z, A-Z, 0-9, '.', '_' and '-'"
                ),
            );
        }
        if let Some((other, _)) = taken.iter().find(|(_, other)| *other == name) {
            violations.add_between(key, other, format!("\"{name}\" is already used by {other}; choose another topic"));
        }
        taken.push((key, name));
    }
    violations.between("topics.replication_factor", topics.replication_factor.into(), 1, i16::MAX as u64);
    if topics.min_insync_replicas == 0 || topics.min_insync_replicas > topics.replication_factor {
        violations.add_between(
            "topics.min_insync_replicas",
            "topics.replication_factor",
            format!(
                "{} is invalid; use 1 to topics.replication_factor = {}, or Kafka rejects all writes",
                topics.min_insync_replicas, topics.replication_factor
            ),
        );
    }
    let ratio = topics.changelog_min_cleanable_dirty_ratio;
    if !(0.0..=1.0).contains(&ratio) {
        violations.add("topics.changelog_min_cleanable_dirty_ratio", format!("{ratio} is out of range; use 0 to 1"));
    }
    violations.between(
        "topics.changelog_segment_bytes",
        topics.changelog_segment_bytes.get(),
        1024 * 1024,
        i32::MAX as u64,
    );
    violations.at_least(
        ("topics.changelog_delete_retention", topics.changelog_delete_retention),
        10,
        ("checkpoint.interval", sections.checkpoint.interval),
    );
}

/// Rejects durations of 0 that would cause a busy loop or an immediate timeout.
fn positive_times(sections: &Sections, violations: &mut Violations) {
    let Sections { active, failover, raft, replication, kafka, peers, cluster, checkpoint, topics, http, .. } =
        sections;
    for (key, value) in [
        ("active.commit_interval", active.commit_interval),
        ("checkpoint.interval", checkpoint.interval),
        ("cluster.slot_takeover_after", cluster.slot_takeover_after),
        ("failover.heartbeat_interval", failover.heartbeat_interval),
        ("failover.probe_timeout", failover.probe_timeout),
        ("failover.confirm_timeout", failover.confirm_timeout),
        ("failover.stuck_after", failover.stuck_after),
        ("failover.stalled_after", failover.stalled_after),
        ("failover.fence_hedge_after", failover.fence_hedge_after),
        ("failover.promote_timeout", failover.promote_timeout),
        ("http.request_timeout", http.request_timeout),
        ("http.header_timeout", http.header_timeout),
        ("kafka.operation_timeout", kafka.operation_timeout),
        ("kafka.statistics_interval", kafka.statistics_interval),
        ("peers.rpc_timeout", peers.rpc_timeout),
        ("raft.heartbeat_interval", raft.heartbeat_interval),
        ("replication.fetch_wait", replication.fetch_wait),
        ("replication.ready_lag", replication.ready_lag),
        ("topics.check_interval", topics.check_interval),
        ("topics.changelog_segment", topics.changelog_segment),
        ("topics.changelog_max_compaction_lag", topics.changelog_max_compaction_lag),
    ] {
        violations.positive(key, value);
    }
}

fn timers(sections: &Sections, violations: &mut Violations) {
    let Sections { active, failover, raft, .. } = sections;
    positive_times(sections, violations);
    let election_min = ("raft.election_timeout_min", raft.election_timeout_min);
    let election_max = ("raft.election_timeout_max", raft.election_timeout_max);
    let suspect_after = ("failover.suspect_after", failover.suspect_after);
    violations.at_least(suspect_after, 4, ("failover.heartbeat_interval", failover.heartbeat_interval));
    violations.at_least(election_min, 3, ("raft.heartbeat_interval", raft.heartbeat_interval));
    violations.at_least(election_min, 10, ("raft.fsync_warn", raft.fsync_warn));
    violations.at_least(election_max, 1, election_min);
    violations.at_least(("raft.quorum_loss_probe_interval", raft.quorum_loss_probe_interval), 2, election_max);
    violations.at_least(
        ("active.transaction_timeout", active.transaction_timeout),
        20,
        ("active.commit_interval", active.commit_interval),
    );
    if active.transaction_timeout > TRANSACTION_TIMEOUT_MAX {
        violations.add(
            "active.transaction_timeout",
            format!(
                "{} is above {TRANSACTION_TIMEOUT_MAX}, the default limit of the brokers (transaction.max.timeout.ms); set it \
                 lower",
                active.transaction_timeout
            ),
        );
    }
    violations.at_least(
        ("failover.antiflap_max", failover.antiflap_max),
        1,
        ("failover.antiflap_base", failover.antiflap_base),
    );
    violations.at_least(
        ("failover.objective_silent", failover.objective_silent),
        1,
        ("failover.objective", failover.objective),
    );
}

fn counts(sections: &Sections, violations: &mut Violations) {
    let Sections { active, failover, replication, checkpoint, planner, raft, peers, .. } = sections;
    let u32_max = u64::from(u32::MAX);
    for (key, value, max) in [
        ("active.commit_entries_max", active.commit_entries_max, u64::MAX),
        ("active.commit_bytes_max", active.commit_bytes_max.get(), u64::MAX),
        ("active.input_bytes_max", active.input_bytes_max.get(), u64::MAX),
        ("replication.buffer_bytes_max", replication.buffer_bytes_max.get(), u64::MAX),
        ("failover.fence_handles", failover.fence_handles.into(), 10),
        ("checkpoint.keep", checkpoint.keep.into(), 100),
        ("checkpoint.changelog_bytes", checkpoint.changelog_bytes.get(), u64::MAX),
        ("planner.moves_max", planner.moves_max.into(), u32_max),
        ("raft.snapshot_entries", raft.snapshot_entries, u64::MAX),
        ("peers.snapshot_bytes_per_s_max", peers.snapshot_bytes_per_s_max.get(), u64::MAX),
    ] {
        violations.between(key, value, 1, max);
    }
    violations.between("replication.standbys", replication.standbys.into(), 0, STANDBYS_MAX.into());
    violations.between("peers.frame_bytes_max", peers.frame_bytes_max.get(), 64 * 1024, i32::MAX as u64);
}

fn http_limits(sections: &Sections, violations: &mut Violations) {
    let (http, u32_max) = (&sections.http, u64::from(u32::MAX));
    for (key, value, max) in [
        ("http.body_bytes_max", http.body_bytes_max.get(), u64::MAX),
        ("http.header_bytes_max", http.header_bytes_max.get(), u64::MAX),
        ("http.connections_max", http.connections_max.into(), u32_max),
        ("http.requests_max", http.requests_max.into(), u32_max),
        ("http.query_windows_max", http.query_windows_max.into(), u32_max),
    ] {
        violations.between(key, value, 1, max);
    }
}

#[cfg(test)]
mod tests;
