use crate::sections::Fencing;
use crate::*;

pub(super) const MINIMAL: &str = r#"[cluster]
name = "plant"
expected_slots = ["a", "b", "c"]

[kafka.properties]
"bootstrap.servers" = "kafka:9092"

[input]
topic = "iot"
"#;

pub(super) fn load_with(text: &str, env: &[(&str, &str)], sets: &[&str]) -> Result<Config, ConfigErrors> {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("hotspare.toml");
    std::fs::write(&path, text).unwrap();
    let env = env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let sets: Vec<String> = sets.iter().map(|set| (*set).to_owned()).collect();
    let validator = |name: &str, value: &str| {
        if name == "no.such" || value == "soon" { Err(format!("bad {name}={value}")) } else { Ok(()) }
    };
    load_with_validator(Some(&path), env, &sets, validator).map_err(|mut errors| {
        for error in &mut errors.errors {
            if let Origin::File { path, .. } = &mut error.origin {
                *path = "hotspare.toml".into();
            }
        }
        errors
    })
}

/// The errors after `lines` is appended to the minimal configuration. The first appended line is line 10.
pub(super) fn errors_of(lines: &str) -> String {
    load_with(&format!("{MINIMAL}{lines}"), &[], &[]).unwrap_err().to_string()
}

#[test]
fn a_minimal_configuration_has_the_documented_defaults_and_derived_names() {
    let config = load_with(
        MINIMAL,
        &[("HOSTNAME", "ignored"), ("HOSTSPARE__X", "y"), ("HOTSPARE_SERVER", "z")],
        &["node.slot=hotspare-1"],
    )
    .unwrap();
    assert_eq!(config.topics.changelog(), "plant-changelog");
    assert_eq!(config.topics.output(), "plant-windows");
    assert_eq!(config.topics.dead_letters(), "plant-dead-letters");
    assert_eq!(config.kafka.group_id, "plant");
    assert_eq!(config.transactional_id(PartitionId(7)), "plant-7");
    assert_eq!(config.cluster.seeds, ["a:7400", "b:7400", "c:7400"]);
    assert_eq!(config.peers.advertise, "hotspare-1:7400");
    assert_eq!(config.http.metrics_listen, "127.0.0.1:7401");
    assert_eq!(config.failover.suspect_after, Timespan::from_ms(300));
    assert_eq!(config.failover.fencing, Fencing::Auto);
    assert_eq!(config.checkpoint.bytes_per_s_max, ByteSize::from_mib(50));
    assert_eq!(config.settings().topic(), "iot");
}

#[test]
fn the_zone_defaults_to_the_entry_for_the_slot() {
    let text = format!("{MINIMAL}[node]\nslot = \"b\"\n[node.zones]\na = \"east\"\nb = \"west\"\n");
    assert_eq!(load_with(&text, &[], &[]).unwrap().node.zone, "west");
    // Kubernetes sets the variable to an empty string if the pod has no zone label.
    assert_eq!(load_with(&text, &[("HOTSPARE_NODE__ZONE", "")], &[]).unwrap().node.zone, "west");
    assert_eq!(load_with(&text, &[("HOTSPARE_NODE__ZONE", "north")], &[]).unwrap().node.zone, "north");
    assert_eq!(load_with(&text, &[], &["node.slot=d"]).unwrap().node.zone, "");
    let error = load_with(&text, &[], &["node.zones.b=", "node.zones.a/b=x"]).unwrap_err().to_string();
    assert!(error.contains("node.zones: b has an empty zone; name its zone, or leave it out"), "{error}");
    assert!(error.contains("node.zones: \"a/b\" is not a valid slot"), "{error}");
}

#[test]
fn the_slot_defaults_to_the_host_name() {
    assert!(!load_with(MINIMAL, &[], &[]).unwrap().node.slot.is_empty());
}

#[test]
fn flags_override_the_environment_which_overrides_the_file() {
    let text = format!("{MINIMAL}[failover]\nsuspect_after = \"301ms\"\nstuck_after = \"2s\"\nobjective = \"200ms\"\n");
    let env = [("HOTSPARE_FAILOVER__SUSPECT_AFTER", "302ms"), ("HOTSPARE_FAILOVER__STUCK_AFTER", "3s")];
    let config = load_with(&text, &env, &["failover.suspect_after=303ms"]).unwrap();
    assert_eq!(config.failover.suspect_after, Timespan::from_ms(303));
    assert_eq!(config.failover.stuck_after, Timespan::from_secs(3));
    assert_eq!(config.failover.objective, Timespan::from_ms(200));
    let origin =
        |key: &str| config.effective_settings().iter().find(|settings| settings.key == key).unwrap().origin.clone();
    assert_eq!(origin("failover.suspect_after"), Origin::Flag("failover.suspect_after".to_owned()));
    assert_eq!(origin("failover.stuck_after"), Origin::Variable("HOTSPARE_FAILOVER__STUCK_AFTER".to_owned()));
    assert!(matches!(origin("failover.objective"), Origin::File { line: 13, .. }));
    assert_eq!(origin("failover.promote_timeout"), Origin::Default);
}

#[test]
fn an_override_takes_the_type_of_its_key() {
    let env = [
        ("HOTSPARE_CLUSTER__NAME", "123"),
        ("HOTSPARE_CLUSTER__EXPECTED_SLOTS", "x, y,z"),
        ("HOTSPARE_NODE__REPLICAS", "false"),
        ("HOTSPARE_NODE__ZONE", "true"),
        ("HOTSPARE_NODE__STATE_BYTES_MAX", "0"),
        ("HOTSPARE_REPLICATION__STANDBYS", "2"),
        ("HOTSPARE_TOPICS__CHANGELOG_MIN_CLEANABLE_DIRTY_RATIO", "0.5"),
        ("HOTSPARE_INPUT__DEVICE__POINTER", "/id"),
        ("HOTSPARE_INPUT__MISSING", "-200,999.9"),
    ];
    let sets = [
        r#"auth.certificates=[{ name = "ops", role = "admin" }]"#,
        "kafka.properties.client.id=[1]",
        "kafka.producer.linger.ms=3",
    ];
    let config = load_with(MINIMAL, &env, &sets).unwrap();
    assert_eq!(config.cluster.name, "123");
    assert_eq!(config.cluster.expected_slots, ["x", "y", "z"]);
    assert!(!config.node.replicas);
    assert_eq!(config.node.zone, "true");
    assert_eq!(config.replication.standbys, 2);
    assert_eq!(config.topics.changelog_min_cleanable_dirty_ratio, 0.5);
    assert_eq!(config.auth.certificates[0].role, "admin");
    assert_eq!(config.input.device.pointer.as_deref(), Some("/id"));
    assert_eq!(config.input.missing, [-200.0, 999.9]);
    assert_eq!(config.kafka.properties.get("client.id"), Some(&Property::Text("[1]".to_owned())));
    assert_eq!(config.kafka.producer.get("linger.ms"), Some(&Property::Text("3".to_owned())));
}

#[test]
fn kafka_properties_may_have_any_of_their_usual_forms() {
    let text = MINIMAL.replace(
        "\"bootstrap.servers\" = \"kafka:9092\"",
        "bootstrap.servers = \"old:1\"\nsocket.keepalive.enable = true\n\"sasl.password\" = { file = \"/secret\" }\n\
         ssl.key.password.file = \"/key\"\n\"message.max.bytes\" = 2000000",
    );
    let env = [("HOTSPARE_KAFKA__PROPERTIES__SASL_MECHANISM", "PLAIN")];
    let config = load_with(&text, &env, &["kafka.properties.bootstrap.servers=new:1"]).unwrap();
    let property = |name: &str| config.kafka.properties.get(name).cloned();
    let text = |text: &str| Some(Property::Text(text.to_owned()));
    assert_eq!(property("bootstrap.servers"), text("new:1"));
    assert_eq!(property("socket.keepalive.enable"), text("true"));
    assert_eq!(property("message.max.bytes"), text("2000000"));
    assert_eq!(property("sasl.mechanism"), text("PLAIN"));
    assert_eq!(property("sasl.password"), Some(Property::File("/secret".into())));
    assert_eq!(property("ssl.key.password"), Some(Property::File("/key".into())));
    let settings =
        |key: &str| config.effective_settings().iter().find(|settings| settings.key == key).unwrap().value.clone();
    assert_eq!(settings("kafka.properties.bootstrap.servers"), "\"new:1\"");
    assert_eq!(settings("kafka.properties.sasl.password"), "\"<file /secret, not readable>\"");
}

#[test]
fn an_unknown_key_is_named_with_its_line_and_the_nearest_known_one() {
    assert_eq!(
        errors_of("[failover]\nsuspect_affter = \"1s\"\nzzz = 1\n[failovr]\nx = 1\n[input.device]\npointr = \"/a\"\n"),
        "hotspare.toml:11: failover.suspect_affter: unknown key; did you mean failover.suspect_after?\n\
         hotspare.toml:12: failover.zzz: unknown key; expected one of: heartbeat_interval, probe_timeout, confirm_timeout, \
         suspect_after, stuck_after, stalled_after, observe_only, fencing, fence_hedge_after, fence_handles, promote_timeout, \
         warm_handles_max, objective, objective_silent, antiflap_base, antiflap_max, antiflap_window\n\
         hotspare.toml:13: failovr: unknown section; did you mean failover?\n\
         hotspare.toml:16: input.device.pointr: unknown key; did you mean input.device.pointer?"
    );
}

#[test]
fn an_unknown_key_in_a_list_of_tables_is_named_too() {
    assert_eq!(
        errors_of("[[input.value]]\nname = \"v\"\npointer = \"/v\"\n[[input.value]]\nname = \"w\"\npointe = \"/w\"\n"),
        "hotspare.toml:15: input.value.pointe: unknown key; did you mean input.value.pointer?\n\
         configuration: input.value[1].pointer: is required: a pointer to the value, such as \"/value\"; \
         influx: \"/fields/NAME\""
    );
}

#[test]
fn an_unknown_variable_or_flag_is_named() {
    let env = [("HOTSPARE_FAILOVER__SUSPECT", "1s"), ("HOTSPARE_FAILOVR__SUSPECT_AFTER", "1s")];
    let errors = load_with(MINIMAL, &env, &["raft.heartbeat=1s", "raft", "=", "a.=1"]).unwrap_err();
    assert_eq!(
        errors.to_string(),
        "HOTSPARE_FAILOVER__SUSPECT: failover.suspect: unknown key; did you mean failover.suspect_after?\n\
         HOTSPARE_FAILOVR__SUSPECT_AFTER: failovr: unknown section; did you mean failover?\n\
         --set : write --set section.key=value, such as --set failover.suspect_after=400ms\n\
         --set a.: write --set section.key=value, such as --set failover.suspect_after=400ms\n\
         --set raft: write --set section.key=value, such as --set failover.suspect_after=400ms\n\
         --set raft.heartbeat: raft.heartbeat: unknown key; did you mean raft.heartbeat_interval?"
    );
}

#[test]
fn wrong_types_are_named_all_at_once() {
    let lines = "[failover]\nsuspect_after = 300\nstuck_after = \"5min\"\nfencing = \"automatic\"\nfence_handles = -1\n\
                 [node]\nreplicas = \"yes\"\nstate_bytes_max = \"1GB\"\ndata_dir = 3\n[http]\nallowed_hosts = \"a\"\n\
                 [topics]\nchangelog_min_cleanable_dirty_ratio = \"x\"\n[cluster.seeds]\na = 1\n[kafka.producer]\nx = [1]\n\
                 y = { file = \"/a\", x = 1 }\n[[auth.certificates]]\nname = \"n\"\n";
    assert_eq!(
        errors_of(lines),
        "hotspare.toml:11: failover.suspect_after: 300 has no unit; write \"300ms\" or \"300s\" or \"300m\"\n\
         hotspare.toml:12: failover.stuck_after: \"5min\" has the unit \"min\"; it must be a whole number and one of ms s m h d\n\
         hotspare.toml:13: failover.fencing: \"automatic\" is invalid; it must be one of auto, direct, hedged; did you mean auto?\n\
         hotspare.toml:14: failover.fence_handles: found the integer -1; it must be a non-negative integer\n\
         hotspare.toml:16: node.replicas: found the string \"yes\"; it must be true or false\n\
         hotspare.toml:17: node.state_bytes_max: \"1GB\" has the unit \"GB\"; it must be a whole number and one of B KiB MiB GiB TiB\n\
         hotspare.toml:18: node.data_dir: found the integer 3; it must be a string\n\
         hotspare.toml:20: http.allowed_hosts: found the string \"a\"; it must be a list\n\
         hotspare.toml:22: topics.changelog_min_cleanable_dirty_ratio: found the string \"x\"; it must be a number\n\
         hotspare.toml:23: cluster.seeds: found the map; it must be a list\n\
         hotspare.toml:26: kafka.producer.x: found the sequence; it must be a string, a number, a boolean or { file = \"/path\" }\n\
         hotspare.toml:27: kafka.producer.y: a table here must be { file = \"/path\" } and nothing else\n\
         hotspare.toml:28: auth.certificates: missing field `role`"
    );
}

#[test]
fn a_wrong_value_of_a_variable_is_named_with_the_variable() {
    let errors = load_with(MINIMAL, &[("HOTSPARE_REPLICATION__STANDBYS", "two")], &["raft.fsync_warn=10"]).unwrap_err();
    assert_eq!(
        errors.to_string(),
        "HOTSPARE_REPLICATION__STANDBYS: replication.standbys: found the string \"two\"; it must be a non-negative integer\n\
         --set raft.fsync_warn: raft.fsync_warn: 10 has no unit; write \"10ms\" or \"10s\" or \"10m\""
    );
}

#[test]
fn broken_toml_is_reported_with_its_line() {
    assert_eq!(
        load_with("[cluster]\nname = plant\n", &[], &[]).unwrap_err().to_string(),
        "hotspare.toml:2: invalid TOML: string values must be quoted, expected literal string"
    );
    let twice = load_with("[cluster]\nname = \"a\"\nname = \"b\"\n", &[], &[]).unwrap_err().to_string();
    assert_eq!(
        twice,
        "hotspare.toml:3: name: invalid TOML: duplicate key; it is also on an earlier line, so merge the two"
    );
}

#[test]
fn a_missing_file_is_reported() {
    let error = load(Some(Path::new("/nowhere/hotspare.toml")), std::iter::empty(), &[]).unwrap_err().to_string();
    assert_eq!(
        error,
        "configuration: cannot read \"/nowhere/hotspare.toml\": No such file or directory (os error 2). Name the file with \
         --config or HOTSPARE_CONFIG, or make it readable for this user"
    );
}

#[test]
fn an_empty_configuration_tells_what_is_required() {
    assert_eq!(
        load(None, std::iter::empty(), &[]).unwrap_err().to_string(),
        "configuration: cluster.expected_slots: is required; list the slots of the first 3 voters\n\
         configuration: cluster.name: is required; use 1 to 40 characters from a-z, 0-9 and -\n\
         configuration: input.topic: is required: the name of the input topic\n\
         configuration: kafka.properties.bootstrap.servers: is required; write [kafka.properties] \"bootstrap.servers\" = \
         \"HOST:PORT,HOST:PORT\""
    );
}

#[test]
fn reserved_and_invalid_kafka_properties_are_rejected() {
    let lines = "[kafka.consumer]\n\"isolation.level\" = \"read_uncommitted\"\n\"enable.auto.commit\" = true\n\
                 \"enable.auto.offset.store\" = true\n\"group.instance.id\" = \"x\"\n[kafka.producer]\n\
                 \"transactional.id\" = \"x\"\n\"enable.idempotence\" = false\n\"acks\" = 1\n\"no.such\" = 1\n\
                 \"linger.ms\" = \"soon\"\n";
    let rejected = "this property is managed by hotspare:";
    assert_eq!(
        errors_of(lines),
        format!(
            "hotspare.toml:11: kafka.consumer.isolation.level: {rejected} readings of aborted transactions must not be counted; \
             hotspare sets read_committed; remove it\n\
             hotspare.toml:12: kafka.consumer.enable.auto.commit: {rejected} input offsets are stored in the progress record; \
             remove it\n\
             hotspare.toml:13: kafka.consumer.enable.auto.offset.store: {rejected} input offsets are stored in the progress \
             record; remove it\n\
             hotspare.toml:14: kafka.consumer.group.instance.id: {rejected} partitions are assigned by the cluster, not by a \
             consumer group; remove it\n\
             hotspare.toml:16: kafka.producer.transactional.id: {rejected} it fences the old active and is derived from the \
             cluster's name and the partition; remove it\n\
             hotspare.toml:17: kafka.producer.enable.idempotence: {rejected} transactions need it to be true, which hotspare \
             sets; remove it\n\
             hotspare.toml:18: kafka.producer.acks: {rejected} transactions need acks=all, which hotspare sets; remove it\n\
             hotspare.toml:19: kafka.producer.no.such: bad no.such=1\n\
             hotspare.toml:20: kafka.producer.linger.ms: bad linger.ms=soon"
        )
    );
}

#[test]
fn the_hash_covers_only_cluster_wide_settings() {
    let hash = |sets: &[&str]| load_with(MINIMAL, &[], sets).unwrap().cluster_wide_hash();
    let plain = hash(&[]);
    assert_eq!(plain, hash(&["node.slot=other", "http.page=false", "replication.ready_lag=9s", "input.topic=other"]));
    assert_ne!(plain, hash(&["replication.standbys=2"]));
    assert_ne!(plain, hash(&["failover.suspect_after=301ms"]));
    assert_ne!(plain, hash(&["kafka.group_id=other"]));
}

#[test]
fn the_configurations_of_the_chart_and_of_every_overlay_are_accepted() {
    let root = hotspare_types::testing::repository_root();
    let overlays = root.join("deploy/kubernetes/overlays");
    let files = std::fs::read_dir(overlays).unwrap().map(|entry| entry.unwrap().path().join("hotspare.toml"));
    let files = files.filter(|file| file.exists()).chain([root.join("deploy/kubernetes/base/hotspare.toml")]);
    let env = [
        ("HOTSPARE_NODE__SLOT", "hotspare-0"),
        ("HOTSPARE_NODE__ZONE", ""),
        ("HOTSPARE_PEERS__ADVERTISE", "hotspare-0.hotspare-peers:7400"),
    ]
    .map(|(name, value)| (name.to_owned(), value.to_owned()));
    let mut count = 0;
    for file in files.chain([root.join("tests/kubernetes/all.toml")]) {
        let config = crate::load(Some(&file), env.iter().cloned(), &[]).unwrap_or_else(|errors| panic!("{errors}"));
        assert_eq!(config.cluster.seeds.len(), config.cluster.voters as usize);
        assert!(config.cluster.seeds.contains(&config.peers.advertise), "{}", config.peers.advertise);
        count += 1;
    }
    assert_eq!(count, 5);
}

#[test]
fn the_configuration_of_the_package_is_accepted() {
    let file = hotspare_types::testing::repository_root().join("deploy/debian/hotspare.toml.example");
    let config = load_with(&std::fs::read_to_string(file).unwrap(), &[], &[]).unwrap();
    assert_eq!((config.cluster.name.as_str(), config.topics.output()), ("plant", "plant-windows"));
}

#[test]
fn the_configuration_in_the_compose_file_is_accepted() {
    let compose =
        std::fs::read_to_string(hotspare_types::testing::repository_root().join("deploy/compose.yaml")).unwrap();
    let (_, after) = compose.split_once("  hotspare:\n    content: |\n").unwrap();
    let lines = after.lines().map_while(|line| line.strip_prefix("      "));
    let config =
        load_with(&lines.map(|line| format!("{line}\n")).collect::<String>(), &[], &["node.slot=hotspare-0"]).unwrap();
    assert_eq!(config.cluster.expected_slots.len(), compose.matches("hostname: hotspare-").count());
}

#[test]
fn a_variable_or_flag_never_replaces_a_list_of_tables() {
    let text = format!("{MINIMAL}[[window]]\nname = \"m\"\nsize = \"1m\"\n[[window]]\nname = \"h\"\n");
    assert_eq!(load_with(&text, &[], &[]).unwrap().settings().windows().len(), 2);
    let errors = load_with(&text, &[("HOTSPARE_WINDOW__SIZE", "5m")], &["window.grace=1m"]).unwrap_err().to_string();
    for index in ["HOTSPARE_WINDOW__SIZE", "--set window.grace"] {
        assert!(errors.contains(index) && errors.contains("set it in the configuration file"), "{errors}");
    }
}

#[test]
fn a_duplicate_key_is_named_and_a_flag_may_quote_a_property() {
    let parse = |text, sets: &[String]| {
        crate::parse_tables(Some("a.toml".as_ref()), text, std::iter::empty(), sets, &["kafka"])
    };
    let error = parse("[input]\ntopic = 'a'\n[input]\n", &[]).unwrap_err().to_string();
    assert!(
        error.starts_with("a.toml:3: input: invalid TOML: duplicate key; it is also on an earlier line"),
        "{error}"
    );
    assert_eq!(parse("", &["kafka.properties.\"bootstrap.servers\"=k:1".to_owned()]).unwrap().kafka.servers(), "k:1");
}
