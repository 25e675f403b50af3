//! Serializes settings without their defaults, for commits to record, and compares settings key by key.

use hotspare_types::InputPartition;
use hotspare_types::units::Timespan;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};

use super::{AlarmSection, DevicesSection, InputSection, InputStart, OutputSection, Settings, WindowsSection};

/// The names of the tables that determine results.
pub(super) const TABLES: [&str; 5] = ["input", "window", "output", "alarm", "devices"];

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Tables {
    #[serde(deserialize_with = "input_from_json")]
    pub(super) input: InputSection,
    pub(super) window: WindowsSection,
    pub(super) output: OutputSection,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) alarm: Vec<AlarmSection>,
    #[serde(skip_serializing_if = "DevicesSection::is_empty")]
    pub(super) devices: DevicesSection,
    /// With several topics: what the partition with these settings reads.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) source: Option<InputPartition>,
}

fn input_from_json<'de, D: Deserializer<'de>>(table: D) -> Result<InputSection, D::Error> {
    InputSection::from_json(Value::deserialize(table)?).map_err(serde::de::Error::custom)
}

/// A setting that differs between two configurations.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Difference {
    /// The key, such as `window.grace`, or `window.day.grace` for the `[[window]]` named `day`.
    pub key: String,
    /// The JSON value in the first configuration, if it is set.
    pub one: Option<String>,
    /// The JSON value in the second configuration, if it is set.
    pub other: Option<String>,
}

pub(super) fn write(tables: &Tables) -> String {
    // These keys do not affect the results of a partition that has started, so they are not recorded.
    let input = InputSection { start: InputStart::Earliest, adopt_automatically: None, ..tables.input.clone() };
    let tables = Tables { input, ..tables.clone() };
    let omitted = Tables { window: WindowsSection::default().as_stored(), ..Tables::default() };
    let written = [&tables, &omitted].map(|tables| serde_json::to_value(tables).unwrap_or_default());
    let [mut tables, defaults] = written;
    normalize_durations(&mut tables);
    without_defaults(tables, &defaults).to_string()
}

/// Rewrites compound durations in a single unit (`1h30m` as `90m`), as stored settings have them.
fn normalize_durations(value: &mut Value) {
    /// Frozen, because stored settings have all other durations as they were written.
    const KEYS: [&str; 10] =
        ["max_future", "max_past", "keep", "size", "advance", "gap", "grace", "idle_close", "retention", "hold"];
    match value {
        Value::Array(tables) => tables.iter_mut().for_each(normalize_durations),
        Value::Object(table) => {
            for (key, value) in table {
                match value {
                    Value::String(text) if KEYS.contains(&key.as_str()) => *text = Timespan::single_unit(text),
                    _ => normalize_durations(value),
                }
            }
        }
        _ => {}
    }
}

fn without_defaults(value: Value, default: &Value) -> Value {
    match (value, default) {
        (Value::Object(fields), Value::Object(defaults)) => {
            let differs = |(name, value): &(String, Value)| defaults.get(name) != Some(value);
            let rest = |(name, value): (String, Value)| {
                let default = defaults.get(&name).unwrap_or(&Value::Null);
                let value = without_defaults(value, default);
                (name, value)
            };
            Value::Object(fields.into_iter().filter(differs).map(rest).collect())
        }
        (value, _) => value,
    }
}

impl Tables {
    pub(super) fn from_stored(json: Value) -> Option<Self> {
        let tables: Self = serde_json::from_value(json).ok()?;
        Some(Self { window: tables.window.as_stored(), ..tables })
    }

    /// Lists the differing settings by key. The list is empty only if the tables are equal.
    pub(super) fn differences(&self, other: &Self) -> Vec<Difference> {
        let (mut one, mut found) = (Self { source: other.source.clone(), ..self.clone() }, Vec::new());
        // A single [window] may be unnamed, and gets a name when a second definition is added.
        if let ([only], [first, ..]) = (one.window.0.as_mut_slice(), other.window.0.as_slice())
            && only.name.is_none()
            && first.name.is_some()
        {
            only.name.clone_from(&first.name);
            let named = first.name.as_ref().map(|name| Value::from(name.as_str()).to_string());
            found.push(Difference { key: "window.name".to_owned(), one: None, other: named });
        }
        compare(String::new(), Some(&one.by_name()), Some(&other.by_name()), &mut found);
        if found.is_empty() && one != *other {
            let order = |tables: &Self| serde_json::to_string(tables).ok();
            found.push(Difference { key: "order".to_owned(), one: order(self), other: order(other) });
        }
        found
    }

    /// Converts the settings to JSON, with `[[window]]`, `[[input.value]]` and `[[alarm]]` tables keyed by name instead of position.
    fn by_name(&self) -> Value {
        let mut tables = serde_json::to_value(self).unwrap_or_default();
        if self.window.0.iter().all(|window| window.name.is_some()) {
            tables["window"] = keyed_by_name(&self.window.0, |window| window.name.as_deref().unwrap_or_default());
        }
        tables["alarm"] = keyed_by_name(&self.alarm, |alarm| &alarm.name);
        tables["devices"] = serde_json::json!(self.devices);
        let values = &self.input.value;
        if !values.is_empty() && values.iter().all(|value| !value.name.is_empty()) {
            tables["input"]["value"] = keyed_by_name(values, |value| &value.name);
        }
        tables
    }
}

fn keyed_by_name<'a, Section: Serialize>(all: &'a [Section], name: impl Fn(&'a Section) -> &'a str) -> Value {
    let one = |section| {
        let mut fields = serde_json::to_value(section).unwrap_or_default();
        if let Value::Object(fields) = &mut fields {
            fields.remove("name");
        }
        (name(section).to_owned(), fields)
    };
    Value::Object(all.iter().map(one).collect::<Map<_, _>>())
}

impl Settings {
    /// Returns only the settings, as they are stored: without a `grace` of `0s` or an `idle_close` of `off`.
    #[must_use]
    pub fn settings_json(&self) -> Value {
        let mut text: Map<String, Value> = serde_json::from_str(&self.serialized).unwrap_or_default();
        text.retain(|name, _| TABLES.contains(&name.as_str()) || name == "source");
        Value::Object(text)
    }

    /// Returns the settings in the form that [`Settings::from_json`] accepts.
    #[must_use]
    pub fn to_json(&self) -> Value {
        let mut json = self.settings_json();
        json["window"] = serde_json::json!(self.tables().window);
        json
    }

    pub(super) fn tables(&self) -> Tables {
        Tables::from_stored(self.settings_json()).unwrap_or_default()
    }

    /// Lists the differing settings by key.
    #[must_use]
    pub fn differences(&self, other: &Self) -> Vec<Difference> {
        self.tables().differences(&other.tables())
    }
}

fn compare(key: String, one: Option<&Value>, other: Option<&Value>, differences: &mut Vec<Difference>) {
    if one == other {
        return;
    }
    if let (Some(Value::Object(one)), Some(Value::Object(other))) = (one, other) {
        let names: std::collections::BTreeSet<_> = one.keys().chain(other.keys()).collect();
        for name in names {
            let key = if key.is_empty() { name.clone() } else { format!("{key}.{name}") };
            compare(key, one.get(name), other.get(name), differences);
        }
        return;
    }
    let text = |value: Option<&Value>| value.map(ToString::to_string);
    differences.push(Difference { key, one: text(one), other: text(other) });
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHORT: &str = "[input]\ntopic = \"t\"\n[window]\nsize = \"10m\"\n";
    const LONG: &str = "[input]\ntopic = \"t\"\nmissing = [-999]\nstart = \"latest\"\n[input.time]\nzone = \"Europe/Berlin\"\n\
        [[input.value]]\nname = \"a\"\npointer = \"/a\"\nscale = 0.1\n[[window]]\nname = \"hour\"\nsize = \"1h\"\n[[window]]\n\
        name = \"day\"\nkind = \"calendar\"\nunit = \"day\"\nzone = \"Europe/Berlin\"\n[output]\ndead_letter = []\n";

    #[test]
    fn serialized_settings_round_trip() {
        for text in [SHORT, LONG] {
            let settings = Settings::from_toml(text).unwrap();
            let read = Settings::from_serialized(&settings.serialized())
                .unwrap_or_else(|| panic!("{}", settings.serialized()));
            assert_eq!((read.hash(), read.serialized()), (settings.hash(), settings.serialized()));
        }
        let short = Settings::from_toml(SHORT).unwrap();
        assert_eq!(
            short.with_rules_version(1).unwrap().serialized(),
            r#"{"input":{"topic":"t"},"window":{"grace":"5m","idle_close":"35d","size":"10m"}}"#
        );
        assert!(Settings::from_serialized("{\"input\":{\"topic\":\"t\",\"of_later\":1}}").is_none());
    }

    #[test]
    fn compound_durations_are_stored_in_a_single_unit() {
        let template = "[input]\ntopic = '1h30m'\nlimits = { max_future = @, max_past = @ }\n\
            dedup = { by = 'reading', keep = @ }\n[output]\ntime_weighted_mean = { hold = @ }\n\
            [[window]]\nname = 'a'\nkind = 'hopping'\nsize = @\nadvance = @\ngrace = @\nidle_close = @\nretention = @\n\
            [[window]]\nname = 'b'\nkind = 'session'\ngap = @\nretention = @\n";
        let compile = |duration| Settings::from_toml(&template.replace('@', duration)).unwrap();
        let (compound, single) = (compile("'1h30m'"), compile("'90m'"));
        assert_eq!((compound.hash(), compound.serialized()), (single.hash(), single.serialized()));
        assert_eq!(compound.tables().input.topic, "1h30m");
        assert_eq!(compile("'120m'").serialized(), single.serialized().replace("90m", "120m"));
    }

    fn found(one: &str, other: &str) -> Vec<[String; 3]> {
        let [one, other] = [one, other].map(|text| Settings::from_toml(text).unwrap());
        let text = |value: Option<String>| value.unwrap_or_else(|| "-".to_owned());
        one.differences(&other).into_iter().map(|it| [it.key, text(it.one), text(it.other)]).collect()
    }

    #[test]
    fn differences_are_named_with_both_values() {
        let other = format!("{SHORT}grace = \"15m\"\n[output]\nemit = \"changes\"\n");
        let wanted = [["output.emit", "\"final\"", "\"changes\""], ["window.grace", "\"5m\"", "\"15m\""]];
        assert_eq!(found(SHORT, &other), wanted);
        assert!(found(SHORT, SHORT).is_empty());
    }

    #[test]
    fn windows_and_values_are_compared_by_their_names() {
        let other = LONG.replace("size = \"1h\"", "size = \"1h\"\ngrace = \"1m\"").replace("0.1", "0.2");
        let wanted = [["input.value.a.scale", "0.1", "0.2"], ["window.hour.grace", "\"5m\"", "\"1m\""]];
        assert_eq!(found(LONG, &other), wanted);
        let hour = "[[window]]\nname = \"hour\"\n";
        let day = "[[window]]\nname = \"day\"\nsize = \"1d\"\n";
        let two = format!("[input]\ntopic = \"t\"\n{hour}{day}");
        let keys: Vec<_> = found("[input]\ntopic = \"t\"\n", &two).into_iter().map(|[key, ..]| key).collect();
        assert_eq!(keys, ["window.name", "window.day"]);
        let turned = format!("[input]\ntopic = \"t\"\n{day}{hour}");
        assert_eq!(found(&two, &turned).len(), 1, "the order counts");
    }
}
