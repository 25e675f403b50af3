//! Drills: failures that are made on purpose, one drill at a time.

use std::collections::BTreeMap;

use hotspare_types::{Epoch, PartitionId, PromotionPoint, WallTime};
use serde::{Deserialize, Serialize};

/// The longest time for which a drill is kept without a word of whoever runs it: a quarter of an hour.
pub const DRILL_MS_MAX: u64 = 15 * 60 * 1000;

/// What a drill has shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// Every promise was kept.
    Pass,
    /// One was broken.
    Fail,
    /// It could not be decided.
    Unknown,
}

impl Verdict {
    /// The name in JSON and metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Pass => "pass",
            Self::Fail => "fail",
            Self::Unknown => "unknown",
        }
    }
}

/// What a node does to itself in a drill. Each fault ends by itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Fault {
    /// The process ends at once, as by SIGKILL.
    Exit,
    /// The process ends as by SIGTERM.
    Terminate,
    /// The whole process stands still for so long, as by SIGSTOP.
    Freeze {
        /// In milliseconds.
        for_ms: u64,
    },
    /// Nothing goes to Kafka, and nothing comes from there, for so long.
    CutKafka {
        /// In milliseconds.
        for_ms: u64,
    },
    /// The process ends as by SIGKILL at this point of its promotion to this very tenure, if that comes within that time.
    ExitInPromotion {
        /// Where.
        at: PromotionPoint,
        /// The partition.
        partition: PartitionId,
        /// The tenure; of several nodes that are told so only one can have it.
        epoch: Epoch,
        /// In milliseconds.
        within_ms: u64,
    },
    /// Ends what can be ended before its time.
    Heal,
}

/// Results of all drills; they live on when operations are trimmed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DrillTotals {
    /// Ended ones by `scenario/verdict`.
    pub ended: BTreeMap<String, u64>,
    /// When each scenario ended last.
    pub last: BTreeMap<String, WallTime>,
}

impl DrillTotals {
    /// Whether there never was one: then nothing is written, as before there were drills.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.ended.is_empty()
    }

    pub(crate) fn ended(&mut self, verdicts: &BTreeMap<String, Verdict>, at: WallTime) {
        for (scenario, verdict) in verdicts {
            *self.ended.entry(format!("{scenario}/{}", verdict.name())).or_default() += 1;
            self.last.insert(scenario.clone(), at);
        }
    }
}
