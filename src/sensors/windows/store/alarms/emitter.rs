//! Adds the events of alarms to the open batch, and keeps what explains them.

use std::collections::BTreeMap;
use std::sync::Arc;

use hotspare_types::PartitionId;

use super::failures::Failures;
use crate::alarms::{Alarms, Event, Observer, Rule, SubjectKey, Verdict};
use crate::store::open_batch::OpenBatch;
use crate::store::time::Time;

/// What this process has seen while it evaluated conditions. It is not part of the state.
#[derive(Debug, Default)]
pub(crate) struct Diagnostics {
    /// The rules with a condition that was neither true nor false.
    pub(crate) failures: BTreeMap<Arc<str>, Failures>,
    /// What each rule has done, if a sample is being reviewed.
    pub(crate) matches: Option<BTreeMap<Arc<str>, Matches>>,
    /// What the rules have done since the last reading, if readings are being explained.
    pub(crate) notes: Option<Vec<String>>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Matches {
    pub(crate) evaluated: u64,
    /// How often `raise` was true.
    pub(crate) matched: u64,
    pub(crate) raised: u64,
}

impl Diagnostics {
    #[cold]
    fn record(&mut self, rule: &Rule, subject: SubjectKey<'_>, verdict: &Verdict, now_ms: i64) {
        if let Some(matches) = &mut self.matches {
            let matches = matches.entry(Arc::clone(&rule.name)).or_default();
            matches.evaluated += 1;
            matches.matched += u64::from(verdict.raises == Some(true));
        }
        let Some(failure) = &verdict.failure else {
            return self.failures.get_mut(&rule.name).into_iter().for_each(|it| it.end_streak(subject, now_ms));
        };
        let failures = self.failures.entry(Arc::clone(&rule.name)).or_default();
        failures.count += 1;
        if !verdict.is_excused {
            failures.first.get_or_insert_with(|| failure.clone());
            failures.extend_streak(subject, failure, now_ms);
        }
        if let Some(notes) = &mut self.notes {
            notes.push(format!("alarm {} cannot decide: {failure}", rule.name));
        }
    }
}

/// Adds events to the open batch.
pub(crate) struct Emitter<'a> {
    pub(crate) alarms: &'a Alarms,
    pub(crate) partition: PartitionId,
    pub(crate) time: &'a Time,
    pub(crate) open: &'a mut OpenBatch,
    pub(crate) diagnostics: &'a mut Diagnostics,
}

impl Observer for Emitter<'_> {
    fn silence_end_ms(&self, start_ms: i64, wait_ms: i64) -> i64 {
        self.time.facts().silence_end_ms(start_ms, wait_ms)
    }

    fn held_ms(&self) -> i64 {
        self.time.facts().held_ms()
    }

    fn event(&mut self, event: &Event<'_>) {
        let write = |text: &mut Vec<u8>| event.write(text, self.partition, self.alarms, self.time.is_history());
        self.open.bytes += self.open.alarms.put(event.device.as_bytes(), write).len();
        if let Some(matches) = &mut self.diagnostics.matches {
            matches.entry(event.rule.into()).or_default().raised += u64::from(event.is_raised);
        }
        if let Some(notes) = &mut self.diagnostics.notes {
            let Event { rule, reason, device, .. } = event;
            let metric = event.metric.map_or(String::new(), |metric| format!(" {metric:?}"));
            notes.push(format!("alarm {rule} {} for {device:?}{metric} ({reason})", event.state()));
        }
    }

    #[inline]
    fn verdict(&mut self, rule: &Rule, subject: SubjectKey<'_>, verdict: &Verdict) {
        if verdict.failure.is_some() || !self.diagnostics.failures.is_empty() || self.diagnostics.matches.is_some() {
            self.diagnostics.record(rule, subject, verdict, self.time.arrival_ms().max(self.time.log_time_ms()));
        }
    }

    #[inline]
    fn note(&mut self, rule: &Rule, text: &'static str) {
        if let Some(notes) = &mut self.diagnostics.notes {
            notes.push(format!("alarm {} {text}", rule.name));
        }
    }
}
