//! Statistics for each field of the sample: frequency, types and range.

use std::collections::{BTreeMap, BTreeSet};

use hotspare_readings::number;
use serde_json::Value;

/// The maximum number of distinct values tracked per field.
pub(super) const TEXTS_MAX: usize = 1000;
/// Only this many elements of an array are inspected.
const ELEMENTS_MAX: usize = 8;

/// Numbers that devices are known to send when they measured nothing.
const SENTINELS: [f64; 25] = [
    -99.0, -127.0, -200.0, -273.15, -327.68, -999.0, -999.9, -3276.8, -9999.0, -9999.9, -32768.0, 327.67, 655.35,
    999.9, 3276.7, 6553.5, 9999.0, 9999.9, 99999.0, 32767.0, 65535.0, 1e20, -1.0, 85.0, 999.0,
];
/// This many entries at the end of `SENTINELS` are also plausible measurements. They are treated as sentinels only in fields with
/// at least `COMMON_NUMBERS_MIN` numbers.
const COMMON_SENTINELS: usize = 3;
const COMMON_NUMBERS_MIN: usize = 20;

/// The values seen at one pointer.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Field {
    /// The rank of the field by first appearance.
    pub(super) order: usize,
    /// The number of sampled objects that have the field, even as null.
    pub(super) present: usize,
    pub(super) nulls: usize,
    pub(super) booleans: usize,
    /// The field's numeric values, including numeric strings.
    pub(super) numbers: Vec<f64>,
    /// How many of `numbers` were strings.
    pub(super) numbers_in_texts: usize,
    /// The frequency of each string or number, for up to `TEXTS_MAX` distinct values.
    pub(super) texts: BTreeMap<String, usize>,
    /// Whether the field belongs to an object inside an array. It then cannot be proposed as a measurement or device.
    pub(super) is_in_array: bool,
}

impl Field {
    pub(super) fn is_numeric(&self) -> bool {
        !self.numbers.is_empty() && self.numbers.len() * 2 >= self.present - self.nulls - self.empty_texts()
    }

    fn empty_texts(&self) -> usize {
        self.texts.iter().filter(|(text, _)| text.trim().is_empty()).map(|(_, count)| count).sum()
    }

    /// The strings that are neither numeric nor blank.
    pub(super) fn non_numeric_texts(&self) -> Vec<&str> {
        let texts = self.texts.keys().map(|text| text.trim());
        texts.filter(|text| !text.is_empty() && !number::is_number_text(text)).collect()
    }

    /// The minimum and maximum, ignoring the numbers in `without`.
    pub(super) fn range(&self, without: &[f64]) -> Option<(f64, f64)> {
        let rest = || self.numbers.iter().copied().filter(|number| !without.contains(number));
        let (min, max) = (rest().reduce(f64::min)?, rest().reduce(f64::max)?);
        Some((min, max))
    }

    /// The field's outliers that are well-known "no measurement" markers, such as -999.
    pub(super) fn sentinels(&self) -> Vec<f64> {
        let is_few = self.numbers.len() < COMMON_NUMBERS_MIN;
        let known = SENTINELS.into_iter().take(SENTINELS.len() - if is_few { COMMON_SENTINELS } else { 0 });
        let present: Vec<_> = known.filter(|sentinel| self.numbers.contains(sentinel)).collect();
        let Some((min, max)) = self.range(&present) else { return Vec::new() };
        let span = (max - min).max(1.0);
        present.into_iter().filter(|sentinel| *sentinel < min - span || *sentinel > max + span).collect()
    }
}

/// The statistics of all fields in a set of JSON objects.
#[derive(Debug, Default)]
pub(super) struct Fields {
    pub(super) bodies: usize,
    pub(super) by_pointer: BTreeMap<String, Field>,
}

impl Fields {
    pub(super) fn of<'v>(bodies: impl IntoIterator<Item = &'v Value>) -> Self {
        let mut fields = Self::default();
        for body in bodies {
            fields.bodies += 1;
            fields.add(String::new(), body, false);
        }
        fields
    }

    fn add(&mut self, pointer: String, value: &Value, is_in_array: bool) {
        match value {
            Value::Object(members) => {
                for (name, value) in members {
                    self.add(format!("{pointer}/{}", escaped(name)), value, is_in_array);
                }
            }
            Value::Array(elements) => {
                for (index, value) in elements.iter().take(ELEMENTS_MAX).enumerate() {
                    self.add(format!("{pointer}/{index}"), value, is_in_array || value.is_object());
                }
            }
            leaf => self.add_leaf(pointer, leaf, is_in_array),
        }
    }

    fn add_leaf(&mut self, pointer: String, leaf: &Value, is_in_array: bool) {
        let order = self.by_pointer.len();
        let field = self.by_pointer.entry(pointer).or_insert_with(|| Field { order, is_in_array, ..Field::default() });
        field.present += 1;
        let text = match leaf {
            Value::Null => {
                field.nulls += 1;
                return;
            }
            Value::Bool(_) => {
                field.booleans += 1;
                return;
            }
            Value::String(text) => {
                let is_number = number::is_number_text(text.trim());
                field.numbers_in_texts += usize::from(is_number);
                text.clone()
            }
            other => other.to_string(),
        };
        if number::is_number_text(text.trim()) {
            field.numbers.extend(number::to_double(text.trim()).filter(|number| number.is_finite()));
        }
        if field.texts.len() < TEXTS_MAX || field.texts.contains_key(&text) {
            *field.texts.entry(text).or_default() += 1;
        }
    }

    /// The fields in order of first appearance.
    pub(super) fn in_order(&self) -> Vec<(&str, &Field)> {
        let mut all: Vec<_> = self.by_pointer.iter().map(|(pointer, field)| (pointer.as_str(), field)).collect();
        all.sort_by_key(|(_, field)| field.order);
        all
    }
}

/// The parts of a pointer, unescaped.
pub(super) fn tokens(pointer: &str) -> Vec<String> {
    pointer.split('/').skip(1).map(|token| token.replace("~1", "/").replace("~0", "~")).collect()
}

/// Escapes a key for use in a JSON Pointer.
pub(super) fn escaped(name: &str) -> String {
    name.replace('~', "~0").replace('/', "~1")
}

/// The last part of a pointer, unescaped.
pub(super) fn last_token(pointer: &str) -> String {
    tokens(pointer).pop().unwrap_or_default()
}

/// The pointer to the enclosing object.
pub(super) fn parent(pointer: &str) -> &str {
    pointer.rsplit_once('/').map_or("", |(parent, _)| parent)
}

/// A string or number as it would appear in a device name or label.
pub(super) fn text_of(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    }
}

/// Whether there are several texts, all of them numbers and no two the same.
pub(super) fn are_distinct_numbers<'t>(mut texts: impl Iterator<Item = &'t str>) -> bool {
    let mut seen = BTreeSet::new();
    texts.all(|text| number::is_number_text(text) && seen.insert(text)) && seen.len() > 1
}

/// The index of a word in a space-separated list.
pub(super) fn position(words: &str, word: &str) -> Option<usize> {
    words.split_whitespace().position(|other| other == word)
}

/// Whether a space-separated list contains the word.
pub(super) fn has_word(words: &str, word: &str) -> bool {
    position(words, word).is_some()
}

/// Lowercases a name and removes punctuation: `Device_ID` becomes `deviceid`.
pub(super) fn normalized(name: &str) -> String {
    name.chars().filter(|character| character.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

/// Whether the pointer leads to `outer` or into it.
pub(super) fn is_within(pointer: &str, outer: &str) -> bool {
    pointer.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
