//! Remembers the results of `only` for a subject. They depend on nothing but its name, its labels and the rules.

use std::sync::Arc;

use hotspare_readings::scan::is_equal;

use super::rules::{Alarms, Rule};

/// With fewer rules that have `only`, the memory for each subject would save little time.
const FILTERS_MIN: usize = 2;

/// It is not stored, and is no part of a subject's value.
#[derive(Clone, Debug, Default)]
pub(crate) struct Selection(Option<Box<Known>>);

#[derive(Clone, Debug)]
struct Known {
    rules: Arc<[Rule]>,
    labels: Box<[u8]>,
    /// These have the bits of the rules whose `only` is true, and of those whose `only` is false.
    selected: u64,
    skipped: u64,
}

impl PartialEq for Selection {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Known {
    #[inline]
    fn is_for(&self, alarms: &Alarms, labels: &[u8]) -> bool {
        Arc::ptr_eq(&self.rules, &alarms.rules) && is_equal(&self.labels, labels)
    }
}

impl Selection {
    #[inline]
    pub(super) fn get(&self, alarms: &Alarms, rule: &Rule, labels: &[u8]) -> Option<bool> {
        let known = self.0.as_ref().filter(|known| known.is_for(alarms, labels))?;
        ((known.selected | known.skipped) & rule.bit != 0).then_some(known.selected & rule.bit != 0)
    }

    pub(super) fn set(&mut self, alarms: &Alarms, rule: &Rule, labels: &[u8], is_selected: bool) {
        if alarms.filters < FILTERS_MIN || rule.is_selected_by_table {
            return;
        }
        self.0.take_if(|known| !known.is_for(alarms, labels));
        let new =
            || Box::new(Known { rules: Arc::clone(&alarms.rules), labels: labels.into(), selected: 0, skipped: 0 });
        let known = self.0.get_or_insert_with(new);
        *(if is_selected { &mut known.selected } else { &mut known.skipped }) |= rule.bit;
    }
}
