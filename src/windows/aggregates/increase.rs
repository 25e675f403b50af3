//! The increase of a counter that may reset to 0. SEMANTICS 6.

use hotspare_types::bytes::Reader;
use serde::{Deserialize, Serialize};

use super::exact_sum::ExactSum;
use super::fields::{FieldSink, Value, name};
use super::per_metric::PerMetric;
use super::timeline::{Bounds, Fold, Point};
use crate::checks::Errors;
use crate::fingerprint::Canonical;

pub(super) const FIELDS: &[&str] = &["increase"];

/// `[output.increase]`: how much a counter, such as an energy meter, has grown. The counter may reset to 0.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct IncreaseSection {
    /// A larger step between two readings is treated as a meter replacement and ignored. If absent: every step counts.
    #[serde(skip_serializing_if = "Option::is_none")]
    max_step: Option<f64>,
    /// The metrics that get this aggregate. If absent: all.
    #[serde(skip_serializing_if = "Option::is_none")]
    metrics: Option<Vec<String>>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    step_max: Option<f64>,
}

impl IncreaseSection {
    pub(crate) fn compile(&self, errors: &mut Errors) -> Option<PerMetric<Settings>> {
        if let Some(step) = self.max_step.filter(|step| !(step.is_finite() && *step > 0.0)) {
            errors.add("output.increase.max_step", format!("{step} must be a number above 0"));
            return None;
        }
        Some(PerMetric { settings: Settings { step_max: self.max_step }, metrics: self.metrics.clone() })
    }
}

impl PerMetric<Settings> {
    pub(crate) fn fingerprint(&self, canonical: &mut Canonical) {
        self.fingerprint_as(canonical, "output.increase", &self.settings.step_max.unwrap_or(0.0).to_be_bytes());
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Increase(ExactSum);

impl Fold for Increase {
    type Settings = Settings;

    fn step(&mut self, from: Point, to: Option<Point>, _: Bounds, settings: Settings) {
        let Some(to) = to else { return };
        let has_reset = to.value < from.value;
        let step = if has_reset { to.value } else { to.value - from.value };
        if step < 0.0 || settings.step_max.is_some_and(|step_max| step > step_max) {
            return;
        }
        // The floating-point difference `step` is rounded, so add its two operands separately to keep the sum exact.
        self.0.add(to.value);
        if !has_reset {
            self.0.add(-from.value);
        }
    }

    fn write_fields<'a>(&self, sink: &mut impl FieldSink<'a>, _: Settings) {
        sink.field(name!("increase"), Value::Double(self.0.rounded(1)));
    }

    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Option<Self> {
        ExactSum::decode(reader).map(Self)
    }
}
