//! The records of the alarm topic.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::Write as _;
use std::sync::Arc;

use hotspare_readings::text::{as_string, write_double, write_string};
use hotspare_types::PartitionId;
use sha2::{Digest as _, Sha256};

use super::condition::{Variable, label_values};
use super::rules::{Alarms, Rule};
use crate::devices::{Cell, Row};

/// The length of an id before it is written in hexadecimal.
const ID_BYTES: usize = 16;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Event<'a> {
    pub(crate) rule: &'a str,
    pub(crate) is_raised: bool,
    pub(crate) reason: &'static str,
    pub(crate) device: &'a str,
    pub(crate) metric: Option<&'a str>,
    pub(super) time_ms: i64,
    pub(super) since_ms: i64,
    pub(crate) raised_ms: i64,
    /// The alarm's position among those that its subject has raised.
    pub(super) number: u64,
    pub(super) value: Option<f64>,
    pub(super) labels: &'a [u8],
    /// The JSON object of the labels in the `raised` event, if it is known.
    pub(super) raised_labels: Option<&'a str>,
    /// The JSON object of the cells that the rule read when it raised the alarm.
    pub(super) cells: Option<&'a str>,
    /// The JSON object of the values that the rule has read as `latest`.
    pub(super) latest: Option<&'a str>,
}

/// The labels of the input, and then those of the rule.
fn labels<'a>(
    alarms: &'a Alarms,
    rule: Option<&'a Rule>,
    values: &'a [u8],
) -> impl Iterator<Item = (&'a String, Option<&'a str>)> {
    let fixed = rule.into_iter().flat_map(|rule| &rule.labels).map(|(name, value)| (name, Some(value.as_str())));
    alarms.labels.iter().zip(label_values(values)).chain(fixed)
}

/// Writes the labels as a JSON object.
pub(super) fn write_labels(text: &mut Vec<u8>, alarms: &Alarms, rule: Option<&Rule>, values: &[u8]) {
    text.push(b'{');
    for (index, (name, value)) in labels(alarms, rule, values).enumerate() {
        text.extend((index > 0).then_some(b','));
        write_string(text, name);
        text.push(b':');
        write_optional(text, value);
    }
    text.push(b'}');
}

/// The JSON object of the cells that the rule's conditions name, or `None` if they name none.
#[cold]
pub(super) fn cells_of(rule: &Rule, row: Row<'_>) -> Option<Arc<str>> {
    let mut cells = BTreeMap::new();
    for variable in rule.conditions().flat_map(|(_, condition)| condition.variables()) {
        match variable {
            Variable::Cell(column) => cells.insert(column.name.as_str(), row.value(column)),
            Variable::Listed => cells.insert("listed", Cell::Flag(row.is_listed())),
            _ => None,
        };
    }
    let member = |(name, cell)| match cell {
        Cell::Text(text) => format!("\"{name}\":{}", as_string(|out| write_string(out, text))),
        Cell::Number(_) | Cell::Flag(_) => format!("\"{name}\":{cell}"),
    };
    let members = Vec::from_iter(cells.into_iter().map(member));
    if members.is_empty() { None } else { Some(format!("{{{}}}", members.join(",")).into()) }
}

fn write_optional(text: &mut Vec<u8>, content: Option<&str>) {
    match content {
        Some(content) => write_string(text, content),
        None => text.extend_from_slice(b"null"),
    }
}

impl<'a> Event<'a> {
    pub(crate) fn state(&self) -> &'static str {
        if self.is_raised { "raised" } else { "cleared" }
    }

    /// Orders the open alarms of a rule like `AlarmPosition` of a query.
    pub(crate) fn sort_key(&self) -> (Reverse<i64>, &'a str, Option<&'a str>) {
        (Reverse(self.raised_ms), self.device, self.metric)
    }

    pub(crate) fn has_labels(&self, alarms: &Alarms, wanted: &[(String, String)]) -> bool {
        let value_of =
            |wanted| labels(alarms, alarms.rule(self.rule), self.labels).find(|(name, _)| *name == wanted)?.1;
        wanted.iter().all(|(name, value)| value_of(name).unwrap_or_default() == value)
    }

    pub(crate) fn id(&self, partition: PartitionId) -> u128 {
        let mut text = b"[".to_vec();
        for name in [Some(self.rule), Some(self.device), self.metric] {
            write_optional(&mut text, name);
            text.push(b',');
        }
        _ = write!(text, "{partition},{},{}]", self.raised_ms, self.number);
        Sha256::digest(&text).iter().take(ID_BYTES).fold(0, |id, byte| id << 8 | u128::from(*byte))
    }

    /// Writing to memory does not fail.
    pub(crate) fn write(&self, text: &mut Vec<u8>, partition: PartitionId, alarms: &Alarms, is_history: bool) {
        let (Self { rule, reason, .. }, id, state) = (self, self.id(partition), self.state());
        _ = write!(text, r#"{{"id":"{id:032x}","alarm":"{rule}","state":"{state}","reason":"{reason}","device":"#);
        write_string(text, self.device);
        text.extend_from_slice(b",\"metric\":");
        write_optional(text, self.metric);
        match &alarms.source {
            Some(source) => _ = write!(text, r#","topic":"{}","partition":{}"#, source.topic, source.partition),
            None => _ = write!(text, r#","partition":{partition}"#),
        }
        let Self { time_ms, since_ms, raised_ms, .. } = self;
        _ = write!(text, r#","time_ms":{time_ms},"since_ms":{since_ms},"raised_ms":{raised_ms},"value":"#);
        match self.value {
            Some(value) => write_double(text, value),
            None => write_optional(text, None),
        }
        if let Some(latest) = self.latest {
            _ = write!(text, r#","latest":{latest}"#);
        }
        text.extend_from_slice(b",\"labels\":");
        let rule = alarms.rule(rule);
        let labels_from = text.len();
        write_labels(text, alarms, rule, self.labels);
        if let Some(labels) = self.raised_labels.filter(|labels| *labels.as_bytes() != text[labels_from..]) {
            _ = write!(text, r#","raised_labels":{labels}"#);
        }
        if let Some(cells) = self.cells.filter(|_| self.is_raised) {
            _ = write!(text, r#","row":{cells}"#);
        }
        if let Some(summary) = rule.and_then(|rule| rule.summary.as_ref()) {
            text.extend_from_slice(b",\"summary\":");
            write_string(text, summary);
        }
        if is_history {
            text.extend_from_slice(b",\"history\":true");
        }
        text.push(b'}');
    }
}
