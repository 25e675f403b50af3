//! The settings and output fields of percentiles. SEMANTICS 6.

mod histogram;

use serde::{Deserialize, Serialize};

pub(crate) use self::histogram::Histogram;
use super::basic::Basic;
use super::fields::{FieldSink, OwnedName, Value};
use super::per_metric::PerMetric;
use hotspare_readings::canonical::Canonical;
use hotspare_readings::checks::Errors;
use hotspare_readings::text::{as_string, write_double};

/// `[output.percentiles]`: percentiles of the values. They are exact for up to 256 different values in a window, and otherwise within 0.4 %.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct PercentilesSection {
    /// The percentiles to compute, such as `[50, 95, 99.9]`. Required.
    of: Vec<f64>,
    /// The metrics that get this aggregate. If absent: all.
    #[serde(skip_serializing_if = "Option::is_none")]
    metrics: Option<Vec<String>>,
}

/// Each configured percentile with its output field, such as 99.9 with `p99_9`.
#[derive(Clone, Debug)]
pub(crate) struct Settings(Vec<(f64, OwnedName)>);

impl PercentilesSection {
    pub(crate) fn compile(&self, errors: &mut Errors) -> Option<PerMetric<Settings>> {
        let settings = Settings::new(&self.of).map_err(|message| errors.add("output.percentiles.of", message)).ok()?;
        Some(PerMetric { settings, metrics: self.metrics.clone() })
    }
}

impl PerMetric<Settings> {
    pub(crate) fn fingerprint(&self, canonical: &mut Canonical) {
        let percents: Vec<_> = self.settings.0.iter().flat_map(|(percent, _)| percent.to_be_bytes()).collect();
        self.fingerprint_as(canonical, "output.percentiles", &percents);
    }
}

impl Settings {
    fn new(percents: &[f64]) -> Result<Self, String> {
        if percents.is_empty() {
            return Err("is required: the percentiles to compute, such as [50, 95]".to_owned());
        }
        let mut settings = Self(Vec::new());
        for &percent in percents {
            if !(percent > 0.0 && percent <= 100.0) {
                return Err(format!("{percent} must be above 0 and at most 100"));
            }
            let field = format!("p{}", as_string(|text| write_double(text, percent)).replace('.', "_"));
            if settings.has_field(&field) {
                return Err(format!("{percent} is listed twice"));
            }
            settings.0.push((percent, OwnedName::new(&field)));
        }
        Ok(settings)
    }

    pub(super) fn has_field(&self, field: &str) -> bool {
        self.0.iter().any(|(_, name)| name.plain == field)
    }

    pub(super) fn write_empty<'a>(&'a self, sink: &mut impl FieldSink<'a>) {
        self.0.iter().for_each(|(_, name)| sink.field(name.as_name(), Value::Undefined));
    }

    pub(super) fn write_fields<'a>(&'a self, sink: &mut impl FieldSink<'a>, basic: &Basic, histogram: &Histogram) {
        for (percent, name) in &self.0 {
            let value = histogram.percentile(*percent).max(basic.min).min(basic.max);
            sink.field(name.as_name(), Value::Double(Some(value)));
        }
    }
}
