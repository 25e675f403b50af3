//! Evaluates the tiles of all dashboards as Grafana does.

use std::collections::BTreeMap;

use hotspare_harness::{WITHIN, wait_until_or_explain};
use serde_json::Value;

use super::expressions::read;
use super::prometheus::Prometheus;

/// The color and the text of a value. `None` stands for a query without a result.
fn display(defaults: &Value, value: Option<f64>) -> String {
    let value = value.filter(|value| !value.is_nan());
    let mapped = defaults["mappings"].as_array().into_iter().flatten().find_map(|mapping| match value {
        None => (mapping["options"]["match"] == "null+nan").then_some(&mapping["options"]["result"]),
        Some(value) => mapping["options"].get(value.to_string()),
    });
    let steps = defaults["thresholds"]["steps"].as_array().expect("steps");
    let step = steps.iter().rfind(|step| step["value"].as_f64() <= value).expect("a base step");
    let text = mapped.map_or_else(|| value.unwrap_or(f64::NAN).into(), |mapped| mapped["text"].clone());
    format!("{} {text}", mapped.unwrap_or(step)["color"]).replace('"', "")
}

/// What each tile shows now, by title. A tile with several series shows several values.
fn tiles(prometheus: &Prometheus) -> BTreeMap<String, String> {
    let mut shown = BTreeMap::new();
    for name in ["overview", "partitions", "pipeline", "drills"] {
        let dashboard: Value = read(&format!("grafana/{name}.json")).parse().expect("JSON");
        for tile in dashboard["panels"].as_array().expect("panels").iter().filter(|panel| panel["type"] == "stat") {
            let (title, target) = (tile["title"].as_str().expect("a title"), &tile["targets"][0]);
            assert!(target["instant"] == true && target["range"] != true, "{title} would show an old value");
            let found = prometheus.query(&target["expr"].as_str().expect("a query").replace("$cluster", ".*"), 0.0);
            let values = found.iter().map(|(_, value)| Some(*value)).chain(found.is_empty().then_some(None));
            let values: Vec<_> = values.map(|value| display(&tile["fieldConfig"]["defaults"], value)).collect();
            shown.insert(title.to_owned(), values.join(", "));
        }
    }
    shown
}

/// Waits until the display of each tile starts with the text for its title, or else is accepted by `others`.
pub fn wait_for_tiles(prometheus: &Prometheus, expected: &[(&str, &str)], others: fn(&str) -> bool) {
    let wrong = || {
        let mut tiles = tiles(prometheus);
        assert!(expected.iter().all(|(title, _)| tiles.contains_key(*title)), "{expected:?}");
        tiles.retain(|title, shown| match expected.iter().find(|(named, _)| named == title) {
            Some((_, start)) => !shown.starts_with(start),
            None => !others(shown),
        });
        tiles
    };
    wait_until_or_explain(
        "the tiles are right",
        WITHIN,
        || wrong().is_empty().then_some(()),
        || format!("{:#?}", wrong()),
    );
}

pub fn wait_for_unknown_tiles(prometheus: &Prometheus) {
    wait_for_tiles(prometheus, &[], |shown| shown == "red unknown");
}

pub fn wait_for_healthy_tiles(prometheus: &Prometheus) {
    wait_for_tiles(prometheus, &[("Partitions not working", "green 0")], |shown| !shown.contains("red"));
}
