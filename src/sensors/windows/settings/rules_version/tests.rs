use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hotspare_types::Offset;
use jiff::Timestamp;

use super::*;

const BERLIN: &str = "Europe/Berlin";
const DAYS: &str = "[input]\ntopic = \"readings\"\n[input.time]\nzone = \"Europe/Berlin\"\n[[input.value]]\nname = \"a\"\npointer = \"/a\"\n\
    [window]\nkind = \"calendar\"\nunit = \"day\"\nzone = \"Europe/Berlin\"\n";
const HOUR_MS: i64 = 3_600_000;

fn days(more: &str, rules: RulesVersion) -> Settings {
    let settings = Arc::new(Settings::from_toml(&format!("{DAYS}{more}")).unwrap()).without_window_defaults();
    Arc::unwrap_or_clone(settings).with_rules(rules).unwrap()
}

/// Summer time ends on the first Sunday of October instead of the last.
fn early_winter() -> RulesVersion {
    let mut tzif = STANDARD.decode(zones::baseline(BERLIN).unwrap()).unwrap();
    tzif.truncate(tzif.strip_suffix(b"M10.5.0/3\n").unwrap().len());
    tzif.extend(b"M10.1.0/3\n");
    RulesVersion {
        version: RULES_VERSION,
        tzdb: "2099a".to_owned(),
        zones: [(BERLIN.to_owned(), STANDARD.encode(tzif))].into(),
    }
}

fn october(day: i64, hour: i64) -> i64 {
    "2024-10-01T00:00Z".parse::<Timestamp>().unwrap().as_millisecond() + ((day - 1) * 24 + hour) * HOUR_MS
}

fn change(newest_ms: i64) -> Change {
    Change { offset: Offset(7), log_time_ms: newest_ms, newest_ms, set_back_ms: None, idle_since_ms: None }
}

fn switched(from: Settings, to: RulesVersion, day: i64) -> Settings {
    Arc::new(from).followed_by(days("", to), change(october(day, 12))).unwrap()
}

/// The lengths in hours of the windows from 9 to 13 October. Checks that they have no gap or overlap.
fn lengths(settings: &Settings) -> Vec<i64> {
    let mut windows = Vec::new();
    for time_ms in (12..4 * 24 + 12).map(|hour| october(9, hour)) {
        settings.windows[0].shape.windows_of(time_ms, &mut |start_ms, end_ms| {
            assert!((start_ms..end_ms).contains(&time_ms));
            windows.push((start_ms, end_ms));
        });
    }
    windows.dedup();
    assert!(windows.windows(2).all(|pair| pair[0].1 == pair[1].0), "{windows:?}");
    windows.iter().map(|(start_ms, end_ms)| (end_ms - start_ms) / HOUR_MS).collect()
}

fn assert_computes_alike(one: &Settings, other: &Settings) {
    assert_eq!((&one.windows, &one.input.settings.time.zone), (&other.windows, &other.input.settings.time.zone));
    assert_eq!((one.series_since_ms, one.expired_until_ms), (other.series_since_ms, other.expired_until_ms));
    assert_eq!(one.input.clone().value_start_times(), other.input.clone().value_start_times());
}

fn assert_round_trip(settings: &Settings) {
    let read = Settings::from_serialized(&settings.serialized()).unwrap();
    assert_eq!((read.hash(), read.serialized()), (settings.hash(), settings.serialized()));
    assert_computes_alike(&read, settings);
}

#[test]
fn the_baseline_keeps_the_hash_and_the_text_of_format_level_4() {
    let baseline = days("", RulesVersion::default());
    assert_eq!(baseline.hash(), 0xbfc0_2231_9b39_4800, "as release 7219f4c reports it");
    assert!(!baseline.serialized().contains("rules"));
    let newer = Arc::new(days("", early_winter()));
    assert!(newer.hash() != baseline.hash() && newer.settings_hash() == baseline.hash());
    assert_ne!(newer.input.settings.time.zone, baseline.input.settings.time.zone);
    assert_computes_alike(&newer.with_hash(baseline.hash()).unwrap(), &baseline);
    assert!(newer.with_hash(7).is_none());
}

#[test]
fn open_windows_keep_their_bounds_and_the_next_window_absorbs_the_difference() {
    let later = switched(days("", RulesVersion::default()), early_winter(), 10);
    assert_eq!(lengths(&later), [24, 24, 25, 24, 24]);
    assert_eq!(lengths(&switched(later.clone(), RulesVersion::default(), 10)), [24; 5]);
    let back = switched(later, RulesVersion::default(), 11);
    assert_eq!(lengths(&back), [24, 24, 25, 23, 24]);
    assert_round_trip(&back);
}

#[test]
fn neither_an_older_program_nor_a_change_of_settings_takes_zone_data_back() {
    let newer = Arc::new(days("", early_winter()));
    assert_eq!(newer.upgraded_rules().zones, early_winter().zones);
    assert_eq!(RulesVersion::default().upgraded(early_winter(), "2099a"), early_winter());
    assert_eq!(RulesVersion::default().upgraded(RulesVersion::default(), "2099a"), RulesVersion::default());
    let changed = newer.changed(&days("grace = \"1h\"\n", RulesVersion::default()), change(0)).unwrap();
    assert_eq!(changed.without_lineage().unwrap().rules, early_winter());
}

#[test]
fn unknown_versions_and_damaged_zone_data_are_refused() {
    let newer = days("", early_winter());
    assert_round_trip(&newer);
    for (from, to) in [("\"version\":7", "\"version\":999"), ("VFppZ", "AAAAA")] {
        assert!(Settings::from_serialized(&newer.serialized().replace(from, to)).is_none(), "{to}");
    }
}

#[test]
fn folding_and_rebasing_keep_all_that_is_in_force() {
    let first = Arc::new(switched(days("", RulesVersion::default()), early_winter(), 10));
    let mut versions = vec![first];
    for step in 0..160 {
        let retention = if step == 3 { "retention = \"1d\"\n" } else { "" };
        let more = format!("grace = \"{}h\"\n{retention}[[input.value]]\nname = \"b\"\npointer = \"/b\"\n", step % 7);
        let (wanted, change) = (days(&more, early_winter()), change(october(12, step)));
        let last = versions.last().unwrap();
        let next = Arc::new(last.changed(&wanted, change).unwrap());
        assert!(next.descends_from(last.hash()) && !last.supersedes(&next.serialized()));
        versions.push(next);
    }
    let folded = versions.last().unwrap();
    assert_eq!((folded.folded_changes(), folded.lineage().count()), (61, 101));
    assert!(versions.iter().all(|old| folded.descends_from(old.hash()) != folded.supersedes(&old.serialized())));
    let moved = folded.rebased("other").unwrap();
    assert!(moved.topic() == "other" && moved.predecessor().is_none() && moved.hash() != folded.hash());
    for settings in [&**folded, &moved] {
        assert_computes_alike(settings, folded);
        assert_round_trip(settings);
    }
}

#[test]
fn each_extension_of_the_mapping_has_its_own_hash() {
    let settings = [
        "",
        "each = '/*'",
        "allow_nan = true",
        "skip_unmapped = true",
        "format = 'avro'\nschema.framing = 'container'",
        "format = 'influx'\ndevice.from = 'series'",
        "device.expression = 'key'",
        "time.expression = 'key'",
        "time.format = '%F'",
        "time = { zone = 'UTC', local = true }",
        "time.shift = '-1ms'",
        "keep = [{ expression = 'true' }]",
        "drop = [{ expression = 'true' }]",
        "label = [{ name = 'l', expression = 'key' }]",
        "value = [{ name = 'value', pointer = '/value', expression = 'key' }]",
        "value = [{ name = 'value', pointer = '/value', name_expression = 'key' }]",
        "value = [{ name = 'value', pointer = '/value', time_expression = 'key' }]",
        "value = [{ name = 'value', pointer = '/value', time_pointer = '' }]",
        "[output.increase]\nfalls_back = true",
        "[output.increase]\nrestarts_each = 'window'",
    ];
    let mut hashes = std::collections::BTreeSet::new();
    for text in settings {
        let settings = Arc::new(Settings::from_toml(&format!("[input]\ntopic = 't'\n{text}")).unwrap());
        assert!(hashes.insert(settings.hash()), "{text}");
        assert_eq!(Settings::from_serialized(&settings.serialized()).unwrap().hash(), settings.hash(), "{text}");
    }
}

#[test]
fn the_kind_of_a_counter_is_part_of_the_hash_and_must_not_contradict_itself() {
    let compile =
        |keys: &str| Settings::from_toml(&format!("[input]\ntopic = 't'\n[output.increase]\n{keys}")).map(Arc::new);
    let [guessed, restarting, lifetime] =
        ["", "restarts_on_fall = ['value']", "never_restarts = ['value']"].map(|keys| compile(keys).unwrap());
    assert!(guessed.hash() != restarting.hash() && restarting.hash() != lifetime.hash());
    for other in
        ["wrap_at = 256", "both_ways = true", "falls_back = true", "restarts_on_fall = ['a']", "metrics = ['b']"]
    {
        let errors = compile(&format!("never_restarts = ['a']\n{other}")).err().unwrap();
        let message = errors[0].to_string();
        assert!(message.contains("never_restarts") && message.contains(other.split(' ').next().unwrap()), "{message}");
    }
}

#[test]
fn expressions_use_the_recorded_zone_data() {
    let text = r#"[input]
        topic = "t"
        time.from = "record"
        value = [{ name = "hour", expression = 'timestamp.getHours("Europe/Berlin")' }]
        [[alarm]]
        name = "agrees"
        raise = 'time_ms.getHours("Europe/Berlin") == value'"#;
    for (rules, hour) in [(RulesVersion::default(), 14), (early_winter(), 13)] {
        let settings = Settings::from_toml(text).unwrap().with_rules(rules).unwrap();
        assert!(settings.describe_rules().contains("zone data"));
        let restored = Settings::from_serialized(&settings.serialized()).unwrap();
        let mut store = crate::store::Store::new(restored.into(), hotspare_types::PartitionId(0));
        let mut record = hotspare_readings::testing::record(br#"{"device_id":"a"}"#);
        record.timestamp_ms = october(15, 12);
        store.apply(&record);
        let batch = store.batch(hotspare_types::Epoch(1), Offset(1));
        assert_eq!(serde_json::from_slice::<Value>(batch.alarms().next().unwrap().value).unwrap()["value"], hour);
    }
}
