//! What log time does to a series: `idle_close`, `retention` and `emit = "on_time"`. SEMANTICS 7.

use hotspare_machine::state_machine::Clock;

use super::Series;
use super::definition::Definition;
use crate::settings::{Emit, Settings, WindowSettings};

/// How long `idle_close` waits after the end of a window for a meter reading that was taken exactly then, even without a grace.
const EDGE_WAIT_MS: i64 = 60_000;
/// A leap counts once its series has been silent for this long. Log time passes only at the end of the input, so the backlog has
/// no next reading then.
pub(crate) const LEAP_WAIT_MS: i64 = Clock::EXTRA_WAIT_MAX_MS;

/// The action to take at a deadline. The numbers are indices of `[[window]]` tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ExpiryAction {
    /// Closes the next window.
    Close(u8),
    /// Publishes an open window that has ended.
    Announce(u8),
    /// Closes the next window or, if none is open, removes the series.
    Forget,
}

/// Returns the deadlines of a series, in log time, each with its action. No series counts as silent before `since_ms`.
/// `wait_end_ms` takes the start and the length of a wait.
pub(crate) fn deadlines(
    series: &Series,
    settings: &Settings,
    since_ms: i64,
    wait_end_ms: impl Fn(i64, i64) -> i64 + Copy,
) -> impl Iterator<Item = (i64, ExpiryAction)> {
    let active_ms = series.metadata.active_ms.max(since_ms);
    let own_time_ms = series.metadata.own_time_ms();
    // When the series has been silent for `silence_ms`, and its own time has reached `time_ms`.
    let after = move |silence_ms: i64, time_ms: i64| {
        wait_end_ms(active_ms, silence_ms.max(time_ms.saturating_sub(own_time_ms)))
    };
    let is_known = series.metadata.watermark_ms > i64::MIN;
    let definitions = move || Definition::all(settings).filter(move |_| is_known);
    let close = definitions().filter_map(move |definition| {
        let idle_ms = definition.window.idle_close_ms?;
        let window = series.next_to_close(definition)?;
        let due_ms = if definition.window.closes_early {
            after(idle_ms, window.start_ms)
        } else {
            let wait_ms =
                if settings.aggregates().has_increase(series.key().metric) { idle_ms.min(EDGE_WAIT_MS) } else { 0 };
            let time_ms = definition.due_ms(window).max(window.end_ms.saturating_add(wait_ms));
            after(idle_ms, time_ms).max(time_ms)
        };
        Some((due_ms, ExpiryAction::Close(definition.index)))
    });
    let leap = definitions().filter(|_| series.metadata.leap_ms > i64::MIN).filter_map(move |definition| {
        let due_ms = definition.due_ms(series.next_to_close(definition)?);
        (due_ms <= series.metadata.leap_ms)
            .then(|| (wait_end_ms(active_ms, LEAP_WAIT_MS), ExpiryAction::Close(definition.index)))
    });
    let announce = definitions().filter(|_| settings.emit() == Emit::OnTime).filter_map(move |definition| {
        let end_ms = series.next_to_announce(definition)?.end_ms;
        Some((end_ms, ExpiryAction::Announce(definition.index)))
    });
    let forget = settings.retention_ms().filter(|_| is_known).map(|wait_ms| {
        let time_ms = series.newest_end_ms(settings).saturating_add(wait_ms);
        (after(wait_ms, time_ms).max(time_ms), ExpiryAction::Forget)
    });
    let retire = (settings.is_retired() && is_known).then_some((i64::MIN, ExpiryAction::Forget));
    close.chain(leap).chain(announce).chain(forget).chain(retire)
}

impl Series {
    /// The silence that ends at `arrival_ms`, or an earlier one that has closed windows.
    pub(crate) fn longest_silence_ms(&self, since_ms: i64, arrival_ms: i64) -> u64 {
        let silence_ms = arrival_ms.saturating_sub(self.metadata.active_ms.max(since_ms));
        silence_ms.max(0).unsigned_abs().max(self.metadata.silence_ms)
    }

    /// Whether a window is closed although the watermark has not passed its grace.
    pub(crate) fn has_closed_by_silence(&self, settings: &Settings) -> bool {
        Definition::all(settings)
            .any(|it| it.window.idle_close_ms.is_some() && self.has_closed_early(it.index, it.window))
    }

    #[inline(always)]
    pub(crate) fn has_closed_early(&self, definition: u8, window: &WindowSettings) -> bool {
        let end_ms = self.metadata.closed(definition).closed_end_ms;
        end_ms.saturating_add(window.grace_of(end_ms.saturating_sub(1))) > self.metadata.watermark_ms
    }
}
