//! Readings of one device and time that differ: another field tells their devices apart.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::device::Device;
use super::field::{Field, Fields, text_of};
use super::names::{self, Aside};

/// Of so many bodies one may clash with another by chance.
const CHANCE: usize = 20;

/// A field that tells readings apart.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Apart {
    pub(super) pointer: String,
    /// So many bodies have the device, the time and the metrics of another, and other values.
    pub(super) clashes: usize,
    /// So many of them are left with the field.
    pub(super) left: usize,
    /// Whether all bodies have it: a device of several texts needs all of them.
    pub(super) is_whole: bool,
}

/// A body as it is compared with others.
pub(super) struct Compared<'v> {
    /// The body or its document, wherever the device stands.
    pub(super) place: &'v Value,
    pub(super) body: &'v Value,
    /// What tells readings apart in any case, such as the time.
    pub(super) same: String,
}

/// The field without which readings of several things would be one series. `fields`: those of the places. `values`: pointers into the bodies.
pub(super) fn find(bodies: &[Compared<'_>], fields: &Fields, device: &Device, values: &[&str]) -> Option<Apart> {
    let [device] = device.pointers.as_slice() else { return None };
    let text = |body: &Value, pointer: &str| body.pointer(pointer).and_then(text_of);
    // The bodies with another value for the same device, time and metric.
    let clashes = |more: Option<&str>| {
        let mut groups: BTreeMap<_, BTreeSet<String>> = BTreeMap::new();
        for Compared { place, body, same } in bodies {
            for value in values {
                if let Some(number) = text(body, value) {
                    let more = more.and_then(|more| text(place, more));
                    groups.entry((text(place, device), same, more, *value)).or_default().insert(number);
                }
            }
        }
        groups.values().map(|numbers| numbers.len() - 1).sum::<usize>()
    };
    let all = clashes(None);
    if all * CHANCE <= bodies.len() * values.len() || all < 2 {
        return None;
    }
    let is_text = |(pointer, field): &(&str, &Field)| {
        let is_other = *pointer != device && !values.contains(pointer) && !field.is_in_array;
        let is_label = field.numbers.is_empty() || names::aside(pointer, field) == Some(Aside::Message);
        is_other && is_label && field.texts.len() > 1 && field.texts.len() * 2 <= fields.bodies
    };
    let of = |(pointer, field): (&str, &Field)| {
        let is_whole = field.texts.values().sum::<usize>() == fields.bodies;
        Apart { pointer: pointer.to_owned(), clashes: all, left: clashes(Some(pointer)), is_whole }
    };
    let found = fields.in_order().into_iter().filter(is_text).map(of).filter(|apart| apart.left * 4 <= all);
    let texts = |apart: &Apart| fields.by_pointer.get(&apart.pointer).map_or(0, |field| field.texts.len());
    found.min_by_key(|apart| (!apart.is_whole, apart.left, texts(apart)))
}

impl Apart {
    /// The device with the field, if each reading has it.
    pub(super) fn add_to(&self, device: Device) -> Device {
        let Apart { pointer, clashes, left, is_whole } = self;
        let why = format!("{}; {clashes} readings differ from others of the same device and time", device.comment);
        if !is_whole {
            let comment = format!("{why}; UNSURE: {pointer:?} tells them apart, but not all readings have it");
            return Device { comment, ..device };
        }
        device.and(pointer, format!("{why}, {left} with {pointer:?}"))
    }
}
