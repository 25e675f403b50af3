//! Kafka rejects a client. The error must name the repair, and processing must resume after the repair.

use std::process::Command;

use hotspare_harness::broker::Broker;
use hotspare_harness::cluster::TestCluster;
use hotspare_harness::node::Node;
use hotspare_harness::ports::Port;
use hotspare_harness::webhook::Webhook;
use hotspare_harness::workload::{MESSY, Workload};

use super::WITHIN;

/// The error of a topic check with these properties. It must not blame an unavailable broker.
fn refusal(cluster: &TestCluster<'_>, settings: &[(&str, &str)]) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_hotspare"));
    command.args(["topics", "--config"]).arg(&cluster.nodes[0].config);
    for (name, value) in settings {
        command.arg("--set").arg(format!("kafka.properties.{name}={value}"));
    }
    let output = command.arg("check").output().expect("the command runs");
    let said = String::from_utf8(output.stderr).expect("text");
    assert_eq!(output.status.code(), Some(3), "{settings:?}: {said}");
    said
}

#[test]
fn who_is_not_let_in_learns_why_and_what_repairs_it() {
    let broker = Broker::secured("sasl_ssl", &[]);
    let cluster = TestCluster::of(&broker, 1, 1).config(MESSY).prepare();
    let folder = tempfile::tempdir().expect("a folder");
    let other = rcgen::generate_simple_self_signed(vec!["other".to_owned()]).expect("a certificate");
    let authority = folder.path().join("ca.pem");
    std::fs::write(&authority, other.cert.pem()).expect("written");
    let (authority, plaintext) = (authority.display().to_string(), broker.bootstrap());
    for (settings, texts) in [
        (&[("sasl.password", "wrong")][..], &["refuses to authenticate \"hotspare\"", "\"sasl.password\""][..]),
        (
            &[("sasl.mechanism", "PLAIN")],
            &["does not offer the SASL mechanism PLAIN, only SCRAM-SHA-512", "\"sasl.mechanism\""],
        ),
        (
            &[("security.protocol", "sasl_plaintext")],
            &["the port may require TLS", "\"security.protocol\" is SASL_PLAINTEXT"],
        ),
        (&[("security.protocol", "ssl")], &["the port may require SASL", "\"security.protocol\" is SSL"]),
        (&[("bootstrap.servers", plaintext)], &["TLS", "\"security.protocol\" is SASL_SSL"]),
        (
            &[("bootstrap.servers", plaintext), ("security.protocol", "sasl_plaintext")],
            &["does not use SASL on this port", "\"security.protocol\" is SASL_PLAINTEXT"],
        ),
        (&[("ssl.ca.location", &authority)], &["ssl.ca.location", "Repair"]),
        (&[("ssl.ca.location", "/nowhere/ca.pem")], &["/nowhere/ca.pem", "Repair"]),
    ] {
        let said = refusal(&cluster, settings);
        assert!(texts.iter().all(|text| said.contains(text)), "{settings:?}: {said}");
    }
}

/// Grants an ACL, given as arguments of `kafka-acls.sh`.
fn allow(broker: &Broker, user: &str, words: &str) {
    add_acl(broker, "--allow-principal", user, words);
}

fn add_acl(broker: &Broker, principal_flag: &str, user: &str, words: &str) {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/kafka/kafka");
    let mut command = Command::new(script);
    command.args(["tool", "org.apache.kafka.tools.AclCommand", "--bootstrap-server", broker.bootstrap()]);
    command.args(["--add", principal_flag, &format!("User:{user}")]).args(words.split(' '));
    let output = command.output().expect("the tool runs");
    assert!(output.status.success(), "{words}: {output:?}");
}

/// Grants the ACLs that the manual lists under this shell function.
fn grant(cluster: &TestCluster<'_>, user: &str, function: &str) {
    let manual = include_str!("../../../docs/operate/kafka.md");
    let lines = manual.lines().filter_map(|line| line.strip_prefix(function)?.strip_prefix(" --"));
    let mut granted = 0;
    for line in lines {
        // Existing clusters have no `Read` on the topics that they publish to, and must keep working.
        let is_published = function == "acl" && (line.ends_with("-windows") || line.ends_with("-dead-letters"));
        let line = if is_published { line.trim_start_matches("operation Read --") } else { line };
        let words = line.replace("plant", &cluster.name).replace("readings", &cluster.topic);
        allow(cluster.broker, user, &format!("--{words}"));
        granted += 1;
    }
    assert!(granted > 0, "the manual names no rights");
}

/// A broker that checks ACLs, and the configuration with which a node logs in.
fn broker_with_acls() -> (Broker, String) {
    let login = "org.apache.kafka.common.security.plain.PlainLoginModule required user_hotspare=\"secret\" user_checker=\"secret\";";
    let broker = Broker::start_with_listeners(
        &[
            ("listener.name.login.sasl.enabled.mechanisms", "PLAIN"),
            ("listener.name.login.plain.sasl.jaas.config", login),
            ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
            ("super.users", "User:ANONYMOUS"),
        ],
        &["LOGIN:SASL_PLAINTEXT"],
    );
    let secured = format!(
        "[kafka.properties]\n\"bootstrap.servers\" = {:?}\n\"security.protocol\" = \"sasl_plaintext\"\n\
         \"sasl.mechanism\" = \"PLAIN\"\n\"sasl.username\" = \"hotspare\"\n\"sasl.password\" = \"secret\"",
        broker.listener("LOGIN")
    );
    (broker, secured)
}

/// `Describe` lets a node read its positions, but not store them.
fn check_the_acl_for_delivery(cluster: &TestCluster<'_>) {
    let webhook = Webhook::start();
    let group = format!("--group {}-delivery-webhook", cluster.name);
    let mut command = Command::new(env!("CARGO_BIN_EXE_hotspare"));
    command.args(["alarms", "--send-test", "--config"]).arg(&cluster.nodes[0].config);
    command.env("HOTSPARE_DELIVERY__WEBHOOK__URL", webhook.url());
    allow(cluster.broker, "hotspare", &format!("--operation Describe {group}"));
    let denied = command.output().expect("the command runs");
    let repair = format!("--operation Read {group}");
    assert!(!denied.status.success() && String::from_utf8_lossy(&denied.stderr).contains(&repair), "{denied:?}");
    allow(cluster.broker, "hotspare", &repair);
    let allowed = command.output().expect("the command runs");
    assert!(allowed.status.success() && allowed.stderr.is_empty(), "{allowed:?}");
}

#[test]
fn a_forbidden_topic_stops_only_its_own_partitions() {
    let (broker, secured) = broker_with_acls();
    ["open", "closed"].into_iter().for_each(|topic| broker.create_topic(topic, 1, &[]));
    let plan =
        TestCluster::of(&broker, 1, 1).config(MESSY).config(&secured).config("[input]\ntopics = ['closed', 'open']");
    let mut cluster = plan.without("input", "topic").prepare();
    allow(
        &broker,
        "hotspare",
        "--operation All --topic test- --topic open --transactional-id test- --resource-pattern-type prefixed",
    );
    allow(&broker, "hotspare", "--operation Describe --topic closed");
    check_the_acl_for_delivery(&cluster);
    cluster.nodes[0].start();
    ["open", "closed"].into_iter().for_each(|topic| broker.produce(topic, &Workload::new(1, 1).chunk(200)));
    cluster.wait_until("one topic works, and the status names the other", WITHIN, |cluster| {
        let is_named = cluster.nodes[0].status()?["problems"].to_string().contains("0 (closed-0)");
        (is_named && cluster.nodes[0].is_ready() && cluster.progress(1).pop()?.counters.records == 200).then_some(())
    });
    assert!(cluster.nodes[0].log_text().contains("DescribeConfigs --topic closed"));
    allow(&broker, "hotspare", "--operation Read --topic closed");
    cluster
        .wait_until("both work", WITHIN, |cluster| (cluster.progress(0).pop()?.counters.records == 200).then_some(()));
}

/// No probe finds this fault, because `FindCoordinator` needs only `Describe`.
#[test]
fn a_node_that_may_not_write_its_transactional_id_loses_its_partition() {
    const USERS: [&str; 2] = ["hotspare", "checker"];
    let (broker, secured) = broker_with_acls();
    let everything = "--operation All --topic * --group * --transactional-id *";
    allow(&broker, USERS[0], &format!("--allow-principal User:{} {everything}", USERS[1]));
    let plan = TestCluster::of(&broker, 3, 1).config(MESSY).config(&secured).config("failover.stalled_after = '3s'");
    let plan = plan.node_config(0, &format!("[kafka.properties]\n'sasl.username' = '{}'", USERS[1]));
    let mut cluster = plan.node_config(0, "[node]\npreferred = true").start();
    cluster
        .wait_until("the preferred node is active", WITHIN, |cluster| cluster.active_of(0).filter(|node| *node == 0));
    add_acl(&broker, "--deny-principal", USERS[1], "--operation Write --transactional-id *");
    let mut workload = Workload::new(2, 1);
    cluster.wait_until("the history names the error", WITHIN, |cluster| {
        cluster.broker.produce(&cluster.topic, &workload.chunk(1));
        let history = cluster.nodes[1].http_get("/v1/history").ok()?.body;
        history.contains("TransactionalIdAuthorizationFailed").then_some(())
    });
    cluster.wait_clean();
}

#[test]
fn a_node_without_rights_names_the_command_that_gives_them_and_works_with_those_of_the_manual() {
    let (broker, secured) = broker_with_acls();
    let mut cluster = TestCluster::of(&broker, 1, 1).config(MESSY).config(&secured).prepare();
    cluster.nodes[0].start();
    let command = format!(
        "kafka-acls.sh --bootstrap-server {} --add --allow-principal User:hotspare --operation Describe --topic {}",
        broker.listener("LOGIN"),
        cluster.topic
    );
    cluster.wait_until("the missing right is named", WITHIN, |cluster| {
        cluster.nodes[0].log_text().contains(&command).then_some(())
    });
    allow(&broker, "hotspare", &format!("--operation Write --topic {}", cluster.topic));
    let mut generate = Command::new(env!("CARGO_BIN_EXE_hotspare"));
    generate.arg("generate").arg("--config").arg(&cluster.nodes[0].config).args(["--rate", "10", "--duration", "1s"]);
    let output = generate.output().expect("the command runs");
    assert!(output.status.success(), "to write is enough to send readings: {output:?}");
    grant(&cluster, "hotspare", "acl");
    cluster.wait_ready();
    broker.produce(&cluster.topic, &Workload::new(1, 1).chunk(200));
    cluster.wait_until("there are outputs", WITHIN, |cluster| {
        (!cluster.broker.read_committed(&format!("{}-windows", cluster.name)).is_empty()).then_some(())
    });
    cluster.wait_until("the history names the missing right", WITHIN, |cluster| {
        cluster.nodes[0]
            .http_get("/v1/history")
            .ok()?
            .body
            .contains("lacks permission to read the output topic")
            .then_some(())
    });
    // The node's user may not read the outputs, and the checker has no ACLs yet.
    for (user, right) in [("hotspare", "Read"), ("checker", "Describe")] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_hotspare"));
        command.args(["verify", "--set", &format!("kafka.properties.sasl.username={user}"), "--config"]);
        let output = command.arg(&cluster.nodes[0].config).output().expect("the command runs");
        let said = String::from_utf8(output.stderr).expect("text");
        let wanted = format!("--add --allow-principal User:{user} --operation {right}");
        assert!(output.status.code() == Some(5) && said.contains(&wanted), "{said}");
    }
    grant(&cluster, "hotspare", "check");
    cluster.wait_clean();
}

#[test]
fn a_leader_whose_advertised_address_is_wrong_is_named() {
    let (own, advertised) = (Port::reserve(), Port::reserve());
    let listener = format!("LOST:PLAINTEXT:{}:{}", own.number, advertised.number);
    let broker = Broker::start_with_listeners(&[], &[&listener]);
    let server = format!("[kafka.properties]\n\"bootstrap.servers\" = {:?}", own.address());
    let mut cluster = TestCluster::of(&broker, 1, 1).config(MESSY).config(&server).prepare();
    cluster.nodes.iter_mut().for_each(Node::start);
    let said = format!("at its advertised address {}", advertised.address());
    cluster.wait_until("the address is named", WITHIN, |cluster| {
        let log = cluster.nodes[0].log_text();
        (log.contains(&said) && log.contains("advertised.listeners")).then_some(())
    });
}
