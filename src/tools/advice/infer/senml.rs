//! SenML packs: whether the base name is the device, and which metrics there are.

use std::collections::BTreeMap;

use hotspare_readings::Format;
use serde_json::Value;

use super::decoding::DecodedSample;
use super::writer::quoted;

/// The separators to try between device and metric, in order.
const SEPARATORS: [&str; 5] = ["::", "/", ":", "_", "-"];
/// Fields that identify an object as a SenML record.
const FIELDS: [&str; 9] = ["bn", "bt", "bu", "bv", "v", "vb", "vs", "vd", "s"];

/// Statistics of the sample packs.
#[derive(Debug, Default)]
pub(super) struct Packs {
    pub(super) packs: usize,
    pub(super) with_base_name: usize,
    pub(super) with_time: usize,
    /// How often each SenML name (`n`) occurs.
    pub(super) names: BTreeMap<String, usize>,
    pub(super) booleans: usize,
    pub(super) numbers: usize,
}

/// Whether the document looks like a SenML pack.
pub(super) fn is_pack(document: &Value) -> bool {
    let is_field = |object: &Value, names: &[&str]| names.iter().any(|name| object.get(name).is_some());
    document.as_array().is_some_and(|records| {
        let objects = records.iter().all(Value::is_object) && !records.is_empty();
        objects
            && records
                .iter()
                .all(|it| is_field(it, &FIELDS) && is_field(it, &["n", "bn", "bt"]) || is_field(it, &["v"]))
    })
}

impl Packs {
    pub(super) fn of(documents: &[Value]) -> Self {
        let mut packs = Self { packs: documents.len(), ..Self::default() };
        for document in documents {
            let records = document.as_array().map_or(&[][..], Vec::as_slice);
            let has = |names: &[&str]| records.iter().any(|it| names.iter().any(|name| it.get(name).is_some()));
            packs.with_base_name += usize::from(has(&["bn"]));
            packs.with_time += usize::from(has(&["bt", "t"]));
            for record in records {
                packs.booleans += usize::from(record.get("vb").is_some());
                packs.numbers += usize::from(record.get("v").is_some());
                if let Some(name) = record.get("n").and_then(Value::as_str) {
                    *packs.names.entry(name.to_owned()).or_default() += 1;
                }
            }
        }
        packs
    }

    /// The separator between device and metric. `None` if the base name is the device.
    pub(super) fn split(&self) -> Option<&'static str> {
        if self.with_base_name * 2 > self.packs {
            return None;
        }
        let is_cut = |separator: &&str| {
            let metrics: Option<Vec<_>> = self.names.keys().map(|name| Some(name.rsplit_once(*separator)?.1)).collect();
            metrics.is_some_and(|mut metrics| {
                metrics.sort_unstable();
                metrics.dedup();
                metrics.len() < self.names.len() && !metrics.contains(&"")
            })
        };
        SEPARATORS.into_iter().find(is_cut)
    }
}

/// Proposes `[input]` settings for SenML.
pub(super) fn propose(topic: &str, decoded: &DecodedSample, records: usize, packs: &Packs) -> String {
    let comment = format!("SenML packs: {} of {records} values are JSON", packs.packs);
    let mut writer = decoded.writer(topic, Format::Senml, &comment);
    if packs.booleans > 0 {
        writer.note(&format!("booleans = true would count {} values vb as 1 and 0", packs.booleans));
    }
    match packs.split() {
        None => writer.note(&format!(
            "The device is the base name, which {} of {} packs have; the metric is the name.",
            packs.with_base_name, packs.packs
        )),
        Some(split) => {
            writer.table("[input.senml]");
            let comment = format!(
                "{} of {} packs have no base name; names are split at the last separator",
                packs.packs - packs.with_base_name,
                packs.packs
            );
            writer.set("split", &quoted(split), &comment);
        }
    }
    writer.note(&format!(
        "Times are bt + t, which {} of {} packs have; the others use the Kafka timestamp.",
        packs.with_time, packs.packs
    ));
    let names: Vec<_> = packs.names.iter().take(20).map(|(name, count)| format!("{name} ({count})")).collect();
    writer.note(&format!(
        "Without [[input.value]] all {} numbers are read. Names: {}",
        packs.numbers,
        names.join(", ")
    ));
    writer.0
}
