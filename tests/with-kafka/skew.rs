//! Nodes of two versions side by side. The released programs are `COMMIT/hotspare` in the folder `HOTSPARE_TEST_RELEASES`.

mod elections;
mod full_stop;

use std::path::{Path, PathBuf};
use std::process::Command;

use hotspare_harness::WITHIN;
use hotspare_harness::broker::Broker;
use hotspare_harness::cluster::TestCluster;
use hotspare_harness::node::{Node, revive};
use hotspare_harness::release;
use hotspare_harness::workload::{MESSY, Workload};
use hotspare_types::{FORMAT_LEVEL, PREVIOUS_FORMAT_LEVEL};
use hotspare_windows::settings::PREVIOUS_RULES_VERSION;

/// Each round causes a failover, which must not trigger the anti-flap backoff.
const MANY_FAILOVERS: &str = "[replication]\nstandbys = 2\n\
                       [failover]\nantiflap_base = \"100ms\"\nantiflap_max = \"100ms\"";

/// Every kind of window and every aggregate of format level 4.
const ALL_KINDS: &str = r#"
window = [
    { name = "tumbling", size = "10s", grace = "5s" },
    { name = "hopping", kind = "hopping", size = "30s", advance = "10s", grace = "8s" },
    { name = "session", kind = "session", gap = "3s", grace = "5s" },
    { name = "calendar", kind = "calendar", unit = "day", zone = "Europe/Berlin", grace = "5s" },
]
input = { dedup.by = "reading", label = [{ name = "unit", from = "header:unit" }] }
output = { variance = "sample", increase = {}, time_weighted_mean.hold = "5s", percentiles.of = [50, 99] }
"#;

const ADMIN: &str = "carol-0123456789-0123456789-0123456789";

/// Starts a node that reports another version, or its real one for `None`.
fn pretends(cluster: &mut TestCluster<'_>, node: usize, what: Option<&str>) {
    let node = &mut cluster.nodes[node];
    match what {
        Some(what) => drop(node.env.insert("HOTSPARE_PRETEND".to_owned(), what.to_owned())),
        None => drop(node.env.remove("HOTSPARE_PRETEND")),
    }
}

/// Stops a node gracefully and restarts it as another version.
fn becomes(cluster: &mut TestCluster<'_>, node: usize, what: Option<&str>) {
    cluster.nodes[node].sigterm();
    cluster.nodes[node].wait_exit_code(0, WITHIN);
    pretends(cluster, node, what);
    cluster.nodes[node].start();
    cluster.wait_ready();
}

/// Runs `hotspare upgrade …` against all nodes. Returns the exit code and the output.
fn upgrade(cluster: &TestCluster<'_>, token: &Path, arguments: &[&str]) -> (i32, String) {
    let servers: Vec<_> = cluster.nodes.iter().map(|node| format!("http://{}", node.http)).collect();
    let mut command = Command::new(env!("CARGO_BIN_EXE_hotspare"));
    command.arg("upgrade").args(arguments).args(["--server", &servers.join(",")]).arg("--token-file").arg(token);
    let output = command.output().expect("the command runs");
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("text");
    (output.status.code().unwrap_or(-1), text(output.stdout) + &text(output.stderr))
}

/// The token file, and a file with the token of an administrator, in a folder.
fn tokens(folder: &Path) -> (PathBuf, PathBuf) {
    let (tokens, token) = (folder.join("tokens"), folder.join("carol"));
    std::fs::write(&tokens, format!("carol admin {ADMIN}\n")).expect("a file");
    std::fs::write(&token, ADMIN).expect("a file");
    (tokens, token)
}

/// Sends an operation to each node, so that followers must forward it to the Raft leader.
fn act_through_each(cluster: &TestCluster<'_>, token: &Path) {
    for node in &cluster.nodes {
        let mut command = Command::new(env!("CARGO_BIN_EXE_hotspare"));
        command.args(["pause", "--partition", "1", "--for", "100ms", "--reason", "a try", "--token-file"]).arg(token);
        let output = command.args(["--server", &format!("http://{}", node.http)]).output().expect("the command runs");
        assert!(output.status.success(), "through {}: {output:?}", node.slot);
    }
}

/// Waits until every node has an operation with this summary in its history.
fn wait_for_operation(cluster: &mut TestCluster<'_>, summary: &str) {
    let is_listed = |node: &Node| node.http_get("/v1/history?kind=operation").is_ok_and(|it| it.body.contains(summary));
    cluster.wait_until(summary, WITHIN, |cluster| cluster.nodes.iter().all(is_listed).then_some(()));
}

/// Kills the active of a mixed-version cluster.
fn one_dies(cluster: &mut TestCluster<'_>, workload: &mut Workload) {
    let active = cluster.wait_active(0, WITHIN);
    cluster.broker.produce(&cluster.topic, &workload.chunk(100));
    cluster.nodes[active].kill9();
    cluster.wait_until("another one is active", WITHIN, |cluster| cluster.active_of(0).filter(|now| *now != active));
    cluster.nodes[active].start();
    cluster.wait_ready();
}

#[test]
fn the_format_level_is_raised_when_every_node_knows_it_and_from_then_on_older_programs_are_kept_out() {
    let dir = tempfile::tempdir().expect("a folder");
    let (tokens, token) = tokens(dir.path());
    let config =
        format!("[drill]\nenabled = true\n[auth]\ntokens_file = {tokens:?}\n[cluster]\nslot_takeover_after = \"2s\"");
    let mut cluster =
        TestCluster::of(Broker::shared(), 3, 1).config(MESSY).config(MANY_FAILOVERS).config(&config).start();
    let mut workload = Workload::new(92, 1);
    let next = FORMAT_LEVEL + 1;
    let minor: u32 = env!("CARGO_PKG_VERSION_MINOR").parse().expect("a number");
    let (current, version) = (env!("CARGO_PKG_VERSION"), format!("0.{}.0", minor + 1));
    let newer = format!("version={version};format_level={next}");
    let known = Some(newer.as_str());
    let (_, said) = upgrade(&cluster, &token, &["status"]);
    assert!(said.contains(&format!("format level of the cluster: {FORMAT_LEVEL}\nnothing to do")), "{said}");
    // Upgrade, downgrade and upgrade again. Both directions work until the format level is raised.
    for (node, what) in [(0, known), (1, known), (1, None), (1, known)] {
        becomes(&mut cluster, node, what);
        one_dies(&mut cluster, &mut workload);
    }
    let (_, said) = upgrade(&cluster, &token, &["status"]);
    assert!(said.contains("next: hotspare-2 (") && said.contains(&format!("to version {version}")), "{said}");
    let (code, said) = upgrade(&cluster, &token, &["finalize"]);
    assert!(
        code == 3 && said.contains(&format!("hotspare-2 (version {current}) knows level {FORMAT_LEVEL}")),
        "{code} {said}"
    );
    cluster.nodes[2].sigterm();
    cluster.nodes[2].wait_exit_code(0, WITHIN);
    let (code, said) = upgrade(&cluster, &token, &["finalize"]);
    assert!(code == 3 && said.contains("hotspare-2 is stopped"), "{code} {said}");
    pretends(&mut cluster, 2, known);
    cluster.nodes[2].start();
    cluster.wait_ready();
    let said = cluster.wait_until("all know the new level", WITHIN, |cluster| {
        let (_, said) = upgrade(cluster, &token, &["status"]);
        said.contains(&format!("hotspare upgrade finalize raises the format level to {next}")).then_some(said)
    });
    assert_eq!(said.matches(&version).count(), 3, "{said}");
    let (code, said) = upgrade(&cluster, &token, &["finalize", "--reason", "calm for a day", "--wait", "60s"]);
    assert!(code == 0 && said.contains(&format!("format level {FORMAT_LEVEL} → {next}")), "{code} {said}");
    wait_for_operation(&mut cluster, &format!("change hotspare-2 from version {current} to {version}"));
    wait_for_operation(&mut cluster, &format!("version {current} → {version}, format level {FORMAT_LEVEL} → {next}"));
    one_dies(&mut cluster, &mut workload);
    // The old version is now refused, with its old volume and with an empty one.
    cluster.nodes[0].sigterm();
    cluster.nodes[0].wait_exit_code(0, WITHIN);
    pretends(&mut cluster, 0, None);
    cluster.nodes[0].start();
    cluster.nodes[0].wait_exit_code(1, WITHIN);
    let log = cluster.nodes[0].log_tail(5);
    assert!(
        log.contains(&format!(
            "supports formats up to level {FORMAT_LEVEL}, but the cluster was raised to level {next}"
        )),
        "{log}"
    );
    assert!(log.contains(&format!("Repair: run a version that supports level {next}")), "{log}");
    let kept_out = |cluster: &mut TestCluster<'_>, why: &str| {
        let counted =
            |cluster: &TestCluster<'_>| cluster.nodes[1].metric("hotspare_peer_rejected_total", "reason=\"version\"");
        let before = counted(cluster).unwrap_or_default();
        cluster.nodes[0].start();
        cluster.wait_until("it is refused at the handshake, and counted", WITHIN, |cluster| {
            (counted(cluster)? > before && cluster.nodes[1].log_text().contains(why)).then_some(())
        });
        assert!(!cluster.nodes[0].is_ready());
        cluster.nodes[0].kill9();
    };
    std::fs::remove_dir_all(cluster.dir().join("hotspare-0/data")).expect("the volume is lost");
    kept_out(&mut cluster, "run a newer version there");
    // A node with another major version is refused, whatever its format level.
    pretends(&mut cluster, 0, Some(&format!("version=1.0.0;format_level={next}")));
    kept_out(&mut cluster, "their major versions differ");
    pretends(&mut cluster, 0, known);
    cluster.nodes[0].start();
    cluster.wait_ready();
    cluster.wait_until("it has the vote of the lost one", WITHIN, |cluster| {
        let status = cluster.nodes[1].status()?;
        let whole = status["nodes"].as_array()?.len() == 3 && status["voters"].as_array()?.len() == 3;
        (whole && status["tombstones"].as_array()?.len() == 1).then_some(())
    });
    one_dies(&mut cluster, &mut workload);
    cluster.wait_clean();
}

const ALARMS: &str = "[[alarm]]\nname = 'rising'\nraise = 'value > previous.value'\nfor = '1s'\n\
    [[alarm]]\nname = 'offline'\nsilent = '10s'";

/// A cluster of three nodes that all run a released program.
fn cluster_of(program: &str, settings: &str, tokens: &Path) -> TestCluster<'static> {
    let config = format!("{settings}\n[drill]\nenabled = true\n[auth]\ntokens_file = {tokens:?}");
    let mut cluster =
        TestCluster::of(Broker::shared(), 3, 2).config(MESSY).config(MANY_FAILOVERS).config(&config).prepare();
    cluster.nodes = cluster.nodes.iter().map(|node| node.run_by(program)).collect();
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    assert_metrics_are_listed(&cluster);
    cluster
}

#[test]
fn an_empty_partition_below_the_newest_format_level_starts_with_the_previous_rules() {
    let Some(old) = release("b9935ba") else { return };
    let plan = TestCluster::of(Broker::shared(), 1, 2).config(ALL_KINDS).config("[drill]\nenabled = true");
    let mut cluster = plan.env("HOTSPARE_PRETEND", &format!("format_level={PREVIOUS_FORMAT_LEVEL}")).start();
    cluster.broker.produce(&cluster.topic, &Workload::new(94, 1).chunk(200));
    cluster.wait_clean();
    let verified = Command::new(old).args(["verify", "--config"]).arg(&cluster.nodes[0].config).output();
    assert!(verified.as_ref().is_ok_and(|output| output.status.success()), "{verified:?}");
}

#[test]
fn an_upgraded_cluster_keeps_the_grace_that_its_file_omits() {
    let Some(old) = release("b9935ba") else { return };
    let dir = tempfile::tempdir().expect("a folder");
    let (tokens, token) = tokens(dir.path());
    let mut cluster =
        TestCluster::of(Broker::shared(), 1, 1).config(&format!("auth.tokens_file = {tokens:?}")).prepare();
    cluster.nodes[0] = cluster.nodes[0].run_by(&old);
    cluster.nodes[0].start();
    cluster.wait_until("the first commit", WITHIN, |it| it.nodes[0].is_active(0).then(|| it.progress(0).pop())?);
    cluster.nodes[0].kill9();
    cluster.nodes[0] = cluster.nodes[0].run_by(&hotspare_harness::program());
    cluster.nodes[0].start();
    finalize(&mut cluster, &token);
    let config = |cluster: &TestCluster<'_>, arguments: &[&str]| {
        let mut command = Command::new(hotspare_harness::program());
        command.arg("config").args(arguments).arg("--config").arg(&cluster.nodes[0].config);
        command.env("HOTSPARE_SERVER", format!("http://{}", cluster.nodes[0].http)).env("HOTSPARE_TOKEN_FILE", &token);
        let output = command.output().expect("the command runs");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).expect("text")
    };
    assert!(config(&cluster, &["diff"]).contains("the same settings"));
    assert_eq!(cluster.nodes[0].status().expect("a status")["nodes"][0]["config"], "same");
    let (_, status) = upgrade(&cluster, &token, &["status"]);
    assert!(status.contains("grace = \"50s\" in [window]") && status.contains("idle_close = \"35d\""), "{status}");

    config(&cluster, &["apply", "--set", "window.idle_close=35d", "--wait", "90s"]);
    let shown = config(&cluster, &["show"]);
    assert!(shown.contains("grace = \"0s\"") && shown.contains("idle_close = \"35d\""), "{shown}");
}

/// Raises the format level, and waits until each partition has recorded the offset of its new rules. Restarts nodes that die.
fn finalize(cluster: &mut TestCluster<'_>, token: &Path) {
    cluster.wait_until("all partitions have the newest rules", WITHIN, |cluster| {
        revive(&mut cluster.nodes);
        upgrade(cluster, token, &["finalize", "--reason", "calm for a day", "--wait", "2s"]);
        let mut command = Command::new(env!("CARGO_BIN_EXE_hotspare"));
        let diff = command.args(["config", "diff", "--config"]).arg(&cluster.nodes[0].config).output();
        let diff = String::from_utf8(diff.expect("the command runs").stdout).expect("text");
        (diff.contains("from input offset") && !diff.contains(&format!("rules version {PREVIOUS_RULES_VERSION}")))
            .then_some(())
    });
}

/// Asserts that `released.txt` lists every metric that the nodes export.
fn assert_metrics_are_listed(cluster: &TestCluster<'_>) {
    for node in &cluster.nodes {
        let page = node.http_get("/metrics").expect("a response").body;
        let names =
            Vec::from_iter(page.lines().filter_map(|line| line.strip_prefix("# TYPE hotspare_")?.split(' ').next()));
        assert!(!names.is_empty(), "{page}");
        for name in names {
            let is_listed = include_str!("../without-kafka/metrics_page/released.txt").lines().any(|line| line == name);
            assert!(is_listed, "{name} is not listed; run tests/releases --metrics");
        }
    }
}

/// Two versions work side by side through deaths, an upgrade and a downgrade. Then the format level is raised, and actives die
/// while the partitions change their rules.
#[test]
fn a_rolling_upgrade_from_the_previous_release_changes_no_output() {
    let Some(old) = release("b9935ba") else { return };
    let old = old.as_str();
    let new = std::env::var("HOTSPARE_TEST_NODE").unwrap_or_else(|_| env!("CARGO_BIN_EXE_hotspare").to_owned());
    let dir = tempfile::tempdir().expect("a folder");
    let (tokens, token) = tokens(dir.path());
    let mut cluster = cluster_of(old, &format!("{ALL_KINDS}\n{ALARMS}"), &tokens);
    let mut workload = Workload::new(91, 2);
    // Upgrade each node, then downgrade and upgrade one again. An active dies after each step.
    for (node, program) in [(0, new.as_str()), (1, &new), (2, &new), (1, old), (1, &new)] {
        cluster.nodes[node].sigterm();
        cluster.nodes[node].wait_exit_code(0, WITHIN);
        cluster.nodes[node] = cluster.nodes[node].run_by(program);
        cluster.nodes[node].env.insert("HOTSPARE_FAILPOINTS".to_owned(), "after_settings_commit=kill".to_owned());
        cluster.nodes[node].start();
        cluster.wait_ready();
        act_through_each(&cluster, &token);
        let active = cluster.wait_active(0, WITHIN);
        cluster.broker.produce(&cluster.topic, &workload.chunk(200));
        cluster.nodes[active].kill9();
        cluster.broker.produce(&cluster.topic, &workload.chunk(200));
        cluster
            .wait_until("another one is active", WITHIN, |cluster| cluster.active_of(0).filter(|now| *now != active));
        cluster.nodes[active].start();
        cluster.wait_ready();
    }
    cluster.wait_clean();
    let has_level = |cluster: &TestCluster<'_>, level| {
        upgrade(cluster, &token, &["status"]).1.contains(&format!("format level of the cluster: {level}"))
    };
    assert!(has_level(&cluster, PREVIOUS_FORMAT_LEVEL));
    // The running processes keep their failpoint.
    cluster.nodes.iter_mut().for_each(|node| drop(node.env.remove("HOTSPARE_FAILPOINTS")));
    finalize(&mut cluster, &token);
    cluster.wait_until("the killed actives are back", WITHIN, |cluster| {
        revive(&mut cluster.nodes);
        (cluster.nodes.iter().all(Node::is_ready) && has_level(cluster, FORMAT_LEVEL)).then_some(())
    });
    let version = env!("CARGO_PKG_VERSION");
    wait_for_operation(&mut cluster, &format!("finalize the upgrade: version 0.6.0 → {version}, format level 9 → 10"));
    act_through_each(&cluster, &token);
    one_dies(&mut cluster, &mut workload);
    cluster.broker.produce(&cluster.topic, &workload.chunk(400));
    cluster.wait_clean();
    let end = cluster.broker.end_offsets(&cluster.topic, hotspare_harness::records::Isolation::Committed)[0];
    cluster.wait_until("the consumer group is still the cluster's", WITHIN, |cluster| {
        (cluster.broker.group_offset(&cluster.name, &cluster.topic) == Some(end)).then_some(())
    });
}
