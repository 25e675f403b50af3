//! The device table on real nodes, judged by a ledger of what devices and operators have sent.

use std::collections::BTreeMap;

use hotspare_harness::node::Node;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::json;

use super::alarms::{send, wait_for_events};
use super::*;

const TABLE: &str = "[devices]\nkey = 'serial'\ncolumns = { site = '', limit = -15.0, maintenance = false }\n\
    [[input.label]]\nname = 'site'\ncolumn = 'site'\n\
    [[alarm]]\nname = 'too-warm'\nraise = 'value > row.limit'\nonly = '!row.maintenance'\n";
const FREEZERS: i32 = 8;
const ALL: &[i32] = &[0, 1];

#[derive(Default)]
struct Freezer {
    partition: i32,
    value: Option<i64>,
    site: String,
    limit: i64,
    is_in_maintenance: bool,
    /// The state and the site of each event that is due.
    events: Vec<Value>,
}

impl Freezer {
    fn judge(&mut self) {
        let is_too_warm = !self.is_in_maintenance && self.value > Some(self.limit);
        if is_too_warm == self.events.len().is_multiple_of(2) {
            self.events.push(json!([if is_too_warm { "raised" } else { "cleared" }, self.site]));
        }
    }
}

struct Plant {
    tokens: Tokens,
    cluster: TestCluster<'static>,
    random: ChaCha8Rng,
    freezers: BTreeMap<String, Freezer>,
    version: u64,
}

impl Plant {
    fn start() -> Self {
        let tokens = Tokens::new();
        let cluster = tokens.plan(Broker::shared(), 3, 2).config(TABLE).config("drill.enabled = true").start();
        let freezer = |number| (format!("00{number}"), Freezer { partition: number % 2, ..Freezer::default() });
        Self {
            tokens,
            cluster,
            random: ChaCha8Rng::seed_from_u64(97),
            freezers: (0..FREEZERS).map(freezer).collect(),
            version: 0,
        }
    }

    /// Changes the rows of these partitions, and then sends their readings. Waits for the switch if they are all.
    fn round(&mut self, partitions: &[i32]) {
        self.round_with(partitions, &[]);
    }

    fn round_with(&mut self, partitions: &[i32], flags: &[&str]) {
        self.version += 1;
        let mut chosen: Vec<_> =
            self.freezers.iter_mut().filter(|(_, it)| partitions.contains(&it.partition)).collect();
        let mut csv = "Serial;Site;Limit;Maintenance\n".to_owned();
        for (name, freezer) in &mut chosen {
            freezer.site = format!("site {}", self.version);
            freezer.limit = self.random.random_range(-20..-10);
            freezer.is_in_maintenance = self.random.random_bool(0.2);
            freezer.judge();
            csv += &format!("{name};{};{},0;{}\n", freezer.site, freezer.limit, freezer.is_in_maintenance);
        }
        let file = write(&self.cluster, "devices.csv", &csv);
        let wait = if partitions == ALL { "90s" } else { "1ms" };
        let out = self.tokens.ok(
            &self.cluster,
            0,
            &[&["devices", "apply", &file, "--wait", wait, "--timeout", "60s"], flags].concat(),
        );
        assert!(out.starts_with(&format!("version {}: 8 rows", self.version)), "{out}");
        for (name, freezer) in chosen {
            send(&self.cluster, freezer.partition, name, *freezer.value.insert(self.random.random_range(-20..-10)));
            freezer.judge();
        }
    }

    fn check(&mut self) {
        self.cluster.wait_clean();
        self.check_events();
    }

    fn check_events(&mut self) {
        wait_for_events(&mut self.cluster, self.freezers.values().map(|freezer| freezer.events.len()).sum());
        let events = alarms::events(&self.cluster);
        for (name, freezer) in &self.freezers {
            let own = events.iter().filter(|event| event["device"] == *name);
            assert_eq!(
                Vec::from_iter(own.map(|it| json!([it["state"], it["labels"]["site"]]))),
                freezer.events,
                "{name}"
            );
        }
    }

    /// Runs a command that needs Kafka, but no node.
    fn offline(&self, arguments: &[&str]) -> String {
        let mut command = Command::new(env!("CARGO_BIN_EXE_hotspare"));
        command.args(arguments).arg("--config").arg(&self.cluster.nodes[0].config).current_dir(self.cluster.dir());
        let output = command.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Kills all nodes, and deletes these topics and these folders of each node.
    fn lose(&mut self, topics: &[&str], folders: &[&str]) {
        self.cluster.nodes.iter_mut().for_each(Node::kill9);
        for topic in topics {
            self.cluster.broker.delete_topic(&format!("{}-{topic}", self.cluster.name));
        }
        for node in &self.cluster.nodes {
            for folder in folders {
                std::fs::remove_dir_all(self.cluster.dir().join(&node.slot).join("data").join(folder)).unwrap();
            }
        }
    }
}

fn write(cluster: &TestCluster<'_>, name: &str, text: &str) -> String {
    let path = cluster.dir().join(name);
    std::fs::write(&path, text).unwrap();
    path.to_str().unwrap().to_owned()
}

#[test]
fn each_reading_meets_the_table_of_its_time_under_kills_and_a_lagging_input() {
    let mut plant = Plant::start();
    plant.round(ALL);
    let window_start_ms = || hotspare_os::wall_clock_ms() / 10_000 * 10_000;
    let first_start_ms = window_start_ms();
    for point in ["before_table_seal=kill@1", "before_commit=kill@4", "after_commit=kill@4"] {
        plant.cluster.nodes[0].kill9();
        plant.cluster.nodes[0].start_with_env(&[("HOTSPARE_FAILPOINTS", point)]);
        while plant.cluster.nodes[0].is_running() {
            assert!(plant.version < 200, "the node does not reach {point}");
            // A refusal only means a further round.
            plant.tokens.run(&plant.cluster, "alice", &["switchover", "0", "--to", "hotspare-0"]);
            plant.round(ALL);
        }
        plant.cluster.nodes[0].start();
        plant.cluster.wait_ready();
    }

    plant.tokens.ok(&plant.cluster, 0, &["pause", "--for", "10m", "--reason", "a lagging input"]);
    let active = plant.cluster.wait_active(0, WITHIN);
    plant.cluster.nodes[active].kill9();
    (0..3).for_each(|_| plant.round(&[0]));
    let (code, out, err) = plant.tokens.run(&plant.cluster, "", &["devices", "missing"]);
    assert!(out.is_empty() && (code == 0 || err.contains("unknown")), "{out}{err}");
    plant.cluster.wait_until("the survivors have the newest table", WITHIN, |cluster| {
        let rows = cluster.nodes.iter().filter_map(|node| node.http_get("/v1/devices/row?device=000").ok());
        (rows.filter(|row| row.json()["version"] == plant.version).count() == 2).then_some(())
    });
    plant.tokens.ok(&plant.cluster, 0, &["resume"]);
    plant.check();
    plant.cluster.wait_until("the end of a window", WITHIN, |_| (window_start_ms() > first_start_ms).then_some(()));
    // Otherwise a window could end between the two runs.
    let until = hotspare_types::WallTime(window_start_ms()).to_string();
    let recompute = ["recompute", "--allow-partial", "--since", "2020-01-01T00:00:00Z", "--until", &until];
    let rows = String::from_iter(plant.freezers.keys().map(|name| format!("{name};moved;0;false\n")));
    let moved = write(&plant.cluster, "moved.csv", &format!("Serial;Site;Limit;Maintenance\n{rows}"));
    let relabelled = plant.offline(&[&recompute[..], &["--devices", &moved]].concat());
    let windows = plant.offline(&recompute);
    assert!(!windows.is_empty());
    assert_eq!(relabelled.matches(r#""site":"moved""#).count(), windows.lines().count(), "{relabelled}");
    for output in plant.cluster.broker.read_committed(&plant.cluster.output_topic()) {
        assert!(
            output.text().contains("\"final\":false") || windows.contains(&output.text()),
            "{}\n{windows}",
            output.text()
        );
    }
}

#[test]
fn the_table_returns_from_a_node_from_a_backup_and_from_its_file() {
    let mut plant = Plant::start();
    plant.round(ALL);
    plant.cluster.broker.request_topic_deletion(&format!("{}-devices", plant.cluster.name));
    plant.cluster.wait_until("a node has written the table again", WITHIN, |cluster| {
        cluster.nodes.iter().any(|node| node.log_text().contains("wrote it again")).then_some(())
    });
    plant.round(ALL);
    plant.check();

    // The replay after a restore passes the versions that are younger than the backup, each at its offset.
    for (backup, later_rounds, topics) in [("first", 2, &["changelog"][..]), ("second", 0, &["changelog", "devices"])] {
        plant.offline(&["state", "export", backup]);
        for flags in [&[][..], &["--now"]].into_iter().take(later_rounds) {
            plant.round_with(ALL, flags);
            plant.check();
        }
        plant.lose(topics, &["checkpoints", "devices"]);
        plant.offline(&["state", "reseed", backup, "--yes"]);
        plant.cluster.nodes.iter_mut().for_each(Node::start);
        plant.cluster.wait_ready();
        plant.round(ALL);
        plant.check();
    }

    plant.lose(&["devices"], &["devices"]);
    plant.cluster.nodes.iter_mut().for_each(Node::start);
    plant.cluster.wait_until("the status names the repair", WITHIN, |cluster| {
        cluster.nodes[0].status().filter(|status| status["problems"].to_string().contains("devices apply FILE"))
    });
    plant.round(ALL);
    plant.check_events();
}

#[test]
fn a_table_is_added_to_a_running_cluster_and_used_through_a_node_without_replicas() {
    let tokens = Tokens::new();
    let plan = tokens.plan(Broker::shared(), 3, 2).config("replication.standbys = 1");
    let mut cluster = plan.node_config(0, "node.replicas = false").start();
    assert!(tokens.ok(&cluster, 3, &["devices", "set", "a", "limit=1"]).contains("no device table"));
    assert!(!cluster.broker.topics().contains_key(&format!("{}-devices", cluster.name)));
    let settings = write(&cluster, "table.toml", &(std::fs::read_to_string(&cluster.nodes[1].config).unwrap() + TABLE));
    let (code, out, err) = tokens.run(&cluster, "root", &["config", "apply", "--config", &settings, "--wait", "90s"]);
    assert_eq!(code, 0, "{out}{err}");

    let file = write(&cluster, "devices.csv", "serial,site,maintenance\na,=1+1,true\nnever,\u{1b}[2J,\n");
    assert_ne!(tokens.run(&cluster, "bob", &["devices", "apply", &file]).0, 0);
    assert_eq!(tokens.run(&cluster, "bob", &["devices", "apply", &file, "--dry-run"]).0, 0);
    let out = tokens.ok(&cluster, 0, &["devices", "apply", &file, "--reason", "first list", "--wait", "90s"]);
    assert!(out.starts_with("version 1: 2 rows; 2 added"), "{out}");
    send(&cluster, 0, "a", 0);
    send(&cluster, 1, "stranger", 0);
    assert_eq!(wait_for_events(&mut cluster, 1)[0]["device"], "stranger");
    let counts = json!({ "missing": 1, "unlisted": 1, "excluded": { "too-warm": 1 } });
    cluster.wait_until("the counts", WITHIN, |it| {
        it.nodes[0].status().filter(|status| status["devices"]["counts"] == counts)
    });
    cluster.wait_until("the gauge", WITHIN, |it| {
        it.nodes[it.raft_leader()?].metric("hotspare_devices_missing", "").filter(|missing| *missing == 1.0)
    });
    let ask = |arguments: &[&str]| tokens.ok(&cluster, 0, arguments);
    assert_eq!([ask(&["devices", "missing"]), ask(&["devices", "unlisted"])], ["never\n", "stranger\n"]);
    assert!(!ask(&["devices", "show", "never"]).contains('\u{1b}'));
    assert!(ask(&["history"]).lines().any(|line| line.contains("alice") && line.contains("first list")));
    let export = write(&cluster, "export.csv", &ask(&["devices", "export"]));
    assert_eq!(ask(&["devices", "apply", &export]), "version 1: 2 rows; no change\n");

    ask(&["devices", "set", "a", "maintenance=false"]);
    let raised = wait_for_events(&mut cluster, 2).into_iter().find(|event| event["device"] == "a").unwrap();
    assert_eq!(raised["labels"]["site"], "=1+1");
    assert_eq!(raised["row"], json!({ "limit": -15, "maintenance": false }));

    let ask = |arguments: &[&str]| tokens.ok(&cluster, 0, arguments);
    let for_edit = ask(&["devices", "export", "--for-edit"]);
    let (_, _, err) = tokens.run(&cluster, "alice", &["devices", "set", "a", "maintenance=true"]);
    assert!(err.contains("devices that the change mutes: \"a\""), "{err}");
    let edited = write(&cluster, "edited.csv", &for_edit.replace("never,,", "never,-20,"));
    assert!(ask(&["devices", "apply", &edited, "--strict"]).contains("1 changed (limit 1)"));
    assert!(ask(&["devices", "remove", "never"]).contains("1 rows; 0 added, 0 changed, 1 removed"));
    let blind = write(&cluster, "blind.csv", "serial,limit\nA,-18\n");
    let (code, out, err) = tokens.run(&cluster, "bob", &["devices", "apply", &blind, "--dry-run"]);
    assert!(code == 0 && !out.contains("--remove") && err.contains("warning: none of the file's 1 rows"), "{out}{err}");
    assert_eq!(tokens.run(&cluster, "alice", &["devices", "apply", &blind, "--strict"]).0, 3);

    let renamed = std::fs::read_to_string(&settings)
        .unwrap()
        .replace("site = ''", "store = ''")
        .replace("column = 'site'", "column = 'store'");
    let renamed = write(&cluster, "renamed.toml", &renamed);
    let (code, out, err) = tokens.run(&cluster, "root", &["config", "apply", "--config", &renamed, "--wait", "90s"]);
    assert!(code == 0 && err.contains("warning: the column \"site\" is filled in 1 rows"), "{out}{err}");
    cluster.wait_clean();
}
