//! The aggregates of a window. Each has one module with its settings, validation, state, codec and output fields.
//!
//! To add an aggregate, write its module, register it in this file, and give it a key in `settings/output.rs`.
//! Its state implements [`Part`], or [`Fold`] if it needs the readings in time order. Existing encodings must not change.

mod basic;
mod exact_sum;
pub(crate) mod fields;
pub(crate) mod increase;
mod labels;
mod part;
mod per_metric;
pub(crate) mod percentiles;
pub(crate) mod time_weighted_mean;
mod timeline;
pub(crate) mod variance;

pub(crate) use basic::{Basic, EncodedBasic};
use fields::{FieldSink, OwnedName};
use hotspare_types::bytes::Reader;
use part::Part;
pub(crate) use part::Sample;
use per_metric::PerMetric;
use timeline::Fold;
pub(crate) use timeline::{Bounds, Point};

/// The compiled settings of the optional aggregates.
#[derive(Clone, Debug, Default)]
pub(crate) struct Aggregates {
    pub(crate) variance: variance::Variance,
    pub(crate) time_weighted_mean: Option<PerMetric<time_weighted_mean::Settings>>,
    pub(crate) increase: Option<PerMetric<increase::Settings>>,
    pub(crate) percentiles: Option<PerMetric<percentiles::Settings>>,
    pub(crate) labels: Vec<OwnedName>,
}

impl Aggregates {
    /// Whether any metric has an aggregate that needs its readings in time order: the time-weighted mean or the increase.
    pub(crate) fn has_timelines(&self) -> bool {
        self.time_weighted_mean.is_some() || self.increase.is_some()
    }

    /// Returns the settings of a metric's time-ordered aggregates, or `None` if it has none.
    pub(crate) fn ordered(&self, metric: &str) -> Option<OrderedSettings> {
        let mean = PerMetric::get(&self.time_weighted_mean, metric).copied();
        let increase = PerMetric::get(&self.increase, metric).copied();
        (mean.is_some() || increase.is_some()).then_some(OrderedSettings { mean, increase })
    }

    /// Returns which optional aggregate states the windows of a metric must keep.
    pub(crate) fn parts_of(&self, metric: &str) -> PartSet {
        PartSet {
            squares: self.variance != variance::Variance::None,
            histogram: PerMetric::get(&self.percentiles, metric).is_some(),
            timeline: self.has_timelines() && self.ordered(metric).is_some(),
            labels: !self.labels.is_empty(),
        }
    }

    /// Whether an aggregate reserves this output field, so that no label may use its name.
    pub(crate) fn reserves(&self, field: &str) -> bool {
        let fixed = [basic::FIELDS, variance::FIELDS, time_weighted_mean::FIELDS, increase::FIELDS];
        fixed.iter().any(|fields| fields.contains(&field))
            || self.percentiles.as_ref().is_some_and(|percentiles| percentiles.settings.has_field(field))
    }

    /// Writes the optional fields of a window. `closed` holds the bounds of a final window, and is `None` for an open one.
    pub(crate) fn write_fields<'a>(
        &'a self,
        sink: &mut impl FieldSink<'a>,
        metric: &str,
        basic: &Basic,
        parts: &'a Parts,
        closed: Option<Bounds>,
    ) {
        if let Some(squares) = &parts.squares {
            self.variance.write_fields(sink, basic, squares);
        }
        // Open windows omit the time-ordered aggregates, because a reading in an earlier window can still change them.
        if let (Some(timeline), Some(bounds)) = (&parts.timeline, closed)
            && let Some(settings) = self.ordered(metric)
        {
            timeline.totals(bounds, settings).write_fields(sink, settings);
        }
        if let (Some(histogram), Some(settings)) = (&parts.histogram, PerMetric::get(&self.percentiles, metric)) {
            settings.write_fields(sink, basic, histogram);
        }
        if let Some(labels) = &parts.labels {
            labels.write_fields(sink, &self.labels);
        }
    }
}

// The bit numbers and the order belong to the changelog format, so add new aggregate states at the end.
part::define_parts! {
    0 => squares: variance::ExactSquares,
    1 => histogram: percentiles::Histogram,
    2 => timeline: Timeline,
    3 => labels: labels::Labels,
}

/// A window's readings in event-time order, shared by the time-weighted mean and the increase.
pub(crate) type Timeline = timeline::Timeline<OrderedTotals>;

/// The time-ordered aggregates that are enabled for one metric.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OrderedSettings {
    mean: Option<time_weighted_mean::Settings>,
    increase: Option<increase::Settings>,
}

/// The running totals of the time-ordered aggregates. A disabled aggregate stays at zero.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct OrderedTotals {
    mean: time_weighted_mean::Integral,
    increase: increase::Increase,
}

impl Fold for OrderedTotals {
    type Settings = OrderedSettings;

    fn step(&mut self, from: Point, to: Option<Point>, bounds: Bounds, settings: OrderedSettings) {
        if let Some(settings) = settings.mean {
            self.mean.step(from, to, bounds, settings);
        }
        if let Some(settings) = settings.increase {
            self.increase.step(from, to, bounds, settings);
        }
    }

    fn write_fields<'a>(&self, sink: &mut impl FieldSink<'a>, settings: OrderedSettings) {
        if let Some(settings) = settings.mean {
            self.mean.write_fields(sink, settings);
        }
        if let Some(settings) = settings.increase {
            self.increase.write_fields(sink, settings);
        }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        self.mean.encode(out);
        self.increase.encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Option<Self> {
        Some(Self { mean: Fold::decode(reader)?, increase: Fold::decode(reader)? })
    }
}
