//! The aggregates of a window. Each has one module with its settings, validation, state, codec and output fields.
//!
//! To add an aggregate, write its module, register it in this file, and give it a key in `settings/output.rs`.
//! Its state implements `Part`, or is part of [`Totals`] if it needs the readings in time order. Existing encodings must not change.

mod basic;
pub(crate) mod circular_mean;
mod exact_sum;
pub(crate) mod fields;
pub(crate) mod increase;
mod labels;
mod meter;
mod ordered;
mod part;
mod per_metric;
pub(crate) mod percentiles;
pub(crate) mod time_weighted_mean;
mod timeline;
pub(crate) mod variance;

pub(crate) use basic::{Basic, EncodedBasic};
use circular_mean::AngleUnit;
use fields::{FieldSink, OwnedName, Value, name};
use hotspare_types::bytes::Reader;
pub use increase::CounterKind;
pub(crate) use labels::{Labels, with_known_labels};
pub use meter::{Meter, SCHEDULE_TOLERANCE_MS, StepEvent};
pub use ordered::{OrderedSettings, OrderedTotals, Totals};
use part::Part;
pub(crate) use part::Sample;
use per_metric::PerMetric;
pub use timeline::{Bounds, Point};

/// The compiled settings of the optional aggregates.
#[derive(Clone, Debug, Default)]
pub struct Aggregates {
    pub(crate) variance: variance::Variance,
    pub(crate) time_weighted_mean: Option<PerMetric<time_weighted_mean::Settings>>,
    pub(crate) increase: Option<PerMetric<increase::Settings>>,
    pub(crate) counter_kinds: Vec<(String, CounterKind)>,
    pub(crate) percentiles: Option<PerMetric<percentiles::Settings>>,
    pub(crate) circular_mean: Option<PerMetric<AngleUnit>>,
    pub labels: Vec<OwnedName>,
}

impl Aggregates {
    /// Whether any metric has an aggregate that needs its readings in time order: the time-weighted mean or the increase.
    pub(crate) fn has_timelines(&self) -> bool {
        self.time_weighted_mean.is_some() || self.increase.is_some()
    }

    pub fn has_increase(&self, metric: &str) -> bool {
        PerMetric::get(&self.increase, metric).is_some()
    }

    /// How long a value holds, or 0 without the time-weighted mean.
    pub(crate) fn hold_ms(&self) -> i64 {
        self.time_weighted_mean.as_ref().map_or(0, |mean| mean.settings.hold_ms)
    }

    /// Returns the settings of a metric's time-ordered aggregates, or `None` if it has none.
    pub fn ordered(&self, metric: &str) -> Option<OrderedSettings> {
        let mean = PerMetric::get(&self.time_weighted_mean, metric).copied();
        let mut increase = PerMetric::get(&self.increase, metric).copied();
        if let Some((_, kind)) = self.counter_kinds.iter().find(|(name, _)| name == metric) {
            increase = increase.map(|settings| settings.of_kind(*kind));
        }
        (mean.is_some() || increase.is_some()).then_some(OrderedSettings { mean, increase })
    }

    /// Returns which optional aggregate states the windows of a metric must keep.
    pub(crate) fn parts_of(&self, metric: &str) -> PartSet {
        let unit = PerMetric::get(&self.circular_mean, metric);
        PartSet {
            squares: self.variance != variance::Variance::None,
            histogram: PerMetric::get(&self.percentiles, metric).is_some(),
            timeline: self.has_timelines() && self.ordered(metric).is_some(),
            labels: !self.labels.is_empty(),
            degrees: unit == Some(&AngleUnit::Degrees),
            radians: unit == Some(&AngleUnit::Radians),
        }
    }

    /// Whether an aggregate reserves this output field, so that no label may use its name.
    pub(crate) fn reserves(&self, field: &str) -> bool {
        let fixed = [basic::FIELDS, variance::FIELDS, time_weighted_mean::FIELDS, increase::FIELDS];
        let mean = self.time_weighted_mean.as_ref().map(|mean| mean.settings);
        let is_enabled = match field {
            "covered_ms" => mean.is_some_and(|mean| mean.has_covered),
            "integral" => mean.is_some_and(|mean| mean.integral_unit_ms.is_some()),
            "restarts" => self.increase.as_ref().is_some_and(|increase| increase.settings.has_restarts),
            "circular_mean" => self.circular_mean.is_some(),
            _ => false,
        };
        is_enabled
            || fixed.iter().any(|fields| fields.contains(&field))
            || self.percentiles.as_ref().is_some_and(|percentiles| percentiles.settings.has_field(field))
    }

    /// Whether the outputs of some metric have this field of an aggregate.
    pub(crate) fn has(&self, field: &str) -> bool {
        let optional = [
            (variance::FIELDS, self.variance != variance::Variance::None),
            (time_weighted_mean::FIELDS, self.time_weighted_mean.is_some()),
            (increase::FIELDS, self.increase.is_some()),
        ];
        self.reserves(field) && optional.iter().all(|(fields, is_enabled)| *is_enabled || !fields.contains(&field))
    }

    /// Writes all aggregates of a window without a reading.
    pub(crate) fn write_empty<'a>(
        &'a self,
        sink: &mut impl FieldSink<'a>,
        metric: &str,
        totals: Option<&Totals>,
        labels: &'a [u8],
    ) {
        Basic::write_empty(sink);
        if self.variance != variance::Variance::None {
            sink.field(name!("variance"), Value::Undefined);
            sink.field(name!("stddev"), Value::Undefined);
        }
        if let (Some(totals), Some(settings)) = (totals, self.ordered(metric)) {
            totals.write_fields(sink, settings);
        }
        if PerMetric::get(&self.circular_mean, metric).is_some() {
            sink.field(name!("circular_mean"), Value::Undefined);
        }
        if let Some(settings) = PerMetric::get(&self.percentiles, metric) {
            settings.write_empty(sink);
        }
        labels::write_fields(sink, &self.labels, labels);
    }

    /// Writes the optional fields of a window. The time-ordered aggregates are omitted without `totals`.
    pub(crate) fn write_fields<'a>(
        &'a self,
        sink: &mut impl FieldSink<'a>,
        metric: &str,
        basic: &Basic,
        parts: &'a Parts,
        totals: Option<&Totals>,
    ) {
        if let Some(squares) = &parts.squares {
            self.variance.write_fields(sink, basic, squares);
        }
        if let Some(totals) = totals
            && let Some(settings) = self.ordered(metric)
        {
            totals.write_fields(sink, settings);
        }
        parts.degrees.iter().for_each(|directions| directions.write_fields(sink, basic.count));
        parts.radians.iter().for_each(|directions| directions.write_fields(sink, basic.count));
        if let (Some(histogram), Some(settings)) = (&parts.histogram, PerMetric::get(&self.percentiles, metric)) {
            settings.write_fields(sink, basic, histogram);
        }
        if let Some(labels) = &parts.labels {
            labels::write_fields(sink, &self.labels, &labels.0);
        }
    }
}

// The bit numbers and the order belong to the changelog format, so add new aggregate states at the end.
part::define_parts! {
    0 => squares: variance::ExactSquares,
    1 => histogram: percentiles::Histogram,
    2 => timeline: Timeline,
    3 => labels: labels::Labels,
    4 => degrees: circular_mean::Directions<false>,
    5 => radians: circular_mean::Directions<true>,
}

/// A window's readings in event-time order, shared by the time-weighted mean and the increase.
pub(crate) type Timeline = timeline::Timeline<OrderedTotals>;
