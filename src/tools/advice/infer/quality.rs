//! Infers a filter from a quality field.

use super::field::{Field, has_word, last_token, normalized, tokens};
use super::structure::View;

const NAMES: &str = "\
    quality q qualitycode isgood good isvalid valid validity statuscode opcquality dataquality valuequality \
    qualitystatus";
/// Values that mean good quality. Classic OPC uses 192. The OPC UA status code 0 is handled separately.
const GOOD: &str = "good valid ok 192 true";

/// The inferred `[[input.keep]]` filter.
#[derive(Debug)]
pub(super) struct Quality {
    pub(super) pointer: String,
    /// The values that mark a good reading.
    pub(super) good: Vec<toml::Value>,
    /// The number of sampled readings whose quality value is not a good one.
    pub(super) bad: usize,
}

/// Finds a quality field that has a recognized good value.
pub(super) fn of(view: &View<'_>) -> Option<Quality> {
    let of = |(pointer, field): (&str, &Field)| {
        let name = normalized(&last_token(pointer));
        let is_in_all = field.present == view.body.bodies && !field.is_in_array;
        (has_word(NAMES, &name) && is_in_all).then(|| at(view, pointer, name == "statuscode")).flatten()
    };
    let mut all: Vec<_> = view.body.in_order().into_iter().filter_map(of).collect();
    all.sort_by_key(|quality| tokens(&quality.pointer).len());
    all.into_iter().next()
}

fn at(view: &View<'_>, pointer: &str, is_status: bool) -> Option<Quality> {
    let (mut good, mut bad) = (Vec::new(), 0);
    for found in view.bodies.iter().filter_map(|body| body.value.pointer(pointer)) {
        let text = normalized(&found.to_string());
        let is_good = has_word(GOOD, &text) || (is_status && text == "0");
        if !is_good {
            bad += 1;
            continue;
        }
        let entry = match found {
            serde_json::Value::Bool(flag) => toml::Value::from(*flag),
            serde_json::Value::Number(number) => toml::Value::from(number.as_i64()?),
            other => toml::Value::from(other.as_str()?),
        };
        if !good.contains(&entry) {
            good.push(entry);
        }
    }
    (!good.is_empty()).then(|| Quality { pointer: pointer.to_owned(), good, bad })
}
