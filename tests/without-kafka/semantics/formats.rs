//! Runs the examples of `docs/guide/mapping-your-data.md`.

use std::collections::BTreeSet;

use base64::Engine;
use hotspare_readings::Reason;

use super::explain::outcome;
use super::with_files;

/// A configuration of the page and the lines of the table below it: values, outcomes and reasons.
struct Section {
    config: String,
    rows: Vec<(String, String, String)>,
}

fn sections() -> Vec<Section> {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/guide/mapping-your-data.md");
    let (mut sections, mut is_config) = (Vec::<Section>::new(), false);
    for line in std::fs::read_to_string(path).expect("the page").lines() {
        match (line, sections.last_mut()) {
            ("```toml", _) => {
                is_config = true;
                sections.push(Section { config: String::new(), rows: Vec::new() });
            }
            ("```", _) => is_config = false,
            (line, Some(section)) if is_config => section.config += &format!("{line}\n"),
            (line, Some(section)) if line.starts_with("| `") => {
                let (value, rest) = line["| `".len()..].split_once("` | ").expect("a value");
                let (outcomes, why) = rest.split_once(" | ").expect("outcomes");
                section.rows.push((value.to_owned(), outcomes.to_owned(), why.to_owned()));
            }
            _ => {}
        }
    }
    sections
}

fn record(offset: usize, value: &str) -> String {
    let mut bytes = Vec::new();
    let mut rest = value;
    while let Some(hex) = rest.strip_prefix("\\x") {
        bytes.push(u8::from_str_radix(&hex[..2], 16).expect("two hexadecimal digits"));
        rest = &hex[2..];
    }
    bytes.extend_from_slice(rest.as_bytes());
    let mut record = serde_json::json!({
        "partition": 0, "offset": offset, "timestamp": 1_704_067_200_000i64, "key": "site/a1/t", "headers": [["msg", "7"]],
    });
    if value != "(null)" {
        record["value_base64"] = base64::engine::general_purpose::STANDARD.encode(bytes).into();
    }
    format!("{record}\n")
}

#[test]
fn every_line_of_the_page_has_the_outcome_that_it_says() {
    let mut met = BTreeSet::new();
    for Section { config, rows } in sections() {
        assert!(!rows.is_empty(), "{config}");
        let records: String = rows.iter().enumerate().map(|(offset, (value, ..))| record(offset, value)).collect();
        let (text, report) = with_files(&config, &records, hotspare_advice::sample::explain);
        // The rows of a table share their time, and some show a failure.
        let is_shown = |warning: &String| {
            ["different values", "readings repeat", "an expression has rejected", "all recent values"]
                .iter()
                .any(|words| warning.contains(words))
        };
        assert!(
            report.advice.warnings.iter().chain(&report.advice.notes).all(is_shown),
            "{config}{:#?}",
            report.advice
        );
        for (offset, (value, wanted, why)) in rows.iter().enumerate() {
            let place = format!("p0 o{offset}");
            let is_here = |line: &&str| {
                line.strip_prefix(&place).is_some_and(|rest| rest.starts_with(':') || rest.starts_with(" body"))
            };
            let lines: Vec<_> = text.lines().filter(is_here).collect();
            let found: Vec<_> = lines.iter().map(|line| outcome(line).0).collect();
            assert_eq!(found.join(", "), *wanted, "{value}\n{lines:?}");
            for reading in why.split('`').skip(1).step_by(2) {
                let [device, metric, "=", number] = Vec::from_iter(reading.split(' '))[..] else { continue };
                let parts =
                    [format!("device {device:?}"), format!("metric {metric:?}"), format!("value {number} from")];
                assert!(lines.iter().any(|line| parts.iter().all(|part| line.contains(part))), "{reading}\n{lines:?}");
            }
            met.extend(found.into_iter().map(str::to_owned));
        }
    }
    // The page must show every outcome that needs neither a bug nor a registry.
    let rejected =
        Reason::ALL.into_iter().filter(|reason| ![Reason::InternalError, Reason::BadSchema].contains(reason));
    let all = rejected.map(|reason| format!("rejected {reason}"));
    let others = ["counted", "late", "missing", "duplicate", "null_record"].map(str::to_owned);
    assert_eq!(met, all.chain(others).collect());
}

/// The language and the content of each code block.
fn blocks(page: &str) -> Vec<(String, String)> {
    let (mut blocks, mut open) = (Vec::new(), None::<(String, String)>);
    for line in page.lines() {
        match (line.strip_prefix("```"), &mut open) {
            (Some(_), Some(_)) => blocks.extend(open.take()),
            (Some(kind), None) => open = Some((kind.to_owned(), String::new())),
            (None, Some((_, text))) => *text += &format!("{line}\n"),
            (None, None) => {}
        }
    }
    blocks
}

/// Each example has a configuration, payloads, and some fields of the expected outputs.
#[test]
fn the_examples_of_windows_give_what_the_page_shows() {
    let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/guide/windows-and-aggregates.md"))
        .expect("the page");
    let (blocks, mut shown) = (blocks(&page), 0);
    for example in blocks.chunks(3) {
        let [(toml, config), (json, payloads), (result, wanted)] = example else { panic!("{example:?}") };
        assert_eq!([&**toml, json, result], ["toml", "json", "result"]);
        // Two days later, so that no time is in the future.
        let of_payload = |(offset, payload)| record(offset, payload).replace("1704067200000", "1704240000000");
        let records = payloads.lines().enumerate().map(of_payload);
        let (text, report) = with_files(config, &records.collect::<String>(), hotspare_advice::sample::run);
        assert_eq!([report.advice.warnings, report.advice.notes].concat(), [""; 0], "{config}");
        let outputs: Vec<_> = text.lines().filter(|line| line.starts_with("{\"output\"")).collect();
        for fields in wanted.lines() {
            let has_all = |output: &&&str| fields.split(' ').all(|field| output.contains(&format!("{field},")));
            assert!(outputs.iter().any(|output| has_all(&output)), "{fields}\n{text}");
            shown += 1;
        }
    }
    assert_eq!(shown, 17);
}
