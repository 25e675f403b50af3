//! Compares each metric with the status and the history while nodes are killed and frozen.

use std::cell::RefCell;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use hotspare_harness::WITHIN;
use hotspare_harness::broker::Broker;
use hotspare_harness::cluster::TestCluster;
use hotspare_harness::node::Node;
use hotspare_harness::workload::{MESSY, Workload};
use serde_json::Value;

/// The maximum age of a timestamp that counts as recent, even on a busy machine.
const RECENT_S: f64 = 180.0;
const TOKEN: &str = "alice-0123456789-0123456789-0123456789";

fn now_s() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_secs_f64()
}

/// One scrape of a node, and the mismatches found in it.
struct Page {
    slot: String,
    body: String,
    wrong: RefCell<Vec<String>>,
}

impl Page {
    fn of(node: &Node) -> Self {
        let body = node.http_get("/metrics").expect("it answers").body;
        Self { slot: node.slot.clone(), body, wrong: RefCell::default() }
    }

    /// The samples of a metric whose series have these labels.
    fn all(&self, name: &str, labels: &str) -> Vec<f64> {
        Node::samples_of(&self.body, name, labels)
    }

    fn sum(&self, name: &str, labels: &str) -> f64 {
        let found = self.all(name, labels);
        self.check(!found.is_empty(), || format!("no {name} with {labels}"));
        found.iter().sum()
    }

    fn check(&self, is_so: bool, what: impl FnOnce() -> String) {
        if !is_so {
            self.wrong.borrow_mut().push(format!("{}: {}", self.slot, what()));
        }
    }

    fn is(&self, name: &str, labels: &str, wanted: f64) {
        let found = self.sum(name, labels);
        self.check(found == wanted, || format!("{name} {labels} is {found}, not {wanted}"));
    }

    fn above(&self, name: &str, labels: &str, bound: f64) {
        let found = self.sum(name, labels);
        self.check(found > bound, || format!("{name} {labels} is {found}, not above {bound}"));
    }

    fn recent(&self, name: &str, labels: &str) {
        for at in self.all(name, labels) {
            let age = now_s() - at;
            self.check((-RECENT_S..RECENT_S).contains(&age), || format!("{name} {labels} was {age} s ago"));
        }
        self.above(name, labels, 0.0);
    }
}

fn pages(cluster: &TestCluster<'_>) -> Vec<Page> {
    cluster.nodes.iter().map(Page::of).collect()
}

/// Whether a node's metric has the wanted value.
fn says(node: &Node, name: &str, labels: &str, wanted: f64) -> Option<()> {
    (node.metric(name, labels) == Some(wanted)).then_some(())
}

struct Operator(tempfile::TempDir);

impl Operator {
    fn run(&self, cluster: &TestCluster<'_>, arguments: &[&str]) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_hotspare"));
        command.args(arguments).args(["--server", &format!("http://{}", cluster.nodes[0].http)]);
        let output = command.arg("--token-file").arg(self.0.path().join("token")).output().expect("it runs");
        assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    }
}

#[test]
fn metrics_of_a_cluster_at_work_say_what_has_happened() {
    let operator = Operator(tempfile::tempdir().expect("a folder"));
    let tokens = operator.0.path().join("tokens");
    std::fs::write(&tokens, format!("alice operate {TOKEN}\n")).expect("a file");
    std::fs::write(operator.0.path().join("token"), TOKEN).expect("a file");
    let mut cluster = TestCluster::of(Broker::shared(), 3, 2)
        .config(MESSY)
        .config("[replication]\nstandbys = 2\n[checkpoint]\ninterval = \"500ms\"\n[node]\nstate_bytes_max = \"1GiB\"")
        .config(&format!("[auth]\ntokens_file = {tokens:?}\n[kafka]\nstatistics_interval = \"200ms\""))
        .start();
    let mut workload = Workload::new(17, 2);
    cluster.broker.produce(&cluster.topic, &workload.chunk(200));
    cluster.wait_clean();

    let killed = cluster.wait_until("there is a Raft leader", WITHIN, |cluster| cluster.raft_leader());
    cluster.nodes[killed].kill9();
    a_dead_node_shows(&mut cluster, killed);
    cluster.nodes[killed].start();
    cluster.wait_ready();

    let frozen = cluster.wait_active(1, WITHIN);
    cluster.nodes[frozen].sigstop();
    cluster.wait_until("another node works on partition 1", WITHIN, |cluster| {
        cluster.broker.produce(&cluster.topic, &workload.chunk(5));
        cluster.nodes.iter().enumerate().any(|(n, node)| n != frozen && node.is_active(1)).then_some(())
    });
    cluster.nodes[frozen].sigcont();
    cluster.wait_ready();
    cluster.broker.produce(&cluster.topic, &workload.chunk(100));
    cluster.wait_clean();
    // Retry, because a busy machine may briefly lack a Raft leader. Each attempt produces new input to commit and
    // checkpoint.
    let begin = Instant::now();
    loop {
        cluster.broker.produce(&cluster.topic, &workload.chunk(20));
        std::thread::sleep(Duration::from_millis(1_500));
        let wrong = what_is_wrong(&cluster, killed);
        if wrong.is_empty() {
            break;
        }
        assert!(begin.elapsed() < WITHIN, "{wrong:#?}");
    }
    pauses_show(&mut cluster, &operator);
}

fn what_is_wrong(cluster: &TestCluster<'_>, killed: usize) -> Vec<String> {
    let pages = pages(cluster);
    pages.iter().for_each(of_each_node);
    of_all_nodes_together(&pages);
    let leader = pages.iter().find(|page| page.all("hotspare_raft_is_leader", "") == [1.0]);
    pages[0].check(leader.is_some(), || "nobody leads".to_owned());
    leader.into_iter().for_each(of_the_leader);
    for page in &pages {
        of_the_history(page, cluster);
    }
    pages[killed].is("hotspare_restore_seconds_count", "", 2.0);
    pages.into_iter().flat_map(|page| page.wrong.into_inner()).collect()
}

fn a_dead_node_shows(cluster: &mut TestCluster<'_>, dead: usize) {
    let slot = cluster.nodes[dead].slot.clone();
    cluster.wait_until(
        "the new Raft leader says that one is dead, and that no other may be stopped",
        WITHIN,
        |cluster| {
            let leader = &cluster.nodes[cluster.raft_leader().filter(|leader| *leader != dead)?];
            says(leader, "hotspare_nodes", "state=\"dead\"", 1.0)?;
            says(leader, "hotspare_nodes", "state=\"live\"", 2.0)?;
            says(leader, "hotspare_failure_tolerance", "", 0.0)?;
            says(leader, "hotspare_under_replicated_partitions", "", 2.0)?;
            let live = cluster.nodes.iter().filter(|node| node.slot != slot);
            live.map(|node| says(leader, "hotspare_node_stop_safe", &format!("target=\"{}\"", node.slot), 0.0))
                .collect::<Option<()>>()
        },
    );
}

fn of_each_node(page: &Page) {
    page.is("hotspare_build_info", "", 1.0);
    page.is("hotspare_node_info", "", 1.0);
    page.is("hotspare_config_mismatch", "", 0.0);
    page.is("hotspare_node_draining", "", 0.0);
    page.is("hotspare_node_nofailover", "", 0.0);
    page.is("hotspare_replica_role", "", 2.0);
    page.is("hotspare_digest_checks_total", "result=\"different\"", 0.0);
    page.is("hotspare_invariant_violations_total", "", 0.0);
    page.is("hotspare_changelog_unreadable_records", "", 0.0);
    page.above("hotspare_devices_on_two_partitions", "", 0.0);
    page.is("hotspare_readings_unaccounted", "", 0.0);
    page.is("hotspare_state_bytes_limit", "", f64::from(1 << 30));
    for name in ["state_bytes", "state_entries", "state_series", "replica_epoch", "commit_number"] {
        page.above(&format!("hotspare_{name}"), "", 0.0);
    }
    page.is("hotspare_checkpoint_failures_total", "", 0.0);
    let round_trip = page.sum("hotspare_kafka_rtt_seconds", "broker=");
    page.check(round_trip > 0.0 && round_trip < 10.0, || format!("{round_trip} s to a broker on this machine"));
    page.above("hotspare_topic_setting_wrong", "", -1.0);
    page.is("hotspare_topic_setting_wrong", "setting=\"cleanup.policy\"", 0.0);
    page.is("hotspare_raft_has_leader", "", 1.0);
    page.is("hotspare_raft_voters", "", 3.0);
    page.above("hotspare_raft_term", "", 1.0);
    page.above("hotspare_raft_applied_index", "", 0.0);
    page.above("hotspare_raft_fsync_seconds_count", "", 0.0);
    for peer in others(page) {
        page.recent("hotspare_peer_last_heard_timestamp_seconds", &format!("peer=\"{peer}\""));
    }
    let tick_age = page.sum("hotspare_runtime_tick_age_seconds", "");
    page.check((0.0..RECENT_S).contains(&tick_age), || format!("the runtime turned {tick_age} s ago"));
    page.recent("hotspare_kafka_last_contact_timestamp_seconds", "");
    page.recent("hotspare_last_applied_timestamp_seconds", "");
    let scrapes = page.sum("hotspare_http_requests_total", "route=\"/metrics\"");
    page.is("hotspare_http_request_seconds_count", "route=\"/metrics\"", scrapes);
    // The commit histograms have one observation for each commit of this node.
    let commits = page.sum("hotspare_commits_total", "result=\"committed\"");
    page.is("hotspare_commit_seconds_count", "", commits);
    page.is("hotspare_commit_entries_count", "", commits);
    let actives = page.sum("hotspare_replica_role", "role=\"active\"");
    let intervals = page.all("hotspare_commit_interval_seconds", "reason=\"configured\"");
    page.check(intervals == vec![0.02; actives as usize], || format!("{actives} actives have intervals {intervals:?}"));
}

fn of_all_nodes_together(pages: &[Page]) {
    let sum = |name: &str, labels: &str| -> f64 { pages.iter().flat_map(|page| page.all(name, labels)).sum() };
    let is = |name: &str, labels: &str, wanted: f64| {
        let found = sum(name, labels);
        pages[0].check(found == wanted, || format!("of all, {name} {labels} is {found}, not {wanted}"));
    };
    let above = |name: &str, labels: &str, bound: f64| {
        let found = sum(name, labels);
        pages[0].check(found > bound, || format!("of all, {name} {labels} is {found}, not above {bound}"));
    };
    for partition in 0..2 {
        let labels = format!("partition=\"{partition}\"");
        is("hotspare_active_claims", &labels, 1.0);
        is("hotspare_input_lag_records", &labels, 0.0);
        is("hotspare_input_lag_seconds", &labels, 0.0);
        for name in ["hotspare_state_entries", "hotspare_commit_number"] {
            let same: Vec<f64> = pages.iter().map(|page| page.sum(name, &labels)).collect();
            pages[0].check(same.iter().all(|value| *value == same[0]), || format!("{name} {labels}: {same:?}"));
        }
        for page in pages {
            page.above("hotspare_changelog_applied_offset", &labels, 0.0);
            page.is("hotspare_changelog_lso_offset", &labels, page.sum("hotspare_changelog_applied_offset", &labels));
        }
        // Standbys write checkpoints.
        for page in pages.iter().filter(|page| page.all("hotspare_active_claims", &labels) == [0.0]) {
            page.recent("hotspare_checkpoint_last_timestamp_seconds", &labels);
            page.above("hotspare_checkpoint_bytes", &labels, 0.0);
            page.above("hotspare_checkpoint_seconds_count", "", 0.0);
        }
    }
    for name in ["hotspare_standby_lag_records", "hotspare_standby_lag_seconds"] {
        let lags: Vec<f64> = pages.iter().flat_map(|page| page.all(name, "")).collect();
        pages[0].check(lags == [0.0; 4], || format!("{name} of two standbys of each partition: {lags:?}"));
    }
    is("hotspare_raft_is_leader", "", 1.0);
    above("hotspare_digest_checks_total", "result=\"equal\"", 0.0);
    above("hotspare_end_to_end_seconds_count", "", 0.0);
    above("hotspare_suspicions_total", "outcome=\"confirmed\"", 0.0);
    // The first leader was killed.
    above("hotspare_raft_elections_total", "result=\"won\"", 0.0);
    above("hotspare_raft_leader_changes_total", "", 0.0);
    // The leader may have changed since the last failover.
    above("hotspare_raft_commit_seconds_count", "", 0.0);
    is("hotspare_failovers_blocked_no_quorum_total", "", 0.0);
    is("hotspare_peer_rejected_total", "", 0.0);
}

fn others(page: &Page) -> impl Iterator<Item = &'static str> {
    ["hotspare-0", "hotspare-1", "hotspare-2"].into_iter().filter(|peer| *peer != page.slot)
}

fn of_the_leader(page: &Page) {
    // Only the leader is certain to have sent requests to its peers.
    for peer in others(page) {
        page.above("hotspare_peer_rtt_seconds_count", &format!("peer=\"{peer}\""), 0.0);
    }
    page.is("hotspare_nodes", "state=\"live\"", 3.0);
    page.is("hotspare_nodes", "", 3.0);
    page.is("hotspare_partitions", "state=\"active\"", 2.0);
    page.is("hotspare_partitions", "", 2.0);
    page.is("hotspare_promotable_standbys", "", 4.0);
    page.is("hotspare_under_replicated_partitions", "", 0.0);
    page.is("hotspare_failure_tolerance", "", 1.0);
    page.is("hotspare_node_stop_safe", "", 3.0);
    page.recent("hotspare_raft_quorum_ack_timestamp_seconds", "");
    let predicted =
        |scenario: &str| page.sum("hotspare_failover_predicted_seconds", &format!("scenario=\"{scenario}\""));
    let (killed, silent) = (predicted("killed"), predicted("silent"));
    // A silent node is noticed only after several missed heartbeats.
    let is_sane = killed > 0.0 && silent > 0.1 && (killed + silent).is_finite();
    page.check(is_sane, || format!("predicted {killed} and {silent} s"));
    page.above("hotspare_failover_predicted_seconds", "scenario=\"switchover\"", 0.0);
}

/// No event has been evicted, so the counters must match the history.
fn of_the_history(page: &Page, cluster: &TestCluster<'_>) {
    let ended = ["success", "failed", "superseded"];
    let is_counted =
        |event: &Value| event["kind"] == "failover" && ended.iter().any(|result| event["result"] == *result);
    let events: Vec<_> = cluster.history().into_iter().filter(is_counted).collect();
    let count = |field: &str, value: &str| {
        f64::from(u32::try_from(events.iter().filter(|event| event[field] == value).count()).expect("few"))
    };
    for reason in ["process_dead", "silent"] {
        let labels = format!("kind=\"failover\",reason=\"{reason}\"");
        page.is("hotspare_failovers_total", &labels, count("reason", reason));
    }
    let good = count("result", "success");
    page.is("hotspare_failovers_total", "kind=\"failover\"", f64::from(u32::try_from(events.len()).expect("few")));
    page.is("hotspare_failover_duration_seconds_count", "kind=\"failover\"", good);
    page.is("hotspare_failover_phase_seconds_count", "kind=\"failover\",phase=\"fence\"", good);
    let succeeded = events.iter().filter(|event| event["result"] == "success");
    // The part of a slow failover that a standstill covers counts for the standstill.
    let history = cluster.nodes[0].http_get("/v1/history").expect("it responds").json();
    let overlaps = history["standstills"].as_array().into_iter().flatten().filter_map(|it| it["overlap_ms"].as_f64());
    let seconds =
        (succeeded.filter_map(|event| event["total_ms"].as_f64()).sum::<f64>() - overlaps.sum::<f64>()) / 1000.0;
    let unavailable = page.sum("hotspare_unavailable_seconds_total", "kind=\"failover\"");
    page.check((unavailable - seconds).abs() < 0.01, || format!("{unavailable} s unavailable, not {seconds}"));
    page.above("hotspare_failover_last_duration_seconds", "kind=\"failover\"", 0.0);
    page.recent("hotspare_failover_last_timestamp_seconds", "kind=\"failover\"");
    page.above("hotspare_false_failovers_total", "", 0.0);
    page.above("hotspare_failovers_withheld_total", "", -1.0);
    page.is("hotspare_paused", "", 0.0);
    page.check(page.all("hotspare_pause_end_timestamp_seconds", "").is_empty(), || "there is no pause".to_owned());
}

fn pauses_show(cluster: &mut TestCluster<'_>, operator: &Operator) {
    operator.run(cluster, &["pause", "--partition", "1", "--for", "1h", "--reason", "test"]);
    cluster.wait_until("every node says that a partition is paused, and until when", WITHIN, |cluster| {
        let is_so = |node: &Node| {
            says(node, "hotspare_paused", "", 1.0)?;
            let left = node.metric("hotspare_pause_end_timestamp_seconds", "")? - now_s();
            (3600.0 - RECENT_S..3600.0 + RECENT_S).contains(&left).then_some(())
        };
        cluster.nodes.iter().map(is_so).collect::<Option<()>>()
    });
    operator.run(cluster, &["resume", "--partition", "1"]);
    cluster.wait_until("every node says that it is over", WITHIN, |cluster| {
        cluster.nodes.iter().map(|node| says(node, "hotspare_paused", "", 0.0)).collect::<Option<()>>()
    });
}
