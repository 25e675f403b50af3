//! The `metrics` setting, which restricts an aggregate to some metrics.

use hotspare_readings::canonical::{Canonical, signed};

#[derive(Clone, Debug)]
pub(crate) struct PerMetric<Settings> {
    pub(super) settings: Settings,
    /// `None` selects all metrics.
    pub(super) metrics: Option<Vec<String>>,
}

impl<Settings> PerMetric<Settings> {
    /// Returns the settings of an aggregate if it is enabled for this metric.
    pub(super) fn get<'a>(aggregate: &'a Option<Self>, metric: &str) -> Option<&'a Settings> {
        let Some(Self { settings, metrics }) = aggregate else { return None };
        metrics.as_ref().is_none_or(|metrics| metrics.iter().any(|name| name == metric)).then_some(settings)
    }

    /// Adds the encoded settings and the selected metrics to the settings hash.
    pub(super) fn fingerprint_as(&self, canonical: &mut Canonical, key: &str, settings: &[u8]) {
        canonical.bytes(key, settings);
        if let Some(metrics) = &self.metrics {
            canonical.number("output.metrics", signed(metrics.len()), -1);
            metrics.iter().for_each(|metric| canonical.text("output.metric", metric));
        }
    }
}
