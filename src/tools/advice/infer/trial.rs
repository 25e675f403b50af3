//! What the proposed `[input]` settings make of the sample records.

use std::collections::BTreeMap;

use super::ProposeError;
use super::sample::Sample;

/// Runs a configuration on at most so many records of the sample. That needs windows, which this crate does not have.
pub type Trial = fn(toml: &str, &Sample, records_max: usize) -> Result<Outcomes, ProposeError>;

/// The outcomes of the sample's readings under the proposed settings.
pub struct Outcomes {
    pub records: u64,
    /// The number of readings per outcome or rejection reason.
    pub counts: BTreeMap<&'static str, u64>,
    /// What a review finds. Only a trial of all records has one.
    pub table: Vec<String>,
    pub repeats: Option<usize>,
    pub warnings: Vec<String>,
    pub totals: Vec<String>,
    pub needs_all_tags: bool,
}

impl Outcomes {
    pub(super) fn count(&self, outcome: &str) -> u64 {
        self.counts.get(outcome).copied().unwrap_or(0)
    }

    pub(super) fn total(&self) -> u64 {
        self.counts.values().sum()
    }

    /// The most frequent cause, if more readings are rejected or late than counted, or if most records are rejected whole.
    pub(super) fn main_loss(&self) -> Option<(&'static str, u64)> {
        let is_loss = |(name, _): &(&str, u64)| !["counted", "missing", "duplicate", "null_record"].contains(name);
        let losses = || self.counts.iter().map(|(name, count)| (*name, *count)).filter(is_loss);
        let is_most = losses().map(|(_, count)| count).sum::<u64>() > self.count("counted");
        losses().max_by_key(|(_, count)| *count).filter(|_| is_most || self.oversized() * 2 > self.records)
    }

    /// The number of records that a higher limit would admit.
    pub(super) fn oversized(&self) -> u64 {
        self.count("too_many_readings") + self.count("too_large")
    }

    /// The number of readings with a device and a time, even if the time is outside the limits.
    pub(super) fn valid_readings(&self) -> u64 {
        ["counted", "late", "future", "before_min_time"].iter().filter_map(|name| self.counts.get(name)).sum()
    }
}

/// The header comment of the generated TOML, which summarizes the sample and the test result.
pub(super) fn header(sample: &Sample, outcomes: &Outcomes, warnings: &str) -> String {
    let counts: Vec<_> = outcomes.counts.iter().map(|(name, count)| format!("{name} {count}")).collect();
    let total = outcomes.total();
    let mut head = format!(
        "# Proposed by `hotspare config init` from {} records ({}).\n# Tried on them: {} of {total} readings and null records.\n",
        outcomes.records,
        sample.how,
        counts.join(", ")
    );
    if !sample.has_metadata {
        head += "# The sample has no keys, headers or Kafka timestamps, so times were checked against the time of the file.\n";
    }
    for warning in sample.omission.iter().chain(&outcomes.warnings) {
        head += &format!("# UNSURE: {}.\n", warning.replace(char::is_control, " "));
    }
    if outcomes.count("no_value") > 0 {
        head += "# If the records without a value are of another kind, skip_unmapped = true keeps them out of the dead letters.\n";
    }
    head + warnings
        + "# Review each line, especially those marked UNSURE. Then check the readings with `hotspare try --explain`.\n\n"
}

/// Accounts for the sample and suggests `increase`, as comments.
pub(super) fn footer(outcomes: &Outcomes) -> String {
    let table: String = outcomes.table.iter().map(|line| format!("# {line}\n")).collect();
    if outcomes.totals.is_empty() {
        return format!("\n{table}");
    }
    let metrics = toml::Value::from(outcomes.totals.clone()).to_string().replace(char::is_control, " ");
    format!(
        "\n{table}\n# These grow like the total of a meter. For the consumption in each window:\n# [output.increase]\n# metrics = {metrics}\n\
         # Does your counter restart? List each metric under its answer, or the meaning of each fall is guessed.\n\
         # restarts_on_fall = []   # yes: it begins at 0 with each job or session\n\
         # never_restarts = []     # no: it is a lifetime total\n\
         # Leave a daily or monthly counter unlisted. Such counters dip, and the guess tells a dip from a restart.\n"
    )
}
