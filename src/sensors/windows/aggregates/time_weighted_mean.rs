//! The time-weighted mean, in which each value counts for as long as it holds. SEMANTICS 6.

use hotspare_types::bytes::{Reader, write_varint};
use serde::{Deserialize, Serialize};

use super::exact_sum::ExactSum;
use super::fields::{FieldSink, Value, name};
use super::per_metric::PerMetric;
use super::timeline::{Bounds, Fold, Point};
use hotspare_readings::canonical::Canonical;
use hotspare_readings::checks::Errors;

pub(super) const FIELDS: &[&str] = &["time_weighted_mean"];

/// `[output.time_weighted_mean]`: the mean in which each value is weighted by how long it holds. Use it for sensors that report on change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct TimeWeightedMeanSection {
    /// How long a value holds if no other reading follows: a duration. Required.
    hold: String,
    /// Whether a missing value, such as null or one of `missing_text`, ends the hold of the value before it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    missing_ends_hold: bool,
    /// Adds the field `covered_ms`: for how many milliseconds of the window a value held.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    covered: bool,
    /// Adds the field `integral`, with this duration as its unit of time: `1h` turns W into Wh.
    #[serde(skip_serializing_if = "Option::is_none")]
    integral: Option<String>,
    /// The metrics that get this aggregate. If absent: all.
    #[serde(skip_serializing_if = "Option::is_none")]
    metrics: Option<Vec<String>>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    pub(super) hold_ms: i64,
    pub(super) missing_ends_hold: bool,
    pub(super) has_covered: bool,
    pub(super) integral_unit_ms: Option<i64>,
}

impl TimeWeightedMeanSection {
    pub(crate) fn compile(&self, errors: &mut Errors) -> Option<PerMetric<Settings>> {
        let key = "output.time_weighted_mean.hold";
        if self.hold.is_empty() {
            errors.add(key, "is required: how long a value holds if no other reading follows, such as \"1d\"");
            return None;
        }
        let hold_ms = errors.length_ms(key, &self.hold)?;
        let integral_unit_ms =
            self.integral.as_ref().and_then(|unit| errors.length_ms("output.time_weighted_mean.integral", unit));
        let settings = Settings {
            hold_ms,
            missing_ends_hold: self.missing_ends_hold,
            has_covered: self.covered,
            integral_unit_ms,
        };
        Some(PerMetric { settings, metrics: self.metrics.clone() })
    }
}

impl PerMetric<Settings> {
    pub(crate) fn fingerprint(&self, canonical: &mut Canonical) {
        let Settings { hold_ms, missing_ends_hold, has_covered, integral_unit_ms } = self.settings;
        self.fingerprint_as(canonical, "output.time_weighted_mean", &hold_ms.to_be_bytes());
        canonical.number("output.time_weighted_mean.missing_ends_hold", missing_ends_hold.into(), 0);
        canonical.number("output.time_weighted_mean.covered", has_covered.into(), 0);
        canonical.number("output.time_weighted_mean.integral", integral_unit_ms.unwrap_or(0), 0);
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Integral {
    /// The sum of each value times the milliseconds for which it held.
    pub(super) weighted: ExactSum,
    pub(super) held_ms: u64,
}

impl Fold for Integral {
    type Settings = Settings;

    fn step(&mut self, from: Point, to: Option<Point>, bounds: Bounds, settings: Settings) {
        let next_ms = to.map_or(bounds.end_ms, |to| to.time_ms.min(bounds.end_ms));
        let until_ms = next_ms.min(from.time_ms.saturating_add(settings.hold_ms));
        if let Ok(held_ms @ 1..) = u64::try_from(until_ms.saturating_sub(from.time_ms.max(bounds.start_ms))) {
            self.weighted.add_product(from.value, held_ms);
            self.held_ms = self.held_ms.wrapping_add(held_ms);
        }
    }

    fn write_fields<'a>(&self, sink: &mut impl FieldSink<'a>, settings: Settings) {
        let mean =
            if self.held_ms == 0 { Value::Undefined } else { Value::Double(self.weighted.rounded(self.held_ms)) };
        sink.field(name!("time_weighted_mean"), mean);
        if settings.has_covered {
            sink.field(name!("covered_ms"), Value::Integer(self.held_ms));
        }
        if let Some(unit_ms) = settings.integral_unit_ms {
            sink.field(name!("integral"), Value::Double(self.weighted.rounded(unit_ms.unsigned_abs())));
        }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        self.weighted.encode(out);
        write_varint(out, self.held_ms);
    }

    fn decode(reader: &mut Reader<'_>) -> Option<Self> {
        Some(Self { weighted: ExactSum::decode(reader)?, held_ms: reader.varint()? })
    }
}
