//! Input records are deleted unread, or the input topic gets more partitions.

use super::*;

#[test]
fn reading_goes_on_behind_input_that_was_deleted_unread_and_the_history_says_what_is_missing() {
    let tokens = Tokens::new();
    let mut cluster = tokens.plan(Broker::shared(), 3, 1).start();
    let mut workload = Workload::new(84, 1);
    cluster.broker.produce(&cluster.topic, &workload.chunk(100));
    cluster.wait_clean();
    for node in &mut cluster.nodes {
        node.kill9();
    }
    cluster.broker.produce(&cluster.topic, &workload.chunk(300));
    cluster.broker.delete_records(&cluster.topic, 350);
    cluster.nodes.iter_mut().for_each(hotspare_harness::node::Node::start);
    cluster.wait_until("it is said that input is lost", WITHIN, |cluster| {
        let problems = cluster.nodes[0].status()?["problems"].to_string();
        problems.contains("hotspare restart-input --from start --all").then_some(())
    });
    let ask = ["restart-input", "--all", "--from", "start", "--reason", "the weekend", "--wait", "90s"];
    let (code, said, _) = tokens.taken(&mut cluster, &ask);
    assert!(code == 0 && said.contains("250 input records from offset 100 on were deleted unread"), "{said}");
    let leader = cluster.raft_leader().expect("a leader");
    cluster.nodes[leader].kill9();
    cluster.broker.produce(&cluster.topic, &workload.chunk(100));
    cluster.wait_until("what is there is counted", WITHIN, |cluster| {
        let counters = cluster.progress(0).last()?.counters.clone();
        ((counters.records, counters.lost) == (100 + 50 + 100, 250)).then_some(())
    });
    let report = cluster.wait_consumed();
    assert!(report.is_clean(), "{report:?}");
    assert_eq!(report.partitions[0].input_lost, 250);
    let event = cluster.history().into_iter().find(|event| event["note"].is_string()).expect("a note");
    let note = event["note"].as_str().expect("text");
    assert!(note.contains("reading resumed at 350. Windows between ") && event["operation"].is_string(), "{event}");
    cluster.nodes[leader].start();
    cluster.wait_ready();
    let (code, said, _) = tokens.run(&cluster, "alice", &["restart-input", "0", "--from", "end"]);
    assert!(code == 3 && said.contains("is not blocked"), "{said}");
}

#[test]
fn a_successor_says_what_the_restart_of_a_dead_active_has_skipped() {
    let tokens = Tokens::new();
    let mut cluster =
        tokens.plan(Broker::shared(), 1, 1).config("replication.standbys = 0\ndrill.enabled = true").start();
    let mut workload = Workload::new(88, 1);
    cluster.broker.produce(&cluster.topic, &workload.chunk(100));
    cluster.wait_clean();
    cluster.nodes[0].kill9();
    cluster.broker.produce(&cluster.topic, &workload.chunk(300));
    cluster.broker.delete_records(&cluster.topic, 350);
    cluster.nodes[0].start_with_env(&[("HOTSPARE_FAILPOINTS", "after_commit=kill@1")]);
    let deadline = std::time::Instant::now() + WITHIN;
    while cluster.nodes[0].is_running() {
        assert!(std::time::Instant::now() < deadline, "the input is not restarted");
        tokens.run(&cluster, "alice", &["restart-input", "--all", "--from", "start"]);
    }
    cluster.nodes[0].start();
    cluster.wait_ready();
    cluster.wait_until("the history names the loss", WITHIN, |cluster| {
        let is_named = |event: &Value| event["note"].to_string().contains("250 input records from offset 100 on");
        cluster.history().iter().any(is_named).then_some(())
    });
}

#[test]
fn verify_passes_after_both_spellings_of_restart_input_on_a_shorter_topic() {
    let tokens = Tokens::new();
    let mut cluster = tokens.plan(Broker::shared(), 1, 1).config("[replication]\nstandbys = 0").start();
    let mut workload = Workload::new(87, 1);
    cluster.broker.produce(&cluster.topic, &workload.chunk(300));
    cluster.wait_clean();
    for is_offline in [false, true] {
        cluster.nodes[0].kill9();
        cluster.broker.delete_topic(&cluster.topic);
        cluster.broker.create_topic(&cluster.topic, 1, &[("retention.ms", "-1")]);
        if is_offline {
            let mut command = Command::new(env!("CARGO_BIN_EXE_hotspare"));
            command.args(["topics", "restart-input", "--from", "start", "--yes", "--config"]);
            let output = command.arg(&cluster.nodes[0].config).output().expect("the command runs");
            assert!(output.status.success(), "{output:?}");
            cluster.nodes[0].start();
        } else {
            cluster.nodes[0].start();
            cluster.wait_until("the input is restarted", WITHIN, |cluster| {
                let arguments = ["restart-input", "--node", "hotspare-0", "--from", "start"];
                (tokens.run(cluster, "alice", &arguments).0 == 0).then_some(())
            });
        }
        cluster.broker.produce(&cluster.topic, &workload.chunk(400));
        let report = cluster.wait_consumed();
        let part = &report.partitions[0];
        assert!(report.is_clean() && part.records == 400 && part.dead_letters > 0, "{report:?}");
    }
}

#[test]
fn partitions_that_the_input_has_got_are_read_from_their_first_record_on_with_the_settings_of_the_cluster() {
    let tokens = Tokens::new();
    let plan = tokens.plan(Broker::shared(), 3, 2).topic_setting("message.timestamp.type", "LogAppendTime");
    let mut cluster =
        plan.config("[window]\nidle_close = \"2s\"\n[input]\nstart = \"latest\"\nadopt_automatically = false").start();
    cluster.wait_ready();
    let mut workload = Workload::new(85, 2);
    cluster.broker.produce(&cluster.topic, &workload.chunk(200));
    cluster.wait_consumed();
    cluster.broker.add_partitions(&cluster.topic, 4);
    // Producers use the new partitions before the cluster has adopted them.
    let mut workload = Workload::starting_at(86, 4, 1_704_070_000_000);
    cluster.broker.produce(&cluster.topic, &workload.chunk(400));
    cluster.wait_until("it is said that partitions are not read", WITHIN, |cluster| {
        cluster.nodes[0].status()?["problems"].to_string().contains("hotspare adopt-partitions").then_some(())
    });
    let file = cluster.nodes[1].config.to_str().expect("text").to_owned();
    let (code, said, err) = tokens.run(&cluster, "root", &["adopt-partitions", "--config", &file, "--wait", "90s"]);
    assert!(code == 0 && said.contains("partitions 2 to 3 are read too"), "{said}{err}");
    cluster.partitions = 4;
    for partition in 0..4 {
        cluster.wait_active(partition, WITHIN);
    }
    cluster.broker.produce(&cluster.topic, &workload.chunk(400));
    cluster.wait_clean();
    cluster.wait_until("the windows of all that fell silent are closed", WITHIN, |cluster| {
        let report = cluster.wait_consumed();
        (report.partitions.len() == 4 && report.partitions.iter().all(|part| part.windows_open == 0)).then_some(())
    });
    // The adopted partitions must fail over too.
    let active = cluster.wait_active(3, WITHIN);
    cluster.wait_until("partition 3 has a warm standby", WITHIN, |cluster| {
        (cluster.nodes[active].status()?["partitions"][3]["promotable"].as_u64()? > 0).then_some(())
    });
    cluster.nodes[active].kill9();
    cluster.broker.produce(&cluster.topic, &workload.chunk(400));
    cluster.wait_until("partition 3 has another active", WITHIN, |cluster| {
        cluster.active_of(3).filter(|node| *node != active)
    });
    cluster.wait_clean();
}
