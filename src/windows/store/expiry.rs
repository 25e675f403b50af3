//! Expiry by log time: closes the windows of idle series, and removes old series and deduplication keys. SEMANTICS 7.

use super::engine::Engine;
use super::ids::{Lane, SeriesId};
use super::series::Series;
use super::value::Value;
use super::windows::window_view;
use crate::changelog::SeriesMetadata;
use crate::settings::Semantics;
use crate::window::WindowView;

/// The action to take when a series has been idle long enough.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ExpiryAction {
    /// Closes the series' open windows of the `[[window]]` table with this index.
    Close(u8),
    Forget,
}

/// Returns the `idle_close` and `retention` deadlines of a series, in log time, each with its action.
pub(super) fn deadlines(series: &Series, semantics: &Semantics) -> impl Iterator<Item = (i64, ExpiryAction)> {
    let is_known = series.metadata.active_ms > i64::MIN;
    let active_ms = series.metadata.active_ms.max(semantics.series_since_ms().unwrap_or(i64::MIN));
    let close = (0u8..).zip(semantics.windows()).filter_map(move |(definition, rules)| {
        let wait_ms = rules.idle_close_ms.filter(|_| series.has_open_windows(definition))?;
        Some((active_ms.saturating_add(wait_ms), ExpiryAction::Close(definition)))
    });
    let forget = semantics.retention_ms().map(|wait_ms| {
        (active_ms.max(series.newest_end_ms(semantics.windows())).saturating_add(wait_ms), ExpiryAction::Forget)
    });
    close.chain(forget).filter(move |_| is_known)
}

impl Engine {
    /// Runs a due action on a loaded series.
    pub(super) fn expire(&mut self, id: SeriesId, semantics: &Semantics, action: ExpiryAction, _due_ms: i64) {
        match action {
            ExpiryAction::Close(closing) => self.close(id, semantics, |definition, _| definition == closing),
            ExpiryAction::Forget => {
                self.close(id, semantics, |_, _| true);
                self.forget(id);
            }
        }
    }

    fn forget(&mut self, id: SeriesId) {
        let Some(series) = self.state.get_mut(id) else { return };
        (series.has_entry, series.metadata) = (false, SeriesMetadata::NEVER);
        for (identity, _) in self.identities.of(id).collect::<Vec<_>>() {
            self.change_identity(id, identity, None);
        }
    }

    /// Closes the due windows of a series and emits their final outputs, ordered by `[[window]]` index and start time.
    pub(super) fn close(&mut self, id: SeriesId, semantics: &Semantics, is_due: impl Fn(u8, i64) -> bool) {
        let partition = self.partition;
        let Some(series) = self.state.get_mut(id) else { return };
        let mut next_due_ms = i64::MAX;
        for (definition, rules) in (0u8..).zip(semantics.windows()) {
            let lane = Lane::windows(definition);
            while let Some(start_ms) = series.first(lane) {
                let (window_id, end_ms) = ((definition, start_ms), series.end_of(lane, start_ms, rules));
                let due_ms = rules.due_ms(start_ms, end_ms);
                if !is_due(definition, due_ms) {
                    next_due_ms = next_due_ms.min(due_ms);
                    break;
                }
                let Some(Value::Window(accumulator)) = series.remove((lane, start_ms), &mut self.open) else { break };
                self.totals.counters.windows_final += 1;
                let view = WindowView {
                    is_final: true,
                    ..window_view(semantics, partition, series.key(), (window_id, end_ms), &accumulator)
                };
                self.open.emit(series.device(), |text| semantics.output().format.write(text, &view));
                if series.has_entry {
                    let last = accumulator.timeline().map(|_| accumulator.last_point());
                    series.metadata.close(window_id.0, end_ms, last);
                }
            }
        }
        series.due_ms = next_due_ms;
    }
}
