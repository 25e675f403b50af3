//! The settings that programs of format level 4 can read. All others need rules version 2.

use serde_json::Value;

use super::Settings;
use crate::window::Shape;

/// The keys of each table, and the values of each enumeration. This list is frozen.
const KNOWN: [(&str, &str); 24] = [
    ("", "input window output"),
    (
        "input",
        "topic format records decode decode_base64 records_object documents missing missing_text booleans numeric_strings \
         device time value keep drop label senml limits dedup",
    ),
    ("input.format", "json senml influx"),
    ("input.dedup", "by keep"),
    ("input.device", "encoding from pointer pointers segment"),
    ("input.device.encoding", "text json amqp"),
    ("input.drop", "equals from pointer"),
    ("input.keep", "equals from pointer"),
    ("input.label", "from name pointer"),
    ("input.limits", "max_device_id max_future max_past max_readings_per_record min_time"),
    ("input.senml", "split"),
    ("input.time", "from on_absent on_implausible pointer unit zone"),
    ("input.time.unit", "s ms us ns auto"),
    (
        "input.value",
        "booleans members metric missing missing_text name name_pointer numeric_strings offset pointer scale",
    ),
    ("window", "name kind size advance gap unit zone grace idle_close retention"),
    ("window.kind", "tumbling hopping session calendar"),
    ("window.unit", "hour day week month"),
    ("output", "format emit variance dead_letter time_weighted_mean increase percentiles"),
    ("output.format", "json connect influx"),
    ("output.emit", "final changes"),
    ("output.dead_letter", "late rejected missing duplicate null_record"),
    ("output.time_weighted_mean", "hold metrics"),
    ("output.increase", "max_step metrics"),
    ("output.percentiles", "of metrics"),
];

const WINDOWS_PER_READING_MAX: i64 = 1000;

/// Names the settings that a program of format level 4 would refuse.
pub(super) fn unknown_settings(settings: &Settings) -> Vec<String> {
    let mut unknown = Vec::new();
    collect("", &settings.settings_json(), &mut unknown);
    for window in &settings.windows {
        if let Shape::Hopping { size_ms, advance_ms, .. } = window.shape
            && size_ms > advance_ms.saturating_mul(WINDOWS_PER_READING_MAX)
        {
            unknown.push(format!("a window.size above {WINDOWS_PER_READING_MAX} times window.advance"));
        }
    }
    unknown.extend(settings.tables().input.mapping_extensions().into_iter().map(str::to_owned));
    unknown.sort_unstable();
    unknown.dedup();
    unknown
}

fn collect(path: &str, value: &Value, unknown: &mut Vec<String>) {
    let Some((_, names)) = KNOWN.iter().find(|(known, _)| *known == path) else { return };
    let is_known = |name: &str| names.split(' ').any(|known| known == name);
    match value {
        Value::Array(items) => items.iter().for_each(|item| collect(path, item, unknown)),
        Value::String(name) if !is_known(name) => unknown.push(format!("{path} = {value}")),
        Value::Object(table) => {
            for (name, value) in table {
                let key = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
                if is_known(name) { collect(&key, value, unknown) } else { unknown.push(key) }
            }
        }
        _ => {}
    }
}
