//! The settings and running totals of the aggregates that need the readings in order of time. SEMANTICS 6.

use hotspare_types::bytes::{Reader, write_signed};

use super::fields::{FieldSink, Value, name};
use super::increase::{self, CounterKind, Increase};
use super::time_weighted_mean::{self, Integral};
use super::timeline::{Bounds, Fold, Point};

/// The time-ordered aggregates that are enabled for one metric.
#[derive(Clone, Copy, Debug, Default)]
pub struct OrderedSettings {
    pub(super) mean: Option<time_weighted_mean::Settings>,
    pub(super) increase: Option<increase::Settings>,
}

impl OrderedSettings {
    pub(crate) fn has_increase(&self) -> bool {
        self.increase.is_some()
    }

    /// The index of the window definition at whose starts the counter restarts.
    pub fn restart_schedule(&self) -> Option<u8> {
        self.increase?.schedule
    }

    /// Whether the settings explain a fall that leaves much of the value.
    pub fn expects_falls(&self) -> bool {
        self.increase
            .is_some_and(|increase| increase.both_ways || increase.wrap_at.is_some() || increase.kind.is_some())
    }

    /// Whether no setting says what a fall between scheduled restarts means.
    pub fn guesses_falls(&self) -> bool {
        !self.expects_falls() && self.increase.is_some_and(|increase| !increase.falls_back)
    }

    pub fn counter_kind(&self) -> Option<CounterKind> {
        self.increase?.kind
    }

    pub fn with_counter_kind(self, kind: CounterKind) -> Self {
        Self { increase: self.increase.map(|increase| increase.of_kind(kind)), ..self }
    }

    #[inline]
    pub(crate) fn use_previous_rules(&mut self) {
        self.increase.iter_mut().for_each(|increase| increase.remembers_rejections = false);
    }

    pub(crate) fn missing_ends_hold(&self) -> bool {
        self.mean.is_some_and(|mean| mean.missing_ends_hold)
    }
}

/// The totals of a stretch of time. They add and subtract exactly.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Totals {
    sums: OrderedTotals,
    /// Below 0 if a restart of an earlier stretch was taken back.
    pub restarts: i64,
}

impl From<OrderedTotals> for Totals {
    fn from(sums: OrderedTotals) -> Self {
        Self { sums, restarts: 0 }
    }
}

impl Totals {
    pub(crate) fn add(&mut self, other: &Self) {
        let OrderedTotals { mean, increase } = &mut self.sums;
        mean.weighted.merge(&other.sums.mean.weighted);
        mean.held_ms = mean.held_ms.wrapping_add(other.sums.mean.held_ms);
        increase.0.merge(&other.sums.increase.0);
        self.restarts = self.restarts.wrapping_add(other.restarts);
    }

    pub fn subtract(&mut self, other: &Self) {
        let OrderedTotals { mean, increase } = &other.sums;
        let mean = Integral { weighted: mean.weighted.negated(), held_ms: mean.held_ms.wrapping_neg() };
        let sums = OrderedTotals { mean, increase: Increase(increase.0.negated()) };
        self.add(&Self { sums, restarts: other.restarts.wrapping_neg() });
    }

    pub fn increase(&self) -> f64 {
        self.sums.increase.0.rounded(1).unwrap_or(f64::INFINITY)
    }

    /// Whether the increases and the restarts are equal.
    pub(crate) fn books_as(&self, other: &Self) -> bool {
        (&self.sums.increase, self.restarts) == (&other.sums.increase, other.restarts)
    }

    /// Holds a value until `until_ms`, but for `hold` at most.
    pub(crate) fn hold(&mut self, from: Point, until_ms: i64, settings: OrderedSettings) {
        if let Some(settings) = settings.mean {
            self.sums.mean.step(from, None, Bounds { start_ms: from.time_ms, end_ms: until_ms }, settings);
        }
    }

    /// Adds `to - from` to the increase, without rounding.
    pub(super) fn book(&mut self, from: f64, to: f64) {
        self.sums.increase.0.add(to);
        self.sums.increase.0.add(-from);
    }

    pub(crate) fn write_fields<'a>(&self, sink: &mut impl FieldSink<'a>, settings: OrderedSettings) {
        self.sums.write_fields(sink, settings);
        if settings.increase.is_some_and(|increase| increase.has_restarts) {
            sink.field(name!("restarts"), Value::Integer(self.restarts.try_into().unwrap_or(0)));
        }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        self.sums.encode(out);
        write_signed(out, self.restarts);
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Option<Self> {
        Some(Self { sums: Fold::decode(reader)?, restarts: reader.signed()? })
    }
}

/// The sums of one window, which `Fold::step` computes by rules version 1. A disabled aggregate stays at zero.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct OrderedTotals {
    mean: Integral,
    increase: Increase,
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
