//! Runs the examples in `tests/cases`.

use serde::Deserialize;
use serde_json::value::RawValue;

use super::{beside, tried};

#[derive(Deserialize)]
struct Case<'a> {
    config: String,
    #[serde(borrow)]
    records: Vec<&'a RawValue>,
    expect: Expected<'a>,
}

#[derive(Deserialize)]
struct Expected<'a> {
    #[serde(borrow)]
    outputs: Vec<&'a RawValue>,
    #[serde(borrow)]
    dead_letters: Vec<&'a RawValue>,
    #[serde(borrow, default)]
    alarms: Vec<&'a RawValue>,
    #[serde(borrow)]
    counters: &'a RawValue,
    #[serde(borrow)]
    open: Vec<&'a RawValue>,
}

/// The name and the content of each case.
fn all() -> Vec<(String, String)> {
    let mut cases: Vec<_> = std::fs::read_dir(beside("cases"))
        .expect("tests/cases")
        .map(|entry| entry.expect("an entry").path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "json"))
        .map(|path| {
            let name = path.file_stem().expect("a name").to_string_lossy().into_owned();
            (name, std::fs::read_to_string(&path).expect("a text"))
        })
        .collect();
    cases.sort();
    cases
}

fn lines_of(case: &Case<'_>) -> String {
    case.records.iter().map(|record| format!("{}\n", record.get().replace('\n', " "))).collect()
}

/// The name, configuration and records of each case.
pub fn inputs() -> Vec<(String, String, String)> {
    let inputs = all().into_iter().map(|(name, text)| {
        let case: Case<'_> = serde_json::from_str(&text).expect("a case");
        (name, case.config.clone(), lines_of(&case))
    });
    inputs.collect()
}

#[test]
fn every_case_gives_the_bytes_of_the_page() {
    let mut checked = 0;
    for (name, text) in all() {
        let case: Case<'_> = serde_json::from_str(&text).expect("a case");
        let records = lines_of(&case);
        let expected = &case.expect;
        let lines = |kind: &str, items: &[&RawValue]| -> String {
            items.iter().map(|item| format!("{{\"{kind}\":{}}}\n", item.get())).collect()
        };
        let wanted = [
            lines("output", &expected.outputs),
            lines("dead_letter", &expected.dead_letters),
            lines("alarm", &expected.alarms),
            lines("counters", &[expected.counters]),
            lines("open", &expected.open),
        ];
        assert_eq!(tried(&case.config, &records), wanted.concat(), "{name}");
        checked += 1;
    }
    assert_eq!(checked, 113);
}

/// A configuration of `tests/reference/refused.json`.
#[derive(Deserialize)]
struct Refused {
    why: String,
    config: String,
}

/// Whether `hotspare try` accepts the configuration.
fn is_accepted(config: &str) -> bool {
    let folder = tempfile::tempdir().expect("a folder");
    let (config_path, records_path) = (folder.path().join("config.toml"), folder.path().join("records.jsonl"));
    std::fs::write(&config_path, config).expect("written");
    std::fs::write(&records_path, "{\"partition\":0,\"offset\":0,\"timestamp\":0,\"value\":null}\n").expect("written");
    let mut out = Vec::<u8>::new();
    hotspare_advice::sample::run(&config_path, super::Options::default(), super::Source::File(&records_path), &mut out)
        .is_ok()
}

#[test]
fn configurations_that_the_page_refuses_are_refused() {
    assert!(is_accepted("[input]\ntopic = \"t\"\n"));
    let text = std::fs::read_to_string(beside("reference/refused.json")).expect("a text");
    let refused: Vec<Refused> = serde_json::from_str(&text).expect("configurations");
    let accepted: Vec<_> = refused.iter().filter(|case| is_accepted(&case.config)).map(|case| &case.why).collect();
    assert!(accepted.is_empty(), "accepted: {accepted:#?}");
}
