//! Takes the snapshot of this node's state from which the status document is computed.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hotspare_api::document::{CountersDoc, LocalReplica, ProgressDoc};
use hotspare_api::status::Snapshot;
use hotspare_cluster_core::view::View;
use hotspare_types::{PartitionId, Problem, WallTime};
use hotspare_windows::changelog::{Counters, Progress};

use super::Shared;
use crate::health::readiness::lag_of;
use crate::replication::ReplicaStatus;

pub(super) fn snapshot(
    shared: &Shared,
    view: View,
    replicas: &BTreeMap<PartitionId, ReplicaStatus>,
    now: Instant,
) -> Snapshot {
    let health = shared.source.health();
    let (devices_split, examples) = shared.source.devices_split();
    let checkpoint_problems =
        replicas.iter().filter_map(|(partition, status)| Some((*partition, status.checkpoint_problem.clone()?)));
    Snapshot {
        view,
        local: replicas.iter().map(|(partition, status)| replica(*partition, status, now)).collect(),
        checkpoint_problems: checkpoint_problems.collect(),
        settings: shared.options.reported.status,
        runbooks_url: shared.options.runbooks_url.clone(),
        topics: health.topic_problem(),
        kafka_age: health.kafka_age(),
        devices_split,
        split_example: examples.into_iter().next().map(|split| (split.device, split.partitions)),
        at: WallTime(jiff::Timestamp::now().as_millisecond()),
    }
}

impl Shared {
    pub(super) fn status(&self) -> hotspare_api::document::StatusDoc {
        let (view, replicas, now) = self.observe();
        hotspare_api::status::status(&snapshot(self, view, &replicas, now))
    }
}

fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn replica(partition: PartitionId, status: &ReplicaStatus, now: Instant) -> LocalReplica {
    let (lag_records, lag) = lag_of(status, now);
    let age_ms = |at: Option<Instant>| at.map(|at| ms(now.saturating_duration_since(at)));
    let checkpoint_problem = status.checkpoint_problem.as_ref().map(|text| Problem::CheckpointFailed.report(text));
    let problem = status.main_problem().or(checkpoint_problem);
    LocalReplica {
        partition,
        role: status.role,
        epoch: status.epoch,
        applied: status.applied,
        lso: status.lso,
        lag_records,
        lag_ms: lag.map(ms),
        commit_age_ms: age_ms(status.commit_at),
        progress: status.progress.as_ref().map(progress),
        series: status.keys.try_into().unwrap_or(u64::MAX),
        input_lag_records: status.input_lag_records,
        digest_equal: status.digest_equal,
        digest_checks_equal: status.checks.equal,
        digest_checks_different: status.checks.different,
        checkpoint_age_ms: age_ms(status.checkpoint_at),
        loop_age_ms: ms(status.loop_age()),
        problem_code: problem.as_ref().map(|problem| problem.code),
        problem: problem.map(|problem| problem.text),
    }
}

fn progress(progress: &Progress) -> ProgressDoc {
    ProgressDoc {
        epoch: progress.epoch,
        commit: progress.commit,
        next_input_offset: progress.next_input_offset,
        log_time_ms: progress.log_time_ms,
        entries: progress.entries,
        digest: format!("{:032x}", progress.digest),
        semantics_hash: format!("{:016x}", progress.semantics_hash),
        counters: counters(&progress.counters),
    }
}

fn counters(counters: &Counters) -> CountersDoc {
    let rejected = counters.rejected.by_name().into_iter().filter(|(_, count)| *count > 0);
    CountersDoc {
        records: counters.records,
        consumed: counters.consumed(),
        counted: counters.counted,
        late: counters.late,
        missing: counters.missing,
        duplicate: counters.duplicate,
        null_record: counters.null_record,
        rejected: rejected.map(|(reason, count)| (reason.name().to_owned(), count)).collect(),
        windows_final: counters.windows_final,
        dead_letters: counters.dead_letters,
        lost: counters.lost,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::fixture;

    #[test]
    fn local_replicas_have_the_field_names_that_clients_read() {
        let now = Instant::now();
        let local: Vec<_> = fixture::replicas(now).iter().map(|(id, status)| replica(*id, status, now)).collect();
        let json = serde_json::to_value(local).unwrap();
        for (pointer, expected) in [
            ("/0/role", "\"standby\""),
            ("/0/lag_records", "2"),
            ("/0/lag_ms", "250"),
            ("/0/checkpoint_age_ms", "30000"),
            ("/0/progress/digest", "\"00000000000000000000000000009f3c\""),
            ("/0/progress/counters/consumed", "7"),
            ("/0/progress/counters/rejected", r#"{"bad_json":1,"future":1}"#),
            ("/1/input_lag_records", "3"),
        ] {
            assert_eq!(json.pointer(pointer).map(ToString::to_string).as_deref(), Some(expected), "{pointer}");
        }
    }
}
