//! Recognises an outage of Kafka itself from the reports of the live nodes. Pure: the planner and the status share it.

use crate::report::NodeReport;
use crate::view::View;

/// A node has lost Kafka after this long without a response.
const SILENCE_MS: u64 = 3_000;

/// The phase of a Kafka outage that affects all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KafkaOutage {
    /// No node has had a response for `for_ms`.
    Ongoing { for_ms: u64 },
    /// Kafka came back within the last 10 to 20 seconds. Its partitions and coordinators become available one by one.
    Recovering,
}

impl KafkaOutage {
    /// Returns `None` if the reports come from a minority, which may itself be cut off.
    pub(crate) fn from_reports<'a>(live: impl Iterator<Item = &'a NodeReport>, voters: usize) -> Option<Self> {
        let mut reports = Vec::new();
        for report in live {
            if report.kafka_age_ms.max(report.kafka_gap_ms) < SILENCE_MS {
                return None;
            }
            reports.push(report);
        }
        if reports.len() <= voters / 2 {
            return None;
        }
        if reports.iter().any(|report| report.kafka_age_ms < SILENCE_MS) {
            return Some(Self::Recovering);
        }
        // A node that started during the outage does not know when it began.
        let last_contact = reports.iter().min_by_key(|report| (report.kafka_heard_ms == 0, report.kafka_age_ms))?;
        Some(Self::Ongoing { for_ms: last_contact.kafka_age_ms })
    }

    #[must_use]
    pub fn of(view: &View) -> Option<Self> {
        Self::from_reports(view.live_reports(), view.voters.len())
    }

    #[must_use]
    pub fn is_ongoing(self) -> bool {
        self != Self::Recovering
    }
}
