//! Explains why each reading was or was not aggregated, for `hotspare try --explain`.

use super::engine::{Engine, LateReason};
use crate::formats::{Candidate, Outcome, Reading};
use crate::settings::Semantics;

/// The maximum number of windows listed for one reading.
const WINDOWS_SHOWN_MAX: usize = 10;

/// A reading, valid or not, that has just been processed, with the context needed to explain its outcome.
pub(super) struct AppliedCandidate<'a> {
    pub(super) semantics: &'a Semantics,
    /// The store's state after the reading was processed.
    pub(super) engine: &'a Engine,
    pub(super) candidate: &'a Candidate<'a>,
    /// The value of the input record.
    pub(super) value: Option<&'a [u8]>,
    pub(super) outcome: Outcome,
}

impl AppliedCandidate<'_> {
    /// Describes the decoded fields, followed by the outcome and its reason.
    pub(super) fn explain(&self) -> String {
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
        if let Some(hint) = self.candidate.hint(self.semantics.input(), self.value) {
            text += &format!(" ({hint})");
        }
        text
    }

    fn why(&self, reading: &Reading<'_>) -> String {
        match self.outcome {
            Outcome::Duplicate => self.why_duplicate(reading),
            Outcome::Late => self.why_late(reading),
            Outcome::Missing => "its windows started before these settings took effect".to_owned(),
            _ => {
                let windows = self.engine.last_targets().map(|(start_ms, end_ms)| format!("[{start_ms}, {end_ms})"));
                format!("in {}", join_truncated(windows))
            }
        }
    }

    fn why_duplicate(&self, reading: &Reading<'_>) -> String {
        let since_ms = self.engine.first_seen_ms(reading).unwrap_or(i64::MIN);
        let keep_ms = self.semantics.dedup_keep_ms().unwrap_or(0);
        let identity: String = reading.identity.iter().flat_map(|it| it.0).map(|byte| format!("{byte:02x}")).collect();
        format!(
            "a reading with the identity {identity} was counted at log time {since_ms} and is kept for {keep_ms} ms, log time is {}",
            self.engine.totals.log_time_ms
        )
    }

    fn why_late(&self, reading: &Reading<'_>) -> String {
        let mut refusals = Vec::new();
        self.engine.why_late(self.semantics, reading, &mut |start_ms, end_ms, reason| {
            refusals.push(format!("window [{start_ms}, {end_ms}): {}", describe_late_reason(reason)));
        });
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
        LateReason::FinalOutputs { closed_end_ms } => {
            format!("windows up to {closed_end_ms} have given their final outputs")
        }
        LateReason::Retention { oldest_end_ms, log_time_ms, retention_ms } => {
            format!("it is not after {oldest_end_ms}, log time {log_time_ms} - retention of {retention_ms} ms")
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
