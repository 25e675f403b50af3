//! Checks the results of a test cluster against results recomputed from its input.

use std::time::Duration;

use hotspare_cluster::HistoryEvent;
use hotspare_config::Config;
use hotspare_types::invariants;
use hotspare_types::invariants::CommitGap;
use hotspare_validation::verify;
use hotspare_validation::verify::{Options, Report};
use hotspare_windows::changelog::Progress;
use serde_json::Value;

use super::cluster::TestCluster;
use super::wait_until_or_explain;

const CONSUMED_WITHIN: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(150);

impl TestCluster<'_> {
    /// Loads the configuration of the first node.
    pub fn loaded_config(&self) -> Config {
        hotspare_config::load(Some(&self.nodes[0].config), std::iter::empty(), &[])
            .unwrap_or_else(|errors| panic!("{errors}"))
    }

    /// Waits until all input is consumed, and returns the verification report.
    pub fn wait_consumed(&mut self) -> Report {
        let config = self.loaded_config();
        let mut last = String::new();
        let this = std::cell::RefCell::new((self, &mut last));
        wait_until_or_explain(
            "all input is consumed",
            CONSUMED_WITHIN,
            || {
                std::thread::sleep(POLL_INTERVAL);
                match verify::run(&config, &Options::default()) {
                    Ok(report) if report.unverified() == 0 => Some(report),
                    Ok(report) => {
                        *this.borrow_mut().1 = text(&report);
                        None
                    }
                    Err(error) => {
                        *this.borrow_mut().1 = error.to_string();
                        None
                    }
                }
            },
            || {
                let mut this = this.borrow_mut();
                let nodes = this.0.describe();
                format!("{}\n{nodes}", this.1)
            },
        )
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
            check_chain(&progress);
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

    /// The committed progress records of a partition, in order.
    pub fn progress(&self, partition: i32) -> Vec<Progress> {
        self.broker
            .read_committed(&self.changelog_topic())
            .iter()
            .filter(|record| record.partition == partition && record.key.as_deref() == Some(Progress::key()))
            .map(|record| Progress::decode(record.value.as_deref().unwrap_or_default()).expect("a progress record"))
            .collect()
    }

    /// The history events from the first node that responds, oldest first.
    pub fn history(&self) -> Vec<Value> {
        let response = self.nodes.iter().find_map(|node| {
            let response = node.http_get("/v1/history?limit=1000").ok()?;
            (response.status == 200).then(|| response.json())
        });
        let mut events = response.and_then(|response| response["events"].as_array().cloned()).unwrap_or_default();
        events.reverse();
        events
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

/// Asserts that epochs never decrease, commits are consecutive and no input is read twice.
fn check_chain(progress: &[Progress]) {
    for pair in progress.windows(2) {
        let [before, after] = pair else { continue };
        let checked = invariants::succession(&before.as_commit(), &after.as_commit(), CommitGap::None);
        assert!(checked.is_ok(), "{checked:?}: {before:?}, then {after:?}");
    }
}

/// Formats a report for failure messages.
pub fn text(report: &Report) -> String {
    serde_json::to_string_pretty(report).unwrap_or_default()
}
