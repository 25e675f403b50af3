//! Incidents: Kafka lost or changed data that a replica relied on. Pure: no clock and no IO.

use hotspare_types::{IncidentKind, IncidentReport, PartitionId, Slot, WallTime};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How long status and metrics show an incident, in hours.
pub const INCIDENT_SHOWN_HOURS: u64 = 24;
const HOUR_MS: u64 = 3_600_000;
/// The history keeps this many incidents of each kind, so that frequent repair incidents never evict a report of data loss.
const PER_KIND_MAX: usize = 100;
/// The length at which an incident's description is truncated. The node's log has the full text.
const DETAIL_CHARS_MAX: usize = 2_000;

/// One incident of the history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Incident {
    /// When the node reported the incident, by its own clock.
    pub at: WallTime,
    /// The node that reported the incident.
    pub node: Slot,
    pub partition: PartitionId,
    pub kind: IncidentKind,
    /// A description for the operator.
    pub detail: String,
}

impl Incident {
    pub fn new(at: WallTime, node: Slot, report: IncidentReport) -> Self {
        let IncidentReport { partition, kind, mut detail } = report;
        if let Some((end, _)) = detail.char_indices().nth(DETAIL_CHARS_MAX) {
            detail = format!("{}… (the log of {node} has the full text)", &detail[..end]);
        }
        Self { at, node, partition, kind, detail }
    }

    /// When status and metrics stop showing the incident.
    #[must_use]
    pub fn shown_until(&self) -> WallTime {
        self.at.after(INCIDENT_SHOWN_HOURS * HOUR_MS)
    }

    /// Whether two incidents are duplicates: same partition, kind and text within an hour. A retry, or a new active that finds
    /// the same damage, reports it again.
    fn repeats(&self, other: &Self) -> bool {
        (self.partition, self.kind, &self.detail) == (other.partition, other.kind, &other.detail)
            && self.at.0.abs_diff(other.at.0) < HOUR_MS
    }
}

/// A bounded list of incidents without duplicates, in the order of insertion.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Incidents(Vec<Incident>);

impl Incidents {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Incident> {
        self.0.iter()
    }

    pub fn contains(&self, incident: &Incident) -> bool {
        self.0.iter().any(|known| known.repeats(incident))
    }

    pub fn insert(&mut self, incident: Incident) {
        if self.contains(&incident) {
            return;
        }
        let same_kind = |known: &Incident| known.kind == incident.kind;
        if self.0.iter().filter(|known| same_kind(known)).count() >= PER_KIND_MAX
            && let Some(oldest) = self.0.iter().position(same_kind)
        {
            self.0.remove(oldest);
        }
        self.0.push(incident);
    }

    /// The time before which incidents may have been dropped.
    pub(crate) fn trimmed_before(&self) -> Option<WallTime> {
        let oldest_of_full_kind =
            |kind: &IncidentKind| self.iter().rev().filter(|known| known.kind == *kind).nth(PER_KIND_MAX - 1);
        IncidentKind::ALL.iter().filter_map(oldest_of_full_kind).map(|oldest| oldest.at.after(1)).max()
    }

    pub fn remove(&mut self, incident: &Incident) {
        self.0.retain(|known| known != incident);
    }

    pub fn newest_of_each_kind(&self) -> Vec<Incident> {
        IncidentKind::ALL.iter().filter_map(|kind| self.iter().rfind(|known| known.kind == *kind)).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn incident(at_ms: u64, kind: IncidentKind, detail: &str) -> Incident {
        let report = IncidentReport { partition: PartitionId(0), kind, detail: detail.to_owned() };
        Incident::new(WallTime(0).after(at_ms), Slot("a".into()), report)
    }

    #[test]
    fn the_same_text_is_recorded_once_an_hour() {
        let mut incidents = Incidents::default();
        for at_ms in [0, 0, HOUR_MS - 1, HOUR_MS] {
            incidents.insert(incident(at_ms, IncidentKind::ReadBackDenied, "denied"));
        }
        assert_eq!(incidents.iter().map(|known| known.at.0).collect::<Vec<_>>(), [0, 3_600_000]);
    }

    #[test]
    fn repairs_never_evict_a_loss() {
        let mut incidents = Incidents::default();
        incidents.insert(incident(0, IncidentKind::OutputsLost, "lost"));
        assert_eq!(incidents.trimmed_before(), None);
        for number in 0..=PER_KIND_MAX {
            incidents.insert(incident(1, IncidentKind::OutputsRewritten, &number.to_string()));
        }
        assert_eq!(incidents.iter().count(), PER_KIND_MAX + 1);
        assert_eq!(incidents.trimmed_before(), Some(WallTime(2)));
        assert_eq!(incidents.iter().take(2).map(|known| &known.detail).collect::<Vec<_>>(), ["lost", "1"]);
    }

    #[test]
    fn a_long_description_is_cut_and_points_to_the_log() {
        let cut = incident(0, IncidentKind::OutputsLost, &"ä".repeat(DETAIL_CHARS_MAX + 1)).detail;
        assert_eq!(cut, "ä".repeat(DETAIL_CHARS_MAX) + "… (the log of a has the full text)");
    }

    #[test]
    fn names_match_the_json() {
        for kind in IncidentKind::ALL {
            assert_eq!(serde_json::to_value(kind).unwrap(), kind.name());
        }
    }
}
