//! The `raise` and `clear` expressions of a rule, and their variables.

use hotspare_readings::expression::{Budget, Evaluated, Expression, Failure, Scope, Value};
use hotspare_readings::scan::is_equal;

use crate::aggregates::Point;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Variable {
    Device,
    Metric,
    /// Holds the name of the input topic.
    Topic(String),
    /// Holds the index of the `[[input.label]]`.
    Label(usize),
    Value,
    Time,
    PreviousValue,
    PreviousTime,
    /// A field of a final output.
    Window(String),
}

impl Variable {
    pub(super) fn is_of_reading(&self) -> bool {
        matches!(self, Self::Value | Self::Time | Self::PreviousValue | Self::PreviousTime)
    }

    pub(super) fn window_field(&self) -> Option<&str> {
        if let Self::Window(field) = self { Some(field) } else { None }
    }
}

/// The values of the variables.
#[derive(Clone, Copy, Default)]
pub(super) struct Inputs<'a> {
    pub(super) device: &'a str,
    pub(super) metric: &'a str,
    pub(super) labels: &'a [u8],
    pub(super) reading: Option<Point>,
    pub(super) previous: Option<Point>,
    /// The numbers of a final output, by name.
    pub(super) window: &'a [(&'a str, f64)],
}

/// The values of encoded labels. A null label is `None`.
pub(super) fn label_values(labels: &[u8]) -> impl Iterator<Item = Option<&str>> {
    let values = labels.split(|byte| *byte == 0xFF).map(|label| str::from_utf8(label).ok().filter(|it| !it.is_empty()));
    values.chain(std::iter::repeat(None))
}

impl<'a> Inputs<'a> {
    pub(super) fn window_value(&self, field: &str) -> Option<f64> {
        self.window.iter().find(|(name, _)| is_equal(name.as_bytes(), field.as_bytes())).map(|(_, value)| *value)
    }

    #[inline]
    fn double(&self, variable: &Variable) -> Option<f64> {
        match variable {
            Variable::Value => Some(self.reading?.value),
            Variable::PreviousValue => Some(self.previous?.value),
            Variable::Window(field) => self.window_value(field),
            _ => None,
        }
    }

    fn value(&self, variable: &Variable) -> Option<Value<'a>> {
        Some(match variable {
            Variable::Device => Value::text(self.device),
            Variable::Metric => Value::text(self.metric),
            Variable::Topic(name) => Value::text(name.clone()),
            Variable::Label(index) => Value::text(label_values(self.labels).nth(*index)??),
            Variable::Time => Value::Int(self.reading?.time_ms),
            Variable::PreviousTime => Value::Int(self.previous?.time_ms),
            Variable::Value | Variable::PreviousValue | Variable::Window(_) => Value::Double(self.double(variable)?),
        })
    }
}

impl<'a> Scope<'a, Variable> for Inputs<'a> {
    fn get(&self, variable: &Variable, budget: &mut Budget) -> Option<Evaluated<'a>> {
        let value = self.value(variable)?;
        Some(budget.spend_on_bytes(value.text_bytes()).map(|()| value))
    }

    fn has(&self, variable: &Variable) -> bool {
        self.value(variable).is_some()
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Conditions {
    pub(super) raise: Expression<Variable>,
    pub(super) clear: Option<Expression<Variable>>,
}

/// What the conditions say about one reading or window.
#[derive(Debug)]
pub(super) struct Verdict {
    /// `None` if `raise` is neither true nor false.
    pub(super) raises: Option<bool>,
    pub(super) clears: bool,
    /// Why a condition has no result. Every series begins without a previous reading, so that is left out.
    pub(super) failure: Option<Failure>,
}

#[inline]
pub(super) fn holds(condition: &Expression<Variable>, inputs: &Inputs<'_>) -> Result<bool, Failure> {
    condition.compare(|variable| inputs.double(variable)).map_or_else(|| evaluate(condition, inputs), Ok)
}

fn evaluate(condition: &Expression<Variable>, inputs: &Inputs<'_>) -> Result<bool, Failure> {
    match condition.evaluate(inputs)? {
        Value::Bool(holds) => Ok(holds),
        other => Err(Failure::invalid(format_args!("the result is {other}, not true or false"))),
    }
}

impl Conditions {
    pub(super) fn texts(&self) -> impl Iterator<Item = &str> {
        [&self.raise].into_iter().chain(&self.clear).map(Expression::text)
    }

    /// Evaluates `clear` only if the alarm may be open.
    #[inline]
    pub(super) fn judge(&self, inputs: &Inputs<'_>, may_be_open: bool) -> Verdict {
        let raise = holds(&self.raise, inputs);
        let raises = raise.as_ref().ok().copied();
        let clear = match &self.clear {
            Some(clear) if may_be_open && raises != Some(true) => holds(clear, inputs),
            Some(_) => Ok(false),
            None => Ok(raises == Some(false)),
        };
        let is_expected = |failure: &Failure| matches!(failure, Failure::Absent(name) if name.starts_with("previous."));
        let clears = clear == Ok(true);
        Verdict { raises, clears, failure: raise.err().or(clear.err()).filter(|failure| !is_expected(failure)) }
    }
}
