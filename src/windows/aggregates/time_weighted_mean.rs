//! The time-weighted mean, in which each value counts for as long as it holds. SEMANTICS 6.

use hotspare_types::bytes::{Reader, write_varint};
use serde::{Deserialize, Serialize};

use super::exact_sum::ExactSum;
use super::fields::{FieldSink, Value, name};
use super::per_metric::PerMetric;
use super::timeline::{Bounds, Fold, Point};
use crate::checks::Errors;
use crate::fingerprint::Canonical;

pub(super) const FIELDS: &[&str] = &["time_weighted_mean"];

/// `[output.time_weighted_mean]`: the mean in which each value is weighted by how long it holds. Use it for sensors that report on change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct TimeWeightedMeanSection {
    /// How long a value holds if no other reading follows: a duration. Required.
    hold: String,
    /// The metrics that get this aggregate. If absent: all.
    #[serde(skip_serializing_if = "Option::is_none")]
    metrics: Option<Vec<String>>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    hold_ms: i64,
}

impl TimeWeightedMeanSection {
    pub(crate) fn compile(&self, errors: &mut Errors) -> Option<PerMetric<Settings>> {
        let key = "output.time_weighted_mean.hold";
        if self.hold.is_empty() {
            errors.add(key, "is required: how long a value holds if no other reading follows, such as \"1d\"");
            return None;
        }
        let hold_ms = errors.length_ms(key, &self.hold)?;
        Some(PerMetric { settings: Settings { hold_ms }, metrics: self.metrics.clone() })
    }
}

impl PerMetric<Settings> {
    pub(crate) fn fingerprint(&self, canonical: &mut Canonical) {
        self.fingerprint_as(canonical, "output.time_weighted_mean", &self.settings.hold_ms.to_be_bytes());
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Integral {
    /// The sum of each value times the milliseconds for which it held.
    weighted: ExactSum,
    held_ms: u64,
}

impl Fold for Integral {
    type Settings = Settings;

    fn step(&mut self, from: Point, to: Option<Point>, bounds: Bounds, settings: Settings) {
        let next_ms = to.map_or(bounds.end_ms, |to| to.time_ms.min(bounds.end_ms));
        let until_ms = next_ms.min(from.time_ms.saturating_add(settings.hold_ms));
        if let Ok(held_ms @ 1..) = u64::try_from(until_ms.saturating_sub(from.time_ms.max(bounds.start_ms))) {
            self.weighted.add_product(from.value, held_ms);
            self.held_ms = self.held_ms.saturating_add(held_ms);
        }
    }

    fn write_fields<'a>(&self, sink: &mut impl FieldSink<'a>, _: Settings) {
        sink.field(name!("time_weighted_mean"), Value::Double(self.weighted.rounded(self.held_ms)));
    }

    fn encode(&self, out: &mut Vec<u8>) {
        self.weighted.encode(out);
        write_varint(out, self.held_ms);
    }

    fn decode(reader: &mut Reader<'_>) -> Option<Self> {
        Some(Self { weighted: ExactSum::decode(reader)?, held_ms: reader.varint()? })
    }
}
