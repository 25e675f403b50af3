//! Decodes Avro's binary encoding with the writer's schema.
//!
//! `apache-avro` parses the schemas. Its reader is not used, because it allocates for each field.

mod plan;

use jiff::Timestamp;
use jiff::tz::Offset;
pub(super) use plan::{Plan, fingerprint};
use plan::{Precision, Type};

use super::cursor::Cursor;
use crate::decode::document::{Builder, DecodeError};
use crate::scalar::Uuid;

pub(super) fn decode(plan: &Plan, payload: &[u8], out: &mut Builder) -> Result<(), DecodeError> {
    decode_next(plan, Cursor(payload), out)?.expect_end()
}

/// Decodes one datum, and returns the bytes after it.
#[inline]
pub(super) fn decode_next<'p>(plan: &Plan, input: Cursor<'p>, out: &mut Builder) -> Result<Cursor<'p>, DecodeError> {
    out.use_names(&plan.names);
    let mut decoder = Decoder { named: &plan.named, input, out };
    decoder.value(&plan.root)?;
    Ok(Cursor(&input.0[input.0.len() - decoder.input.0.len()..]))
}

struct Decoder<'a> {
    named: &'a [Type],
    input: Cursor<'a>,
    out: &'a mut Builder,
}

impl<'a> Decoder<'a> {
    /// Reads the common types without a call.
    #[inline(always)]
    fn value(&mut self, mut schema: &'a Type) -> Result<(), DecodeError> {
        loop {
            match schema {
                Type::Union(branches) => schema = choice(&mut self.input, branches)?,
                Type::Named(index) => schema = &self.named[*index],
                Type::Integer => return self.input.signed().map(|value| self.out.integer(value)),
                Type::Float => return self.input.array().map(|bytes| self.out.float(f32::from_le_bytes(bytes))),
                Type::Double => return self.input.array().map(|bytes| self.out.double(f64::from_le_bytes(bytes))),
                Type::String => return self.out.string(bytes(&mut self.input, None)?),
                _ => return self.other_value(schema),
            }
        }
    }

    fn other_value(&mut self, schema: &'a Type) -> Result<(), DecodeError> {
        match schema {
            Type::Union(_) | Type::Named(_) | Type::Integer | Type::Float | Type::Double | Type::String => {
                self.value(schema)?
            }
            Type::Null => self.out.null(),
            Type::Boolean => match self.input.array()? {
                [byte @ (0 | 1)] => self.out.boolean(byte == 1),
                _ => return Err(DecodeError::SchemaMismatch),
            },
            Type::Bytes(length) => self.out.bytes(bytes(&mut self.input, *length)?),
            Type::Uuid(length) => self.out.display(Uuid(Cursor(bytes(&mut self.input, *length)?).array()?)),
            Type::Decimal { length, scale } => self.out.decimal(bytes(&mut self.input, *length)?, *scale)?,
            Type::VariableScaleDecimal => {
                let scale = self.input.signed()?;
                self.out.decimal(bytes(&mut self.input, None)?, scale)?;
            }
            Type::BigDecimal => {
                let mut inner = Cursor(bytes(&mut self.input, None)?);
                self.out.decimal(bytes(&mut inner, None)?, inner.signed()?)?;
            }
            Type::Timestamp(precision) => self.out.instant(microseconds(self.input.signed()?, *precision)),
            Type::LocalTimestamp(precision) => {
                local_time(microseconds(self.input.signed()?, *precision), false, self.out);
            }
            Type::Date => local_time(self.input.signed()?.saturating_mul(86_400_000_000), true, self.out),
            Type::Enum(symbols) => self.out.symbol(*choice(&mut self.input, symbols)?),
            Type::Array(items) => self.blocks(items, false)?,
            Type::Map(values) => self.blocks(values, true)?,
            Type::Record(fields) => {
                let object = self.out.open(true)?;
                for (name, schema) in fields {
                    self.out.name(*name);
                    self.value(schema)?;
                }
                self.out.close_record(object, fields.len());
            }
        }
        Ok(())
    }

    /// Reads an array or a map: blocks of items, up to an empty block.
    fn blocks(&mut self, items: &'a Type, is_map: bool) -> Result<(), DecodeError> {
        let container = self.out.open(is_map)?;
        while let count @ (..=-1 | 1..) = self.input.signed()? {
            if count < 0 {
                self.input.signed()?; // the size of the block in bytes
            }
            for _ in 0..count.unsigned_abs() {
                self.out.check_size()?;
                if is_map {
                    let key = std::str::from_utf8(bytes(&mut self.input, None)?);
                    self.out.key(key.map_err(|_| DecodeError::NotUtf8)?);
                }
                self.value(items)?;
            }
        }
        self.out.close(container);
        Ok(())
    }
}

#[inline]
pub(super) fn bytes<'a>(input: &mut Cursor<'a>, fixed_length: Option<usize>) -> Result<&'a [u8], DecodeError> {
    let length = match fixed_length {
        Some(length) => length as u64,
        None => input.signed()?.cast_unsigned(),
    };
    input.take(length)
}

/// Reads the index of an enum symbol or a union branch.
fn choice<'c, T>(input: &mut Cursor<'_>, choices: &'c [T]) -> Result<&'c T, DecodeError> {
    usize::try_from(input.signed()?).ok().and_then(|index| choices.get(index)).ok_or(DecodeError::SchemaMismatch)
}

fn microseconds(time: i64, precision: Precision) -> i64 {
    match precision {
        Precision::Millis => time.saturating_mul(1000),
        Precision::Micros => time,
        Precision::Nanos => time.div_euclid(1000),
    }
}

/// Appends a time without a zone as ISO 8601 text.
#[inline(never)]
fn local_time(time_us: i64, is_date: bool, out: &mut Builder) {
    match Timestamp::from_microsecond(time_us).map(|time| Offset::UTC.to_datetime(time)) {
        Ok(time) if is_date => out.display(time.date()),
        Ok(time) => out.display(time),
        Err(_) => out.instant(time_us), // out of range in any zone
    }
}
