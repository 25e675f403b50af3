//! Typed output fields. Aggregates produce them and output formats consume them, so neither depends on the other.

use hotspare_readings::text::{as_string, write_string};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Value<'a> {
    /// A name that identifies the window, such as its device.
    Key(&'a str),
    /// The value of an `[[input.label]]`, or `None` if the reading had none.
    Label(Option<&'a str>),
    Partition(u32),
    Integer(u64),
    /// Milliseconds since the Unix epoch.
    Time(i64),
    /// The time of a reading, where a window may have none.
    OptionalTime(Option<i64>),
    /// `None` if the result overflows a double, which also sets the `overflow` field of the output.
    Double(Option<f64>),
    /// A number that is not defined, such as the sample variance of one reading.
    Undefined,
    Flag(bool),
}

/// Receives the fields of one window in output order.
pub(crate) trait FieldSink<'a> {
    fn field(&mut self, name: Name<'a>, value: Value<'a>);
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Name<'a> {
    pub(crate) plain: &'a str,
    /// The precomputed text `,"name":`, which the JSON writer appends with a single `memcpy`.
    pub(crate) json: &'a str,
}

/// Builds a [`Name`] from a literal that needs no escaping.
macro_rules! name {
    ($name:literal) => {
        $crate::aggregates::fields::Name { plain: $name, json: concat!(",\"", $name, "\":") }
    };
}
pub(crate) use name;

/// A field name that comes from the configuration.
#[derive(Clone, Debug)]
pub struct OwnedName {
    pub plain: String,
    json: String,
}

impl OwnedName {
    pub(crate) fn new(plain: &str) -> Self {
        Self { plain: plain.to_owned(), json: format!(",{}:", as_string(|text| write_string(text, plain))) }
    }

    pub(super) fn as_name(&self) -> Name<'_> {
        Name { plain: &self.plain, json: &self.json }
    }
}
