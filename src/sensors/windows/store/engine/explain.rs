//! Explains why each reading was or was not aggregated, for `hotspare try --explain`.

use hotspare_types::WallTime;

use super::Engine;
use crate::settings::Settings;
use crate::store::series::definition::Definition;
use crate::store::series::lateness::{LateReason, Placement};
use hotspare_readings::{Candidate, Outcome, Reading};

/// The maximum number of windows listed for one reading.
const WINDOWS_SHOWN_MAX: usize = 10;

/// A reading, valid or not, that has just been processed, with the context needed to explain its outcome.
pub(crate) struct AppliedCandidate<'a> {
    pub(super) settings: &'a Settings,
    /// The store's state after the reading was processed.
    pub(super) engine: &'a Engine,
    pub(crate) candidate: &'a Candidate<'a>,
    /// The value of the input record.
    pub(super) value: Option<&'a [u8]>,
    pub(super) outcome: Outcome,
}

impl AppliedCandidate<'_> {
    /// Describes the decoded fields, followed by the outcome and its reason.
    pub(crate) fn explain(&self) -> String {
        let mut text = self.candidate.describe();
        if !text.is_empty() {
            text += "; ";
        }
        if let Outcome::Rejected(_) = self.outcome {
            text += "rejected ";
        }
        text += self.outcome.label();
        text += ": ";
        text += &match &self.candidate.reading {
            Ok(reading) => self.why(reading),
            Err(_) => self.candidate.why_no_reading().unwrap_or_default(),
        };
        if self.candidate.missing_value().is_some() && !self.engine.record.targets.is_empty() {
            text += ", which ends the hold";
        }
        if let Some(index) = self.candidate.failed_label() {
            let name = &self.settings.aggregates().labels[index].plain;
            text += &format!("; label {name:?} fails: {}", self.candidate.why_label_failed());
        }
        if let Some(hint) = self.candidate.hint(self.settings.input(), self.value) {
            text += &format!(" ({hint})");
        }
        self.engine.alarms.notes().iter().fold(text, |text, note| format!("{text}; {note}"))
    }

    /// Describes a window that refused the reading because log time had closed it, although the reading had arrived by
    /// `arrived_ms`, before the window's end plus grace.
    pub(crate) fn window_closed_early(&self, arrived_ms: i64) -> Option<String> {
        let reading = self.candidate.reading.as_ref().ok().filter(|_| self.outcome != Outcome::Duplicate)?;
        let (state, oldest_end_ms) = (&self.engine.series, self.engine.time.oldest_end_ms(self.settings));
        let (series, mut found) = (state.find(reading.device, reading.metric).and_then(|id| state.get(id)), None);
        for definition in Definition::all(self.settings) {
            Placement { definition, series, reading, oldest_end_ms }.for_each_window(|window, late| {
                let is_by_silence =
                    matches!(late, Some(LateReason::FinalOutputs { .. } | LateReason::Retention { .. }));
                found = found.or((is_by_silence && arrived_ms < definition.due_ms(window)).then_some(window));
            });
        }
        let (start, end) = (WallTime(found?.start_ms), WallTime(found?.end_ms));
        Some(format!("the window from {start} to {end} of device {:?}, metric {:?}", reading.device, reading.metric))
    }

    fn why(&self, reading: &Reading<'_>) -> String {
        match self.outcome {
            Outcome::Duplicate => self.why_duplicate(reading),
            Outcome::Rejected(reason) => {
                format!(
                    "the partition has reached a limit: {}",
                    hotspare_types::sensors::rejection::repair(reason.name())
                )
            }
            Outcome::Late => self.why_late(reading),
            Outcome::Missing => "its windows started before these settings took effect".to_owned(),
            _ => self.where_counted(reading),
        }
    }

    /// Session bounds are those before merging.
    fn where_counted(&self, reading: &Reading<'_>) -> String {
        let windows = Definition::all(self.settings).flat_map(|definition| {
            let targets = self.engine.record.targets.iter().filter(move |(index, _)| *index == definition.index);
            let starts = targets.flat_map(move |&(_, first_ms)| {
                let later = definition.hops().map(|hops| hops.starts(first_ms..reading.time_ms + 1).skip(1));
                std::iter::once(first_ms).chain(later.into_iter().flatten())
            });
            starts.map(move |start_ms| format!("[{start_ms}, {})", definition.bounds(start_ms).end_ms))
        });
        let steps = self.engine.record.explained_steps.iter().flatten();
        steps.fold(format!("in {}", join_truncated(windows)), |text, step| format!("{text}; increase: {step}"))
    }

    fn why_duplicate(&self, reading: &Reading<'_>) -> String {
        let series = &self.engine.series;
        let first_seen =
            || series.identities().since_ms(series.find(reading.device, reading.metric)?, &reading.identity?);
        let since_ms = first_seen().unwrap_or(i64::MIN);
        let keep_ms = self.settings.dedup_keep_ms().unwrap_or(0);
        let identity: String = reading.identity.iter().flat_map(|it| it.0).map(|byte| format!("{byte:02x}")).collect();
        format!(
            "a reading with the identity {identity} was counted at log time {since_ms} and is remembered for {keep_ms} ms (log time is now {})",
            self.engine.time.log_time_ms()
        )
    }

    fn why_late(&self, reading: &Reading<'_>) -> String {
        let mut refusals = Vec::new();
        let (state, oldest_end_ms) = (&self.engine.series, self.engine.time.oldest_end_ms(self.settings));
        let series = state.find(reading.device, reading.metric).and_then(|id| state.get(id));
        for definition in Definition::all(self.settings) {
            Placement { definition, series, reading, oldest_end_ms }.for_each_window(|window, late| {
                let by_idle =
                    matches!(late, Some(LateReason::FinalOutputs { .. })) && definition.window.idle_close_ms.is_some();
                let cause = if by_idle { " (idle_close closes the windows of a silent series)" } else { "" };
                let reason = late.map(describe_late_reason);
                refusals.extend(
                    reason.map(|reason| format!("window [{}, {}): {reason}{cause}", window.start_ms, window.end_ms)),
                );
            });
        }
        join_truncated(refusals.into_iter())
    }
}

fn describe_late_reason(reason: LateReason) -> String {
    match reason {
        LateReason::Watermark { watermark_ms, end_ms, grace_ms } => {
            format!("the watermark {watermark_ms} has reached its end {end_ms} + grace of {grace_ms} ms")
        }
        LateReason::Order { watermark_ms, grace_ms } => format!(
            "it is more than the grace of {grace_ms} ms behind the watermark {watermark_ms}, and a time-ordered aggregate is enabled"
        ),
        LateReason::Folded { folded_ms } => {
            format!(
                "the later reading at {folded_ms} is part of a final output, and a time-ordered aggregate is enabled"
            )
        }
        LateReason::FinalOutputs { closed_end_ms } => {
            format!("windows up to {closed_end_ms} have published their final outputs")
        }
        LateReason::Retention { oldest_end_ms } => {
            format!("windows that end at or before {oldest_end_ms} are past their retention")
        }
    }
}

fn join_truncated(mut items: impl Iterator<Item = String>) -> String {
    let mut text = items.by_ref().take(WINDOWS_SHOWN_MAX).collect::<Vec<_>>().join(", ");
    let more = items.count();
    if more > 0 {
        text += &format!(" and {more} more");
    }
    text
}
