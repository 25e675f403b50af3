//! Generates the settings page from the doc comments and defaults of the sections.

use std::fmt::Write as _;

use hotspare_types::testing::assert_up_to_date;
use serde_json::Value;

use crate::WITHOUT_EFFECT;
use crate::chart_schema::sections_schema;

const HEAD: &str = "# Settings

The configuration is one TOML file. Every command takes its path from `--config` or `HOTSPARE_CONFIG`; `--server` then defaults to the file's
`http.listen`. Otherwise the file is `/etc/hotspare/hotspare.toml` or, if that does not exist, `hotspare.toml` in the current folder.

The key `window.size` is `size` in the
table `[window]`. An environment variable overrides the file: `HOTSPARE_WINDOW__SIZE=1m`. `--set window.size=1m` overrides both.
Changes of `[input]`, `[window]`, `[output]`, `[devices]` and `[[alarm]]` need [`hotspare config apply`](../guide/changing-settings.md), and no restart.
Other settings take effect when the node restarts.

Durations are whole numbers with `ms`, `s`, `m`, `h` or `d`, and can be combined: `1h30m`. Sizes use `B`, `KiB`, `MiB`, `GiB` or `TiB`.

`hotspare config check` shows the effective settings, where each was set, and how long a failover will take. This page is generated from the configuration types.
";

/// The settings that most clusters need, in the order in which a new user needs them.
const ESSENTIAL: [&str; 20] = [
    "cluster.name",
    "cluster.expected_slots",
    "cluster.voters",
    "node.slot",
    "node.data_dir",
    "peers.listen",
    "peers.plaintext",
    "kafka.properties",
    "topics.replication_factor",
    "topics.min_insync_replicas",
    "input.topic",
    "input.format",
    "window.kind",
    "window.size",
    "window.grace",
    "output.emit",
    "replication.standbys",
    "active.commit_interval",
    "http.listen",
    "auth.tokens_file",
];

/// Interdependent timers and limits that rarely need tuning.
const ADVANCED: [&str; 29] = [
    "active.commit_bytes_max",
    "active.commit_entries_max",
    "checkpoint.changelog_bytes",
    "failover.antiflap_base",
    "failover.antiflap_max",
    "failover.antiflap_window",
    "failover.confirm_timeout",
    "failover.heartbeat_interval",
    "failover.probe_timeout",
    "failover.promote_timeout",
    "failover.stalled_after",
    "failover.stuck_after",
    "kafka.statistics_interval",
    "peers.frame_bytes_max",
    "raft.election_timeout_max",
    "raft.election_timeout_min",
    "raft.fsync_warn",
    "raft.heartbeat_interval",
    "raft.proof_election",
    "raft.proof_election_gap",
    "raft.quorum_loss_probe_interval",
    "raft.snapshot_entries",
    "topics.changelog_delete_retention",
    "topics.changelog_max_compaction_lag",
    "topics.changelog_min_cleanable_dirty_ratio",
    "topics.changelog_segment",
    "topics.changelog_segment_bytes",
    "topics.check_interval",
    "cluster.slot_takeover_after",
];

struct PageSection {
    /// The TOML header, such as `[input.time]`.
    name: String,
    meaning: String,
    settings: Vec<Setting>,
}

struct Setting {
    key: String,
    default: String,
    meaning: String,
}

/// The sections by name, each followed by the tables inside it.
fn tables() -> Vec<PageSection> {
    let schema = sections_schema();
    let mut tables = Vec::new();
    for (name, section) in schema["definitions"]["Sections"]["properties"].as_object().unwrap() {
        add(&mut tables, &schema["definitions"], name, section, false);
    }
    tables
}

/// The JSON Schema definition that a schema property refers to, if the property is a nested TOML table.
fn definition<'a>(definitions: &'a Value, property: &Value) -> Option<&'a Value> {
    let inner = ["allOf", "anyOf"].iter().find_map(|of| property[of].get(0)).unwrap_or(property);
    let name = inner["$ref"].as_str().or_else(|| property["items"]["$ref"].as_str())?.rsplit('/').next()?;
    Some(&definitions[name]).filter(|found| found["properties"].is_object())
}

fn add(tables: &mut Vec<PageSection>, definitions: &Value, name: &str, property: &Value, is_list: bool) {
    let section = definition(definitions, property).unwrap();
    // Several tables share this type, so only the property says what each is for.
    let purpose = if *section == definitions["EndpointSection"] { meaning(property) + " " } else { String::new() };
    let index = tables.len();
    let brackets = if is_list { format!("[[{name}]]") } else { format!("[{name}]") };
    tables.push(PageSection { name: brackets, meaning: purpose + &meaning(section), settings: Vec::new() });
    for (key, property) in section["properties"].as_object().unwrap() {
        let key = format!("{name}.{key}");
        if definition(definitions, property).is_some() && !WITHOUT_EFFECT.contains(&key.as_str()) {
            add(tables, definitions, &key, property, property["type"] == "array");
            continue;
        }
        let default = match &property["default"] {
            Value::Null => String::new(),
            Value::String(text) if text.is_empty() => String::new(),
            Value::Array(items) if items.is_empty() => String::new(),
            Value::Object(map) if map.is_empty() => String::new(),
            Value::String(text) => format!("`{text}`"),
            other => format!("`{other}`"),
        };
        tables[index].settings.push(Setting { key, default, meaning: meaning(property) });
    }
}

fn meaning(schema: &Value) -> String {
    let text = schema["description"].as_str().unwrap_or_default();
    // Strip the table name from the start of the description.
    let text = text.split_once("]`: ").map_or(text.to_owned(), |(_, text)| text[..1].to_uppercase() + &text[1..]);
    let mut text = text.split_whitespace().collect::<Vec<_>>().join(" ").replace('|', "\\|");
    for page in [
        "operate/security",
        "operate/status-page",
        "operate/kafka",
        "operate/failover-drills",
        "guide/mapping-your-data",
    ] {
        text = text.replace(&format!("`docs/{page}.md`"), &format!("[{page}.md](../{page}.md)"));
    }
    text
}

fn page() -> String {
    let tables = tables();
    let all = || tables.iter().flat_map(|table| &table.settings);
    let find = |key: &str| all().find(|setting| setting.key == key).unwrap_or_else(|| panic!("there is no {key}"));
    let mut text = String::from(HEAD);
    let mut write = |title: &str, meaning: &str, settings: &[&Setting]| {
        writeln!(text, "\n## {title}\n\n{meaning}\n\n| setting | default | meaning |\n|---|---|---|").unwrap();
        for Setting { key, default, meaning } in settings {
            writeln!(text, "| `{key}` | {default} | {meaning} |").unwrap();
        }
    };
    write("Set these first", "Most clusters need nothing else.", &ESSENTIAL.map(&find));
    let apart = |key: &str| [&ESSENTIAL[..], &ADVANCED, &WITHOUT_EFFECT].iter().any(|keys| keys.contains(&key));
    for table in &tables {
        let rest: Vec<_> = table.settings.iter().filter(|setting| !apart(&setting.key)).collect();
        if !rest.is_empty() {
            write(&table.name, &table.meaning, &rest);
        }
    }
    let why = "These timers and limits depend on each other. Change one only if a runbook says so.";
    write("Better left alone", why, &ADVANCED.map(&find));
    let why = "Configurations that have these settings are accepted. A node warns about them at startup.";
    writeln!(text, "\n## Without effect\n\n{why}\n").unwrap();
    writeln!(text, "{}.", WITHOUT_EFFECT.map(|key| format!("`{key}`")).join(", ")).unwrap();
    text
}

#[test]
fn the_page_of_settings_is_up_to_date() {
    assert_up_to_date("docs/reference/settings.md", &page());
}

#[test]
fn every_setting_says_what_it_does_and_those_without_effect_say_so() {
    for Setting { key, meaning, .. } in tables().iter().flat_map(|table| &table.settings) {
        assert!(meaning.ends_with(['.', ')']), "{key}: {meaning:?}");
        let has_none = meaning.starts_with("Accepted without effect");
        assert_eq!(has_none, WITHOUT_EFFECT.contains(&key.as_str()), "{key}: {meaning}");
    }
}
