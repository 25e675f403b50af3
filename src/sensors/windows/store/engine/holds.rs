//! Holds the deadlines of silence while the input topic gets no record, for `input.max_outage`, and after it has grown.
//! SEMANTICS 7.
//!
//! Log time goes on, so that `for`, `clear_for` and `on_time` do not wait. Each change of a hold takes one millisecond of log
//! time, which gives it an exact place among the deadlines, releases and changes of settings at the same input offset.

use hotspare_machine::state_machine::Arrival;
use hotspare_types::Offset;

use super::Engine;
use crate::changelog::Fact;
use crate::settings::Settings;

/// For this long, log time itself waits for the topic's next record. A busy topic therefore needs no hold facts.
const GAP_MAX_MS: i64 = 2_000;

impl Engine {
    /// Begins or ends a hold, now that the input is consumed up to `proven_ms`. Returns the time to which log time may rise, or
    /// `None` if `steps_max` steps were too few.
    pub(crate) fn update_hold(
        &mut self,
        settings: &Settings,
        before: Offset,
        proven_ms: i64,
        steps_max: usize,
    ) -> Option<i64> {
        let limit_ms = self.input_watch(settings).silence_limit_ms(proven_ms);
        if !self.end_hold(settings, before, proven_ms.min(limit_ms), steps_max) {
            return None;
        }
        if self.time.facts().held_ms() != Fact::NO_HOLD {
            return Some(proven_ms);
        }
        let held_ms = limit_ms.max(self.time.log_time_ms());
        if proven_ms.saturating_sub(held_ms) <= GAP_MAX_MS {
            return Some(proven_ms.min(held_ms));
        }
        // An outage may have put the deadlines off.
        self.input_watch(settings).note_readable(before, proven_ms);
        if !self.is_expiry_due(settings, proven_ms, steps_max)? {
            return Some(proven_ms);
        }
        self.begin_hold(settings, before, held_ms, steps_max).then_some(proven_ms)
    }

    /// Begins or ends a hold before the broker's timestamp of a record raises log time. Returns false if the steps run out.
    #[inline]
    pub(super) fn hold_for_record(&mut self, settings: &Settings, arrival: Arrival, steps_max: usize) -> bool {
        let Some(grown_ms) = self.time.grown_ms() else {
            return self.end_hold(settings, arrival.offset, arrival.timestamp_ms, steps_max);
        };
        let held_ms = grown_ms.max(self.time.log_time_ms());
        self.time.facts().held_ms() != Fact::NO_HOLD
            || arrival.timestamp_ms <= held_ms
            || self.is_mid_record()
            || self.begin_hold(settings, arrival.offset, held_ms, steps_max)
    }

    #[cold]
    fn begin_hold(&mut self, settings: &Settings, before: Offset, held_ms: i64, steps_max: usize) -> bool {
        // Log time stands still while no deadline passes. Facts with such an old time would expire at once.
        self.record_rise(settings, before, held_ms, steps_max) && self.change_hold(settings, before, held_ms, steps_max)
    }

    /// Ends the hold in force if silence counts up to `limit_ms`, and that is beyond both the hold and log time. Returns false
    /// if the steps run out.
    #[inline]
    fn end_hold(&mut self, settings: &Settings, before: Offset, limit_ms: i64, steps_max: usize) -> bool {
        !self.is_hold_over(limit_ms) || self.change_hold(settings, before, Fact::NO_HOLD, steps_max)
    }

    #[inline]
    fn is_hold_over(&self, limit_ms: i64) -> bool {
        limit_ms > self.time.facts().held_ms().max(self.time.log_time_ms())
    }

    /// Whether [`Self::update_hold`] would end the hold in force, and so release its deadlines.
    pub(crate) fn would_end_hold(&mut self, settings: &Settings, proven_ms: i64) -> bool {
        let limit_ms = self.input_watch(settings).silence_limit_ms(proven_ms);
        self.is_hold_over(proven_ms.min(limit_ms))
    }

    #[cold]
    fn change_hold(&mut self, settings: &Settings, before: Offset, held_ms: i64, steps_max: usize) -> bool {
        self.record_hold(settings, before, self.time.log_time_ms().saturating_add(1), held_ms, steps_max)
    }

    /// Fires the timers before log time `from_ms`, and then records a hold fact. Returns false if the steps run out first.
    pub(crate) fn record_hold(
        &mut self,
        settings: &Settings,
        before: Offset,
        from_ms: i64,
        held_ms: i64,
        steps_max: usize,
    ) -> bool {
        if !self.raise_log_time(settings, from_ms.saturating_sub(1), steps_max) {
            return false;
        }
        self.time.facts_mut().change(Fact::Hold(from_ms, before), Some(held_ms), &mut self.open);
        self.record_rise(settings, before, from_ms, steps_max)
    }
}
