//! Finds a second field for the device name when readings clash: they have the same device, time and metric but different values.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::device::Device;
use super::field::{Field, Fields, text_of};
use super::names::{self, Exclusion};

/// Up to one conflicting value (same device, time and metric) in this many readings is ignored as chance.
const BODIES_PER_CHANCE_CLASH: usize = 20;

/// Only this many values and candidate fields are compared, because the work grows with their product.
const COMPARED_MAX: usize = 64;

/// A field that tells apart readings with the same device, time and metric.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Discriminator {
    pub(super) pointer: String,
    /// The number of readings that share device, time and metric with another reading but differ in value.
    pub(super) clashes: usize,
    /// What `clashes` drops to once the field is part of the device name.
    pub(super) remaining: usize,
    /// Whether every reading has the field, which a composite device name requires.
    pub(super) is_in_all_bodies: bool,
}

pub(super) struct ComparedBody<'v> {
    /// The JSON object that contains the device field: `body` or its enclosing document.
    pub(super) holder: &'v Value,
    pub(super) body: &'v Value,
    /// A grouping key that includes the event time. Values are compared only within a group.
    pub(super) group: String,
}

/// Finds the field that best tells apart readings with the same device and time but different values. `fields` describes the
/// objects that contain the device, and `values` are the pointers to the measurements.
pub(super) fn find(
    bodies: &[ComparedBody<'_>],
    fields: &Fields,
    device: &Device,
    values: &[&str],
) -> Option<Discriminator> {
    let [device] = device.pointers.as_slice() else { return None };
    let mapped = BTreeSet::from_iter(values);
    let values = &values[..values.len().min(COMPARED_MAX)];
    let text = |body: &Value, pointer: &str| body.pointer(pointer).and_then(text_of);
    // Counts the conflicting values per device, time and metric, with the field `more` added to the device name.
    let clashes = |more: Option<&str>| {
        let mut groups: BTreeMap<_, BTreeSet<String>> = BTreeMap::new();
        for ComparedBody { holder, body, group: same } in bodies {
            for value in values {
                if let Some(number) = text(body, value) {
                    let more = more.and_then(|more| text(holder, more));
                    groups.entry((text(holder, device), same, more, *value)).or_default().insert(number);
                }
            }
        }
        groups.values().map(|numbers| numbers.len() - 1).sum::<usize>()
    };
    let all = clashes(None);
    if all * BODIES_PER_CHANCE_CLASH <= bodies.len() * values.len() || all < 2 {
        return None;
    }
    let is_text = |(pointer, field): &(&str, &Field)| {
        let is_other = *pointer != device && !mapped.contains(pointer) && !field.is_in_array;
        let is_label = field.numbers.is_empty() || names::exclusion(pointer, field) == Some(Exclusion::Message);
        is_other && is_label && field.texts.len() > 1 && field.texts.len() * 2 <= fields.bodies
    };
    let of = |(pointer, field): (&str, &Field)| {
        let is_in_all = field.texts.values().sum::<usize>() == fields.bodies;
        Discriminator {
            pointer: pointer.to_owned(),
            clashes: all,
            remaining: clashes(Some(pointer)),
            is_in_all_bodies: is_in_all,
        }
    };
    let found = fields
        .in_order()
        .into_iter()
        .filter(is_text)
        .take(COMPARED_MAX)
        .map(of)
        .filter(|discriminator| discriminator.remaining * 4 <= all);
    let texts = |discriminator: &Discriminator| {
        fields.by_pointer.get(&discriminator.pointer).map_or(0, |field| field.texts.len())
    };
    found.min_by_key(|discriminator| (!discriminator.is_in_all_bodies, discriminator.remaining, texts(discriminator)))
}

impl Discriminator {
    /// Adds the field to the device name if every reading has it. Otherwise only mentions it in the generated TOML comment.
    pub(super) fn add_to(&self, device: Device) -> Device {
        let Discriminator { pointer, clashes, remaining: left, is_in_all_bodies: is_in_all } = self;
        let why = format!("{}; {clashes} readings differ from others of the same device and time", device.comment);
        if !is_in_all {
            let comment = format!("{why}; UNSURE: {pointer:?} tells them apart, but not all readings have it");
            return Device { comment, ..device };
        }
        device.with_pointer(pointer, format!("{why}, {left} with {pointer:?}"))
    }
}
