//! Validates and compiles the `[[input.value]]` tables.

use std::collections::BTreeSet;

use super::{SourceKeys, compile_segment, unsupported};
use crate::checks::Errors;
use crate::section::InputSection;
use crate::settings::compiled::{Computation, NameSettings, NumberSettings, Selector, TimeSource, ValueSettings};
use crate::settings::format::Layout;
use crate::settings::tables::ValueSection;
use crate::settings::variable::{Root, Variable};

pub(super) fn compile_values(input: &InputSection, errors: &mut Errors) -> Option<Vec<ValueSettings>> {
    let sections = input.values();
    let mut values = Vec::with_capacity(sections.len());
    let mut names = BTreeSet::new();
    for (index, section) in sections.iter().enumerate() {
        let name = section.name.as_str();
        if section.members {
            errors.out_of_place(&value_key(index, "name"), !name.is_empty(), "values without members");
        } else if name.is_empty() {
            errors.add(&value_key(index, "name"), "is required: the name of the metric");
        } else if !names.insert(name) {
            errors.add(&value_key(index, "name"), format!("{name:?} is used twice; names must be unique"));
        }
        for (key, number) in [("scale", section.scale), ("offset", section.offset)] {
            if number.is_some_and(|number| !number.is_finite()) {
                errors.add(&value_key(index, key), "must be a finite number");
            }
        }
        let computation = compile_computation(index, section, input, errors);
        let selector = match computation.as_ref().and_then(|it| it.value.as_ref()) {
            Some(expression) if section.pointer.is_none() => {
                let is_named = section.members || section.name_pointer.is_some() || section.name_from.is_some();
                if is_named {
                    errors.add(&value_key(index, "pointer"), "is required with members, name_pointer and name_from");
                }
                let fields = expression.variables().iter().filter_map(|variable| match variable {
                    Variable::Field(Root::Body, pointer) => Some(pointer.clone()),
                    _ => None,
                });
                Some(Selector::Computed { fields: fields.collect(), is_unconditional: expression.has_presence_test() })
            }
            None if section.expression.is_some() => None,
            _ => compile_selector(index, section, input, errors),
        };
        let numbers = number_settings(input, section);
        values.extend(selector.map(|selector| ValueSettings { name: name.to_owned(), selector, numbers, computation }));
    }
    if values.len() == sections.len() { Some(values) } else { None }
}

fn compile_computation(
    index: usize,
    section: &ValueSection,
    input: &InputSection,
    errors: &mut Errors,
) -> Option<Box<Computation>> {
    let key = |name| value_key(index, name);
    let keys = [
        ("expression", &section.expression),
        ("name_expression", &section.name_expression),
        ("time_pointer", &section.time_pointer),
        ("time_expression", &section.time_expression),
    ];
    let (first, _) = keys.iter().find(|(_, text)| text.is_some())?;
    unsupported(&key(first), input.format.profile().layout == Layout::BuiltIn, input.format, errors);
    let has_two_names =
        section.name_expression.is_some() && section.name_pointer.as_ref().or(section.name_from.as_ref()).is_some();
    errors.out_of_place(&key("name_expression"), has_two_names, "values without name_pointer and name_from");
    let mut expression =
        |name, text: &Option<String>| errors.expression(&key(name), text.as_deref()?, input, Some(section));
    let (value, name) =
        (expression("expression", &section.expression), expression("name_expression", &section.name_expression));
    let keys =
        SourceKeys { prefix: &key("time_"), from: "body", pointer: section.time_pointer.as_deref(), default: "" };
    let time = keys.expression(section.time_expression.as_deref(), input, errors);
    let time = time.unwrap_or_else(|| keys.pointer.and_then(|_| keys.source(input, errors)));
    Some(Box::new(Computation { value, name, time: time.map(TimeSource::From) }))
}

fn compile_selector(
    index: usize,
    section: &ValueSection,
    input: &InputSection,
    errors: &mut Errors,
) -> Option<Selector> {
    let (key, format) = (|name| value_key(index, name), input.format);
    let layout = format.profile().layout;
    let has_name = section.name_pointer.is_some() || section.name_from.is_some();
    let name_key = key(if section.name_from.is_some() { "name_from" } else { "name_pointer" });
    errors.out_of_place(
        &key("name_segment"),
        section.name_segment.is_some() && !has_name,
        "use with name_from or name_pointer",
    );
    let segment = compile_segment(&key("name_separator"), section.name_segment, section.name_separator, errors);
    if layout == Layout::Nested {
        errors.out_of_place(&name_key, has_name && section.members, "values without members");
    } else {
        unsupported(&key("members"), section.members, format, errors);
        unsupported(&name_key, has_name, format, errors);
    }
    if layout == Layout::BuiltIn {
        unsupported(&key("pointer"), section.pointer.is_some(), format, errors);
        if section.metric.as_deref() == Some("") {
            errors.add(&key("metric"), "is empty; write \"value\" to select values without a name");
        }
        return Some(Selector::Metric(section.metric.as_ref().unwrap_or(&section.name).clone()));
    }
    let name = (has_name && layout == Layout::Nested && !section.members).then(|| {
        let from = section.name_from.as_deref().unwrap_or("body");
        SourceKeys { prefix: &key("name_"), from, pointer: section.name_pointer.as_deref(), default: "" }
            .without_default(input, errors)
    });
    unsupported(&key("metric"), section.metric.is_some(), format, errors);
    if section.pointer.is_none() {
        errors
            .add(&key("pointer"), "is required: a pointer to the value, such as \"/value\"; influx: \"/fields/NAME\"");
    }
    let value = errors.pointer(&key("pointer"), section.pointer.as_deref()?)?;
    Some(match name {
        Some(source) => Selector::NamedField { value, name: NameSettings { source: source?, segment } },
        None if section.members => Selector::Members(value),
        None => Selector::Field(value),
    })
}

fn value_key(index: usize, name: &str) -> String {
    format!("input.value[{index}].{name}")
}

/// The number conversion settings of one `[[input.value]]`. Unset ones are inherited from `[input]`.
pub(super) fn number_settings(input: &InputSection, section: &ValueSection) -> NumberSettings {
    NumberSettings {
        missing: section.missing.as_ref().unwrap_or(&input.missing).clone(),
        missing_text: section.missing_text.as_ref().unwrap_or(&input.missing_text).clone(),
        booleans: section.booleans.unwrap_or(input.booleans),
        numeric_strings: section.numeric_strings.unwrap_or(input.numeric_strings),
        decimal_scale: section.decimal_scale,
        linear: Some((section.scale.unwrap_or(1.0), section.offset.unwrap_or(0.0))).filter(|it| *it != (1.0, 0.0)),
        since_ms: i64::MIN,
    }
}
