use hotspare_cluster_core::history::{CompleteSince, HistoryEvent};
use hotspare_types::PartitionId;
use serde_json::json;

use super::*;
use crate::period::History;
use crate::period::tests::{failover, history, operation, standstill};

fn filtered(history: History, filter: Filter<'_>) -> String {
    page("<b>&", &Period::new(history, None, None), filter, 99.9)
}

fn whole(history: History) -> String {
    filtered(history, Filter::default())
}

/// The text of the body, with `|` after each cell.
fn text(html: &str) -> String {
    let body = html.split_once("<body>").unwrap().1.replace("</td>", "|");
    body.split('<').map(|part| part.split_once('>').map_or(part, |(_, text)| text)).collect()
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part} in {text}");
    }
}

/// They take 20 ms, 21 ms and so on.
fn failovers(count: i64) -> impl Iterator<Item = HistoryEvent> {
    (0..count).map(|index| failover(10 + index as u64, 1_000 * (index + 1), 20 + index))
}

#[test]
fn percentiles_need_enough_samples() {
    let unprotected = |count| failovers(count).map(|event| HistoryEvent { protected_at: None, ..event });
    let few = text(&whole(history(unprotected(3))));
    assert_has(&few, &["failover, process_dead|3|20 ms|21 ms|N &lt; 20|N &lt; 100|22 ms|"]);
    let many = text(&whole(history(unprotected(100))));
    assert_has(&many, &["|100|20 ms|70 ms|114 ms|118 ms|119 ms|", "longest 15 of 100", "newest 60 of 100"]);
}

#[test]
fn outages_share_one_unit_and_a_standstill_is_a_bar_and_a_gap() {
    let events = history([failover(3, 100_000, 275), failover(4, 200_000, 8_956)]);
    let html = whole(History { standstills: vec![standstill(500_000, 530_100)], ..events });
    assert_has(&text(&html), &["Worst outage: 30 s", "|0.275 s|0.250 smissed|", "|8.956 s|", "|30 s|–|"]);
    assert_has(&html, &[r#"style="left:0.000%;width:75.250%" title="30 s""#, ">40 s<", ">00:05<"]);
    assert_eq!(html.matches(r#"class="bar gap" style="left:50.000%;width:3.010%""#).count(), 2);
}

#[test]
fn a_filter_is_named_and_changes_no_verdict() {
    let slow = || history([failover(3, 100_000, 275)]);
    for (kind, partition, flags) in
        [(Some("switchover"), None, "--kind switchover"), (Some("outage"), Some(0), "--kind outage --partition 0")]
    {
        let text = text(&filtered(slow(), Filter { kind, partition: partition.map(PartitionId) }));
        let none = format!("No such outages are recorded for this period that match {flags}.");
        assert_has(&text, &[&format!("Filter: {flags}."), &none, "missed by 1 of 1", "real outages|1|"]);
        assert!(!text.contains("Each outage") && !text.contains("Changes"), "{text}");
    }
    assert_has(&text(&filtered(slow(), Filter { kind: Some("outage"), partition: None })), &["Each outage"]);
    assert_has(&filtered(slow(), Filter { kind: None, partition: Some(PartitionId(2)) }), &["has no partition 2"]);
}

#[test]
fn each_change_of_the_period_has_its_time_its_author_and_its_reason() {
    let drain = |id, at_ms| {
        operation(id, at_ms, json!({"kind": "drain", "slot": "node-2", "evacuate": false, "reason": "<i>\u{202e}"}))
    };
    let complete_since = CompleteSince { operations: Some(WallTime(4_000)), ..CompleteSince::default() };
    let history = History { operations: vec![drain(1, -5_000), drain(2, 5_000)], complete_since, ..history([]) };
    let text = text(&page("a", &Period::new(history, Some(WallTime(0)), None), Filter::default(), 99.9));
    assert_has(&text, &[r"1970-01-01T00:00:05.000Z|drain node-2|alice|&lt;i&gt;\u202e|done|"]);
    assert_has(&text, &["Operations before 1970-01-01T00:00:04.000Z may be missing"]);
    assert_eq!(text.matches("drain node-2").count(), 1);
}

#[test]
fn the_page_is_escaped_and_self_contained() {
    let html = whole(history(failovers(70)));
    for foreign in ["http://", "https://", "src=", "href=", "@import", "url("] {
        assert!(!html.contains(foreign), "{foreign}");
    }
    assert!(!html.contains("<b>"));
    assert_has(&html, &["Recovery times of &lt;b&gt;&amp;", "width=device-width", "catch_up 0.002 s"]);
    let has_bad_number = |text: &str| text.contains("NaN") || text.contains("inf%");
    assert!(!has_bad_number(&html) && !has_bad_number(&whole(History::default())));
}
