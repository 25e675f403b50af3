//! Operations on real processes: switchover, failover, pause, drain, and their authorization.

mod alarms;
mod dead_letters;
mod defaults;
mod delivery;
mod devices;
mod imported_alarms;
mod input;
mod latest;
mod moves;
mod notifications;
mod on_call;
mod one_address;
mod past;
mod privacy;
mod rules;
mod settings;
mod topics;
mod verify;

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hotspare_harness::broker::Broker;
use hotspare_harness::cluster::{ClusterBuilder, TestCluster};
use hotspare_harness::node::revive;
use hotspare_harness::records::Rec;
use hotspare_harness::workload::{MESSY, Workload};
use hotspare_harness::{WITHIN, sample_of};
use serde_json::Value;

const ALICE: &str = "alice-0123456789-0123456789-0123456789";
const ROOT: &str = "root--0123456789-0123456789-0123456789";
const BOB: &str = "bob---0123456789-0123456789-0123456789";

/// The token files of the nodes and of the operators.
struct Tokens {
    dir: tempfile::TempDir,
}

impl Tokens {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        let tokens = format!("alice operate {ALICE}\nbob read {BOB}\nroot admin {ROOT}\n");
        std::fs::write(dir.path().join("tokens"), tokens).expect("a file");
        for (name, token) in [("alice", ALICE), ("bob", BOB), ("root", ROOT)] {
            std::fs::write(dir.path().join(name), token).expect("a file");
        }
        Self { dir }
    }

    fn plan<'b>(&self, broker: &'b Broker, nodes: usize, partitions: i32) -> ClusterBuilder<'b> {
        let tokens = format!("[auth]\ntokens_file = {:?}\n[replication]\nstandbys = 2", self.dir.path().join("tokens"));
        TestCluster::of(broker, nodes, partitions).config(MESSY).config(&tokens)
    }

    /// Runs a command as the operator `who`. Returns the exit code, stdout and stderr.
    fn run(&self, cluster: &TestCluster<'_>, who: &str, arguments: &[&str]) -> (i32, String, String) {
        let servers: Vec<_> = cluster.nodes.iter().map(|node| format!("http://{}", node.http)).collect();
        let mut command = Command::new(env!("CARGO_BIN_EXE_hotspare"));
        command.args(arguments).args(["--server", &servers.join(",")]).env_remove("HOTSPARE_TOKEN_FILE");
        if !who.is_empty() {
            command.arg("--token-file").arg(self.dir.path().join(who));
        }
        let output = command.output().expect("the command runs");
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("text");
        (output.status.code().unwrap_or(-1), text(output.stdout), text(output.stderr))
    }

    /// Runs a command as alice and asserts its exit code.
    fn ok(&self, cluster: &TestCluster<'_>, code: i32, arguments: &[&str]) -> String {
        let (found, out, err) = self.run(cluster, "alice", arguments);
        assert_eq!(found, code, "{arguments:?}\n{out}\n{err}");
        out
    }

    /// Retries a command until it is accepted. The leader refuses while the standbys are catching up.
    fn taken(&self, cluster: &mut TestCluster<'_>, arguments: &[&str]) -> (i32, String, String) {
        cluster.wait_until(&format!("{arguments:?} is taken"), WITHIN, |cluster| {
            let answer = self.run(cluster, "alice", arguments);
            (!answer.1.starts_with("refused: ")).then_some(answer)
        })
    }
}

/// Feeds the cluster while `then` runs.
fn fed<'b, T>(
    cluster: &mut TestCluster<'b>,
    workload: &mut Workload,
    then: impl FnOnce(&mut TestCluster<'b>) -> T,
) -> T {
    let (broker, topic, ended) = (cluster.broker, cluster.topic.clone(), AtomicBool::new(false));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !ended.load(Ordering::Relaxed) {
                broker.produce(&topic, &workload.chunk(20));
                std::thread::sleep(Duration::from_millis(40));
            }
        });
        // Stop the feeder even if the test panics.
        struct End<'a>(&'a AtomicBool);
        impl Drop for End<'_> {
            fn drop(&mut self) {
                self.0.store(true, Ordering::Relaxed);
            }
        }
        let _end = End(&ended);
        then(cluster)
    })
}

fn events(cluster: &TestCluster<'_>, kind: &str, reason: &str) -> Vec<Value> {
    let all = cluster.history().into_iter();
    all.filter(|event| event["kind"] == kind && event["reason"] == reason).collect()
}

#[test]
fn a_switchover_moves_partitions_while_they_work_and_nothing_is_read_twice() {
    let tokens = Tokens::new();
    let mut cluster = tokens.plan(Broker::shared(), 3, 2).start();
    cluster.wait_ready();
    let mut workload = Workload::new(7, 2);
    fed(&mut cluster, &mut workload, |cluster| {
        for turn in 0..4_usize {
            let from = cluster.wait_active(0, WITHIN);
            let to = cluster.nodes[(from + 1) % 3].slot.clone();
            // The previous active needs a moment to become a standby.
            let preflight = cluster.wait_until("it can take over", WITHIN, |cluster| {
                let (code, out, _) = tokens.run(cluster, "alice", &["switchover", "0", "--to", &to, "--dry-run"]);
                (code == 0).then_some(out)
            });
            assert!(preflight.contains("good") && preflight.contains("records"), "{preflight}");
            let out = tokens.ok(cluster, 0, &["switchover", "0", "--to", &to, "--reason", "rack 4", "--wait", "90s"]);
            assert!(out.contains("done: pause "), "{out}");
            let event = events(cluster, "switchover", "operator").pop().expect("an event");
            assert_eq!((&event["by"], &event["to"]["slot"]), (&"alice".into(), &to.as_str().into()), "turn {turn}");
            assert!(event["pause_ms"].is_number() && event["phases_ms"]["last_commit"].is_number(), "{event}");
        }
        let (code, moved, err) = tokens.taken(cluster, &["switchover", "--all", "--wait", "90s"]);
        assert_eq!((code, moved.matches("epoch").count()), (0, 2), "{moved}{err}");
    });
    cluster.wait_clean();
    let (_, active) = (cluster.wait_ready(), cluster.wait_active(0, WITHIN));
    let slot = cluster.nodes[active].slot.clone();
    let out = tokens.ok(&cluster, 3, &["switchover", "0", "--to", &slot]);
    assert!(out.contains("refused:") && out.contains("already"), "{out}");
    // An idle active must also hand over, rather than time out and be fenced.
    std::thread::sleep(Duration::from_secs(1));
    let to = cluster.nodes[(active + 1) % 3].slot.clone();
    let asked = ["switchover", "0", "--to", &to, "--reason", "idle", "--wait", "90s"];
    assert_eq!(tokens.taken(&mut cluster, &asked).0, 0);
    let event = events(&cluster, "switchover", "operator").pop().expect("an event");
    assert!(event["phases_ms"]["last_commit"].is_number(), "{event}");
    for node in &cluster.nodes {
        assert!(!node.log_text().contains("left the input at another place"), "{}", node.slot);
    }
}

#[test]
fn a_node_that_is_asked_to_end_hands_over_in_the_same_way() {
    let tokens = Tokens::new();
    let mut cluster = tokens.plan(Broker::shared(), 3, 1).start();
    cluster.wait_ready();
    let mut workload = Workload::new(8, 1);
    fed(&mut cluster, &mut workload, |cluster| {
        let active = cluster.wait_active(0, WITHIN);
        cluster.nodes[active].sigterm();
        cluster.nodes[active].wait_exit_code(0, WITHIN);
        let event = cluster.wait_until("the handover is in the history", WITHIN, |cluster| {
            events(cluster, "switchover", "shutdown").pop().filter(|event| event["result"] == "success")
        });
        assert!(event["pause_ms"].is_number(), "{event}");
        cluster.nodes[active].start();
    });
    cluster.wait_clean();
}

/// The failpoints of a switchover, in the old active, the successor and the Raft leader.
const POINTS: [&str; 9] = [
    "leader_before_switchover",
    "leader_after_switchover",
    "handover_before_ready",
    "handover_after_ready",
    "handover_before_last_commit",
    "before_commit",
    "handover_after_last_commit",
    "handover_after_left",
    "after_fence",
];

#[test]
fn a_death_at_any_step_of_a_switchover_ends_it_undoes_it_or_is_followed_by_a_failover() {
    for point in sample_of(POINTS) {
        let tokens = Tokens::new();
        // The initial promotion also passes these failpoints, so trigger them at a later hit.
        let action = match point {
            "before_commit" => "kill@40",
            "after_fence" => "kill@2",
            _ => "kill",
        };
        let armed = format!("{point}={action}");
        let mut cluster = tokens.plan(Broker::shared(), 3, 1).config("[drill]\nenabled = true").prepare();
        cluster.nodes.iter_mut().for_each(|node| node.start_with_env(&[("HOTSPARE_FAILPOINTS", &armed)]));
        cluster.wait_ready();
        cluster.wait_active(0, WITHIN);
        let mut workload = Workload::new(9, 1);
        let deaths = fed(&mut cluster, &mut workload, |cluster| {
            let (mut deaths, begin) = (0, Instant::now());
            while deaths == 0 {
                assert!(begin.elapsed() < WITHIN, "{point} was never reached\n{}", cluster.describe());
                let _ = tokens.run(cluster, "alice", &["switchover", "0", "--wait", "2s"]);
                for node in &mut cluster.nodes {
                    if !node.is_running() {
                        deaths += 1;
                        node.start();
                    }
                }
            }
            cluster.wait_until("all goes on", WITHIN, |cluster| {
                for node in &mut cluster.nodes {
                    if !node.is_running() {
                        node.start();
                    }
                }
                let answered = cluster.nodes.iter().find_map(hotspare_harness::node::Node::status)?;
                let idle = answered["operations"].as_array()?.is_empty();
                (idle && cluster.active_of(0).is_some()).then_some(())
            });
            deaths
        });
        assert!(deaths > 0, "{point}");
        cluster.wait_clean();
    }
}

#[test]
fn an_idle_active_that_is_fenced_without_a_handover_becomes_a_standby() {
    let config = r#"
drill.enabled = true
# A rebalancing move would meet the failpoint too.
planner.rebalance = false
failover = { promote_timeout = "20s", suspect_after = "60s", stuck_after = "120s", stalled_after = "60s" }
"#;
    let tokens = Tokens::new();
    let mut cluster = tokens
        .plan(Broker::shared(), 3, 1)
        .config(config)
        .env("HOTSPARE_FAILPOINTS", "handover_before_ready=stop")
        .start();
    cluster.broker.produce(&cluster.topic, &Workload::new(15, 1).chunk(50));
    cluster.wait_clean();
    tokens.taken(&mut cluster, &["switchover", "0", "--wait", "1s"]);
    let successor = cluster.wait_until("the successor is frozen", WITHIN, |cluster| {
        cluster.nodes.iter().position(|node| node.is_stopped())
    });
    // After half of `promote_timeout`, the successor no longer asks the old active to stop.
    std::thread::sleep(Duration::from_secs(10));
    cluster.nodes[successor].sigcont();
    cluster.wait_until("the successor fences", WITHIN, |cluster| {
        cluster.nodes[successor].log_text().contains("the old active does not respond, fencing it").then_some(())
    });
    cluster.wait_until("the switchover is over, and only one node is active", WITHIN, |cluster| {
        let is_over = cluster.nodes[successor].status()?["operations"].as_array()?.is_empty();
        (is_over && cluster.nodes.iter().filter(|node| node.is_active(0)).count() == 1).then_some(())
    });
    cluster.wait_clean();
}

/// The failpoints of a drain, in the Raft leader, the drained node and its successor.
const DRAIN_POINTS: [&str; 9] = [
    "leader_before_act",
    "leader_after_act",
    "leader_before_switchover",
    "leader_after_switchover",
    "leader_before_drained",
    "handover_before_ready",
    "handover_after_ready",
    "handover_before_last_commit",
    "handover_after_left",
];

#[test]
fn a_death_at_any_step_of_a_drain_only_delays_it() {
    let tokens = Tokens::new();
    // Each round causes failovers, which must not trigger the anti-flap backoff.
    let config = "[drill]\nenabled = true\n[failover]\nantiflap_base = \"100ms\"\nantiflap_max = \"100ms\"";
    let mut cluster = tokens.plan(Broker::shared(), 3, 1).config(config).start();
    let mut workload = Workload::new(14, 1);
    for point in sample_of(DRAIN_POINTS) {
        let armed = format!("{point}=kill");
        for node in &mut cluster.nodes {
            node.kill9();
            node.start_with_env(&[("HOTSPARE_FAILPOINTS", &armed)]);
        }
        cluster.wait_ready();
        let active = cluster.wait_active(0, WITHIN);
        let slot = cluster.nodes[active].slot.clone();
        fed(&mut cluster, &mut workload, |cluster| {
            let (mut deaths, mut said) = (0, Vec::new());
            let arguments = ["drain", &slot, "--reason", point, "--request-id", point, "--wait", "1s"];
            cluster.wait_until(&format!("{point}: the drain is done"), WITHIN, |cluster| {
                let (code, out, err) = tokens.run(cluster, "alice", &arguments);
                said.push(format!("{code} {out}{err}"));
                deaths += revive(&mut cluster.nodes);
                // The drain may be refused, pending or without a leader, but it must never fail.
                assert!(matches!(code, 0 | 3 | 4 | 5), "{point}: {said:#?}");
                (code == 0).then_some(())
            });
            assert!(deaths >= 1, "{point} was never reached: {said:#?}");
            let node = cluster.wait_until("the status tells of it", WITHIN, |cluster| {
                revive(&mut cluster.nodes);
                let status = cluster.nodes.iter().find_map(hotspare_harness::node::Node::status)?;
                let node = status["nodes"].as_array()?.iter().find(|node| node["slot"] == slot.as_str())?.clone();
                status["operations"].as_array()?.is_empty().then_some(node)
            });
            assert!(node["draining"] == true && node["actives"] == 0, "{point}: {node}");
            cluster.wait_until("the drain is ended", WITHIN, |cluster| {
                revive(&mut cluster.nodes);
                let arguments = ["undrain", &slot, "--request-id", &format!("undrain {point}")];
                (tokens.run(cluster, "alice", &arguments).0 == 0).then_some(())
            });
        });
        revive(&mut cluster.nodes);
        cluster.wait_clean();
    }
}

#[test]
fn while_paused_a_dead_active_stays_dead_and_that_is_recorded() {
    let tokens = Tokens::new();
    let mut cluster = tokens.plan(Broker::shared(), 3, 1).start();
    cluster.wait_ready();
    assert_eq!(tokens.run(&cluster, "", &["pause", "--for", "1h", "--reason", "x"]).0, 8, "without a token");
    assert_eq!(tokens.run(&cluster, "bob", &["pause", "--for", "1h", "--reason", "x"]).0, 8, "with too small a role");
    tokens.ok(&cluster, 3, &["pause", "--for", "25h", "--reason", "x"]);
    let out = tokens.ok(&cluster, 0, &["pause", "--for", "1h", "--reason", "network work"]);
    assert!(out.contains("until "), "{out}");
    let active = cluster.wait_active(0, WITHIN);
    let mut workload = Workload::new(10, 1);
    cluster.broker.produce(&cluster.topic, &workload.chunk(50));
    cluster.nodes[active].kill9();
    let event = cluster.wait_until("what is withheld is recorded", WITHIN, |cluster| {
        cluster.history().into_iter().find(|event| event["result"] == "withheld")
    });
    assert_eq!((&event["withheld"], &event["reason"]), (&"paused".into(), &"process_dead".into()));
    std::thread::sleep(Duration::from_secs(2));
    assert_eq!(cluster.active_of(0), None, "nothing happens by itself");
    let other = &cluster.nodes[(active + 1) % 3];
    let problems = other.status().expect("a status")["problems"].to_string();
    assert!(problems.contains("paused by alice") && problems.contains("network work"), "{problems}");
    // A manual failover works during a pause.
    let out = tokens.ok(&cluster, 0, &["failover", "0", "--reason", "now", "--wait", "90s"]);
    assert!(out.contains("done"), "{out}");
    tokens.ok(&cluster, 0, &["resume", "--reason", "work is over"]);
    cluster.nodes[active].start();
    cluster.wait_ready();
    let history = cluster.wait_until("the history has the three operations", WITHIN, |cluster| {
        Some(tokens.ok(cluster, 0, &["history", "--kind", "operation"])).filter(|text| text.lines().count() == 3)
    });
    let slot = &cluster.nodes[active].slot;
    for entry in [
        "op-1  pause automatic changes of the cluster for 1h  by alice  done  network work\n",
        &format!("op-2  fail over partition 0 from {slot} to hotspare-"),
        "op-3  resume automatic changes of the cluster  by alice  done  work is over\n",
    ] {
        assert!(history.contains(entry), "{entry} in {history}");
    }
    let active = cluster.wait_active(0, WITHIN);
    cluster.nodes[active].kill9();
    cluster.wait_active(0, WITHIN);
    cluster.nodes[active].start();
    cluster.wait_clean();
}

#[test]
fn one_node_is_drained_at_a_time_and_can_stop_then() {
    let tokens = Tokens::new();
    let mut cluster = tokens.plan(Broker::shared(), 3, 3).start();
    cluster.wait_ready();
    let (code, out, err) = tokens.taken(&mut cluster, &["drain", "hotspare-1", "--reason", "kernel", "--wait", "90s"]);
    assert!(code == 0 && out.contains("done"), "{out}{err}");
    assert!(!(0..3).any(|partition| cluster.nodes[1].is_active(partition)));
    tokens.ok(&cluster, 0, &["can-stop", "hotspare-1"]);
    let no = tokens.ok(&cluster, 3, &["can-stop", "hotspare-1", "hotspare-2"]);
    assert!(no.contains("1 of 3 voters would be left"), "{no}");
    tokens.ok(&cluster, 0, &["can-stop", "--quorum-only", "hotspare-2", "hotspare-7"]);
    let no = tokens.ok(&cluster, 3, &["can-stop", "--quorum-only", "hotspare-1,hotspare-2", "hotspare-7"]);
    assert!(no.contains("1 of 3 voters would be left") && no.contains("Repair"), "{no}");
    let (code, said, err) = tokens.taken(&mut cluster, &["drain", "hotspare-2", "--reason", "too", "--wait", "1s"]);
    assert!(
        code == 4 && err.contains("hotspare-1 is being drained by alice") && err.contains("still running, op-"),
        "{code}\n{said}\n{err}"
    );
    tokens.ok(&cluster, 0, &["undrain", "hotspare-1"]);
    cluster.wait_until("the second is drained", WITHIN, |cluster| {
        let status = cluster.nodes[0].status()?;
        (status["operations"].as_array()?.is_empty() && !(0..3).any(|p| cluster.nodes[2].is_active(p))).then_some(())
    });
    tokens.ok(&cluster, 0, &["undrain", "hotspare-2"]);
    let members = tokens.ok(&cluster, 0, &["members"]);
    assert_eq!(members.matches("voter").count() + members.matches("leader").count(), 3, "{members}");
    // The same request twice is one operation.
    let twice: Vec<String> = (0..2)
        .map(|_| {
            tokens.ok(
                &cluster,
                0,
                &["pause", "--partition", "0", "--for", "1m", "--reason", "x", "--request-id", "a", "-o", "json"],
            )
        })
        .collect();
    let id = |text: &str| serde_json::from_str::<Value>(text).expect("JSON")["id"].clone();
    assert_eq!(id(&twice[0]), id(&twice[1]));

    // A node that has lost its data knows no voters, and must not take that for a yes.
    cluster.nodes.iter_mut().for_each(|node| node.kill9());
    std::fs::remove_dir_all(cluster.dir().join("hotspare-0/data")).expect("the node's folder");
    cluster.nodes[0].start();
    cluster.wait_until("the empty node responds", WITHIN, |cluster| cluster.nodes[0].status());
    tokens.ok(&cluster, 5, &["can-stop", "--quorum-only", "hotspare-1", "hotspare-2"]);
}

#[test]
fn open_windows_are_told_by_every_node_and_never_older_than_asked() {
    let mut cluster = TestCluster::of(Broker::shared(), 3, 2).config("[replication]\nstandbys = 2").start();
    cluster.wait_ready();
    let reading = |second: i64, value: f64| {
        let value = format!("{{\"device\":\"a b\",\"ts\":{},\"value\":{value}}}", 1_700_000_000 + second);
        Rec::new(1, "a b", value)
    };
    cluster.broker.produce(&cluster.topic, &[reading(0, 1.5), reading(1, 2.5)]);
    let ask = |cluster: &TestCluster<'_>, node: usize, query: &str| {
        let answer = cluster.nodes[node].http_get(&format!("/v1/windows?device=a+b&partition=1{query}")).ok()?;
        (answer.status == 200).then(|| answer.json())
    };
    for node in 0..3 {
        cluster.wait_until("the readings are told", WITHIN, |cluster| {
            let found = ask(cluster, node, "")?;
            let window = &found["partitions"][0]["windows"][0];
            (window["count"] == 2 && window["mean"] == 2.0).then_some(())
        });
    }
    // A reading of a later window closes this one.
    cluster.broker.produce(&cluster.topic, &[reading(60, 7.0)]);
    cluster.wait_until("the closed window is told", WITHIN, |cluster| {
        let found = ask(cluster, 0, "&closed=5")?;
        let closed = &found["partitions"][0]["closed"];
        (closed[0]["mean"] == 2.0 && closed[0]["final"] == true && closed.as_array()?.len() == 1).then_some(())
    });
    // Without new commits, each replica's knowledge of the changelog end becomes stale.
    std::thread::sleep(Duration::from_millis(300));
    for node in 0..3 {
        let found = cluster.wait_until("a fresh answer", WITHIN, |cluster| ask(cluster, node, "&max_age=200ms"));
        let as_of = &found["partitions"][0]["as_of"];
        assert!(as_of["age_ms"].as_u64().is_some_and(|age| age <= 200), "{found}");
    }
    let active = cluster.wait_active(1, WITHIN);
    let answer = cluster.nodes[active].http_get("/v1/windows?partition=1&max_age=0s").expect("an answer");
    assert_eq!((answer.status, &answer.json()["type"]), (503, &"stale".into()), "nothing is that new");
    let server = format!("http://{}", cluster.nodes[active].http);
    let shown = Command::new(env!("CARGO_BIN_EXE_hotspare")).args(["windows", "a b", "--server", &server]).output();
    let shown = String::from_utf8(shown.expect("the command runs").stdout).expect("text");
    assert!(shown.contains("value") && shown.contains("2023-11-14T22:14:20.000Z"), "{shown}");
}

#[test]
fn the_version_names_the_commit_and_the_format_level() {
    let output = Command::new(env!("CARGO_BIN_EXE_hotspare")).arg("--version").output().expect("the command runs");
    let (version, commit) = (env!("CARGO_PKG_VERSION"), env!("HOTSPARE_BUILD_COMMIT"));
    let expected = format!("hotspare {version} (commit {commit}, format level {})\n", hotspare_types::FORMAT_LEVEL);
    assert_eq!(String::from_utf8_lossy(&output.stdout), expected);
}
