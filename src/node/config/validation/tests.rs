use crate::tests::{MINIMAL, errors_of, load_with};

#[track_caller]
fn rejected(lines: &str, error: &str) {
    assert_eq!(errors_of(lines), format!("hotspare.toml:11: {error}"));
}

#[test]
fn timers_that_do_not_fit_together_are_refused_with_numbers_and_repair() {
    rejected(
        "[failover]\nsuspect_after = \"150ms\"\n",
        "failover.suspect_after: 150ms is below 4 × failover.heartbeat_interval = 200ms; set it to at least 200ms, or \
         failover.heartbeat_interval to at most 37ms",
    );
    rejected(
        "[active]\ntransaction_timeout = \"1s\"\n",
        "active.transaction_timeout: 1s is below 20 × active.commit_interval = 2s; set it to at least 2s, or \
         active.commit_interval to at most 50ms",
    );
    rejected(
        "[active]\ntransaction_timeout = \"16m\"\n",
        "active.transaction_timeout: 16m is above 15m, the default limit of the brokers (transaction.max.timeout.ms); set it lower",
    );
    rejected(
        "[raft]\nquorum_loss_probe_interval = \"299ms\"\n",
        "raft.quorum_loss_probe_interval: 299ms is below 2 × raft.election_timeout_max = 300ms; set it to at least 300ms, or \
         raft.election_timeout_max to at most 149ms",
    );
    rejected(
        "[raft]\nelection_timeout_min = \"99ms\"\n",
        "raft.election_timeout_min: 99ms is below 10 × raft.fsync_warn = 100ms; set it to at least 100ms, or raft.fsync_warn \
         to at most 9ms",
    );
    rejected(
        "[raft]\nelection_timeout_min = \"151ms\"\n",
        "raft.election_timeout_max: 150ms is below raft.election_timeout_min = 151ms; set it to at least 151ms, or \
         raft.election_timeout_min to at most 150ms",
    );
    rejected(
        "[topics]\nchangelog_delete_retention = \"5m\"\n",
        "topics.changelog_delete_retention: 5m is below 10 × checkpoint.interval = 10m; set it to at least 10m, or \
         checkpoint.interval to at most 30s",
    );
    rejected("[active]\ncommit_interval = \"0ms\"\n", "active.commit_interval: must be above 0");
}

#[test]
fn the_members_of_the_cluster_are_checked() {
    let check = |from: &str, to: &str, line: usize, error: &str| {
        let text = MINIMAL.replace(from, to);
        let errors = load_with(&text, &[], &[]).unwrap_err().to_string();
        assert_eq!(errors, format!("hotspare.toml:{line}: {error}"));
    };
    check(
        "\"plant\"",
        "\"Plant_1\"",
        2,
        "cluster.name: \"Plant_1\" (7 characters) is invalid; use 1 to 40 characters from a-z, 0-9 and -",
    );
    check(
        "[\"a\", \"b\", \"c\"]",
        "[\"a\"]",
        3,
        "cluster.expected_slots: 1 slots are too few for cluster.voters = 3; name at least 3 slots, or set voters to 1",
    );
    check(
        "\"b\", \"c\"",
        "\"b\", \"a\"",
        3,
        "cluster.expected_slots: a slot is empty or named twice; name each voter once",
    );
    check(
        "\"c\"",
        "'c', 'd', 'e', 'f', 'g', 'h', 'i'",
        3,
        "cluster.expected_slots: 9 slots are more than 7; name only the first 3 voters, and the other nodes will join them",
    );
    check("[kafka", "voters = 2\n[kafka", 5, "cluster.voters: 2 is invalid; use 1 (trial without failover), 3 or 5");
    check(
        "[kafka",
        "seeds = [\"a\", \"b:1\"]\n[kafka",
        5,
        "cluster.seeds: \"a\" is not a valid address; write HOST:PORT, such as hotspare-0:7400",
    );
}

#[test]
fn a_preferred_node_must_be_able_to_have_actives() {
    rejected(
        "[node]\npreferred = true\nnofailover = true\n",
        "node.preferred: actives cannot run on a node with nofailover = true; remove one of the two settings",
    );
}

#[test]
fn an_address_beyond_this_host_needs_consent() {
    rejected(
        "[peers]\nlisten = \"0.0.0.0:7400\"\n",
        "peers.listen: \"0.0.0.0:7400\" is reachable from other hosts; set tls.peer_cert, tls.peer_key and tls.peer_ca, or \
         peers.plaintext = true if the network is trusted",
    );
    let load = |sets: &[&str]| load_with(MINIMAL, &[], sets);
    load(&["peers.listen=0.0.0.0:7500", "peers.plaintext=true"]).unwrap();
    let files = ["tls.peer_cert=/c", "tls.peer_key=/k", "tls.peer_ca=/a"];
    load(&[&["peers.listen=0.0.0.0:7500"][..], &files].concat()).unwrap();
    load(&files).unwrap();
    for (left_out, key) in ["peer_cert", "peer_key", "peer_ca"].iter().enumerate() {
        let others: Vec<&str> =
            files.iter().enumerate().filter(|(at, _)| *at != left_out).map(|(_, set)| *set).collect();
        let errors = load(&others).unwrap_err().to_string();
        assert!(errors.contains(&format!("tls.{key}: is empty, but tls.peer_")), "{errors}");
        assert_eq!(errors.lines().count(), 1, "{errors}");
    }
    rejected(
        "[http]\nlisten = \"localhost\"\nmetrics_listen = \"127.0.0.1:7402\"\n",
        "http.listen: \"localhost\" is not a valid listen address; write IP:PORT",
    );
}

#[test]
fn topics_and_counts_are_checked() {
    rejected(
        "[topics]\nreplication_factor = 1\n[node]\n",
        "topics.min_insync_replicas: 2 is invalid; use 1 to topics.replication_factor = 1, or Kafka rejects all writes",
    );
    rejected(
        "[topics]\noutput = \"iot\"\n",
        "topics.output: \"iot\" is already used by input.topic; choose another topic",
    );
    rejected(
        "[topics]\nchangelog = \"a b\"\n",
        "topics.changelog: \"a b\" is not a valid topic name; use 1 to 249 characters from a-z, A-Z, 0-9, '.', '_' and '-'",
    );
    rejected(
        "[topics]\nchangelog_min_cleanable_dirty_ratio = 1.5\n",
        "topics.changelog_min_cleanable_dirty_ratio: 1.5 is out of range; use 0 to 1",
    );
    rejected("[checkpoint]\nkeep = 0\n", "checkpoint.keep: 0 is out of range; use 1 to 100");
    rejected("[replication]\nstandbys = 11\n", "replication.standbys: 11 is out of range; use 0 to 10");
    rejected(
        "[auth]\nread = \"token\"\n",
        "auth.read: requires a token, but auth.tokens_file is not set; set that file, or use open",
    );
    rejected(
        "[tls]\nhttp_client_ca = \"/f\"\n",
        "tls.http_client_ca: is \"/f\", but client certificates are not supported; remove it and set \
         auth.tokens_file",
    );
    let https = load_with(MINIMAL, &[], &["tls.http_cert=/c"]).unwrap_err().to_string();
    assert!(https.contains("tls.http_key: is empty, but tls.http_cert is \"/c\"; set all"), "{https}");
    load_with(MINIMAL, &[], &["tls.http_cert=/c", "tls.http_key=/k"]).unwrap();
}
