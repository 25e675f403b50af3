//! The separate results of a drill, each with what it rests on.

use hotspare_cluster_core::drill::Verdict;
use hotspare_verify::verify;
use serde::Serialize;

#[derive(Clone, Debug, Serialize)]
pub struct Outcome {
    pub verdict: Verdict,
    pub detail: String,
}

/// Orders verdicts from worst to best.
pub(super) fn rank(verdict: Verdict) -> u8 {
    match verdict {
        Verdict::Fail => 0,
        Verdict::Unknown => 1,
        Verdict::Pass => 2,
    }
}

impl Outcome {
    pub(super) fn new(verdict: Verdict, detail: impl Into<String>) -> Self {
        Self { verdict, detail: detail.into() }
    }

    /// The worst verdict, with the details of all that have it.
    pub(super) fn worst(all: &[Self]) -> Option<Self> {
        let verdict = all.iter().map(|outcome| outcome.verdict).min_by_key(|verdict| rank(*verdict))?;
        let details: Vec<_> =
            all.iter().filter(|outcome| outcome.verdict == verdict).map(|outcome| &*outcome.detail).collect();
        Some(Self::new(verdict, details.join(". ")))
    }

    pub(super) fn of_data(report: Option<&verify::Report>) -> Self {
        match report {
            None => Self::new(Verdict::Unknown, "the outputs were not compared"),
            Some(report) if !report.is_clean() => {
                Self::new(Verdict::Fail, format!("outputs and open state: {}", report.counts()))
            }
            Some(verify::Report { unread: unread @ 1.., .. }) => {
                Self::new(Verdict::Unknown, format!("{unread} input records were not read yet"))
            }
            Some(report) => Self::new(Verdict::Pass, proof(report)),
        }
    }
}

fn sum(report: &verify::Report, count: fn(&verify::PartitionReport) -> u64) -> u64 {
    report.partitions.iter().map(count).sum()
}

/// Claims nothing about a kind of result that did not occur.
fn proof(report: &verify::Report) -> String {
    let mut compared = Vec::new();
    let mut absent = Vec::new();
    for (name, count) in [
        ("open window", sum(report, |part| part.windows_open)),
        ("output", sum(report, |part| part.outputs)),
        ("alarm event", sum(report, |part| part.alarm_events)),
    ] {
        match count {
            0 => absent.push(format!("no {name}")),
            1 => compared.push(format!("1 {name}")),
            _ => compared.push(format!("{count} {name}s")),
        }
    }
    let mut parts = Vec::new();
    if !compared.is_empty() {
        parts.push(format!("nothing lost, duplicated or wrong in {}", compared.join(" and ")));
    }
    if !absent.is_empty() {
        parts.push(format!("there was {} to compare", absent.join(" and ")));
    }
    parts.join("; ")
}

/// Describes how much a verification covered.
pub(super) fn compared(report: &verify::Report) -> String {
    format!(
        "{} open and {} final windows, after {} new input records",
        sum(report, |part| part.windows_open),
        sum(report, |part| part.windows_final),
        sum(report, |part| part.records)
    )
}
