//! The answers with which a report begins. An objective is met only if the history covers the whole period.

use std::fmt;

use hotspare_cluster_core::drill::Verdict;
use hotspare_cluster_core::history::OutageKind;

use super::{Class, Entry, Period, describe, length_ms};
use crate::durations::duration;

#[derive(Debug)]
pub struct Answer {
    /// `None` for a plain fact.
    pub(crate) verdict: Option<Verdict>,
    pub(crate) headline: String,
    pub(crate) detail: String,
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(format!("{}. {}", self.headline, self.detail).trim_end())
    }
}

impl Period {
    /// `objective` is the availability to meet, in percent.
    #[must_use]
    pub fn answers(&self, objective: f64) -> Vec<Answer> {
        let always = [self.availability(objective), self.failover_time(), self.worst_outage()];
        always.into_iter().chain(self.drill_results()).collect()
    }

    /// Why outages may be missing.
    fn doubt(&self) -> Option<String> {
        if self.history.lacks_quorum {
            Some("nothing is recorded without a quorum".to_owned())
        } else if self.covered.is_empty() {
            Some("the history does not cover this period".to_owned())
        } else if self.covered != self.asked {
            let [covered, asked] = [&self.covered, &self.asked].map(|span| duration(length_ms(span)));
            Some(format!("the history covers only {covered} of {asked}"))
        } else {
            None
        }
    }

    pub(super) fn availability(&self, objective: f64) -> Answer {
        let used_ms: f64 = Class::ALL.into_iter().map(|class| self.totals(class).downtime_ms).sum();
        let allowed_ms = length_ms(&self.asked) * (1.0 - objective / 100.0);
        // Rounded down, so that an outage never reads as 100 %.
        let percent = (1e6 - 1e6 * used_ms / length_ms(&self.covered).max(1.0)).floor().max(0.0) / 1e4;
        let [used, allowed] = [used_ms, allowed_ms].map(duration);
        let doubt = self.doubt();
        let detail = if self.covered.is_empty() {
            format!("The objective is {objective} %.")
        } else if doubt.is_some() {
            format!("{used} of downtime is recorded. {objective} % allows {allowed} in the whole period.")
        } else {
            format!("The downtime was {used}, and {allowed} is allowed.")
        };
        let (verdict, headline) = match (used_ms > allowed_ms, doubt) {
            (true, None) => {
                (Verdict::Fail, format!("Availability {percent:.4} %: the objective of {objective} % is missed"))
            }
            (true, Some(_)) => (Verdict::Fail, format!("Availability: the objective of {objective} % is missed")),
            (false, None) => {
                (Verdict::Pass, format!("Availability {percent:.4} %: the objective of {objective} % is met"))
            }
            (false, Some(doubt)) => (Verdict::Unknown, format!("Availability has no verdict: {doubt}")),
        };
        Answer { verdict: Some(verdict), headline, detail }
    }

    /// Judges the real failovers, as the alert does. A drill has a verdict of its own.
    pub(super) fn failover_time(&self) -> Answer {
        let real = Vec::from_iter(self.outages().filter(|entry| entry.class == Class::Real));
        let judged = real.iter().filter(|entry| entry.objective_ms.is_some()).count();
        let missed = real.iter().filter(|entry| entry.misses_objective()).count();
        let (verdict, headline) = if missed > 0 {
            (Verdict::Fail, format!("Failover time: the objective is missed by {missed} of {judged} real failovers"))
        } else if let Some(doubt) = self.doubt() {
            (Verdict::Unknown, format!("Failover time has no verdict: {doubt}"))
        } else if real.iter().any(|entry| entry.is_ongoing) {
            (Verdict::Unknown, "Failover time has no verdict: an outage is still going on".to_owned())
        } else if judged == 0 {
            (Verdict::Unknown, "Failover time has no verdict: there was no real failover to judge".to_owned())
        } else {
            (Verdict::Pass, format!("Failover time: the objective is met by {judged} of {judged} real failovers"))
        };
        let mut sentences = Vec::from_iter(describe_slowest(&real));
        sentences.push(format!(
            "Today, failover.objective is {}, and failover.objective_silent is {}.",
            duration(self.history.settings.objective_ms),
            duration(self.history.settings.objective_silent_ms)
        ));
        if real.iter().any(|entry| entry.outage.kind == OutageKind::Standstill && !entry.is_ongoing) {
            sentences.push("Standstills count only against the availability.".to_owned());
        }
        Answer { verdict: Some(verdict), headline, detail: sentences.join(" ") }
    }

    pub(super) fn worst_outage(&self) -> Answer {
        let scope = if self.doubt().is_some() { "recorded " } else { "" };
        let Some(entry) = longest(self.outages()) else {
            return Answer { verdict: None, headline: format!("No {scope}outage"), detail: String::new() };
        };
        let origin = match entry.class {
            Class::Real => "",
            Class::Planned => ", in planned work",
            Class::Drill => ", in a drill",
        };
        let headline = format!("Worst {scope}outage: {}{origin}", duration(entry.outage.duration_ms));
        let mut detail = format!("A {}.", self.locate(entry));
        if entry.class != Class::Real
            && let Some(real) = longest(self.outages().filter(|entry| entry.class == Class::Real))
        {
            let took = duration(real.outage.duration_ms);
            detail += &format!(" The worst real outage took {took}: a {}.", self.locate(real));
        }
        Answer { verdict: None, headline, detail }
    }

    fn locate(&self, entry: &Entry) -> String {
        let remarks: String = self.remarks(entry).iter().map(|remark| format!(", {remark}")).collect();
        format!("{}, at {}{remarks}", describe(&entry.outage), entry.outage.at)
    }

    fn drill_results(&self) -> Option<Answer> {
        let all = self.drills().count();
        if all == 0 {
            return None;
        }
        let count = |verdict| self.drills().filter(|drill| drill.drill_verdict() == Some(verdict)).count();
        let passed = count(Verdict::Pass);
        let failed = count(Verdict::Fail);
        let headline = format!("Drills: {passed} of {all} passed");
        let mut sentences = Vec::new();
        if passed < all {
            sentences.push(format!("Failed: {failed}. Running or without a verdict: {}.", all - passed - failed));
        }
        let trimmed = self.trimmed_before(self.history.complete_since.drills);
        sentences.extend(trimmed.map(|since| format!("Drills before {since} may be missing.")));
        let verdict = if failed > 0 {
            Verdict::Fail
        } else if passed < all || trimmed.is_some() || self.doubt().is_some() {
            Verdict::Unknown
        } else {
            Verdict::Pass
        };
        Some(Answer { verdict: Some(verdict), headline, detail: sentences.join(" ") })
    }
}

fn longest<'a>(entries: impl Iterator<Item = &'a Entry>) -> Option<&'a Entry> {
    entries.max_by(|a, b| a.outage.duration_ms.total_cmp(&b.outage.duration_ms))
}

/// Objectives differ by cause, so the longest failover may not be the one that missed its objective.
fn describe_slowest(entries: &[&Entry]) -> Option<String> {
    let times = entries.iter().filter_map(|entry| Some((entry.outage.duration_ms, entry.objective_ms?)));
    let (took_ms, objective_ms) = times.max_by(|a, b| (a.0 / a.1).total_cmp(&(b.0 / b.1)))?;
    Some(format!(
        "The slowest relative to its objective took {}, where {} is allowed.",
        duration(took_ms),
        duration(objective_ms)
    ))
}
