//! The values of expressions, and the ways in which an evaluation fails.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use crate::scalar::Scalar;

/// A message shows at most this many characters of a string.
const SHOWN_CHARACTERS_MAX: usize = 40;

#[derive(Clone, Debug, PartialEq)]
pub enum Value<'a> {
    Null,
    Bool(bool),
    Int(i64),
    Double(f64),
    /// An integer from a record that a double cannot hold. It is a double in arithmetic, and keeps its digits otherwise.
    Long(i128),
    Text(Cow<'a, str>),
    Bytes(Arc<Vec<u8>>),
    /// Unix milliseconds, in the years 0001 to 9998.
    Timestamp(i64),
    List(Arc<Vec<Value<'a>>>),
    Map(Arc<Vec<(Value<'a>, Value<'a>)>>),
}

pub type Evaluated<'a> = Result<Value<'a>, Failure>;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The record lacks this variable.
    #[error("{0} is absent")]
    Absent(Arc<str>),
    #[error("an operand is null")]
    Null,
    #[error("division by zero")]
    ZeroDivisor,
    #[error("it needs more than {0} steps")]
    Steps(usize),
    #[error("the record has used up its budget of steps; send smaller batches, or loop less for each reading")]
    RecordSteps,
    #[error("{0}")]
    Invalid(Box<str>),
}

impl Failure {
    #[cold]
    pub fn invalid(message: impl fmt::Display) -> Self {
        Self::Invalid(message.to_string().into())
    }

    /// The message without any data of a device, as for the label of a metric.
    pub fn summary(&self) -> String {
        if matches!(self, Self::Invalid(_)) { "an operand is invalid".to_owned() } else { self.to_string() }
    }

    /// The failure of an operator or function that does not take these operands.
    #[cold]
    pub(super) fn of_operands(operation: impl fmt::Display, operands: &[Value<'_>]) -> Self {
        if operands.contains(&Value::Null) {
            return Self::Null;
        }
        let shown: Vec<_> = operands.iter().map(ToString::to_string).collect();
        Self::invalid(format_args!("{operation} does not take {}", shown.join(" and ")))
    }
}

impl<'a> Value<'a> {
    /// A number from a record. As in CEL's JSON mapping it is a double, so that dividing two fields never truncates.
    pub(crate) fn of_integer(number: i128) -> Self {
        if number.unsigned_abs() <= 1 << f64::MANTISSA_DIGITS {
            Self::Double(number as f64)
        } else {
            Self::Long(number)
        }
    }

    pub fn text(text: impl Into<Cow<'a, str>>) -> Self {
        Self::Text(text.into())
    }

    #[inline]
    pub(crate) fn to_double(&self) -> Option<f64> {
        match *self {
            Self::Double(number) => Some(number),
            Self::Int(number) => Some(number as f64),
            Self::Long(number) => Some(number as f64),
            _ => None,
        }
    }

    /// The number, if it has no fraction and fits.
    pub(super) fn to_whole(&self) -> Option<i128> {
        match *self {
            Self::Int(number) => Some(number.into()),
            Self::Long(number) => Some(number),
            Self::Double(number) if number.fract() == 0.0 && number.abs() < 1e38 => Some(number as i128),
            _ => None,
        }
    }

    pub(super) fn to_index(&self) -> Option<usize> {
        self.to_whole()?.try_into().ok()
    }

    /// What CEL's `string` returns.
    pub fn to_text(&self) -> Option<Cow<'_, str>> {
        Some(match self {
            Self::Text(text) => Cow::Borrowed(text),
            Self::Bool(flag) => flag.to_string().into(),
            Self::Int(number) => number.to_string().into(),
            Self::Long(number) => number.to_string().into(),
            Self::Double(number) => ryu_js::Buffer::new().format(*number).to_owned().into(),
            Self::Bytes(bytes) => str::from_utf8(bytes).ok()?.into(),
            Self::Timestamp(time_ms) => Scalar::Instant(time_ms * 1000).to_text().into(),
            Self::Null | Self::List(_) | Self::Map(_) => return None,
        })
    }

    /// A copy that does not allocate.
    #[inline]
    pub(super) fn borrowed(&self) -> Value<'_> {
        match self {
            Self::Double(number) => Value::Double(*number),
            Self::Int(number) => Value::Int(*number),
            Self::Text(text) => Value::text(&**text),
            other => other.clone(),
        }
    }

    #[inline(always)]
    pub fn text_bytes(&self) -> usize {
        match self {
            Self::Text(text) => text.len(),
            Self::Bytes(bytes) => bytes.len(),
            _ => 0,
        }
    }
}

impl fmt::Display for Value<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Text(text) => {
                write!(f, "the string {:?}", String::from_iter(text.chars().take(SHOWN_CHARACTERS_MAX)))
            }
            Self::Bytes(bytes) => write!(f, "{} bytes", bytes.len()),
            Self::List(items) => write!(f, "a list of {}", items.len()),
            Self::Map(_) => f.write_str("a map"),
            scalar => f.write_str(&scalar.to_text().unwrap_or_default()),
        }
    }
}
