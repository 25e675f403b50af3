//! Finds the field that names the elements of an array, as in a list of names and values.

use std::collections::BTreeSet;

use super::field::{Field, has_word, last_token, normalized, text_of};
use super::names;
use super::structure::View;
use super::time;

/// The fields whose numbers are names.
const NUMBERED: &str = "id channel ch index idx port phase probe sensor register address addr type code";

/// The fields that differ between the elements of each record, and have the same few values in all records.
pub(super) fn names<'f>(view: &'f View<'_>) -> Vec<(&'f str, &'f Field)> {
    let is_name = |(pointer, field): &(&str, &Field)| {
        let last = last_token(pointer);
        let name = normalized(&last);
        let is_text = field.numbers.is_empty() || has_word(NUMBERED, &name) || names::is_id(&last);
        let is_other = names::is_value_name(&name) || has_word("unit units uom u quality status", &name);
        let repeats = field.texts.len() > 1 && field.texts.len() * 2 <= field.present;
        let mut seen = BTreeSet::new();
        let mut texts =
            view.bodies.iter().map(|body| (body.record_index, body.value.pointer(pointer).and_then(text_of)));
        is_text
            && !is_other
            && repeats
            && !field.is_in_array
            && !time::is_other_time(pointer, field)
            && texts.all(|(record, text)| text.is_some() && seen.insert((record, text)))
    };
    let is_batch = view.document.as_ref().is_some_and(|documents| view.body.bodies > documents.bodies);
    view.body.in_order().into_iter().filter(|field| is_batch && is_name(field)).collect()
}

/// Whether most values of the field are words such as `temperature`, and not names such as `temp-07`.
pub(super) fn holds_quantities(field: &Field) -> bool {
    let quantities = field.texts.keys().filter(|text| names::is_quantity(text));
    let stems: BTreeSet<_> = quantities.map(|text| text.trim_end_matches(char::is_numeric)).collect();
    stems.len() > 1 && stems.len() * 2 >= field.texts.len()
}
