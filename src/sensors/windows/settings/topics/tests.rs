use hotspare_machine::state_machine::{StateMachine, Timers};
use hotspare_readings::InputRecord;
use hotspare_types::{Epoch, Offset, PartitionId};
use serde_json::{Value, json};

use super::*;
use crate::store::{SettingsRequest, Store};

const TWO: &str = "[input]\ntopics = ['a', 'b']\ndevice.expression = 'topic + \"/\" + body.id'\n\
    [input.override.b]\nformat = 'influx'\ndevice = { from = 'key' }\n[[alarm]]\nname = 'high'\nraise = 'value > 1 && topic == \"a\"'\n";

fn settings(text: &str) -> Arc<Settings> {
    Arc::new(Settings::from_toml(text).unwrap_or_else(|errors| panic!("{errors:?}")))
}

fn store(text: &str, topic: &str) -> Store {
    Store::new(settings(text).for_input(&InputPartition::new(topic, 2)).unwrap(), PartitionId(2))
}

fn send(store: &mut Store, value: &str) {
    let (offset, key, value) =
        (Offset(store.counters().records.cast_signed()), Some(&b"k"[..]), Some(value.as_bytes()));
    store.apply(&InputRecord { offset, timestamp_ms: 1_700_000_000_000, key, value, headers: Vec::new() });
}

/// Commits, and returns these fields of the outputs and alarm events.
fn published(store: &mut Store, fields: &[&str]) -> Value {
    let batch = store.seal(Epoch(1), Offset(9));
    let records = batch.outputs().chain(batch.alarms()).map(|it| serde_json::from_slice::<Value>(it.value).unwrap());
    records.map(|record| Value::from_iter(fields.iter().map(|field| record[field].clone()))).collect()
}

fn change(store: &mut Store, text: &str) -> Result<(), String> {
    let request = SettingsRequest { settings: settings(text).settings_json().to_string(), expected_hash: None };
    let next = store.plan_change(&request, Offset(9), 1_800_000_000_000)?.settings.unwrap();
    assert_eq!(Settings::from_serialized(&next.serialized()).map(|read| read.hash()), Some(next.hash()));
    store.apply_change(next);
    while !store.tick(Offset(9), store.log_time_ms() + 1, 1) {}
    Ok(())
}

#[test]
fn each_topic_has_its_mapping_and_results_name_it() {
    let text = format!("{TWO}[output]\nemit = 'changes'");
    let (mut json, mut lines) = (store(&text, "a"), store(&text, "b"));
    send(&mut json, r#"{"id":"x","ts":1700000000,"value":2}"#);
    send(&mut lines, "air t=3 1700000000000000000");
    let fields = ["device", "topic", "partition", "state"];
    assert_eq!(published(&mut json, &fields), json!([["a/x", "a", 2, null], ["a/x", "a", 2, "raised"]]));
    assert_eq!(published(&mut lines, &fields), json!([["k", "b", 2, null]]));
    let [a, b] = [&json, &lines].map(Store::settings);
    assert!(a.settings_hash() == b.settings_hash() && a.hash() != b.hash());
    // Running clusters have recorded this hash.
    assert_eq!(settings(TWO).without_window_defaults().settings_hash(), 12_663_741_493_767_695_646);
}

#[test]
fn retiring_publishes_the_open_windows_clears_the_alarms_and_is_final() {
    let mut store = store(TWO, "a");
    ["x", "y"].into_iter().for_each(|id| send(&mut store, &format!(r#"{{"id":"{id}","ts":1700000000,"value":2}}"#)));
    published(&mut store, &[]);
    let dropped = change(&mut store, &TWO.replace("'a', 'b'", "'b'")).unwrap_err();
    assert!(dropped.contains("input.retired"), "{dropped}");
    change(&mut store, &TWO.replace("'a', 'b']", "'b']\nretired = ['a']")).unwrap();
    let wanted = json!([["a/x", true, null], ["a/y", true, null], ["a/x", null, "cleared"], ["a/y", null, "cleared"]]);
    assert_eq!((published(&mut store, &["device", "final", "state"]), store.series()), (wanted, 0));
    assert!(change(&mut store, TWO).unwrap_err().contains("input.retired"));
}

#[test]
fn a_cluster_with_one_topic_takes_more_and_keeps_its_format() {
    let mut store = store("[input]\ntopic = 'a'", "a");
    send(&mut store, r#"{"device_id":"x","ts":1699990000,"value":2}"#);
    published(&mut store, &[]);
    assert!(
        change(&mut store, "[input]\ntopics = ['a', 'b']\nformat = 'influx'").unwrap_err().contains("input.format")
    );
    change(&mut store, "[input]\ntopics = ['a', 'b']\n[input.override.b]\nformat = 'influx'").unwrap();
    send(&mut store, r#"{"device_id":"x","ts":1700000000,"value":2}"#);
    assert_eq!(published(&mut store, &["topic", "partition", "count"]), json!([["a", 2, 1]]));
    assert!(change(&mut store, "[input]\ntopic = 'a'").is_err());
}

#[test]
fn a_name_goes_before_a_pattern_and_a_pattern_matches_whole_names() {
    let text = "[input]\ntopic_pattern = 'site-.*|x'\noverride.'site-[0-9]+'.format = 'senml'\noverride.site-1.format = 'influx'";
    let input = settings(text).input_section();
    let formats = ["site-1", "site-2", "site-2a"].map(|topic| input.for_topic(topic).unwrap().format.to_string());
    assert_eq!(formats, ["influx", "senml", "json"]);
    assert_eq!(["x", "xx", "my-site-1"].map(input.selector()), [true, false, false]);
}

#[test]
fn mistakes_name_their_keys() {
    for (text, key) in [
        ("topic = 'a'\ntopics = ['b']", "input.topic"),
        ("topics = ['a*']", "input.topics"),
        ("topic_pattern = '*'", "input.topic_pattern"),
        ("topic = 'a'\nretired = ['b']", "input.retired"),
        ("topics = ['a']\noverride.b.format = 'json'", "input.override.b"),
        ("topics = ['a']\noverride.a.fromat = 'csv'", "input.override.a"),
        ("topics = ['a']\noverride.a.start = 'latest'", "input.override.a.start"),
        ("topics = ['a', 'b']\noverride.b.time.pointer = 'ts'", "input.override.b.time.pointer"),
        ("topics = ['a']\nlabel = [{ name = 'topic', pointer = '/t' }]", "input.label[0].name"),
    ] {
        let errors = Settings::from_toml(&format!("[input]\n{text}")).unwrap_err();
        assert_eq!(Vec::from_iter(errors.iter().map(|error| error.key.as_str())), [key], "{text}");
    }
}
