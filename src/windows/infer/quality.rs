//! A field that says whether a reading is good.

use super::field::{Field, has, last_token, plain, tokens};
use super::json::View;

const NAMES: &str = "\
    quality q qualitycode isgood good isvalid valid validity statuscode opcquality dataquality valuequality \
    qualitystatus";
/// Of OPC 192 is good; of OPC UA the status code 0 is.
const GOOD: &str = "good valid ok 192 true";

/// Readings to keep.
#[derive(Debug)]
pub(super) struct Quality {
    pub(super) pointer: String,
    /// As TOML: what stands there for good readings.
    pub(super) good: Vec<toml::Value>,
    /// So many bodies have something else there.
    pub(super) bad: usize,
}

/// The place of the quality, if it is known what stands there for good readings.
pub(super) fn of(view: &View<'_>) -> Option<Quality> {
    let of = |(pointer, field): (&str, &Field)| {
        let name = plain(&last_token(pointer));
        let is_whole = field.present == view.body.bodies && !field.is_in_array;
        (has(NAMES, &name) && is_whole).then(|| at(view, pointer, name == "statuscode")).flatten()
    };
    let mut all: Vec<_> = view.body.in_order().into_iter().filter_map(of).collect();
    all.sort_by_key(|quality| tokens(&quality.pointer).len());
    all.into_iter().next()
}

fn at(view: &View<'_>, pointer: &str, is_status: bool) -> Option<Quality> {
    let (mut good, mut bad) = (Vec::new(), 0);
    for found in view.bodies.iter().filter_map(|body| body.value.pointer(pointer)) {
        let text = plain(&found.to_string());
        let is_good = has(GOOD, &text) || (is_status && text == "0");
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
