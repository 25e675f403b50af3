use hotspare_api::Exit;

use super::*;

fn config(servers: &str, sets: &[&str]) -> Config {
    let minimal = [
        "cluster.expected_slots=a,b,c".to_owned(),
        format!("kafka.properties.bootstrap.servers={servers}"),
        "kafka.operation_timeout=10s".to_owned(),
    ];
    let sets: Vec<String> = minimal.into_iter().chain(sets.iter().map(|set| (*set).to_owned())).collect();
    hotspare_config::load(None, std::iter::empty(), &sets).unwrap()
}

/// Returns the exit code, stdout and stderr.
fn run_command(command: TopicsCommand, config: &Config, answer: bool) -> (Exit, String, String) {
    crate::failure::capture(|out| run(&command, config, out, &|_| answer))
}

#[test]
fn a_broker_that_does_not_answer_gives_exit_code_5_and_its_address() {
    let sets = ["cluster.name=plant", "input.topic=iot", "kafka.operation_timeout=300ms"];
    let (code, out, err) = run_command(TopicsCommand::Check, &config("127.0.0.1:1", &sets), false);
    assert_eq!((code, out.as_str()), (Exit::Unreachable, ""));
    assert!(err.starts_with("Kafka at 127.0.0.1:1 does not respond within 300 ms: "), "{err}");
    assert!(err.ends_with(". Check kafka.properties \"bootstrap.servers\", the network and the brokers\n"), "{err}");
}

mod with_a_broker {
    use std::thread;
    use std::time::{Duration, Instant};

    use hotspare_kafka::NewTopic;

    use super::*;

    /// The address of the test broker. Records a skip if there is none.
    fn servers() -> Option<String> {
        let servers = std::env::var("HOTSPARE_TEST_KAFKA").ok();
        if servers.is_none() {
            hotspare_types::testing::skip(
                thread::current().name().unwrap_or("topics"),
                "HOTSPARE_TEST_KAFKA is not set",
            );
        }
        servers
    }

    /// Creates a topic and waits until the broker shows it.
    fn create_topic(config: &Config, name: &str, partitions: u32, settings: &[(&'static str, &str)]) {
        let settings = settings.iter().map(|(key, value)| (*key, (*value).to_owned())).collect();
        let topic = NewTopic { name: name.to_owned(), partitions, replication_factor: 1, settings };
        let admin = config.kafka_admin();
        assert!(admin.create(&[topic], false).unwrap().remove(0).unwrap(), "{name} already exists");
        let deadline = Instant::now() + Duration::from_mins(1);
        while !admin.find(&[name]).is_ok_and(|found| found.topics.contains_key(name)) {
            assert!(Instant::now() < deadline, "{name} is not visible: {:?}", admin.find(&[name]));
            thread::sleep(Duration::from_millis(20));
        }
    }

    fn unique(prefix: &str) -> String {
        let id = uuid::Uuid::new_v4().simple().to_string();
        format!("{prefix}-{}", &id[..12])
    }

    fn cluster_config(servers: &str, name: &str, sets: &[&str]) -> Config {
        let own = [format!("cluster.name={name}"), format!("input.topic={name}-in")];
        let sets: Vec<&str> = own.iter().map(String::as_str).chain(sets.iter().copied()).collect();
        config(servers, &sets)
    }

    const ONE_BROKER: [&str; 2] = ["topics.replication_factor=1", "topics.min_insync_replicas=1"];

    #[test]
    fn missing_topics_are_created_as_wanted_and_then_nothing_is_wrong() {
        let Some(servers) = servers() else { return };
        let name = unique("create");
        let config = cluster_config(&servers, &name, &ONE_BROKER);

        let (code, out, _) = run_command(TopicsCommand::Create { dry_run: false }, &config, false);
        assert_eq!(code, Exit::Refused, "{out}");
        assert!(out.contains(&format!("fatal: input topic \"{name}-in\" does not exist")), "{out}");

        create_topic(&config, &format!("{name}-in"), 4, &[]);
        let (code, out, err) = run_command(TopicsCommand::Create { dry_run: true }, &config, false);
        assert_eq!(code, Exit::Done, "{out}{err}");
        assert!(out.contains(&format!("would create changelog topic \"{name}-changelog\" with 4 partitions")), "{out}");
        assert!(out.contains("to be created"), "{out}");
        let (code, out, _) = run_command(TopicsCommand::Check, &config, false);
        assert_eq!(code, Exit::Refused, "{out}");
        assert!(out.contains(&format!("changelog topic \"{name}-changelog\" does not exist")), "{out}");

        let (code, out, err) = run_command(TopicsCommand::Create { dry_run: false }, &config, false);
        assert_eq!(code, Exit::Done, "{out}{err}");
        let (code, out, _) = run_command(TopicsCommand::Check, &config, false);
        assert_eq!(code, Exit::Done, "{out}");
        assert_eq!(out.matches(" ok").count(), 4, "{out}");
        let ready = ensure(&config, true).unwrap();
        assert!(ready.is_usable() && ready.created.is_empty());
        assert!(ready.found.kafka_cluster_id.is_some());
        assert_eq!(ready.found.delete_retention_ms(config.topics.changelog()), Some(86_400_000));
    }

    #[test]
    fn a_changelog_that_exists_with_other_settings_is_refused_and_altered_only_on_request() {
        let Some(servers) = servers() else { return };
        let name = unique("repair");
        let config = cluster_config(&servers, &name, &ONE_BROKER);
        let changelog = format!("{name}-changelog");
        create_topic(&config, &format!("{name}-in"), 3, &[]);
        create_topic(&config, &changelog, 2, &[("retention.ms", "123456789"), ("segment.ms", "60000")]);

        for command in [TopicsCommand::Create { dry_run: false }, TopicsCommand::Check] {
            let (code, out, _) = run_command(command, &config, false);
            assert_eq!(code, Exit::Refused, "{out}");
            let text = format!(
                "fatal: changelog topic \"{changelog}\" has cleanup.policy=delete; it must be compact. \
                 Repair: hotspare topics repair {changelog}"
            );
            assert!(out.contains(&text), "{out}");
            assert!(out.contains(&format!("\"{changelog}\" has 2 partitions; it must have 3")), "{out}");
        }
        let repair = || TopicsCommand::Repair { name: changelog.clone(), yes: false };
        let (code, out, _) = run_command(repair(), &config, false);
        assert_eq!(code, Exit::Refused, "{out}");
        assert!(out.ends_with("refused: not confirmed; nothing was changed\n"), "{out}");
        let (code, out, err) = run_command(repair(), &config, true);
        assert_eq!(code, Exit::Done, "{out}{err}");
        let (code, out, _) = run_command(TopicsCommand::Check, &config, false);
        assert_eq!(code, Exit::Done, "{out}");
        let found = ensure(&config, false).unwrap().found;
        let settings = &found.topics[&changelog].settings;
        assert_eq!(settings["retention.ms"], "123456789", "what is the topic's own is kept");
        assert_eq!(settings["segment.ms"], "60000");
        let (code, out, _) =
            run_command(TopicsCommand::Repair { name: format!("{name}-in"), yes: false }, &config, true);
        assert_eq!(code, Exit::Refused, "{out}");
    }

    #[test]
    fn too_many_replicas_for_the_brokers_are_refused_with_the_setting_that_helps() {
        let Some(servers) = servers() else { return };
        let name = unique("replicas");
        let config = cluster_config(&servers, &name, &[]);
        create_topic(&config, &format!("{name}-in"), 1, &[]);
        let (code, out, err) = run_command(TopicsCommand::Create { dry_run: false }, &config, false);
        assert_eq!(code, Exit::Refused, "{out}");
        assert!(err.starts_with(&format!("the broker refused CreateTopics for \"{name}-changelog\": ")), "{err}");
        assert!(
            err.ends_with(
                "Repair: start more brokers, or set topics.replication_factor = 1 and topics.min_insync_replicas = 1\n"
            ),
            "{err}"
        );
    }

    #[test]
    fn looking_at_topics_creates_none() {
        let Some(servers) = servers() else { return };
        let name = unique("look");
        let config = cluster_config(&servers, &name, &ONE_BROKER);
        assert!(ensure(&config, false).unwrap().found.topics.is_empty());
        // The broker applies metadata in order: once this topic is visible, so is any topic created before it.
        create_topic(&config, &format!("{name}-later"), 1, &[]);
        assert!(ensure(&config, false).unwrap().found.topics.is_empty());
    }

    #[test]
    fn concurrent_creators_all_find_the_topics() {
        let Some(servers) = servers() else { return };
        let config = cluster_config(&servers, &unique("race"), &ONE_BROKER);
        create_topic(&config, &config.input.topic, 1, &[]);
        thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| assert_eq!(ensure(&config, true).unwrap().problems, []));
            }
        });
    }
}
