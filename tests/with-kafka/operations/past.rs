//! Corrections of the past: `recompute` and `reset-device`.

use hotspare_harness::records::send;
use rdkafka::producer::Producer as _;
use serde_json::json;

use super::*;

/// 2024-01-01T00:00Z.
const BEGIN_MS: i64 = 1_704_067_200_000;
const MINUTE_MS: i64 = 60_000;

fn reading(device: &str, minute: i64, value: i64) -> Rec {
    let timestamp = BEGIN_MS + minute * MINUTE_MS;
    Rec { timestamp, ..Rec::new(0, device, json!({"device": device, "ts": timestamp, "value": value}).to_string()) }
}

/// Runs a command with the configuration of a node. Returns the exit code, stdout and stderr.
fn run(cluster: &TestCluster<'_>, line: &str) -> (i32, String, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_hotspare"));
    let output =
        command.args(line.split(' ')).arg("--config").arg(&cluster.nodes[0].config).output().expect("the command runs");
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("text");
    (output.status.code().unwrap_or(-1), text(output.stdout), text(output.stderr))
}

/// The start in minutes and one field of each output.
fn column(lines: &str, field: &str) -> Value {
    let row = |it: Value| json!([(it["window_start_ms"].as_i64().expect("a start") - BEGIN_MS) / MINUTE_MS, it[field]]);
    lines.lines().map(|line| row(line.parse().expect("JSON"))).collect()
}

#[test]
fn recompute_gives_whole_windows_and_refuses_a_range_that_retention_has_cut() {
    let settings = "[input]\nmissing = [0]\n[window]\nsize = '1h'";
    let cluster =
        TestCluster::of(Broker::shared(), 1, 2).config(settings).topic_setting("retention.ms", "-1").prepare();
    let readings = (0..24).flat_map(|step| ["a", "b"].map(|device| reading(device, step * 10, step % 2 * 10)));
    cluster.broker.produce(&cluster.topic, &readings.collect::<Vec<_>>());
    let recompute =
        |more: &str| run(&cluster, &format!("recompute --until 2024-01-01T03:10Z --since 2024-01-01T{more}"));
    let (code, out, err) = recompute("01:30Z --device b --set input.missing=[]");
    assert_eq!((code, column(&out, "count")), (0, json!([[60, 6], [120, 6], [180, 6]])), "{err}");
    assert_eq!(recompute(&format!("01:00Z --topic {}", cluster.output_topic())).0, 3);
    cluster.broker.delete_records(&cluster.topic, 14);
    let (code, out, err) = recompute("01:30Z");
    assert!(code == 3 && out.is_empty() && err.contains("only after 2024-01-01T01:25:00"), "{err}");
    let topic = format!("{}-corrected", cluster.topic);
    assert_eq!(recompute(&format!("02:00Z --device a --topic {topic}")).0, 0);
    let lines: Vec<_> = cluster.broker.read_committed(&topic).iter().map(Rec::text).collect();
    assert_eq!(column(&lines.join("\n"), "count"), json!([[120, 3], [180, 3]]));
}

#[test]
fn commands_read_and_write_every_codec() {
    let settings = "[kafka.producer]\n'compression.type' = 'zstd'\n[output.increase]\nmetrics = ['kWh']";
    let mut cluster =
        TestCluster::of(Broker::shared(), 1, 1).config(settings).topic_setting("retention.ms", "-1").start();
    for (first, codec) in (0..).step_by(50).zip(["gzip", "snappy", "lz4", "zstd"]) {
        let mut client = cluster.broker.client();
        let producer =
            client.set("compression.type", codec).create_with_context(Default::default()).expect("a producer");
        (first..first + 50).for_each(|minute| send(&producer, &cluster.topic, &reading("a", minute, 1)));
        producer.flush(WITHIN).expect("the records are sent");
    }
    assert_eq!(cluster.wait_clean().partitions[0].counted, 200);
    let (_, recomputed, err) = run(&cluster, "recompute --since 2024-01-01T00:00Z --until 2024-01-01T03:19Z");
    assert_eq!((recomputed.lines().count(), run(&cluster, "outputs").1), (199, recomputed), "{err}");
    let (code, checked, _) = run(&cluster, "config check");
    assert_eq!(code, 0, "{checked}");
    for text in [checked, cluster.nodes[0].log_text()] {
        assert!(text.contains("matches no metric"), "{text}");
    }
}

const METER: &str = r#"
window = [
    { name = "hour", size = "1h", grace = "20m", fill = "3h", idle_close = "1d" },
    { name = "sliding", kind = "hopping", size = "2h", advance = "10m", grace = "20m" },
]
input.limits.max_series = 2
drill.enabled = true
[output]
emit = "on_time"
increase = { restarts = true }
time_weighted_mean = { hold = "1h", missing_ends_hold = true, covered = true }
"#;

/// Kills the active, waits for its successor, and starts the node again.
fn kill_active(cluster: &mut TestCluster<'_>) {
    let active = cluster.wait_active(0, WITHIN);
    cluster.nodes[active].kill9();
    cluster.wait_active(0, WITHIN);
    cluster.nodes[active].start();
    cluster.wait_ready();
}

#[test]
fn a_faulty_meter_adds_up_and_a_device_is_reset_once_although_actives_die() {
    let tokens = Tokens::new();
    let plan = tokens.plan(Broker::shared(), 3, 1).config(METER).topic_setting("retention.ms", "-1");
    let mut cluster = plan.env("HOTSPARE_FAILPOINTS", "after_settings_commit=kill@1").start();
    // The meter uses 1 a minute. It shows 0 once at an edge, restarts at minute 100, and is silent for two hours.
    let shown = |minute: i64| match minute {
        60 => 0,
        ..=100 => 5000 + minute,
        _ => minute - 100,
    };
    let feed = |cluster: &TestCluster<'_>, device, minutes: std::ops::RangeInclusive<i64>| {
        let readings: Vec<_> = minutes.step_by(10).map(|minute| reading(device, minute, shown(minute))).collect();
        cluster.broker.produce(&cluster.topic, &readings);
    };
    for minutes in [0..=60, 70..=110] {
        ["meter", "ahead", "over the limit"].into_iter().for_each(|device| feed(&cluster, device, minutes.clone()));
        kill_active(&mut cluster);
    }
    feed(&cluster, "ahead", 900..=910);
    cluster.wait_clean();
    let (code, said, _) =
        tokens.run(&cluster, "root", &["reset-device", "ahead", "--time", "2024-01-01T01:55Z", "--wait", "90s"]);
    assert!(code == 0 && said.contains("was reset at input offset 38"), "{said}");
    cluster.wait_until("the history shows the reset", WITHIN, |cluster| {
        tokens.run(cluster, "bob", &["history"]).1.contains("device_reset").then_some(())
    });
    feed(&cluster, "meter", 250..=330);
    feed(&cluster, "ahead", 120..=210);
    cluster.wait_clean();
    let outputs: Vec<_> = cluster.broker.read_committed(&cluster.output_topic()).iter().map(Rec::text).collect();
    let hours = |device: &str, field| {
        let is_wanted = |text: &&String| [device, "\"hour\"", "\"final\":true"].iter().all(|part| text.contains(part));
        column(&outputs.iter().filter(is_wanted).cloned().collect::<Vec<_>>().join("\n"), field)
    };
    let increases = hours("meter", "increase");
    assert_eq!(
        increases.as_array().expect("rows").iter().filter_map(|row| row[1].as_i64()).sum::<i64>(),
        300,
        "{increases}"
    );
    assert_eq!(hours("meter", "count"), json!([[0, 6], [60, 6], [120, 0], [180, 0], [240, 5]]));
    assert_eq!(hours("ahead", "count"), json!([[0, 6], [60, 6], [120, 0], [180, 0], [240, 0], [120, 6]]));
    assert_eq!(hours("over the limit", "count"), json!([]));
}

#[test]
fn the_recipe_for_totals_by_site_adds_up_the_meters() {
    const QUERY: &str = "import json, sqlite3, sys
db = sqlite3.connect(':memory:')
db.execute('CREATE TABLE windows (device, metric, window_start_ms, final, site, increase)')
outputs = [line['output'] for line in map(json.loads, sys.argv[2].splitlines()) if 'output' in line]
db.executemany('INSERT INTO windows VALUES (:device, :metric, :window_start_ms, :final, :site, :increase)', outputs)
print(json.dumps(db.execute(sys.argv[1]).fetchall()))";
    let (_, section) =
        include_str!("../../../docs/guide/database-sinks.md").split_once("## Totals by site").expect("a section");
    let block = |language| section.split("```").find_map(|block| block.strip_prefix(language)).expect("a block");
    let folder = tempfile::tempdir().expect("a folder");
    let meters = [("a", "north", 29_000, 4), ("b", "north", 10, 6), ("c", "south", 500, 3)];
    let lines = (0..2).flat_map(|hour| {
        let ts = BEGIN_MS + hour * 60 * MINUTE_MS;
        meters.map(|(id, site, first, rate)| {
            json!({"device_id": id, "site": site, "ts": ts, "value": first + hour * rate}).to_string()
        })
    });
    std::fs::write(folder.path().join("readings"), lines.collect::<Vec<_>>().join("\n")).expect("a file");
    let config = format!("[input]\ntopic = 't'\nlimits.max_past = 'off'\n[window]\ngrace = '0s'\n{}", block("toml"));
    std::fs::write(folder.path().join("config"), config).expect("a file");
    let stdout = |program: &str, arguments: [&str; 4]| {
        let output = Command::new(program).args(arguments).current_dir(&folder).output().expect("the command runs");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).expect("text")
    };
    let windows = stdout(env!("CARGO_BIN_EXE_hotspare"), ["try", "--config", "config", "readings"]);
    let rows: Value = stdout("python3", ["-c", QUERY, block("sql"), &windows]).parse().expect("JSON");
    assert_eq!(rows, json!([["north", BEGIN_MS, 10, 2], ["south", BEGIN_MS, 3, 1]]));
}
