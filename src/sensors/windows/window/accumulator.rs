//! The aggregate state of one open window.

use crate::aggregates::percentiles::Histogram;
use crate::aggregates::{Basic, Labels, PartSet, Parts, Point, Sample, Timeline};

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Accumulator {
    pub(crate) basic: Basic,
    /// Boxed, so that windows without optional aggregates stay small.
    pub(crate) parts: Option<Box<Parts>>,
}

impl Accumulator {
    /// Starts a window with its first reading.
    pub(crate) fn new(Point { time_ms, value }: Point, labels: &[u8], set: PartSet) -> Self {
        let mut parts = (set != PartSet::NONE).then(|| Box::new(Parts::new(set)));
        if let Some(parts) = &mut parts {
            // A label that fails in the first reading has nothing to keep, so an earlier reading may still fill it.
            parts.labels = set.labels.then(|| Labels(labels.into()));
            parts.add_sample(Sample { value, labels, is_latest: true });
        }
        Self { basic: Basic::new(time_ms, value), parts }
    }

    /// Adds a reading. Readings must be added in input order.
    #[inline(always)]
    pub(crate) fn add(&mut self, Point { time_ms, value }: Point, labels: &[u8]) {
        self.basic.add(time_ms, value);
        if let Some(parts) = &mut self.parts {
            parts.add_sample(Sample { value, labels, is_latest: time_ms == self.basic.last_ms });
        }
    }

    /// Merges a session or pane that does not overlap this one.
    pub(crate) fn merge(&mut self, other: &Self) {
        if let (Some(parts), Some(others)) = (&mut self.parts, &other.parts) {
            parts.merge(others, other.basic.first_ms > self.basic.first_ms);
        }
        self.basic.merge(&other.basic);
    }

    pub(crate) fn timeline(&self) -> Option<&Timeline> {
        self.parts.as_ref()?.timeline.as_ref()
    }

    /// Drops the optional aggregates that are not in `set`.
    pub(crate) fn restricted_to(mut self, set: PartSet) -> Self {
        self.parts.iter_mut().for_each(|parts| parts.retain(set));
        self
    }

    /// Bounds the size of the encoded state.
    pub(crate) fn collapse(&mut self) {
        if let Some(histogram) = self.histogram() {
            histogram.collapse();
        }
    }

    pub(crate) fn histogram(&mut self) -> Option<&mut Histogram> {
        self.parts.as_mut()?.histogram.as_mut()
    }

    /// The encoded labels of the latest reading.
    pub(crate) fn labels(&self) -> &[u8] {
        self.parts.as_ref().and_then(|parts| parts.labels.as_ref()).map_or(&[], |labels| &labels.0)
    }

    pub(crate) fn last_point(&self) -> Point {
        Point { time_ms: self.basic.last_ms, value: self.basic.last }
    }
}
