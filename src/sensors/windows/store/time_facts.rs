//! Applies the facts that a cluster has recorded about time to another run over its input. SEMANTICS 7.

use std::collections::VecDeque;

use hotspare_machine::state_machine::Timers;
use hotspare_types::Offset;

use super::Store;
use crate::changelog::{Confirmation, Fact, InputOutageKind, Timestamps};

/// A fact that applies just before an input record.
#[derive(Clone, Copy, Debug)]
pub enum TimeFact {
    LogTime(i64),
    Arrival(Timestamps),
    /// Holds the start and the end.
    Outage(i64, i64, InputOutageKind),
    Hold {
        from_ms: i64,
        held_ms: i64,
    },
    /// Holds the offset at which the history is to end.
    HistoryBegins(Offset),
    HistoryEnds,
    /// Holds the arrival of the record.
    Confirmation(Confirmation, i64),
}

impl TimeFact {
    /// Returns false if more timers are due than `timers_max`. The caller may then commit, and must call again.
    pub fn apply(self, store: &mut Store, before: Offset, timers_max: usize) -> bool {
        match self {
            Self::LogTime(log_time_ms) => store.record_log_time(before, log_time_ms, timers_max),
            Self::Arrival(timestamps) => {
                let has_caught_up = store.raise_log_time(i64::MIN, timers_max);
                if has_caught_up {
                    store.record_arrival(before, timestamps);
                }
                has_caught_up
            }
            Self::HistoryBegins(until) => {
                store.begin_history(until);
                true
            }
            Self::HistoryEnds => store.end_history(before, timers_max),
            Self::Hold { from_ms, held_ms } => store.record_hold(before, from_ms, held_ms, timers_max),
            Self::Confirmation(confirmation, arrival_ms) => {
                let fact = Fact::Confirmation(confirmation);
                store.engine.change_time(|time, open| time.facts_mut().change(fact, Some(arrival_ms), open));
                true
            }
            Self::Outage(from_ms, to_ms, kind) => {
                store.record_outage(before, from_ms, to_ms, kind);
                true
            }
        }
    }
}

/// The facts in a cluster's state, in the order in which they took effect.
pub fn recorded_facts(state: &Store) -> VecDeque<(Offset, TimeFact)> {
    let facts = state.facts().filter_map(|(fact, value)| match fact {
        // A fact that is ahead of log time would fire timers that the cluster has not committed yet.
        Fact::LogTime(before) if value <= state.log_time_ms() => Some((before, TimeFact::LogTime(value))),
        Fact::Arrival(from) => Some((from, TimeFact::Arrival(Timestamps::from_value(value)))),
        Fact::Outage(from_ms, before, kind) => Some((before, TimeFact::Outage(from_ms, value, kind))),
        Fact::Hold(from_ms, before) => Some((before, TimeFact::Hold { from_ms, held_ms: value })),
        Fact::Confirmation(it) => Some((it.offset, TimeFact::Confirmation(it, value))),
        Fact::HistoryUntil | Fact::HistoryEnded => Some((Offset(0), TimeFact::HistoryBegins(Offset(value)))),
        _ => None,
    });
    let ended = state.facts().find(|(fact, _)| *fact == Fact::HistoryEnded);
    let mut facts: Vec<_> = facts.chain(ended.map(|(_, before)| (Offset(before), TimeFact::HistoryEnds))).collect();
    facts.sort_by_key(|(offset, fact)| match *fact {
        TimeFact::HistoryBegins(_) | TimeFact::HistoryEnds => (*offset, i64::MIN, 0),
        TimeFact::Hold { from_ms, .. } => (*offset, from_ms, 0),
        TimeFact::LogTime(time_ms) => (*offset, time_ms, 1),
        TimeFact::Outage(from_ms, ..) => (*offset, from_ms, 2),
        TimeFact::Arrival(_) => (*offset, i64::MAX, 2),
        TimeFact::Confirmation(..) => (*offset, i64::MAX, 3),
    });
    facts.into()
}
