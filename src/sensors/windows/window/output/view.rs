//! The fields of an output, independent of its format. SEMANTICS 8.

use hotspare_types::PartitionId;

use crate::aggregates::fields::{FieldSink, Name, Value, name};
use crate::aggregates::{Aggregates, Bounds, Parts, Totals};
use crate::window::accumulator::Accumulator;

/// The fields of a window with the basic aggregates and one more.
const USUAL_FIELDS: usize = 18;

pub(super) type Field<'a> = (Name<'a>, Value<'a>);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Content<'a> {
    Readings(&'a Accumulator),
    /// A window without a reading has the labels of the last reading before it.
    Empty {
        labels: &'a [u8],
    },
}

/// Everything needed to render a window.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WindowView<'a> {
    pub(crate) device: &'a str,
    pub(crate) metric: &'a str,
    /// The input topic, if the cluster has several.
    pub(crate) topic: Option<&'a str>,
    /// The partition of the input topic.
    pub(crate) partition: PartitionId,
    /// The name of the window definition.
    pub(crate) name: Option<&'a str>,
    pub(crate) bounds: Bounds,
    pub(crate) content: Content<'a>,
    /// The time-ordered aggregates, if the output shows them.
    pub(crate) totals: Option<&'a Totals>,
    /// Whether any output may lack a reading. A sink creates its columns from the first schema that it sees.
    pub(crate) has_optional_times: bool,
    pub(crate) aggregates: &'a Aggregates,
    /// `None` if outputs have no such field.
    pub(crate) is_partial: Option<bool>,
    pub(crate) is_final: bool,
}

impl<'a> WindowView<'a> {
    /// The output fields that do not belong to an aggregate.
    pub(crate) const FIELDS: [&'static str; 8] =
        ["device", "metric", "window", "partition", "window_start_ms", "window_end_ms", "overflow", "final"];

    /// Writes all fields except the flags at the end: `partial`, `overflow` and `final`.
    #[inline]
    pub(super) fn write_fields(&self, sink: &mut impl FieldSink<'a>) {
        sink.field(name!("device"), Value::Key(self.device));
        sink.field(name!("metric"), Value::Key(self.metric));
        if let Some(name) = self.name {
            sink.field(name!("window"), Value::Key(name));
        }
        if let Some(topic) = self.topic {
            sink.field(name!("topic"), Value::Key(topic));
        }
        sink.field(name!("partition"), Value::Partition(self.partition.0));
        sink.field(name!("window_start_ms"), Value::Time(self.bounds.start_ms));
        sink.field(name!("window_end_ms"), Value::Time(self.bounds.end_ms));
        match self.content {
            Content::Readings(Accumulator { basic, parts }) => {
                basic.write_fields(sink);
                if parts.is_some() || self.totals.is_some() {
                    self.aggregates.write_fields(
                        sink,
                        self.metric,
                        basic,
                        parts.as_deref().unwrap_or(Parts::NONE),
                        self.totals,
                    );
                }
            }
            Content::Empty { labels } => self.aggregates.write_empty(sink, self.metric, self.totals, labels),
        }
    }

    /// A label of that name is older than the field, and keeps the name.
    #[inline]
    pub(super) fn partial_field(&self) -> Option<bool> {
        self.is_partial.filter(|_| self.aggregates.labels.iter().all(|label| label.plain != "partial"))
    }

    /// The encoded labels.
    pub(crate) fn labels(&self) -> &'a [u8] {
        match self.content {
            Content::Readings(accumulator) => accumulator.labels(),
            Content::Empty { labels } => labels,
        }
    }

    /// The fields that hold a number, by name.
    pub(crate) fn numbers(&self) -> Vec<(&'a str, f64)> {
        let mut numbers = Vec::with_capacity(USUAL_FIELDS);
        self.write_fields(&mut numbers);
        numbers
    }

    /// Returns all fields. A flag is included even if it is false, because databases update rows field by field and
    /// would keep an earlier `true`.
    pub(super) fn fields(&self) -> Vec<Field<'a>> {
        let mut fields: Vec<Field<'a>> = Vec::with_capacity(USUAL_FIELDS);
        self.write_fields(&mut fields);
        for (name, value) in fields.iter_mut().filter(|_| self.has_optional_times) {
            if let ("first_ms" | "last_ms", Value::Time(time_ms)) = (name.plain, *value) {
                *value = Value::OptionalTime(Some(time_ms));
            }
        }
        let has_overflow = fields.iter().any(|(_, value)| matches!(value, Value::Double(None)));
        fields.extend(self.partial_field().map(|is_partial| (name!("partial"), Value::Flag(is_partial))));
        fields.extend([(name!("overflow"), Value::Flag(has_overflow)), (name!("final"), Value::Flag(self.is_final))]);
        fields
    }
}

impl<'a> FieldSink<'a> for Vec<Field<'a>> {
    fn field(&mut self, name: Name<'a>, value: Value<'a>) {
        self.push((name, value));
    }
}

/// Keeps only the numbers.
impl<'a> FieldSink<'a> for Vec<(&'a str, f64)> {
    #[allow(clippy::cast_precision_loss, reason = "counts and times stay below 2^53")]
    #[inline]
    fn field(&mut self, name: Name<'a>, value: Value<'a>) {
        let number = match value {
            Value::Integer(number) => number as f64,
            Value::Time(time_ms) | Value::OptionalTime(Some(time_ms)) => time_ms as f64,
            Value::Double(Some(number)) => number,
            _ => return,
        };
        self.push((name.plain, number));
    }
}
