//! What is computed for a window, and how it is written.

use super::{OutputFormat, Variance};

/// A setting that may be for some metrics only.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Chosen<Setting> {
    pub(crate) setting: Setting,
    /// None: all.
    pub(crate) metrics: Option<Vec<String>>,
}

impl<Setting> Chosen<Setting> {
    fn of(&self, metric: &str) -> Option<&Setting> {
        let is_chosen = self.metrics.as_ref().is_none_or(|metrics| metrics.iter().any(|name| name == metric));
        is_chosen.then_some(&self.setting)
    }
}

/// A percentile and its field in the outputs.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Percentile {
    /// Above 0, at most 100.
    pub(crate) percent: f64,
    pub(crate) field: String,
}

/// What an output has beside the plain aggregates.
#[derive(Clone, Debug, PartialEq)]
pub struct OutputRules {
    pub format: OutputFormat,
    pub(crate) variance: Variance,
    /// For how many milliseconds a value holds at most.
    pub(crate) time_weighted_mean: Option<Chosen<i64>>,
    /// The largest step of a counter.
    pub(crate) increase: Option<Chosen<Option<f64>>>,
    pub(crate) percentiles: Option<Chosen<Vec<Percentile>>>,
    /// Fields with texts of the data.
    pub(crate) labels: Vec<String>,
}

/// Which parts an aggregate has beside the plain ones, for they cost memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Parts {
    /// The sum of the squares.
    pub(crate) squares: bool,
    /// How many values are in each class of doubles.
    pub(crate) classes: bool,
    /// The readings in order of time.
    pub(crate) points: bool,
    pub(crate) labels: bool,
}

/// What is computed from the readings in order of time.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct PointRules {
    /// For how many milliseconds a value holds at most; None: no mean over time.
    pub(crate) hold_ms: Option<i64>,
    /// The largest step, if there is a limit; None: no increase.
    pub(crate) increase: Option<Option<f64>>,
}

impl OutputRules {
    /// Whether any metric has an aggregate in order of time.
    pub(crate) fn has_points(&self) -> bool {
        self.time_weighted_mean.is_some() || self.increase.is_some()
    }

    /// What is computed in order of time for a metric; None: nothing.
    pub(crate) fn points_of(&self, metric: &str) -> Option<PointRules> {
        let hold_ms = self.time_weighted_mean.as_ref().and_then(|mean| mean.of(metric)).copied();
        let increase = self.increase.as_ref().and_then(|increase| increase.of(metric)).copied();
        (hold_ms.is_some() || increase.is_some()).then_some(PointRules { hold_ms, increase })
    }

    /// The percentiles of a metric.
    pub(crate) fn percentiles_of(&self, metric: &str) -> &[Percentile] {
        self.percentiles.as_ref().and_then(|percentiles| percentiles.of(metric)).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn parts_of(&self, metric: &str) -> Parts {
        Parts {
            squares: self.variance != Variance::None,
            classes: !self.percentiles_of(metric).is_empty(),
            points: self.has_points() && self.points_of(metric).is_some(),
            labels: !self.labels.is_empty(),
        }
    }
}
