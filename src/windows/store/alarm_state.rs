//! What a store keeps for its alarms, and where their events go.

use std::collections::BTreeMap;
use std::sync::Arc;

use hotspare_readings::expression::Failure;
use hotspare_types::PartitionId;

use super::open_batch::OpenBatch;
use super::subjects::{SubjectId, Subjects};
use super::timers::Timers;
use crate::alarms::{Alarms, Event, Observer, Rule};

#[derive(Debug)]
pub(super) struct AlarmState {
    pub(super) subjects: Subjects,
    pub(super) timers: Timers,
    /// Whether deadlines may have moved before their timers.
    pub(super) has_late_timers: bool,
    /// The subjects that have yet to follow the last change of settings, in reverse order. `None` until they are looked for.
    pub(super) changing: Option<Vec<SubjectId>>,
    pub(super) diagnostics: Diagnostics,
}

/// What this process has seen while it evaluated conditions. It is not part of the state.
#[derive(Debug, Default)]
pub(super) struct Diagnostics {
    /// For each rule, how often a condition was neither true nor false, and the first reason.
    pub(super) failures: BTreeMap<Arc<str>, (u64, String)>,
    /// What the rules have done since the last reading, if readings are being explained.
    pub(super) notes: Option<Vec<String>>,
}

impl AlarmState {
    pub(super) fn new() -> Self {
        let (timers, has_late_timers, changing, diagnostics) = Default::default();
        Self { subjects: Subjects::new(), timers, has_late_timers, changing, diagnostics }
    }
}

/// Adds events to the open batch.
pub(super) struct Emitter<'a> {
    pub(super) alarms: &'a Alarms,
    pub(super) partition: PartitionId,
    pub(super) open: &'a mut OpenBatch,
    pub(super) diagnostics: &'a mut Diagnostics,
}

impl Observer for Emitter<'_> {
    fn event(&mut self, event: &Event<'_>) {
        let write = |text: &mut Vec<u8>| event.write(text, self.partition, self.alarms);
        self.open.bytes += self.open.alarms.put(event.device.as_bytes(), write).len();
        if let Some(notes) = &mut self.diagnostics.notes {
            let Event { rule, reason, device, .. } = event;
            let metric = event.metric.map_or(String::new(), |metric| format!(" {metric:?}"));
            notes.push(format!("alarm {rule} {} for {device:?}{metric} ({reason})", event.state()));
        }
    }

    #[cold]
    fn failure(&mut self, rule: &Rule, failure: &Failure) {
        self.diagnostics.failures.entry(Arc::clone(&rule.name)).or_insert_with(|| (0, failure.to_string())).0 += 1;
        if let Some(notes) = &mut self.diagnostics.notes {
            notes.push(format!("alarm {} cannot decide: {failure}", rule.name));
        }
    }

    #[inline]
    fn note(&mut self, rule: &Rule, text: &'static str) {
        if let Some(notes) = &mut self.diagnostics.notes {
            notes.push(format!("alarm {} {text}", rule.name));
        }
    }
}
