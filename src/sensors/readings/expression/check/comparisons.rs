//! Finds comparisons whose result is fixed, or that treat numbers as text.

use std::sync::Arc;

use crate::expression::budget::Budget;
use crate::expression::operators::Comparison;
use crate::expression::types::{Kind, Type};
use crate::expression::value::Value;

/// What devices send instead of a number. A sample of working devices has none of them.
const PLACEHOLDERS: [&str; 12] =
    ["", "-", "--", "na", "n/a", "nan", "null", "none", "err", "error", "unknown", "unavailable"];

/// Why two values are never equal.
pub(super) struct Mismatch {
    pub(super) message: String,
    /// The variable whose values in the sample are the only proof.
    pub(super) sampled: Option<Arc<str>>,
    /// Whether the cause is a number in quotes.
    pub(super) is_quoted: bool,
}

pub(super) fn mismatch(a: &Type, b: &Type) -> Option<Mismatch> {
    let (variable, other) = if a.constant.is_some() { (b, a) } else { (a, b) };
    if let Some(message) = impossible_value(variable, other) {
        return Some(Mismatch { message, sampled: None, is_quoted: false });
    }
    if variable.is_sampled && other.text().is_some_and(|text| PLACEHOLDERS.contains(&&*text.to_lowercase())) {
        return None;
    }
    let name = |of: &Type| of.name.clone().unwrap_or_default();
    let is_quoted = variable.number_text().or(other.number_text()).is_some();
    if !a.may_equal(b) || variable.is_sampled && variable.number_text().is_some() && other.is_number() {
        let result = if a.may_equal(b) { "as a string never equals" } else { "never equals" };
        let message = format!("{variable} {result} {other}. Repair: {}", conversion(&[variable, other]));
        return Some(Mismatch { message, sampled: [a, b].into_iter().find(|it| it.is_sampled).map(name), is_quoted });
    }
    Some(Mismatch { message: other_spelling(variable, other)?, sampled: Some(name(variable)), is_quoted: true })
}

fn impossible_value(variable: &Type, constant: &Type) -> Option<String> {
    if let Some((names, name)) = variable.names.as_ref().zip(constant.text()) {
        let variable = variable.name.as_deref().unwrap_or("the name");
        return (!names.contains(name))
            .then(|| format!("{variable} is never {name:?}: {names}. Repair: correct the name"));
    }
    if constant.constant == Some(Value::Null) {
        let name = variable.name.as_deref()?;
        let is_optional = ["labels.", "previous.", "window.", "headers."].iter().any(|prefix| name.starts_with(prefix));
        return is_optional
            .then(|| format!("{name} can be absent, but is never null. Repair: test it with has({name})"));
    }
    out_of_range(Comparison::Equal, variable, constant)
}

/// Finds strings of the sample that mean the same and are not equal.
fn other_spelling(a: &Type, b: &Type) -> Option<String> {
    let number = |text: &str| text.trim().parse::<f64>().ok();
    let pairs = a.texts.iter().flat_map(|x| b.texts.iter().map(move |y| (x, y)));
    pairs.filter(|(x, y)| x != y).find_map(|(x, y)| {
        let repair = match number(x) {
            Some(_) if number(x) == number(y) => "convert both sides with double()",
            None if x.eq_ignore_ascii_case(y) && !a.texts.contains(y) => "correct the case, or use lowerAscii()",
            _ => return None,
        };
        Some(format!("these are compared as text, so {x:?} in the sample does not equal {y:?}. Repair: {repair}"))
    })
}

fn out_of_range(operator: Comparison, a: &Type, b: &Type) -> Option<String> {
    let (min, max) = a.range.or(b.range)?;
    let numbers = |of: &Type| match of.range {
        Some((min, max)) => Some(Vec::from_iter((min..=max).map(f64::from))),
        None => Some(vec![of.number()?]),
    };
    let (left, right) = numbers(a).zip(numbers(b))?;
    let can_hold = left.iter().any(|x| right.iter().any(|y| operator.holds(x.total_cmp(y))));
    (!can_hold).then(|| {
        format!("{operator} is always false, because this field runs from {min} to {max}. Repair: correct the number")
    })
}

/// Checks `<`, `<=`, `>` and `>=`.
pub(super) fn misordered(operator: Comparison, a: &Type, b: &Type) -> Option<String> {
    // Without a sample, a number in quotes is the only sign that the other side is one too.
    let is_open = |of: &Type| {
        let is_label = of.name.as_ref().is_some_and(|name| name.starts_with("labels."));
        of.texts.is_empty() && (is_label || of.kinds.is_empty())
    };
    let is_text_order =
        |one: &Type, other: &Type| one.number_text().is_some() && (other.number_text().is_some() || is_open(other));
    if is_text_order(a, b) || is_text_order(b, a) {
        return Some(format!(
            "{operator} compares {a} and {b} as text, in which \"9\" is above \"10\". Repair: convert strings with double(), and write \
             numbers without quotes"
        ));
    }
    out_of_range(operator, a, b)
}

/// Checks a test such as `metric.startsWith("temp")`.
pub(super) fn unmatched_names(function: &str, target: &Type, part: &Type) -> Option<String> {
    let names = target.names.as_ref().filter(|names| names.pattern.is_none() && !names.is_partial)?;
    let part = part.text()?;
    let matches = |name: &String| match function {
        "startsWith" => name.starts_with(part),
        "endsWith" => name.ends_with(part),
        "contains" => name.contains(part),
        "matches" => regex_lite::Regex::new(part).is_ok_and(|pattern| pattern.is_match(name)),
        _ => true,
    };
    (!names.listed.iter().any(matches))
        .then(|| format!("{function}({part:?}) is always false: {names}. Repair: correct the name"))
}

/// The repair for operands of the wrong types.
pub(super) fn conversion(operands: &[&Type]) -> String {
    let constant = operands.iter().find_map(|it| it.constant.as_ref()?.to_text());
    let Some(variable) = operands.iter().find(|it| it.constant.is_none() && !it.kinds.is_empty()) else {
        return "write numbers without quotes, and strings with them".to_owned();
    };
    let is_text = |of: &Type| of.constant.is_none() && of.kinds.contains(&Kind::Text);
    let name = |of: &Type| of.name.as_deref().unwrap_or("...").to_owned();
    match constant.as_deref() {
        Some(flag @ ("true" | "false")) if variable.is_number() => {
            format!("write {} for {flag}", u8::from(flag == "true"))
        }
        Some(flag @ ("true" | "false")) if is_text(variable) => format!("write \"{flag}\" in quotes"),
        _ if variable.is(Kind::Bool) => format!("compare it with true or false, or write ({} ? 1 : 0)", name(variable)),
        _ if let Some(text) = operands.iter().find(|it| is_text(it)) => {
            format!("convert the string, as in double({}), or make the other operand a string", name(text))
        }
        _ if variable.is(Kind::List) && is_text(&variable.item()) => {
            "convert the items with map(x, double(x))".to_owned()
        }
        _ if variable.is_number() => format!("use a number without quotes, or write string({})", name(variable)),
        _ => format!("select one number or string from {}", name(variable)),
    }
}

/// A comparison of a variable with a constant.
#[derive(Clone)]
pub(super) struct Bound {
    variable: Arc<str>,
    operator: Comparison,
    constant: Value<'static>,
    is_constant_first: bool,
}

impl Bound {
    pub(super) fn of(operator: Comparison, a: &Type, b: &Type) -> Option<Self> {
        let is_constant_first = a.constant.is_some();
        let (variable, other) = if is_constant_first { (b, a) } else { (a, b) };
        let constant = other
            .constant
            .clone()
            .filter(|_| other.is_number() || matches!(operator, Comparison::Equal | Comparison::NotEqual))?;
        Some(Self { variable: variable.name.clone()?, operator, constant, is_constant_first })
    }

    /// Whether the comparison can have this result for a value.
    fn allows(&self, value: &Value<'static>, result: bool) -> bool {
        let mut operands = [value.clone(), self.constant.clone()];
        if self.is_constant_first {
            operands.reverse();
        }
        self.operator.apply(&operands, &mut Budget::default()) != Ok(!result)
    }

    /// If any value is within a set of bounds, then one of these is, for one of the bounds.
    fn edges(&self) -> impl Iterator<Item = Value<'static>> {
        let neighbours =
            self.constant.to_double().into_iter().flat_map(|number| [number.next_down(), number.next_up()]);
        // A string that equals no constant.
        let other_text = self.constant.to_double().is_none().then(|| Value::text("\0"));
        neighbours.map(Value::Double).chain([self.constant.clone()]).chain(other_text)
    }
}

/// Finds a variable for which its comparisons cannot all have this result.
fn unsatisfiable(bounds: &[Bound], result: bool) -> Option<&str> {
    bounds.iter().map(|bound| &*bound.variable).find(|variable| {
        let own = || bounds.iter().filter(|bound| *bound.variable == **variable);
        !own().flat_map(Bound::edges).any(|value| own().all(|bound| bound.allows(&value, result)))
    })
}

/// Checks the operands of `&&`, as in `value < 2 && value > 8`.
pub(super) fn contradiction(bounds: &[Bound]) -> Option<String> {
    let variable = unsatisfiable(bounds, true)?;
    Some(format!(
        "&& is always false, because no {variable} satisfies both sides. Repair: write ||, or correct the limits"
    ))
}

/// Checks the operands of `||`, as in `value > 2 || value < 8`.
pub(super) fn tautology(bounds: &[Bound]) -> Option<String> {
    let variable = unsatisfiable(bounds, false)?;
    Some(format!(
        "|| is always true, because every {variable} satisfies one side. Repair: write &&, or correct the limits"
    ))
}
