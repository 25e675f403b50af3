//! Alarms on real nodes: under kills, through an outage of Kafka, and as operators change rules.

use std::path::Path;
use std::sync::Mutex;

use hotspare_fleet::ledger::fleet::Fleet;
use hotspare_fleet::ledger::{Ledger, Sent, Stage, alarms};
use hotspare_harness::alertmanager::Alertmanager;
use hotspare_harness::budget;
use hotspare_harness::webhook::{Reply, Webhook};
use hotspare_os::wall_clock_ms;

use super::*;

pub(super) const HIGH: &str = "[[alarm]]\nname = 'high'\nraise = 'value > 5'\n";

pub(super) fn events(cluster: &TestCluster<'_>) -> Vec<Value> {
    let records = cluster.broker.read_committed(&cluster.alarm_topic());
    records.iter().map(|record| record.text().parse().expect("JSON")).collect()
}

pub(super) fn send(cluster: &TestCluster<'_>, partition: i32, device: &str, value: i64) {
    let body = format!(r#"{{"device":"{device}","ts":{},"value":{value}}}"#, wall_clock_ms());
    cluster.broker.produce(&cluster.topic, &[Rec::new(partition, device, body)]);
}

pub(super) fn wait_for_events(cluster: &mut TestCluster<'_>, count: usize) -> Vec<Value> {
    cluster.wait_until(&format!("{count} events"), WITHIN, |it| Some(events(it)).filter(|all| all.len() >= count))
}

/// Sends what the fleet measures while `then` runs, and returns the readings with their offsets.
fn with_fleet(cluster: &mut TestCluster<'static>, then: impl FnOnce(&mut TestCluster<'static>)) -> Vec<Sent> {
    let (broker, topic, partitions) = (cluster.broker, cluster.topic.clone(), cluster.partitions.unsigned_abs());
    let (sent, running) = (Mutex::new(Vec::new()), std::sync::Arc::new(()));
    let is_running = std::sync::Arc::downgrade(&running);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let (mut fleet, mut offsets) = (Fleet::new(53, partitions, wall_clock_ms()), vec![0; partitions as usize]);
            while is_running.strong_count() > 0 {
                let begin_ms = wall_clock_ms();
                let readings = fleet.due(begin_ms);
                let records =
                    readings.iter().map(|it| Rec::new(it.partition.cast_signed(), it.device.clone(), it.json()));
                broker.produce(&topic, &records.collect::<Vec<_>>());
                for reading in readings {
                    let offset = &mut offsets[reading.partition as usize];
                    let arrival_ms = begin_ms..=wall_clock_ms();
                    sent.lock().expect("no panic").push(Sent { reading, arrival_ms, offset: *offset, outages_ms: 0 });
                    *offset += 1;
                }
                std::thread::sleep(Duration::from_millis(20));
            }
        });
        // A panic drops it too.
        let _running = running;
        then(cluster);
    });
    sent.into_inner().expect("no panic")
}

fn by_alarm(events: &[Value]) -> std::collections::BTreeMap<String, Vec<&Value>> {
    let mut groups = std::collections::BTreeMap::<_, Vec<_>>::new();
    events.iter().for_each(|it| groups.entry(format!("{}{}", it["alarm"], it["device"])).or_default().push(it));
    groups
}

#[test]
fn no_event_is_lost_repeated_or_out_of_order_whatever_dies() {
    let Some(mut alertmanager) = Alertmanager::start() else { return };
    let webhook = Webhook::start();
    let faults = [Reply::Cut, Reply::AcceptAndCut, Reply::Status(500), Reply::Status(503)];
    let mut replies = faults.into_iter().flat_map(|fault| [fault].into_iter().chain([Reply::Status(200); 9])).cycle();
    let is_down = std::sync::Arc::new(AtomicBool::new(false));
    let is_cut = std::sync::Arc::clone(&is_down);
    webhook.reply(move |_| replies.next().filter(|_| !is_cut.load(Ordering::Relaxed)).unwrap_or(Reply::Cut));
    let delivery = format!(
        "[delivery]\nresend_interval = '12s'\nfiring_min = '3s'\nwebhook.url = {:?}\nalertmanager.url = {:?}",
        webhook.url(),
        alertmanager.url()
    );
    // The short `rebalance_after` mixes switchovers with the kills.
    let plan = TestCluster::of(Broker::shared(), 3, 3).config(MESSY).config(alarms::RULES).config(&delivery);
    let mut cluster =
        plan.config("[drill]\nenabled = true\n[replication]\nstandbys = 2\n[planner]\nrebalance_after = '1s'").start();
    let sent = with_fleet(&mut cluster, |cluster| {
        for partition in 0..3 {
            cluster.wait_until("the webhook has a position", WITHIN, |_| {
                webhook.events().into_iter().find(|event| event["partition"] == partition)
            });
        }
        // Each of these points lies between a reading and the commit of its event, or just after it.
        let points = ["after_decode", "mid_produce", "before_commit", "after_commit"];
        for (kill, point) in (0..budget(4, 200)).zip(points.into_iter().cycle()) {
            let node = kill % 3;
            is_down.store(kill % 4 == 1, Ordering::Relaxed);
            match kill % 4 {
                2 => alertmanager.stop(),
                3 => alertmanager.restart(),
                _ => {}
            }
            cluster.nodes[node].kill9();
            cluster.nodes[node].start_with_env(&[("HOTSPARE_FAILPOINTS", &format!("{point}=kill@{}", 3 + kill % 7))]);
            cluster.wait_until(&format!("node {node} dies at {point}"), WITHIN, |it| {
                (!it.nodes[node].is_running()).then_some(())
            });
            cluster.nodes[node].start();
            cluster.wait_ready();
        }
    });
    let devices: std::collections::BTreeSet<_> = sent.iter().map(|sent| sent.reading.device.clone()).collect();
    let is_silent = |it: &mut TestCluster<'_>| {
        let mut offline = events(it);
        offline.retain(|event| event["alarm"] == "offline");
        let is_raised = |device: &String| {
            offline.iter().rfind(|event| event["device"] == *device).is_some_and(|it| it["state"] == "raised")
        };
        devices.iter().all(is_raised).then_some(())
    };
    cluster.wait_until("all devices are offline", WITHIN, is_silent);
    let mut ledger = Ledger::for_alarms();
    sent.into_iter().for_each(|sent| ledger.record(sent));
    let published = events(&cluster);
    for event in &published {
        cluster.wait_until(&format!("the webhook has {event}"), WITHIN, |_| webhook.has(event).then_some(()));
    }
    let received = webhook.events();
    assert!(by_alarm(&received) == by_alarm(&published), "the webhook has other events than the topic");
    received.iter().for_each(|event| ledger.publish_alarm(event.to_string().as_bytes()).unwrap());
    let open =
        by_alarm(&received).into_values().filter_map(|mut events| events.pop_if(|last| last["state"] == "raised"));
    let mut open: Vec<_> = open.filter_map(|event| event["id"].as_str()).collect();
    open.sort_unstable();
    cluster.wait_until("the firing alerts are the open alarms", WITHIN, |_| {
        alertmanager.firing("id").filter(|ids| *ids == open)
    });
    super::notifications::wait_for_person(&mut cluster, &alertmanager);
    (0..3).for_each(|partition| ledger.check(partition, Stage::Silent).unwrap());
    let verified: u64 = cluster.wait_clean().partitions.iter().map(|part| part.alarm_events).sum();
    assert!(
        verified > 20 && Some(verified as usize) == ledger.alarms.map(|events| events.count()),
        "{verified} events"
    );
}

#[test]
fn a_silent_topic_is_one_finding_and_holds_the_alarms_but_a_silent_partition_does_not() {
    let mut cluster = TestCluster::start(
        3,
        2,
        &format!("input.max_outage = '1h'\n{HIGH}for = '18s'\n[[alarm]]\nname = 'offline'\nsilent = '15s'"),
    );
    let silences = |cluster: &TestCluster<'_>| {
        let status = cluster.nodes.iter().find_map(|node| node.status())?;
        let findings = status["findings"].as_array()?.iter().filter(|finding| finding["code"] == "input_silent");
        Some(Vec::from_iter(findings.map(|finding| finding["text"].to_string())))
    };
    send(&cluster, 1, "dead", 1);
    cluster.wait_until("the only device of partition 1 is offline", WITHIN, |cluster| {
        send(cluster, 0, "bridged", 1);
        events(cluster).pop()
    });
    send(&cluster, 0, "bridged", 9);
    let found = cluster.wait_until("the topic is silent", WITHIN, |it| silences(it).filter(|all| !all.is_empty()));
    assert!(matches!(&found[..], [text] if text.contains("max_outage holds the timeouts")), "{found:?}");
    cluster.wait_until("the leader exports it", WITHIN, |cluster| {
        let page = cluster.nodes[cluster.raft_leader()?].http_get("/metrics").ok()?;
        let is_one = |name| page.body.lines().any(|line| line.starts_with(name) && line.ends_with(" 1"));
        (is_one("hotspare_silent_inputs") && is_one("hotspare_input_outages")).then_some(())
    });
    let active = cluster.wait_active(0, WITHIN);
    cluster.nodes[active].kill9();
    // A duration is not held.
    wait_for_events(&mut cluster, 2);
    cluster.wait_until("the topic has records again", WITHIN, |cluster| {
        send(cluster, 0, "bridged", 1);
        silences(cluster).filter(Vec::is_empty)
    });
    cluster.wait_clean();
    let mut names =
        Vec::from_iter(events(&cluster).iter().map(|event| format!("{} {}", event["alarm"], event["device"])));
    names.sort();
    assert_eq!(names, [r#""high" "bridged""#, r#""high" "bridged""#, r#""offline" "dead""#]);
}

#[test]
fn on_topics_without_an_append_time_a_lagging_fleet_goes_offline_and_gets_notes() {
    let settings = "input.label = [{ name = 'site', expression = '{\"a\": \"north\"}[body.device]' }]\n[[alarm]]\nname = 'offline'\nsilent = '10s'";
    let mut cluster = TestCluster::of(Broker::shared(), 3, 1).config(settings).prepare();
    for (name, policy) in
        [("changelog", "compact"), ("windows", "delete"), ("dead-letters", "delete"), ("alarms", "delete")]
    {
        cluster.broker.create_topic(&format!("{}-{name}", cluster.name), 1, &[("cleanup.policy", policy)]);
    }
    cluster.nodes.iter_mut().for_each(|node| node.start());
    cluster.wait_ready();
    let send = |cluster: &TestCluster<'_>, device: &str, value: &str| {
        let timestamp = wall_clock_ms() - 3_600_000;
        let body = format!(r#"{{"device":"{device}","ts":{timestamp},"value":{value}}}"#);
        cluster.broker.produce(&cluster.topic, &[Rec { timestamp, ..Rec::new(0, device, body) }]);
    };
    send(&cluster, "unlisted", "1");
    (0..3).for_each(|_| send(&cluster, "broken", "[]"));
    let event = cluster.wait_until("a device is offline", WITHIN, |cluster| {
        send(cluster, "a", "1");
        events(cluster).into_iter().next()
    });
    assert_eq!(event["device"], "unlisted");
    let status = cluster.wait_until("the silence is a note", WITHIN, |cluster| {
        cluster.nodes[0].status().filter(|status| status["notes"].to_string().contains("input_silent"))
    });
    assert!(!status["findings"].to_string().contains("input_silent"), "{status}");
    for text in
        [r#"device "broken" are refused as not_numeric"#, r#"label "site" is null or stale for device "unlisted""#]
    {
        let mut notes = status["notes"].as_array().into_iter().flatten().filter_map(|note| note["text"].as_str());
        assert!(notes.any(|note| note.contains(text)), "{}", status["notes"]);
    }
    cluster.wait_clean();
}

#[test]
fn a_kafka_outage_raises_no_offline_alarm_for_a_device_that_was_sending() {
    let broker = Broker::start(&[]);
    let plan = TestCluster::of(&broker, 1, 1).topic_setting("message.timestamp.type", "LogAppendTime");
    let mut cluster = plan.config("[[alarm]]\nname = 'offline'\nsilent = '15s'").start();
    ["dead", "first", "second"].into_iter().for_each(|device| send(&cluster, 0, device, 1));
    cluster.wait_consumed();
    broker.pause();
    std::thread::sleep(Duration::from_secs(17));
    broker.resume();
    // The first record after the outage makes log time leap while the second device is still retrying.
    let dead = cluster.wait_until("the dead device is offline", WITHIN, |cluster| {
        ["first", "second"].into_iter().for_each(|device| send(cluster, 0, device, 1));
        Some(events(cluster)).filter(|events| !events.is_empty())
    });
    assert!(matches!(&dead[..], [event] if event["device"] == "dead" && event["reason"] == "silence"), "{dead:?}");
    // A broker that stops within a commit may lose its marker, and the repair skips a commit number.
    let report = cluster.wait_consumed();
    assert!(report.is_clean(), "{report:?}");
}

#[test]
fn rules_are_added_to_a_running_cluster_shown_exported_and_removed() {
    let tokens = Tokens::new();
    let mut cluster = tokens.plan(Broker::shared(), 3, 2).start();
    cluster.wait_until("the first commit", WITHIN, |it| it.progress(0).pop());
    assert!(!cluster.broker.topics().contains_key(&cluster.alarm_topic()));
    assert!(tokens.run(&cluster, "", &["alarms"]).2.contains("no alarm rule"));
    let (plain, with_rule) = (cluster.nodes[0].config.clone(), cluster.dir().join("alarms.toml"));
    std::fs::write(&with_rule, std::fs::read_to_string(&plain).unwrap() + HIGH).unwrap();
    let apply = |cluster: &TestCluster<'_>, file: &Path| {
        let (code, out, err) =
            tokens.run(cluster, "root", &["config", "apply", "--config", file.to_str().unwrap(), "--wait", "90s"]);
        assert_eq!(code, 0, "{out}{err}");
    };
    apply(&cluster, &with_rule);
    send(&cluster, 0, "a", 9);
    send(&cluster, 1, "b", 7);
    let raised = wait_for_events(&mut cluster, 2);

    // The successor's file has no rule, and it takes over the open alarm all the same.
    let active = cluster.wait_active(0, WITHIN);
    cluster.nodes[active].kill9();
    cluster.nodes[active].start();
    cluster.wait_ready();
    let listed = tokens.ok(&cluster, 0, &["alarms", "-o", "json"]);
    assert_eq!(listed.lines().map(|line| line.parse().unwrap()).collect::<Vec<Value>>(), raised);
    let table = tokens.ok(&cluster, 0, &["alarms", "--device", "b"]);
    assert!(table.lines().count() == 2 && table.contains("raised  high   b       value   7"), "{table}");
    cluster.wait_until("the status and the gauge show both alarms", WITHIN, |cluster| {
        let gauges = cluster.nodes.iter().filter_map(|node| node.metric("hotspare_alarms_open", "alarm=\"high\""));
        (gauges.sum::<f64>() == 2.0 && cluster.nodes[0].status()?["open_alarms"] == 2).then_some(())
    });

    let mut copy = tokens.plan(Broker::shared(), 1, 2).config(HIGH).config("[replication]\nstandbys = 0").prepare();
    let backup = cluster.dir().join("backup");
    let state = |verb: &str, config: &Path, more: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_hotspare"));
        let output =
            command.args(["state", verb]).arg(&backup).arg("--config").arg(config).args(more).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    state("export", &with_rule, &[]);
    copy.broker.produce(&copy.topic, &cluster.broker.read_committed(&cluster.topic));
    state("import", &copy.nodes[0].config, &["--yes"]);
    copy.nodes[0].start();
    send(&copy, 0, "a", 1);
    let cleared = wait_for_events(&mut copy, 1);
    assert!(
        matches!(&cleared[..], [event] if event["state"] == "cleared" && event["id"] == raised[0]["id"]),
        "{cleared:?}"
    );

    apply(&cluster, &plain);
    let removed = wait_for_events(&mut cluster, 4);
    assert_eq!(removed.iter().filter(|event| event["reason"] == "rule_removed").count(), 2, "{removed:?}");
    cluster.wait_clean();
    (0..2).for_each(|partition| send(&cluster, partition, "c", 9));
    cluster.wait_clean();
    cluster.broker.delete_topic(&cluster.alarm_topic());
    let active = cluster.wait_active(0, WITHIN);
    cluster.nodes[active].kill9();
    (0..2).for_each(|partition| send(&cluster, partition, "c", 9));
    cluster.wait_clean();
}

#[test]
fn a_rule_that_keeps_failing_is_named_until_it_works() {
    let tokens = Tokens::new();
    let rule = "[[alarm]]\nname = 'ratio'\nraise = '10 / value > 5 || value == true'";
    let mut cluster = tokens.plan(Broker::shared(), 3, 2).config(rule).start();
    let config = cluster.nodes[0].config.to_str().unwrap().to_owned();
    let (_, _, err) = tokens.run(&cluster, "root", &["config", "apply", "--config", &config]);
    assert!(err.contains("warning: alarm.ratio.raise: column 25"), "{err}");
    let checked = Command::new(env!("CARGO_BIN_EXE_hotspare"))
        .args(["config", "check", "--strict", "--config", &config])
        .output()
        .unwrap();
    let is_reported = String::from_utf8_lossy(&checked.stdout).contains("warning: alarm.ratio.raise: column 25");
    assert!(checked.status.code() == Some(1) && is_reported, "{checked:?}");
    let findings_after = |cluster: &TestCluster<'_>, value| {
        [(0, "a"), (1, "b")].into_iter().for_each(|(partition, device)| send(cluster, partition, device, value));
        let status = cluster.nodes[0].status()?;
        let findings = status["findings"].as_array()?.iter().filter(|it| it["code"] == "alarm_rule_failing");
        Some(Vec::from_iter(findings.map(|finding| finding["text"].to_string())))
    };
    cluster.wait_until("the status, the gauge and the command name the rule", WITHIN, |cluster| {
        let is_named =
            |text: &str| text.contains("rule ratio keeps failing for at least 2") && text.contains("division by zero");
        let found = findings_after(cluster, 0)?;
        let gauges = cluster
            .nodes
            .iter()
            .filter_map(|node| node.metric("hotspare_alarm_failures_ongoing", "error=\"division by zero\""));
        let is_shown = matches!(&found[..], [text] if is_named(text)) && gauges.sum::<f64>() == 2.0;
        (is_shown && is_named(&tokens.run(cluster, "", &["alarms"]).2)).then_some(())
    });
    let failures =
        cluster.nodes.iter().filter_map(|node| node.metric("hotspare_alarm_failures_total", "alarm=\"ratio\""));
    let sent = cluster.broker.read_committed(&cluster.topic).len();
    assert!((6.0..=sent as f64).contains(&failures.sum()), "{sent} readings");
    cluster.wait_until("the rule works", WITHIN, |cluster| findings_after(cluster, 9).filter(Vec::is_empty));
    cluster.wait_clean();
    assert_eq!(events(&cluster), [""; 0]);
}
