//! Converts a decoded value to a finite double. SEMANTICS 3.4.

use std::borrow::Cow;

use crate::number;
use crate::outcome::{Outcome, Reason};
use crate::scalar::{self, Scalar};
use crate::settings::compiled::NumberSettings;

/// A decoded value of any input format.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Content<'d> {
    Null,
    Bool(bool),
    /// A number as it is written in the record.
    Number(&'d str),
    Text(Cow<'d, str>),
    Binary(Scalar),
    /// An array or object.
    Container,
}

impl<'d> Content<'d> {
    /// A string, or the text of a number or timestamp.
    #[inline(always)]
    pub(crate) fn into_text(self) -> Option<Cow<'d, str>> {
        match self {
            Self::Text(text) => Some(text),
            Self::Number(written) => Some(Cow::Borrowed(written)),
            Self::Binary(scalar) => Some(Cow::Owned(scalar.to_text())),
            Self::Null | Self::Bool(_) | Self::Container => None,
        }
    }

    /// The length of a string, or of a number as it is written.
    pub(crate) fn text_bytes(&self) -> usize {
        match self {
            Self::Text(text) => text.len(),
            Self::Number(written) => written.len(),
            _ => 0,
        }
    }

    pub(crate) fn to_json(&self) -> serde_json::Value {
        match self {
            Self::Bool(value) => (*value).into(),
            Self::Number(written) => serde_json::from_str(written).unwrap_or_else(|_| (*written).into()),
            Self::Text(text) => text.as_ref().into(),
            Self::Binary(Scalar::Integer(value)) => (*value).into(),
            Self::Binary(Scalar::Double(value)) => (*value).into(),
            Self::Binary(time) => time.to_text().into(),
            Self::Null | Self::Container => serde_json::Value::Null,
        }
    }
}

/// Trims spaces, tabs, CR and LF.
pub(crate) fn trim(text: &str) -> &str {
    text.trim_matches([' ', '\t', '\r', '\n'])
}

/// Why a value is not a usable number.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum ValueError {
    Null,
    EmptyText,
    /// One of the texts in `missing_text`.
    MissingText,
    /// One of the numbers in `missing`.
    MissingNumber(f64),
    /// The magnitude rounds to `f32::MAX`, which devices send to mean "no value".
    LargestFloat,
    /// A boolean, but `booleans` is off.
    Boolean,
    Container,
    Text,
    /// A numeric string, but `numeric_strings` is off.
    NumberText,
    NonFiniteText,
    Overflow,
    /// The value overflows after the SenML base value, `scale` or `offset` is applied.
    ScaledOverflow,
}

impl ValueError {
    pub(crate) fn outcome(self) -> Outcome {
        match self {
            Self::Null | Self::EmptyText | Self::MissingText | Self::MissingNumber(_) | Self::LargestFloat => {
                Outcome::Missing
            }
            Self::Boolean | Self::Container | Self::Text | Self::NumberText => Reason::NotNumeric.into(),
            Self::NonFiniteText | Self::Overflow | Self::ScaledOverflow => Reason::NotFinite.into(),
        }
    }
}

/// Converts the content to a number, adds the SenML `base`, and applies `scale` and `offset`.
#[inline(always)]
pub(crate) fn value(content: &Content<'_>, settings: &NumberSettings, base: f64) -> Result<f64, ValueError> {
    let value = unscaled(content, settings, base)?;
    match settings.linear {
        None => Ok(value),
        Some((scale, offset)) => number::scaled(value, scale, offset).ok_or(ValueError::ScaledOverflow),
    }
}

/// Whether the content is a number, or a type that the settings convert to one.
pub(crate) fn is_numeric(content: &Content<'_>, settings: &NumberSettings) -> bool {
    match content {
        Content::Number(_) => true,
        Content::Binary(scalar) => scalar.to_double().is_some(),
        Content::Text(text) if settings.decimal_scale.is_some() => scalar::base64_decimal(text, 0).is_some(),
        Content::Bool(_) => settings.booleans,
        Content::Text(text) => settings.numeric_strings && number::is_number_text(trim(text)),
        Content::Null | Content::Container => false,
    }
}

/// The value before `scale` and `offset`.
#[inline]
pub(crate) fn unscaled(content: &Content<'_>, settings: &NumberSettings, base: f64) -> Result<f64, ValueError> {
    match content {
        Content::Null => Err(ValueError::Null),
        Content::Bool(value) if settings.booleans => unless_missing(f64::from(u8::from(*value)), settings),
        Content::Bool(_) => Err(ValueError::Boolean),
        Content::Container => Err(ValueError::Container),
        Content::Number(written) => from_double(number::to_double(written), settings, base),
        Content::Binary(Scalar::Double(value)) if !value.is_finite() => Err(ValueError::NonFiniteText),
        Content::Binary(scalar) => from_double(scalar.to_double(), settings, base),
        Content::Text(text) => from_text(trim(text), settings, base),
    }
}

fn from_text(text: &str, settings: &NumberSettings, base: f64) -> Result<f64, ValueError> {
    if text.is_empty() {
        return Err(ValueError::EmptyText);
    }
    if settings.missing_text.iter().any(|missing| missing == text) {
        return Err(ValueError::MissingText);
    }
    if let Some(scale) = settings.decimal_scale {
        return from_double(scalar::base64_decimal(text, scale.into()), settings, base);
    }
    let is_number = number::is_number_text(text);
    if settings.numeric_strings && is_number {
        return from_double(number::to_double(text), settings, base);
    }
    Err(match number::is_non_finite_text(text) {
        true => ValueError::NonFiniteText,
        false if is_number => ValueError::NumberText,
        false => ValueError::Text,
    })
}

fn from_double(value: Option<f64>, settings: &NumberSettings, base: f64) -> Result<f64, ValueError> {
    match value {
        Some(value) if is_largest_float(value) => Err(ValueError::LargestFloat),
        Some(value) if value.is_finite() => {
            let value = unless_missing(value, settings)? + base + 0.0;
            if value.is_finite() { Ok(value) } else { Err(ValueError::ScaledOverflow) }
        }
        Some(_) => Err(ValueError::Overflow),
        None => Err(ValueError::Text),
    }
}

#[allow(clippy::float_cmp, reason = "a value is missing if it is exactly one of the configured numbers")]
fn unless_missing(value: f64, settings: &NumberSettings) -> Result<f64, ValueError> {
    if settings.missing.contains(&value) { Err(ValueError::MissingNumber(value)) } else { Ok(value) }
}

/// Devices with 32-bit floats send `f32::MAX` to mean "no value".
#[allow(clippy::cast_possible_truncation, clippy::float_cmp, reason = "the nearest 32-bit float is wanted")]
fn is_largest_float(value: f64) -> bool {
    (value as f32).abs() == f32::MAX
}
