//! Adds the events of alarms to the open batch, and keeps what explains them.

use std::collections::BTreeMap;
use std::sync::Arc;

use hotspare_readings::expression::Failure;
use hotspare_types::PartitionId;

use crate::alarms::{Alarms, Event, Observer, Rule};
use crate::store::open_batch::OpenBatch;

/// What this process has seen while it evaluated conditions. It is not part of the state.
#[derive(Debug, Default)]
pub(crate) struct Diagnostics {
    /// For each rule, how often a condition was neither true nor false, and the first reason.
    pub(crate) failures: BTreeMap<Arc<str>, (u64, String)>,
    /// What the rules have done since the last reading, if readings are being explained.
    pub(crate) notes: Option<Vec<String>>,
}

/// Adds events to the open batch.
pub(crate) struct Emitter<'a> {
    pub(crate) alarms: &'a Alarms,
    pub(crate) partition: PartitionId,
    pub(crate) open: &'a mut OpenBatch,
    pub(crate) diagnostics: &'a mut Diagnostics,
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
