//! Proposes labels: fields that describe a device, and never change for it.

use std::collections::BTreeMap;

use serde_json::Value;

use super::device::Device;
use super::field::{Fields, has_word, last_token, normalized, text_of};
use super::names;
use super::structure::Part;
use super::writer::{TomlWriter, quoted};

/// The names by which people group devices, without an ending `id` or `name`.
const GROUPS: &str = "\
    site location place room zone area floor building hall line plant factory facility store warehouse farm region city \
    country customer tenant group department fleet";
const LABELS_MAX: usize = 8;

/// `objects` holds the name of a device, and the body or document that `fields` describes.
pub(super) fn write(
    writer: &mut TomlWriter,
    part: Part,
    fields: &Fields,
    device: &Device,
    objects: &[(String, &Value)],
) {
    let is_stable = |pointer: &str| {
        let mut known = BTreeMap::new();
        let mut texts =
            objects.iter().filter_map(|(device, object)| Some((device, text_of(object.pointer(pointer)?)?)));
        texts.all(|(device, text)| *known.entry(device).or_insert_with(|| text.clone()) == text)
    };
    let mut count = 0;
    for (pointer, field) in fields.in_order() {
        let name = normalized(&last_token(pointer));
        let is_own =
            !field.is_in_array && !names::is_foreign(pointer) && !device.pointers.iter().any(|it| it == pointer);
        let is_group = is_group(pointer) && field.numbers.iter().all(|number| number.fract() == 0.0);
        let is_description =
            field.numbers.is_empty() && field.texts.len() > 1 && field.texts.len() * 3 <= field.present;
        let Some(example) = field.texts.keys().next().filter(|_| is_own && (is_group || is_description)) else {
            continue;
        };
        if count == LABELS_MAX || field.present * 2 <= fields.bodies || !is_stable(pointer) {
            continue;
        }
        count += 1;
        let mut lines = vec![("name", quoted(&name)), ("pointer", quoted(pointer))];
        lines.extend((part == Part::Document).then(|| ("from", quoted(part.name()))));
        let why = format!("constant for each device, such as {example:?}");
        if is_group && !writer.0.contains(&format!("\n[[input.label]]\nname = {}", quoted(&name))) {
            writer.table("[[input.label]]");
            lines.iter().for_each(|(key, value)| writer.set(key, value, if *key == "pointer" { &why } else { "" }));
        } else {
            writer.note("");
            writer.note(&format!("{why}; to copy it into the outputs:"));
            writer.note("[[input.label]]");
            lines.iter().for_each(|(key, value)| writer.note(&format!("{key} = {value}")));
        }
    }
}

/// Whether the name of the field suggests a group of devices.
pub(super) fn is_group(pointer: &str) -> bool {
    has_word(GROUPS, normalized(&last_token(pointer)).trim_end_matches("id").trim_end_matches("name"))
}
