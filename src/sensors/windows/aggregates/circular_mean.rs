//! The mean of directions: the direction of the sum of their unit vectors. SEMANTICS 6, "Directions".
//!
//! Math libraries differ in the last bits of sine and arc tangent, so this module uses only operations that IEEE 754 defines.

use std::f64::consts::{FRAC_PI_2, TAU};

use hotspare_types::bytes::Reader;
use serde::{Deserialize, Serialize};

use super::exact_sum::ExactSum;
use super::fields::{FieldSink, Value, name};
use super::part::{Part, Sample};
use super::per_metric::PerMetric;
use hotspare_readings::canonical::Canonical;

/// `[output.circular_mean]`: the mean of directions, such as those of the wind. The mean of 350° and 20° is 5°.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct CircularMeanSection {
    /// The unit of the readings and of the result: `degrees` or `radians`.
    unit: AngleUnit,
    /// The metrics that get this aggregate. If absent: all.
    #[serde(skip_serializing_if = "Option::is_none")]
    metrics: Option<Vec<String>>,
}

/// The units of directions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub(crate) enum AngleUnit {
    /// A full turn is 360.
    #[default]
    Degrees,
    /// A full turn is 2π.
    Radians,
}

impl CircularMeanSection {
    pub(crate) fn compile(&self) -> PerMetric<AngleUnit> {
        PerMetric { settings: self.unit, metrics: self.metrics.clone() }
    }
}

impl PerMetric<AngleUnit> {
    pub(crate) fn fingerprint(&self, canonical: &mut Canonical) {
        self.fingerprint_as(canonical, "output.circular_mean", &[u8::from(self.settings == AngleUnit::Radians)]);
    }
}

/// The exact sum of unit vectors, which does not depend on their order.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Directions<const IN_RADIANS: bool> {
    x: ExactSum,
    y: ExactSum,
}

impl<const IN_RADIANS: bool> Directions<IN_RADIANS> {
    const TURN: f64 = if IN_RADIANS { TAU } else { 360.0 };

    pub(super) fn write_fields<'a>(&self, sink: &mut impl FieldSink<'a>, count: u64) {
        sink.field(name!("circular_mean"), self.mean(count).map_or(Value::Undefined, |mean| Value::Double(Some(mean))));
    }

    /// Returns `None` if the directions cancel out.
    fn mean(&self, count: u64) -> Option<f64> {
        let (x, y) = (self.x.rounded(count)?, self.y.rounded(count)?);
        if x.abs().max(y.abs()) < 1e-12 {
            return None;
        }
        let mut quarters = if x.abs() >= y.abs() { 1.0 - x.signum() } else { 2.0 - y.signum() };
        // Newton's method, from the nearest axis. Each round cubes the error.
        for _ in 0..5 {
            let (cos, sin) = unit_vector(quarters);
            quarters += (y * cos - x * sin) / (x * cos + y * sin) / FRAC_PI_2;
        }
        // Ten decimals hide the rounding errors, so that the mean of 10° is 10.
        let decimals = |quarters: f64| (quarters * (Self::TURN / 4.0) * 1e10 + 0.5).floor();
        Some(decimals(if quarters < 0.0 { quarters + 4.0 } else { quarters }) % decimals(4.0) / 1e10)
    }
}

/// The cosine and sine of an angle in quarter turns, from their Taylor series around the nearest axis.
fn unit_vector(quarters: f64) -> (f64, f64) {
    let axis = (quarters + 0.5).floor();
    let angle = (quarters - axis) * FRAC_PI_2;
    let series = |first: u8| {
        (0..9)
            .rev()
            .map(|term| f64::from(2 * term + first))
            .fold(1.0, |sum, n| 1.0 - sum * (angle * angle) / (n * (n + 1.0)))
    };
    let (cos, sin) = (series(1), angle * series(2));
    [(cos, sin), (-sin, cos), (-cos, -sin), (sin, -cos)][axis.rem_euclid(4.0) as usize]
}

impl<const IN_RADIANS: bool> Part for Directions<IN_RADIANS> {
    fn add_sample(&mut self, sample: Sample<'_>) {
        let (cos, sin) = unit_vector(sample.value % Self::TURN / (Self::TURN / 4.0));
        self.x.add(cos);
        self.y.add(sin);
    }

    fn merge(&mut self, other: &Self, _: bool) {
        self.x.merge(&other.x);
        self.y.merge(&other.y);
    }

    fn encode(&self, out: &mut Vec<u8>, _: i64) {
        self.x.encode(out);
        self.y.encode(out);
    }

    fn decode(reader: &mut Reader<'_>, _: i64) -> Option<Self> {
        Some(Self { x: ExactSum::decode(reader)?, y: ExactSum::decode(reader)? })
    }
}
