//! Export and import, with the commands of `docs/operate/backup-and-migration.md`.

use hotspare_harness::broker::Broker;
use hotspare_harness::cluster::TestCluster;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::{Offset, TopicPartitionList};

use super::operator::{BACKUP, Operator, Readings, commands};

const IMPORT: &str = "hotspare state import backup --config new.toml";

/// Copies the input as a mirror does that began late, so that the offsets differ.
fn mirror(old: &TestCluster<'_>, new: &TestCluster<'_>, from: i64) {
    let mut records = old.broker.read_committed(&old.topic);
    records.retain(|record| record.offset >= from);
    new.broker.produce(&new.topic, &records);
}

/// A running cluster that was exported at input offset 100 and has read on to 150, and a new cluster with an empty input.
fn exported(operator: &mut Operator, readings: &mut Readings) -> (TestCluster<'static>, TestCluster<'static>) {
    let mut old = operator.plan(Broker::shared(), 1).start();
    operator.connect(&old, "hotspare.toml");
    readings.feed(&mut old, 200);
    operator.run(commands(BACKUP, "Make a backup"), 0, &["100 counted readings, next input offset 100", "\"1h\""]);
    readings.feed(&mut old, 100);
    let new = operator.plan(Broker::shared(), 1).prepare();
    operator.connect(&new, "new.toml");
    (old, new)
}

#[test]
fn a_move_to_another_kafka_and_topic_name_is_exact() {
    let (mut operator, mut readings) = (Operator::new(), Readings::default());
    let mut old = operator.plan(Broker::shared(), 1).start();
    operator.connect(&old, "old.toml");
    readings.feed(&mut old, 190);
    readings.close_hour(&mut old);
    operator.run("hotspare config apply --config old.toml --set output.dead_letter=[] --wait 60s", 0, &[]);
    readings.feed(&mut old, 400);
    old.nodes[0].kill9();
    readings.send(&old, 100);
    let other_kafka = Broker::start(&[]);
    let mut new = operator.plan(&other_kafka, 1).config("[output]\ndead_letter = []").prepare();
    operator.connect(&new, "new.toml");
    mirror(&old, &new, 130);
    operator.run(commands(BACKUP, "Move to another Kafka"), 0, &["offset 170, exactly after the last consumed record"]);
    new.nodes[0].start();
    readings.assert_exact(&mut new, &old.broker.read_committed(&old.output_topic()));
    operator.run("hotspare verify --config new.toml", 0, &[]);
}

#[test]
fn an_interrupted_import_can_be_repeated_until_the_changelog_is_in_use() {
    let (mut operator, mut readings) = (Operator::new(), Readings::default());
    let (old, mut new) = exported(&mut operator, &mut readings);
    // The copy begins in the middle of the fingerprint.
    mirror(&old, &new, 90);
    let killed = format!("HOTSPARE_FAILPOINTS=after_reseed_commit=kill@4 {IMPORT} --set active.commit_entries_max=2");
    operator.run(&killed, 137, &["partition 0: done"]);
    assert_eq!(new.progress(1), []);
    operator.run(IMPORT, 0, &["offset 10, exactly", "partition 1: done"]);
    new.nodes[0].start();
    readings.assert_exact(&mut new, &[]);
    operator.run(IMPORT, 3, &[&new.changelog_topic(), "is in use"]);
}

#[test]
fn of_a_folder_the_newest_usable_backup_is_imported_and_a_rerun_keeps_it() {
    let (mut operator, mut readings) = (Operator::new(), Readings::default());
    let (mut old, mut new) = exported(&mut operator, &mut readings);
    let export = |name: &str| operator.run(&format!("hotspare state export all/{name} --config hotspare.toml"), 0, &[]);
    operator.run("mkdir -p all/incomplete && mv backup all/oldest", 0, &[]);
    export("usable");
    export("damaged");
    operator.run("truncate -s -9 all/damaged/1/*", 0, &[]);
    let import = "hotspare state import all --config new.toml";
    operator.run(import, 3, &["no backup in \"all\" is usable", "all/oldest"]);
    mirror(&old, &new, 0);
    readings.feed(&mut old, 100);
    export("ahead");
    let killed = format!("HOTSPARE_FAILPOINTS=after_reseed_commit=kill@4 {import} --set active.commit_entries_max=2");
    let skipped = ["skipped \"all/incomplete", "skipped \"all/ahead", "skipped \"all/damaged"];
    operator.run(&killed, 137, &[&skipped[..], &["backup \"all/usable\"", "partition 0: done"]].concat());
    mirror(&old, &new, 150);
    operator.run(&format!("mv all/usable away && {import}"), 3, &["has begun with", "put it back"]);
    operator.run(&format!("mv away all/back && {import}"), 0, &["backup \"all/back\"", "partition 1: done"]);
    new.nodes[0].start();
    readings.assert_exact(&mut new, &[]);
}

#[test]
fn a_rehearsal_judges_its_limits_and_the_mirror_and_writes_only_its_report() {
    let mut operator = Operator::new();
    let (old, new) = exported(&mut operator, &mut Readings::default());
    let rehearse = |flags: &str, code, part: &str, verdict: &str| {
        operator.run(&format!("{IMPORT} --dry-run --out report {flags}"), code, &[part]);
        let read = |name: &str| std::fs::read_to_string(operator.path("report").join(name)).expect("a report");
        assert_eq!(read("report.json").parse::<serde_json::Value>().expect("JSON")["verdict"], verdict);
        assert!(read("report.html").contains(&format!("Verdict: <strong class=\"{verdict}\">")));
        assert_eq!(read("junit.xml").contains("<failure"), verdict == "fail");
    };
    operator.run("hotspare state export idle --config hotspare.toml", 0, &[]);
    let on_original = format!("hotspare state import idle --config new.toml --dry-run --set input.topic={}", old.topic);
    operator.run(&on_original, 0, &["newest input record is of 2024-01-01", "0 records to replay"]);
    rehearse("", 3, "does not have the last consumed records", "fail");
    mirror(&old, &new, 30);
    rehearse("--max-records 100 --max-backup-age 1h --max-replay-time 1h", 0, "100 records to replay", "pass");
    rehearse("--max-records 99", 6, "fail: there are 100 records", "fail");
    rehearse("--max-backup-age 1ms", 6, "fail: the backup is", "fail");
    rehearse("--max-mirror-lag 1h", 6, "fail: the newest input record is of 2024-01-01T00:00:00", "fail");
    operator.run(&format!("{IMPORT} --max-records 1"), 2, &["--dry-run"]);
    operator.run(&format!("{IMPORT} --lost-at 2999-01-01"), 2, &["in the future"]);
    mirror(&old, &new, 140);
    rehearse("", 6, "fail: 20 records from 2024-01-01T00:00:00", "fail");
    assert!(!new.broker.topics().contains_key(&new.changelog_topic()));
    operator.run(IMPORT, 0, &["warning: 20 records from 2024-01-01T00:00:00", "partition 1: done"]);
}

#[test]
fn an_import_names_what_is_damaged_foreign_or_inexact_and_writes_nothing() {
    let mut operator = Operator::new();
    let (old, new) = exported(&mut operator, &mut Readings::default());
    let import = |flags: &str, code, part: &str| operator.run(&format!("{IMPORT} {flags}"), code, &[part]);
    import("", 3, "does not have the last consumed records");
    import("--offsets 0=0,1=0 --dry-run", 0, "may be counted twice or skipped");
    mirror(&old, &new, 30);

    operator.run("hotspare state export backup --config hotspare.toml", 3, &["is not empty"]);
    operator.run("hotspare state export later --config hotspare.toml", 0, &[]);
    for (damage, parts) in [
        ("truncate -s -9 bad/1/*", ["bad/1/", "cut off"]),
        ("rm bad/1/*", ["bad/1/", "cannot be read"]),
        ("cp later/1/* bad/1/*", ["bad/1/", "not the file that was exported"]),
        ("rm bad/manifest.json", ["bad/manifest.json", "not a finished export"]),
        ("sed -i s/1704067200000/1704067200001/ bad/manifest.json", ["bad/manifest.json", "fails its checksum"]),
    ] {
        operator.run(&format!("rm -rf bad; cp -r backup bad; {damage}; hotspare state inspect bad"), 3, &parts);
        operator.run("hotspare state import bad --config new.toml", 3, &parts);
    }
    import("--set window.size=2h", 3, "other settings: window.size");
    import(&format!("--set input.topic={}", new.broker.new_topic("wider", 3)), 3, "the backup has 2 partitions");
    import(&format!("--set input.topic={} --dry-run", old.topic), 0, "offset 100, exactly");
    import("--offsets 1=500", 3, "the input has offsets 0 to 120");
    import("--offsets 1=75 --dry-run", 0, "up to 5 records are skipped");
    import("--time 2024-01-01T00:00:00Z --dry-run", 0, "up to 70 records are counted twice");
    import("</dev/null", 3, "not confirmed");

    let group: BaseConsumer = new.broker.client().set("group.id", &new.name).create().expect("a consumer");
    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset(&new.topic, 0, Offset::Offset(62)).expect("an offset");
    hotspare_harness::wait_until("the offset is committed", super::WITHIN, || {
        group.commit(&offsets, CommitMode::Sync).ok()
    });
    import(&format!("--group {}", new.name), 3, "no offset for partition 1");
    import(&format!("--group {} --offsets 1=70 --dry-run", new.name), 0, "up to 8 records are counted twice");

    mirror(&old, &new, 30);
    import("--dry-run", 0, "offset 190, exactly");
    assert!(!new.broker.topics().contains_key(&new.changelog_topic()));
}
