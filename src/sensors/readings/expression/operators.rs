//! Arithmetic, comparisons and indexing.

use std::cmp::Ordering;
use std::sync::Arc;

use super::budget::Budget;
use super::value::{Evaluated, Failure, Value};

/// The variants parse from the parser's names for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display, strum::EnumString)]
pub(super) enum Arithmetic {
    #[strum(serialize = "_+_", to_string = "+")]
    Add,
    #[strum(serialize = "_-_", to_string = "-")]
    Subtract,
    #[strum(serialize = "_*_", to_string = "*")]
    Multiply,
    #[strum(serialize = "_/_", to_string = "/")]
    Divide,
    #[strum(serialize = "_%_", to_string = "%")]
    Remainder,
}

impl Arithmetic {
    #[inline(always)]
    pub(super) fn of_doubles(self, a: f64, b: f64) -> f64 {
        match self {
            Self::Add => a + b,
            Self::Subtract => a - b,
            Self::Multiply => a * b,
            Self::Divide => a / b,
            Self::Remainder => a % b,
        }
    }

    #[inline(always)]
    pub(super) fn divides(self) -> bool {
        matches!(self, Self::Divide | Self::Remainder)
    }

    pub(super) fn apply<'a>(self, operands: [Value<'a>; 2], budget: &mut Budget) -> Evaluated<'a> {
        match (self, &operands) {
            (_, &[Value::Int(a), Value::Int(b)]) => {
                let result = match self {
                    Self::Add => a.checked_add(b),
                    Self::Subtract => a.checked_sub(b),
                    Self::Multiply => a.checked_mul(b),
                    Self::Divide => a.checked_div(b),
                    Self::Remainder => a.checked_rem(b),
                };
                result.map(Value::Int).ok_or_else(|| Failure::invalid(format_args!("{a} {self} {b} is not an int")))
            }
            (Self::Add, [Value::Text(a), Value::Text(b)]) => {
                budget.spend_on_bytes(a.len() + b.len())?;
                Ok(Value::text([&**a, b].concat()))
            }
            (Self::Add, [Value::List(a), Value::List(b)]) => {
                a.iter().chain(b.iter()).try_for_each(|item| budget.spend_on_bytes(item.text_bytes()))?;
                Ok(Value::List(Arc::new([&a[..], b].concat())))
            }
            (_, [a, b]) => match a.to_double().zip(b.to_double()) {
                Some((a, b)) => Ok(Value::Double(self.of_doubles(a, b))),
                None => Err(Failure::of_operands(self, &operands)),
            },
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display, strum::EnumString)]
pub(super) enum Comparison {
    #[strum(serialize = "_==_", to_string = "==")]
    Equal,
    #[strum(serialize = "_!=_", to_string = "!=")]
    NotEqual,
    #[strum(serialize = "_<_", to_string = "<")]
    Less,
    #[strum(serialize = "_<=_", to_string = "<=")]
    LessOrEqual,
    #[strum(serialize = "_>_", to_string = ">")]
    Greater,
    #[strum(serialize = "_>=_", to_string = ">=")]
    GreaterOrEqual,
}

impl Comparison {
    #[inline]
    pub(super) fn holds(self, order: Ordering) -> bool {
        match self {
            Self::Equal => order.is_eq(),
            Self::NotEqual => order.is_ne(),
            Self::Less => order.is_lt(),
            Self::LessOrEqual => order.is_le(),
            Self::Greater => order.is_gt(),
            Self::GreaterOrEqual => order.is_ge(),
        }
    }

    pub(super) fn apply(self, operands: &[Value<'_>; 2], budget: &mut Budget) -> Result<bool, Failure> {
        let holds = match self {
            Self::Equal => return is_equal(&operands[0], &operands[1], budget),
            Self::NotEqual => return Ok(!is_equal(&operands[0], &operands[1], budget)?),
            _ => |order| self.holds(order),
        };
        match operands {
            [Value::Text(a), Value::Text(b)] => Ok(holds(a.cmp(b))),
            [Value::Timestamp(a), Value::Timestamp(b)] => Ok(holds(a.cmp(b))),
            [Value::Bool(a), Value::Bool(b)] => Ok(holds(a.cmp(b))),
            [a, b] if let Some(order) = order_of_numbers(a, b) => Ok(holds(order)),
            // One of them is NaN.
            [a, b] if a.to_double().and(b.to_double()).is_some() => Ok(false),
            _ => Err(Failure::of_operands(self, operands)),
        }
    }
}

/// `None` for NaN and for values that are not numbers.
fn order_of_numbers(a: &Value<'_>, b: &Value<'_>) -> Option<Ordering> {
    match a.to_double()?.partial_cmp(&b.to_double()?)? {
        // Large integers can differ although their doubles do not.
        Ordering::Equal => Some(a.to_whole().cmp(&b.to_whole())),
        order => Some(order),
    }
}

fn is_equal(a: &Value<'_>, b: &Value<'_>, budget: &mut Budget) -> Result<bool, Failure> {
    budget.spend_on_bytes(a.text_bytes().min(b.text_bytes()))?;
    match (a, b) {
        (Value::List(a), Value::List(b)) if a.len() == b.len() => {
            a.iter().zip(b.iter()).try_fold(true, |all, (a, b)| Ok(all && is_equal(a, b, budget)?))
        }
        (Value::Map(a), Value::Map(b)) if a.len() == b.len() => a.iter().try_fold(true, |all, (key, a)| {
            Ok(all && entry(b, key, budget)?.map_or(Ok(false), |b| is_equal(a, b, budget))?)
        }),
        (Value::Null | Value::Bool(_) | Value::Text(_) | Value::Bytes(_) | Value::Timestamp(_), _) => Ok(a == b),
        _ => Ok(order_of_numbers(a, b) == Some(Ordering::Equal)),
    }
}

fn entry<'m, 'a>(
    map: &'m [(Value<'a>, Value<'a>)],
    key: &Value<'_>,
    budget: &mut Budget,
) -> Result<Option<&'m Value<'a>>, Failure> {
    for (found, value) in map {
        if is_equal(found, key, budget)? {
            return Ok(Some(value));
        }
    }
    Ok(None)
}

pub(super) fn index<'a>(operands: &[Value<'a>; 2], budget: &mut Budget) -> Evaluated<'a> {
    let found = match operands {
        [_, Value::Null] => return Err(Failure::Null),
        [Value::Map(map), key] => entry(map, key, budget)?,
        [Value::List(items), index] => index.to_index().and_then(|index| items.get(index)),
        [Value::Bytes(bytes), index] => match index.to_index().and_then(|index| bytes.get(index)) {
            Some(byte) => return Ok(Value::Double(f64::from(*byte))),
            None => None,
        },
        _ => return Err(Failure::of_operands("[]", operands)),
    };
    let [container, key] = operands;
    let found = found.ok_or_else(|| Failure::invalid(format_args!("{container} has no entry for {key}")))?;
    budget.spend_on_bytes(found.text_bytes())?;
    Ok(found.clone())
}

pub(super) fn is_in(operands: &[Value<'_>; 2], budget: &mut Budget) -> Result<bool, Failure> {
    match operands {
        [key, Value::Map(map)] => Ok(entry(map, key, budget)?.is_some()),
        [item, Value::List(items)] => {
            items.iter().try_fold(false, |any, found| Ok(any || is_equal(found, item, budget)?))
        }
        _ => Err(Failure::of_operands("in", operands)),
    }
}
