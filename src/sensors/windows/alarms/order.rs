//! Decides whether a reading is a subject's newest, although the device's clock may be wrong. SEMANTICS 11.

use compact_str::CompactString;
use hotspare_readings::Reading;

use crate::aggregates::Point;

/// Shorter differences are put down to the network, not to a clock.
pub(crate) const STEP_MIN_MS: i64 = 10_000;
/// Bounds the entry of a device whose metric names come from the data.
const REPEATS_MAX: usize = 32;
/// Far more than any wait, and small enough to add to an event time.
const ELAPSED_MAX_MS: i64 = 1 << 50;

/// A reading as alarms see it.
#[derive(Clone, Copy)]
pub(crate) struct Heard<'a> {
    pub(crate) reading: &'a Reading<'a>,
    pub(crate) arrival_ms: i64,
    /// A reading with a later time is ahead.
    pub(crate) plausible_until_ms: i64,
    /// Whether the record was in the topic before the partition started, so that its arrival says nothing about the device.
    pub(crate) is_history: bool,
    pub(crate) is_duplicate: bool,
    pub(crate) is_missing: bool,
    /// Whether the reading's time was rejected, so that its arrival stands in.
    pub(crate) is_untimed: bool,
    /// See [`hotspare_readings::Candidate::reordered_until_ms`].
    pub(crate) reordered_until_ms: i64,
}

/// The newest reading.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Followed {
    pub(crate) time_ms: i64,
    pub(crate) value: f64,
    pub(crate) arrival_ms: i64,
}

impl Followed {
    /// The real time from this reading's arrival to a later one.
    pub(super) fn elapsed_ms(&self, arrival_ms: i64) -> i64 {
        arrival_ms.saturating_sub(self.arrival_ms).clamp(0, ELAPSED_MAX_MS)
    }
}

/// How a reading relates to the followed one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    Next,
    /// It is the next one, and the clock has stepped in between.
    Stepped,
    /// It is the next one, and has the same time.
    Stuck,
    /// It is only a sign of life.
    Old,
    /// It is not even that.
    Repeated,
}

impl Order {
    pub(crate) fn is_followed(self) -> bool {
        matches!(self, Self::Next | Self::Stepped | Self::Stuck)
    }

    /// The time up to which a followed reading overrules that the device has had no value. A step makes times incomparable.
    pub(super) fn renewed_ms(self, time_ms: i64) -> i64 {
        if self == Self::Stepped { i64::MAX } else { time_ms }
    }
}

/// What was unusual since the followed reading. Most subjects have none.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Disorder {
    /// Whether the followed reading had no usable time.
    pub(crate) is_untimed: bool,
    pub(crate) behind: Option<Behind>,
    /// For a device, the last reading of each metric that was not newer than the followed one.
    pub(crate) repeats: Vec<(CompactString, Point)>,
}

/// The readings with a time before that of the followed one.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Behind {
    pub(crate) oldest_ms: i64,
    pub(crate) newest_ms: i64,
    /// The reading from which their pace is measured.
    pub(crate) anchor: Followed,
}

impl Heard<'_> {
    pub(super) fn as_followed(&self) -> Followed {
        Followed { time_ms: self.reading.time_ms, value: self.reading.value, arrival_ms: self.arrival_ms }
    }

    /// Places the reading after `last`, and notes in `disorder` what later readings need to know.
    #[inline]
    pub(crate) fn order(&self, last: Option<Followed>, disorder: &mut Option<Box<Disorder>>, is_device: bool) -> Order {
        let time_ms = self.reading.time_ms;
        let order = match last {
            _ if self.is_duplicate => Order::Repeated,
            None => Order::Next,
            Some(_) if self.is_untimed || disorder.as_ref().is_some_and(|it| it.is_untimed) => Order::Stepped,
            Some(last) if time_ms <= last.time_ms => self.order_of_older(last, disorder, is_device),
            Some(_) if time_ms <= self.plausible_until_ms => Order::Next,
            Some(last) => {
                let expected_ms = last.time_ms.saturating_add(last.elapsed_ms(self.arrival_ms));
                let was_ahead = expected_ms > self.plausible_until_ms;
                if was_ahead || time_ms.saturating_sub(expected_ms) <= STEP_MIN_MS {
                    Order::Next
                } else {
                    Order::Stepped
                }
            }
        };
        if order.is_followed() && !(order == Order::Next && !is_device && self.keeps_anchor(last, disorder.as_deref()))
        {
            *disorder = self.is_untimed.then(|| Box::new(Disorder { is_untimed: true, ..Disorder::default() }));
        }
        order
    }

    /// A clock may be set back within a batch. Its new times are then sorted first, and the old ones must not erase their anchor.
    #[inline]
    fn keeps_anchor(&self, last: Option<Followed>, disorder: Option<&Disorder>) -> bool {
        let (Some(last), Some(Disorder { behind: Some(Behind { anchor, .. }), .. })) = (last, disorder) else {
            return false;
        };
        self.reordered_until_ms > i64::MIN && anchor.arrival_ms == self.arrival_ms && anchor.time_ms < last.time_ms
    }

    fn order_of_older(&self, last: Followed, disorder: &mut Option<Box<Disorder>>, is_device: bool) -> Order {
        let this = self.as_followed();
        let lead_ms = last.time_ms.saturating_sub(this.arrival_ms);
        // If a later time is still to come in this record, the clock is still ahead.
        let was_ahead = lead_ms > STEP_MIN_MS && self.reordered_until_ms <= last.time_ms;
        let order = if this.time_ms == last.time_ms {
            // The old time is still in use, so the clock has not stepped back.
            disorder.iter_mut().flat_map(|it| &mut it.behind).for_each(|behind| behind.anchor = this);
            if is_device || this.value == last.value { Order::Repeated } else { Order::Stuck }
        } else if was_ahead && this.time_ms.abs_diff(this.arrival_ms) < lead_ms.unsigned_abs() / 2 {
            Order::Stepped
        } else {
            let disorder = disorder.get_or_insert_default();
            // The record also has a time of the old clock, so an earlier anchor proves nothing.
            if let Some(behind) = &mut disorder.behind
                && !is_device
                && self.reordered_until_ms >= last.time_ms
            {
                behind.anchor = this;
            }
            disorder.note_behind(this, is_device)
        };
        let has_new_value = is_device
            && this.arrival_ms != last.arrival_ms
            && disorder.get_or_insert_default().note_value(self.reading);
        if order == Order::Repeated && has_new_value { Order::Old } else { order }
    }
}

impl Disorder {
    /// A clock that has stepped back runs at the pace of the real time. An upload of old readings runs much faster.
    fn note_behind(&mut self, this: Followed, is_device: bool) -> Order {
        let Some(Behind { oldest_ms, newest_ms, anchor }) = &mut self.behind else {
            self.behind = Some(Behind { oldest_ms: this.time_ms, newest_ms: this.time_ms, anchor: this });
            return Order::Old;
        };
        let elapsed_ms = anchor.elapsed_ms(this.arrival_ms);
        if elapsed_ms >= STEP_MIN_MS {
            let advance_ms = this.time_ms.saturating_sub(anchor.time_ms);
            let is_stuck = advance_ms == 0 && !is_device && this.value != anchor.value;
            if is_stuck || (1..=2 * elapsed_ms).contains(&advance_ms) {
                return Order::Stepped;
            }
            if advance_ms != 0 {
                *anchor = this;
            }
        }
        let is_known = (*oldest_ms..=*newest_ms).contains(&this.time_ms);
        *oldest_ms = this.time_ms.min(*oldest_ms);
        *newest_ms = this.time_ms.max(*newest_ms);
        if is_known { Order::Repeated } else { Order::Old }
    }

    /// Returns whether the metric has a new value at the same time, as with a clock that stands still.
    fn note_value(&mut self, reading: &Reading<'_>) -> bool {
        let point = Point::of(reading);
        if let Some((_, last)) = self.repeats.iter_mut().find(|(metric, _)| metric == reading.metric) {
            let last = std::mem::replace(last, point);
            return last.time_ms == point.time_ms && last.value != point.value;
        }
        if self.repeats.len() < REPEATS_MAX {
            self.repeats.push((reading.metric.into(), point));
        }
        false
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        size_of::<Self>() + size_of_val(self.repeats.as_slice())
    }
}
