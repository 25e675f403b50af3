//! Checks the results of a test cluster against results recomputed from its input.

use std::time::{Duration, Instant};

use hotspare_cluster_core::history::HistoryEvent;
use hotspare_config::Config;
use hotspare_kafka::{KafkaLog, LogError, Topic, Topics as _};
use hotspare_os::task::block_on;
use hotspare_replica::last_commit::last_commit;
use hotspare_types::invariants::CommitGap;
use hotspare_types::{PartitionId, invariants};
use hotspare_verify::verify;
use hotspare_verify::verify::{Options, Report};
use hotspare_windows::changelog::{Counters, Progress};
use serde_json::Value;

use super::WITHIN;
use super::cluster::TestCluster;
use super::node::Node;

/// The last commit never reaches the end of an input that ends with control records. Only `verify` can judge that.
const STANDSTILL_MAX: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl TestCluster<'_> {
    /// Loads the configuration of the first node.
    pub fn loaded_config(&self) -> Config {
        hotspare_config::load(Some(&self.nodes[0].config), std::iter::empty(), &[])
            .unwrap_or_else(|errors| panic!("{errors}"))
    }

    /// Waits until all input is consumed, and returns the verification report.
    pub fn wait_consumed(&mut self) -> Report {
        let config = self.loaded_config();
        let (log, deadline) = (KafkaLog::new(config.kafka_options()).expect("a client"), Instant::now() + WITHIN);
        loop {
            wait_for_commits(&log, deadline);
            let missing = match verify::run(&config, &Options::default()) {
                Ok(report) if report.unverified() == 0 => return report,
                Ok(report) => text(&report),
                Err(error) => error.to_string(),
            };
            assert!(Instant::now() < deadline, "the input is not consumed after {WITHIN:?}: {missing}");
        }
    }

    /// Waits until all input is consumed. Asserts that all results equal those of an uninterrupted run, that every record is
    /// counted, and that the changelog had one writer at a time.
    pub fn wait_clean(&mut self) -> Report {
        let report = self.wait_consumed();
        assert!(report.is_clean(), "not what a clean run gives: {}", text(&report));
        for part in &report.partitions {
            let partition = i32::try_from(part.partition.0).expect("few partitions");
            let progress = self.progress(partition);
            let newest = progress.last().unwrap_or_else(|| panic!("partition {partition} has no progress record"));
            let counters = &newest.counters;
            let records = u64::try_from(part.input_end.0).expect("an offset");
            assert_eq!(counters.records, records, "records of partition {partition}");
            self.check_chain(partition, &progress);
        }
        for event in self.history() {
            let seq = event["seq"].clone();
            match serde_json::from_value::<HistoryEvent>(event) {
                Ok(event) => event.respects_pause().unwrap_or_else(|violation| panic!("{violation}: {event:?}")),
                Err(error) => panic!("event {seq} of the history: {error}"),
            }
        }
        report
    }

    /// Asserts that epochs never decrease, commits are consecutive and no input is read twice. Commits may be missing only if the
    /// broker has restarted, and the history reports the loss and repair of exactly these commits.
    pub fn check_chain(&mut self, partition: i32, progress: &[Progress]) {
        for pair in progress.windows(2) {
            let [before, after] = pair else { continue };
            let mut gap = CommitGap::None;
            if after.commit > before.commit + 1 && self.broker.has_restarted() {
                let (kept, rewritten) = (before.commit, after.commit - 1);
                let repair = format!("ended at commit {kept}; the state of commit {rewritten} was rewritten");
                self.wait_incident(partition, &repair);
                gap = CommitGap::Compacted;
            }
            let checked = invariants::succession(&before.as_commit(), &after.as_commit(), gap);
            assert!(checked.is_ok(), "{checked:?}: {before:?}, then {after:?}");
        }
    }

    /// Waits until the first node's history of a partition contains `text`.
    pub fn wait_incident(&mut self, partition: i32, text: &str) {
        let path = format!("/v1/history?partition={partition}");
        self.wait_until(&format!("the history of partition {partition} says {text:?}"), WITHIN, |cluster| {
            let history = cluster.nodes[0].http_get(&path).ok()?;
            history.body.contains(text).then_some(())
        });
    }

    /// The committed progress records of a partition, in order.
    pub fn progress(&self, partition: i32) -> Vec<Progress> {
        self.broker
            .read_committed(&self.changelog_topic())
            .iter()
            .filter(|record| record.partition == partition && record.key.as_deref() == Some(Progress::key()))
            .map(|record| Progress::decode(record.value.as_deref().unwrap_or_default()).expect("a progress record"))
            .collect()
    }

    /// The history events from the first node that responds, oldest first. Panics if none does.
    pub fn history(&self) -> Vec<Value> {
        crate::wait_until("a node returns its history", WITHIN, || self.nodes.iter().find_map(Node::history))
    }

    /// The index of the Raft leader, according to the first node that knows a leader.
    pub fn raft_leader(&self) -> Option<usize> {
        self.nodes.iter().find_map(|node| {
            let status = node.status()?;
            let slot = status["leader"]["slot"].as_str()?.to_owned();
            self.nodes.iter().position(|node| node.slot == slot)
        })
    }
}

/// The number of input offsets after the last commit of each partition.
fn uncommitted(log: &KafkaLog) -> Result<i64, LogError> {
    let of = |partition| {
        let next =
            block_on(last_commit::<Counters>(log, partition))?.map_or(0, |commit| commit.progress.next_input_offset.0);
        Ok((log.bounds(Topic::Input, partition)?.1.0 - next).max(0))
    };
    (0..log.partitions(Topic::Input)?.unwrap_or(0)).map(PartitionId).map(of).sum()
}

/// Waits until the committed offsets have reached the end of the input, or stand still. That costs far less than a verification.
fn wait_for_commits(log: &KafkaLog, deadline: Instant) {
    let (mut left, mut changed_at) = (None, Instant::now());
    while left != Some(0) && Instant::now() < deadline.min(changed_at + STANDSTILL_MAX) {
        std::thread::sleep(POLL_INTERVAL);
        let now_left = uncommitted(log).ok();
        if now_left != left {
            (left, changed_at) = (now_left, Instant::now());
        }
    }
}

/// Formats a report for failure messages.
pub fn text(report: &Report) -> String {
    serde_json::to_string_pretty(report).unwrap_or_default()
}
