//! Proposes expressions for strings that hold measurements: states, encoded bytes and numbers with a unit.

use hotspare_readings::inspect::bare_text;
use hotspare_readings::inspect::base64_bytes;
use hotspare_readings::inspect::base64_decimal;
use hotspare_readings::number;

use super::field::{Field, has_word, last_token, normalized};
use super::names;
use super::structure::View;
use super::writer::{TomlWriter, quoted};

const BYTES_NAMES: &str = "data payload frmpayload payloadraw payloadhex payloaddata raw rawdata hex bytes frame";
const STATES: [[&str; 2]; 6] =
    [["ON", "OFF"], ["on", "off"], ["On", "Off"], ["OPEN", "CLOSED"], ["open", "closed"], ["online", "offline"]];

/// A whole value that is one state, or a word for "no value".
pub(super) fn bare_word(value: &[u8]) -> Option<&str> {
    bare_text(value).filter(|word| STATES.as_flattened().contains(word) || names::is_missing_marker(word))
}

/// The words for 1 and 0 of which the field has at least one.
pub(super) fn states(field: &Field) -> Vec<[&'static str; 2]> {
    STATES.into_iter().filter(|pair| pair.iter().any(|word| field.texts.contains_key(*word))).collect()
}

/// Converts the states, and leaves numbers as they are.
pub(super) fn state_expression(field: &Field) -> Option<String> {
    let tests =
        states(field).into_iter().map(|[one, zero]| format!("value == \"{one}\" ? 1 : value == \"{zero}\" ? 0 : "));
    tests.reduce(|all, next| all + &next).map(|tests| format!("'{tests}value'"))
}

/// The namespace of the function that decodes the field, if it holds bytes.
pub(super) fn encoding(pointer: &str, field: &Field) -> Option<&'static str> {
    let all = |holds: fn(&str) -> bool| field.texts.keys().all(|text| text.len() >= 4 && holds(text));
    if !has_word(BYTES_NAMES, &normalized(&last_token(pointer)))
        || all(|text| text.parse::<serde_json::Number>().is_ok())
    {
        None
    } else if all(|text| hex::decode(text).is_ok()) {
        Some("hex")
    } else {
        (!field.is_numeric() && all(|text| base64_bytes(text).is_some())).then_some("base64")
    }
}

/// What follows the number in all strings, such as ` °C`.
fn unit(field: &Field) -> Option<&str> {
    let unit = field.texts.keys().next()?.trim_start_matches(|it: char| it.is_ascii_digit() || "+-.".contains(it));
    let has_number = |text: &String| text.strip_suffix(unit).is_some_and(number::is_number_text);
    ((1..=8).contains(&unit.len()) && field.texts.len() > 1 && field.texts.keys().all(has_number)).then_some(unit)
}

/// Why the field may be a value, and the setting that converts it.
fn suggestion(pointer: &str, field: &Field) -> Option<(String, String)> {
    let texts = || field.texts.keys();
    let is_decimal = |text: &String| text.len() <= 8 && base64_decimal(text, 0).is_some();
    Some(
        if let [[one, zero]] = states(field)[..]
            && texts().all(|text| text == one || text == zero)
        {
            (
                format!("{one} and {zero}; to count them as 1 and 0"),
                format!("expression = '{{\"{one}\": 1, \"{zero}\": 0}}[value]'"),
            )
        } else if let Some(encoding) = encoding(pointer, field) {
            let why = format!(
                "UNSURE: bytes in {encoding}. Take the offset and the length of each number from the device's manual"
            );
            (why, format!("expression = '{encoding}.decode(value).intBE(0, 2)'"))
        } else if texts().all(is_decimal) && texts().any(|text| text.ends_with('=')) {
            let why = "UNSURE: short base64 strings. If they are Kafka Connect decimals, set the scale of their column";
            (why.to_owned(), "decimal_scale = 2".to_owned())
        } else {
            let expression = format!("value.replace({}, \"\")", serde_json::Value::from(unit(field)?));
            ("UNSURE: numbers with a unit; to read them".to_owned(), format!("expression = {}", quoted(&expression)))
        },
    )
}

pub(super) fn write_suggestions(writer: &mut TomlWriter, view: &View<'_>, is_mapped: impl Fn(&str) -> bool) {
    for (pointer, field) in view.body.in_order().into_iter().filter(|(it, field)| !field.is_in_array && !is_mapped(it))
    {
        if let Some((why, setting)) = suggestion(pointer, field) {
            writer.suggest_value(&why, &last_token(pointer), pointer, &setting);
        }
    }
}
