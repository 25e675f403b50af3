//! The time between the samples of an array. SEMANTICS 3.9.

use hotspare_types::units::Timespan;

use crate::checks::Errors;
use crate::number;
use crate::pointer::Pointer;
use crate::settings::tables::{PeriodUnit, TimeSection};

/// A period is read to this many decimal places of its unit.
const ONE: i128 = 1_000_000_000_000;

/// An exact fraction of milliseconds, so that rounding errors do not add up along an array.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Period {
    numerator: i128,
    denominator: i128,
}

impl Period {
    /// `None` unless the text is a number above 0.
    pub(crate) fn new(text: &str, unit: PeriodUnit) -> Option<Self> {
        let amount = number::floor_shifted(text, 12).filter(|amount| *amount > 0)?;
        let (numerator, denominator) = match unit {
            PeriodUnit::S => (amount, ONE / 1000),
            PeriodUnit::Ms => (amount, ONE),
            PeriodUnit::Us => (amount, ONE * 1000),
            PeriodUnit::Ns => (amount, ONE * 1_000_000),
            PeriodUnit::Hz => (ONE * 1000, amount),
        };
        Some(Self { numerator, denominator })
    }

    fn parse(text: &str) -> Option<Self> {
        if let Ok(duration) = text.parse::<Timespan>() {
            return Self::new(&duration.as_ms().to_string(), PeriodUnit::Ms);
        }
        let amount = text.trim_end_matches(char::is_alphabetic);
        Self::new(amount.trim(), text[amount.len()..].to_lowercase().parse().ok()?)
    }

    /// The length of `count` periods, rounded down to milliseconds.
    pub(crate) fn times(self, count: u32) -> Option<i64> {
        (self.numerator.checked_mul(count.into())? / self.denominator).try_into().ok()
    }
}

#[derive(Clone, Debug)]
pub enum PeriodSettings {
    Fixed(Period),
    Field(Pointer, PeriodUnit),
}

impl PeriodSettings {
    /// `None` if no valid period is set.
    pub(crate) fn compile(section: &TimeSection, has_arrays: bool, errors: &mut Errors) -> Option<Self> {
        let TimeSection { period, period_pointer: pointer, period_unit: unit, .. } = section;
        let key = if period.is_some() { "input.time.period" } else { "input.time.period_pointer" };
        errors.out_of_place(
            key,
            (period.is_some() || pointer.is_some()) && !has_arrays,
            "use with input.unnest or input.records",
        );
        errors.out_of_place(key, period.is_some() && pointer.is_some(), "records without a period_pointer");
        errors.out_of_place("input.time.period_unit", unit.is_some() && pointer.is_none(), "use with period_pointer");
        if let Some(text) = period {
            let period = Period::parse(text);
            if period.is_none() {
                errors.add(key, format!("{text:?} is not a period above 0, such as \"10m\", \"250us\" or \"50Hz\""));
            }
            return period.map(Self::Fixed);
        }
        let pointer = errors.pointer(key, pointer.as_deref()?)?;
        if unit.is_none() {
            errors.add("input.time.period_unit", "is required with period_pointer: s, ms, us, ns, or hz for a rate");
        }
        Some(Self::Field(pointer, (*unit)?))
    }

    /// The text for the settings hash.
    pub(crate) fn canonical(&self) -> String {
        match self {
            Self::Fixed(Period { numerator, denominator }) => format!("{numerator}/{denominator}"),
            Self::Field(pointer, unit) => format!("{unit} {}", pointer.text()),
        }
    }
}
