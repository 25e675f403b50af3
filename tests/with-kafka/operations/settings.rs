//! Compatible settings are applied under load while nodes crash.

use std::path::PathBuf;

use super::*;

const INPUT: &str = "[input.device]\npointer = \"/device\"\n[input.time]\npointer = \"/ts\"\n[[input.value]]\nname = \"value\"\npointer = \"/value\"\n";
const TIME_AS_VALUE: &str = "[[input.value]]\nname = \"time\"\npointer = \"/ts\"\n";

/// The configuration of a node with other tables for input and window.
fn changed(cluster: &TestCluster<'_>, node: usize, tables: &str) -> PathBuf {
    let text = std::fs::read_to_string(&cluster.nodes[node].config).expect("a configuration");
    let mut config: toml::Table = text.parse().expect("TOML");
    let topic = config["input"]["topic"].clone();
    let mut tables: toml::Table = tables.parse().expect("TOML");
    tables["input"].as_table_mut().expect("a table").insert("topic".to_owned(), topic);
    config.extend(tables);
    let file = cluster.dir().join(format!("changed-{node}.toml"));
    std::fs::write(&file, config.to_string()).expect("a file");
    file
}

/// Applies settings as the administrator. Returns the exit code and the output.
fn apply(tokens: &Tokens, cluster: &TestCluster<'_>, tables: &str) -> (i32, String) {
    let file = changed(cluster, 0, tables);
    let file = file.to_str().expect("text");
    let (code, out, err) = tokens.run(cluster, "root", &["config", "apply", "--config", file, "--wait", "90s"]);
    (code, out + &err)
}

/// The input offsets at which the partitions switched to the new settings.
fn offsets(said: &str) -> Vec<i64> {
    let of = |line: &str| line.split_once("from input offset ")?.1.split(' ').next()?.parse().ok();
    said.lines().filter_map(of).collect()
}

fn finals(cluster: &TestCluster<'_>) -> Vec<String> {
    let outputs = cluster.broker.read_committed(&cluster.output_topic());
    let text = |record: &Rec| String::from_utf8(record.value.clone().unwrap_or_default()).expect("text");
    outputs.iter().map(text).filter(|text| text.contains("\"final\":true")).collect()
}

fn wait_for_new_final(cluster: &mut TestCluster<'_>, part: &str) {
    let known = finals(cluster).len();
    cluster.wait_until(&format!("a new final output with {part}"), WITHIN, |cluster| {
        finals(cluster)[known..].iter().any(|text| text.contains(part)).then_some(())
    });
}

#[test]
fn settings_change_at_one_offset_and_an_independent_computation_gives_the_same() {
    let tokens = Tokens::new();
    let mut cluster = tokens.plan(Broker::shared(), 3, 1).start();
    cluster.wait_ready();
    let window = |grace: &str| format!("[window]\nsize = \"10s\"\ngrace = \"{grace}\"\n");
    let named =
        "[[window]]\nname = \"ten\"\nsize = \"10s\"\ngrace = \"2s\"\n[[window]]\nname = \"minute\"\nsize = \"1m\"\n";
    let steps = [
        format!("{INPUT}{}", window("15s")),
        format!("{INPUT}{TIME_AS_VALUE}{}", window("2s")),
        format!("{INPUT}{TIME_AS_VALUE}{named}"),
    ];
    let mut workload = Workload::new(81, 1);
    let mut changes = Vec::new();
    fed(&mut cluster, &mut workload, |cluster| {
        wait_for_new_final(cluster, "\"metric\":\"value\"");
        for (step, part) in steps.iter().zip(["\"metric\":\"value\"", "\"metric\":\"time\"", "\"window\":\"minute\""]) {
            let (code, said) = apply(&tokens, cluster, step);
            assert_eq!((code, offsets(&said).len()), (0, 1), "{said}");
            changes.push((offsets(&said)[0], step.clone()));
            wait_for_new_final(cluster, part);
        }
    });
    cluster.wait_clean();
    let first = format!("[input]\ntopic = \"{}\"\n{INPUT}{}", cluster.topic, window("5s"));
    let mut lines = String::new();
    for record in cluster.broker.read_committed(&cluster.topic) {
        if let Some((_, step)) = changes.iter().find(|(offset, _)| *offset == record.offset) {
            let settings = format!("[input]\ntopic = \"{}\"\n{step}", cluster.topic);
            lines += &(serde_json::json!({ "partition": 0, "settings": settings }).to_string() + "\n");
        }
        let text = |bytes: &Option<Vec<u8>>| bytes.as_ref().map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        let (key, value) = (text(&record.key), text(&record.value));
        let line = serde_json::json!({
            "partition": 0, "offset": record.offset, "timestamp": record.timestamp, "key": key, "value": value,
        });
        lines += &(line.to_string() + "\n");
    }
    let (config, records) = (cluster.dir().join("first.toml"), cluster.dir().join("records.jsonl"));
    std::fs::write(&config, first).expect("a file");
    std::fs::write(&records, lines).expect("a file");
    let reference = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/reference/windows.py");
    let mut command = Command::new("python3");
    command.env("PYTHONDONTWRITEBYTECODE", "1").arg(reference).args([&config, &records]);
    let output = command.output().expect("python3 runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let printed = String::from_utf8(output.stdout).expect("text");
    let wanted = printed.lines().filter_map(|line| line.strip_prefix("{\"output\":")?.strip_suffix('}'));
    let (wanted, found) = (wanted.map(str::to_owned).collect::<Vec<_>>(), finals(&cluster));
    assert_eq!(found, wanted);
    for part in ["\"metric\":\"time\"", "\"window\":\"minute\"", "\"window\":\"ten\""] {
        assert!(found.iter().any(|text| text.contains(part)), "no window has {part}");
    }
}

#[test]
fn nodes_notice_their_changed_file_and_no_other_cluster_is_changed() {
    let tokens = Tokens::new();
    let mut cluster = tokens.plan(Broker::shared(), 3, 1).start();
    let tables = format!("{INPUT}[window]\nsize = \"10s\"\ngrace = \"7s\"\n");
    let wait_for_health = |cluster: &mut TestCluster<'_>, health: &str| {
        cluster.wait_until(health, WITHIN, |it| it.nodes[0].status().filter(|status| status["health"] == health));
    };
    wait_for_health(&mut cluster, "ok");
    let file = changed(&cluster, 0, &tables);
    for arguments in [
        &["config", "apply", "--cluster", "staging", "--config", file.to_str().unwrap()][..],
        &["pause", "--for", "1s", "--reason", "test", "--cluster", "staging"],
        &["adopt-partitions", "--config", file.to_str().unwrap(), "--set", "cluster.name=staging"],
    ] {
        let (code, out, _) = tokens.run(&cluster, "root", arguments);
        assert!(
            code == 3 && out.contains(&format!("\"staging\", but the node belongs to \"{}\"", cluster.name)),
            "{out}"
        );
    }
    let (code, said) = apply(&tokens, &cluster, &tables);
    assert!(code == 0 && said.contains(&format!("cluster {}, through", cluster.name)), "{said}");
    wait_for_health(&mut cluster, "degraded");
    for node in 0..3 {
        std::fs::rename(changed(&cluster, node, &tables), &cluster.nodes[node].config).unwrap();
    }
    wait_for_health(&mut cluster, "ok");
    let history = tokens.ok(&cluster, 0, &["history", "-v", "--kind", "operation"]);
    assert!(history.lines().count() == 2 && history.ends_with("window.grace: \"5s\" → \"7s\"\n"), "{history}");
}

/// Waits until the newest commit of each partition names these settings.
fn wait_applied(cluster: &mut TestCluster<'_>, tables: &str) {
    let file = changed(cluster, 0, tables);
    cluster.wait_until("all partitions have the new settings", WITHIN, |_| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_hotspare"));
        let output = command.args(["config", "diff", "--config"]).arg(&file).output().expect("the command runs");
        (output.status.code() == Some(0)).then_some(())
    });
}

#[test]
fn a_change_of_settings_outlives_whoever_dies_amid_it() {
    let tokens = Tokens::new();
    let mut cluster = tokens.plan(Broker::shared(), 3, 2).config("[drill]\nenabled = true").start();
    cluster.wait_ready();
    let mut workload = Workload::new(82, 2);
    let window = |grace: u32| format!("{INPUT}[window]\nsize = \"10s\"\ngrace = \"{grace}s\"\n");
    fed(&mut cluster, &mut workload, |cluster| {
        for (turn, failpoint) in ["before_settings_commit", "after_settings_commit"].into_iter().enumerate() {
            // The active dies during the change: once before the commit, and once before it reports the commit.
            let active = cluster.wait_active(0, WITHIN);
            cluster.nodes[active].kill9();
            cluster.nodes[active].start_with_env(&[("HOTSPARE_FAILPOINTS", &format!("{failpoint}=kill@1"))]);
            cluster.wait_ready();
            let slot = cluster.nodes[active].slot.clone();
            assert_eq!(tokens.taken(cluster, &["switchover", "0", "--to", &slot, "--wait", "90s"]).0, 0);
            let tables = window(10 + u32::try_from(turn).expect("few"));
            let (code, said) = apply(&tokens, cluster, &tables);
            assert_eq!((code, offsets(&said).len()), (0, 2), "{failpoint}: {said}");
            cluster.nodes[active].wait_exit(WITHIN);
            cluster.nodes[active].start();
            cluster.wait_ready();
        }
        // The Raft leader dies right after the request, and another leader must finish the operation.
        let leader = cluster.raft_leader().expect("a leader");
        let tables = window(20);
        std::thread::scope(|scope| {
            let asked = scope.spawn(|| apply(&tokens, cluster, &tables));
            std::thread::sleep(Duration::from_millis(150));
            let pid = cluster.nodes[leader].pid().expect("a process").to_string();
            Command::new("kill").args(["-9", &pid]).status().expect("kill runs");
            let (code, said) = asked.join().expect("no panic");
            assert_eq!(code, 0, "{said}");
        });
        wait_applied(cluster, &tables);
        cluster.nodes[leader].wait_exit(WITHIN);
        // The dead node misses another change and returns with its original configuration file.
        let (code, said) = apply(&tokens, cluster, &window(5));
        assert_eq!(code, 0, "{said}");
        let (code, said) = apply(&tokens, cluster, &window(25));
        assert_eq!(code, 0, "{said}");
        cluster.nodes[leader].start();
        cluster.wait_ready();
    });
    cluster.wait_clean();
    for node in 0..3 {
        let slot = cluster.nodes[node].slot.clone();
        cluster.wait_until(&format!("{slot} is the active"), WITHIN, |cluster| {
            let moved = tokens.run(cluster, "alice", &["switchover", "1", "--to", &slot, "--wait", "90s"]);
            assert!(moved.0 == 0 || moved.1.starts_with("refused: ") || moved.1.contains("already"), "{moved:?}");
            cluster.nodes[node].is_active(1).then_some(())
        });
    }
    cluster.broker.produce(&cluster.topic, &workload.chunk(200));
    cluster.wait_clean();
}

#[test]
fn of_two_operators_the_second_looks_again_and_what_needs_another_state_is_refused() {
    let tokens = Tokens::new();
    let mut cluster = tokens.plan(Broker::shared(), 3, 1).start();
    cluster.wait_ready();
    cluster.broker.produce(&cluster.topic, &Workload::new(83, 1).chunk(100));
    cluster.wait_clean();
    let window = |text: &str| format!("{INPUT}[window]\nsize = \"10s\"\n{text}");
    let (code, said) = apply(&tokens, &cluster, &window("").replace("10s", "1h"));
    assert!(
        code == 3 && said.contains("needs a second cluster") && said.contains("docs/guide/changing-settings.md"),
        "{said}"
    );
    let status = cluster.nodes[0].status().expect("a status");
    let settings = |grace: &str| {
        let config: toml::Table =
            format!("[input]\ntopic = {:?}\n{}", cluster.topic, window(grace)).parse().expect("TOML");
        serde_json::to_value(config).expect("JSON")
    };
    // Both requests are based on the same current settings.
    let before = status["nodes"][0]["semantics_hash"].clone();
    let ask = |grace: &str| {
        let body = serde_json::json!({ "settings": settings(grace), "before": before });
        let answer = cluster.nodes[0].http_post_as(ROOT, "/v1/configure", &body).expect("an answer").json();
        let id = answer["operation"].as_str().unwrap_or_else(|| panic!("{answer}")).to_owned();
        cluster.nodes[0].http_get(&format!("/v1/operations/{id}?wait=4s")).expect("an answer").json()
    };
    let ended = |operation: &Value| (operation["state"].clone(), operation["steps"][0]["detail"].to_string());
    let first = ended(&ask("grace = \"7s\"\n"));
    assert!(first.0 == "done" && first.1.contains("from input offset 100 on"), "{first:?}");
    let second = ended(&ask("grace = \"9s\"\n"));
    assert!(second.0 == "failed" && second.1.contains("changed since they were compared"), "{second:?}");
    let (code, _, said) = tokens.run(
        &cluster,
        "alice",
        &["adopt-partitions", "--config", cluster.nodes[0].config.to_str().expect("text")],
    );
    assert!(code == 0 && said.contains("reads all partitions"), "{said}");
}
