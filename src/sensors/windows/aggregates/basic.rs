//! The aggregates that every window has: count, sum, mean, min, max, first and last. SEMANTICS 6.

use hotspare_types::bytes::{Reader, write_f64, write_signed, write_varint};

use super::exact_sum::ExactSum;
use super::fields::{FieldSink, Value, name};

pub(super) const FIELDS: &[&str] = &["count", "sum", "mean", "min", "max", "first", "first_ms", "last", "last_ms"];

/// The basic aggregates of at least one reading.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Basic<Sum = ExactSum> {
    pub(crate) count: u64,
    pub(super) sum: Sum,
    pub(super) min: f64,
    pub(super) max: f64,
    pub(crate) first_ms: i64,
    first: f64,
    pub(crate) last_ms: i64,
    pub(crate) last: f64,
}

/// The basic aggregates with the sum still encoded, because a standby usually only validates the sum.
pub(crate) type EncodedBasic<'a> = Basic<(usize, &'a [u8])>;

impl Basic {
    /// Starts with one reading. The value must be finite and not -0.0.
    #[inline]
    pub(crate) fn new(time_ms: i64, value: f64) -> Self {
        let sum = ExactSum::of(value);
        Self { count: 1, sum, min: value, max: value, first_ms: time_ms, first: value, last_ms: time_ms, last: value }
    }

    /// Adds a reading. Among readings with equal times, input order decides which is first and which is last.
    #[inline]
    pub(crate) fn add(&mut self, time_ms: i64, value: f64) {
        self.count = self.count.saturating_add(1);
        self.sum.add(value);
        self.min = self.min.min(value);
        self.max = self.max.max(value);
        if time_ms < self.first_ms {
            (self.first_ms, self.first) = (time_ms, value);
        }
        if time_ms >= self.last_ms {
            (self.last_ms, self.last) = (time_ms, value);
        }
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        self.count = self.count.saturating_add(other.count);
        self.sum.merge(&other.sum);
        self.min = self.min.min(other.min);
        self.max = self.max.max(other.max);
        if other.first_ms < self.first_ms {
            (self.first_ms, self.first) = (other.first_ms, other.first);
        }
        if other.last_ms > self.last_ms {
            (self.last_ms, self.last) = (other.last_ms, other.last);
        }
    }

    #[inline]
    pub(crate) fn write_fields<'a>(&self, sink: &mut impl FieldSink<'a>) {
        sink.field(name!("count"), Value::Integer(self.count));
        sink.field(name!("sum"), Value::Double(self.sum.rounded(1)));
        sink.field(name!("mean"), Value::Double(self.sum.rounded(self.count)));
        sink.field(name!("min"), Value::Double(Some(self.min)));
        sink.field(name!("max"), Value::Double(Some(self.max)));
        sink.field(name!("first"), Value::Double(Some(self.first)));
        sink.field(name!("first_ms"), Value::Time(self.first_ms));
        sink.field(name!("last"), Value::Double(Some(self.last)));
        sink.field(name!("last_ms"), Value::Time(self.last_ms));
    }

    /// Writes the fields of a window without a reading.
    pub(super) fn write_empty<'a>(sink: &mut impl FieldSink<'a>) {
        sink.field(name!("count"), Value::Integer(0));
        sink.field(name!("sum"), Value::Double(Some(0.0)));
        for name in [name!("mean"), name!("min"), name!("max"), name!("first")] {
            sink.field(name, Value::Undefined);
        }
        sink.field(name!("first_ms"), Value::OptionalTime(None));
        sink.field(name!("last"), Value::Undefined);
        sink.field(name!("last_ms"), Value::OptionalTime(None));
    }

    #[inline]
    pub(crate) fn encode(&self, out: &mut Vec<u8>, start_ms: i64) {
        write_varint(out, self.count);
        self.sum.encode(out);
        write_f64(out, self.min);
        write_f64(out, self.max);
        write_signed(out, self.first_ms.wrapping_sub(start_ms));
        write_f64(out, self.first);
        write_signed(out, self.last_ms.wrapping_sub(self.first_ms));
        write_f64(out, self.last);
    }
}

impl<'a> EncodedBasic<'a> {
    #[inline]
    pub(crate) fn read(reader: &mut Reader<'a>, start_ms: i64) -> Option<Self> {
        let count = reader.varint().filter(|count| *count > 0)?;
        let sum = (reader.length()?, reader.bytes()?);
        let (min, max) = (reader.double()?, reader.double()?);
        let first_ms = start_ms.checked_add(reader.signed()?)?;
        let first = reader.double()?;
        let last_ms = first_ms.checked_add(reader.signed()?)?;
        Some(Self { count, sum, min, max, first_ms, first, last_ms, last: reader.double()? })
    }

    /// Reads only the time of the latest reading, without validating the other fields.
    pub(crate) fn read_last_ms(reader: &mut Reader<'a>, start_ms: i64) -> Option<i64> {
        let (_count, _zeros, _sum, _min, _max) =
            (reader.varint()?, reader.varint()?, reader.bytes()?, reader.u64()?, reader.u64()?);
        let first_ms = start_ms.checked_add(reader.signed()?)?;
        reader.u64()?;
        first_ms.checked_add(reader.signed()?)
    }

    #[inline]
    pub(crate) fn is_consistent(&self) -> bool {
        let range = self.min..=self.max;
        self.first_ms <= self.last_ms
            && range.contains(&self.first)
            && range.contains(&self.last)
            && ExactSum::is_canonical(self.sum.0, self.sum.1)
    }

    #[inline]
    pub(crate) fn decode(&self) -> Option<Basic> {
        let Self { count, sum: (zeros, bytes), min, max, first_ms, first, last_ms, last } = *self;
        Some(Basic { count, sum: ExactSum::from_canonical(zeros, bytes)?, min, max, first_ms, first, last_ms, last })
    }
}

#[cfg(test)]
mod tests {
    use super::Basic;

    #[test]
    fn input_order_breaks_ties_for_first_and_last() {
        let mut basic = Basic::new(5, 1.0);
        for (time_ms, value) in [(5, 2.0), (7, 3.0), (7, -4.0), (6, 9.0)] {
            basic.add(time_ms, value);
        }
        assert_eq!((basic.first_ms, basic.first, basic.last_ms, basic.last), (5, 1.0, 7, -4.0));
        assert_eq!((basic.count, basic.min, basic.max, basic.sum.rounded(1)), (5, -4.0, 9.0, Some(11.0)));
    }
}
