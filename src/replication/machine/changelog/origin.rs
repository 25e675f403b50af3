//! Identifies the cluster that writes a changelog and the input topic that its offsets refer to.
//!
//! A topic or cluster can be replaced by another with the same name, which makes stored offsets and epochs meaningless.
//! Each progress record therefore carries both ids in a header. Older versions ignore the header, and the next commit
//! adds a missing one. Checkpoints, the Raft log and the node identity store similar ids.

use std::borrow::Cow;

use hotspare_types::{Offset, OperationId};
use serde::{Deserialize, Serialize};

use super::receipts::{Receipts, is_default};
use super::settings::SettingsPointer;

const HEADER: &str = "hotspare.origin";

/// The names and values of Kafka record headers.
pub type Headers = Vec<(String, Option<Vec<u8>>)>;

/// The provenance of a commit. For compatibility, fields may be added but never removed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The id of the cluster that wrote the commit.
    #[serde(default)]
    pub cluster_id: String,
    /// The name and peer address of the active.
    #[serde(default)]
    pub node: String,
    /// The id of the input topic; empty if unknown.
    #[serde(default)]
    pub input_topic_id: String,
    /// The commit at which an operator last restarted the input, or 0 if never.
    #[serde(default)]
    pub begun_anew_at: u64,
    /// The operation that last restarted the input, so that a successor can report it as done.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restarted_by: Option<OperationId>,
    /// What that restart has skipped, until the first promotion after the operation's end.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub restart_note: String,
    /// The serialized settings that the commit was computed with; empty if unknown. With a `settings_record`, only checkpoints have them.
    #[serde(rename = "semantics", default, skip_serializing_if = "String::is_empty")]
    pub settings: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub settings_record: Option<SettingsPointer>,
    /// The leader epoch of the last consumed input batch, used to detect truncation of the input.
    #[serde(default, skip_serializing_if = "is_default")]
    pub input_leader_epoch: Option<i32>,
    /// The commit that completed the last reseed, or 0 if there was none. Its state may be older than that of the preceding
    /// commit.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reseeded_at: u64,
    /// The log start offset of the changelog at the last reseed. A higher start offset means that entries may be gone.
    #[serde(default, skip_serializing_if = "is_default")]
    pub changelog_start: Offset,
    /// Where the last outputs and dead letters were written.
    #[serde(default, skip_serializing_if = "is_default")]
    pub receipts: Receipts,
    /// The format level of the cluster, for commands that write to the changelog without a node; 0 if unknown.
    #[serde(default, skip_serializing_if = "is_default")]
    pub format_level: u32,
    /// The broker's timestamp of the last commit of input. Only checkpoints have it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub input_committed_ms: Option<i64>,
    /// Set by an import after which the partition repeats the work of another cluster.
    #[serde(default, skip_serializing_if = "is_default")]
    pub imported_from: Option<ImportSource>,
}

/// The cluster whose backup was imported.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportSource {
    pub cluster: String,
    pub kafka_cluster_id: String,
    /// Whether the operator has declared that cluster lost.
    pub is_lost: bool,
    /// The end of the input at the import.
    pub input_end: Offset,
}

fn differ(one: &str, other: &str) -> bool {
    !one.is_empty() && !other.is_empty() && one != other
}

impl Origin {
    /// Parses the origin header of a record, if it has a valid one.
    #[must_use]
    pub fn from_headers(headers: &[(Cow<'_, str>, Option<&[u8]>)]) -> Option<Self> {
        let (_, value) = headers.iter().find(|(name, _)| name == HEADER)?;
        serde_json::from_slice((*value)?).ok()
    }

    /// Encodes the origin as record headers.
    #[must_use]
    pub fn headers(&self) -> Headers {
        serde_json::to_vec(self).map_or_else(|_| Vec::new(), |value| vec![(HEADER.to_owned(), Some(value))])
    }

    /// Whether a state with this next input offset has yet to read input that an imported cluster may have processed.
    #[must_use]
    pub fn is_behind_import(&self, next_input: Offset) -> bool {
        self.imported_from.as_ref().is_some_and(|source| next_input < source.input_end)
    }

    /// Returns an error message if a different cluster wrote the commit.
    #[must_use]
    pub fn cluster_mismatch(&self, cluster_id: &str) -> Option<String> {
        differ(&self.cluster_id, cluster_id).then(|| {
            format!(
                "the changelog belongs to another cluster of this name, with id {} (last written by {}); this one has id \
                 {cluster_id}. Repair: give one of them another cluster.name; or, if the other is gone for good: hotspare \
                 topics take-over --cluster-id {cluster_id}",
                self.cluster_id, self.node
            )
        })
    }

    /// Returns an error message if the input topic has been recreated since the commit.
    #[must_use]
    pub fn topic_mismatch(&self, input_topic_id: &str, next_input: Offset) -> Option<String> {
        differ(&self.input_topic_id, input_topic_id).then(|| {
            format!(
                "the input topic was deleted and recreated: offset {next_input} belongs to the one with id {}, now it has id \
                 {input_topic_id}. The new topic is not read. Repair: if the topic holds only new records, hotspare restart-input \
                 --from start --all keeps the open windows. If it is a copy of the old topic (a mirror, another Kafka), that would \
                 count readings twice: use hotspare state export backup, then hotspare state import backup \
                 (docs/operate/backup-and-migration.md)",
                self.input_topic_id
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin() -> Origin {
        Origin {
            cluster_id: "7f3c".to_owned(),
            node: "hotspare-1 at 10.0.0.2:7400".to_owned(),
            input_topic_id: "4d2a".to_owned(),
            ..Origin::default()
        }
    }

    fn read(headers: &Headers) -> Option<Origin> {
        let all: Vec<_> = headers.iter().map(|(name, value)| (Cow::from(name), value.as_deref())).collect();
        Origin::from_headers(&all)
    }

    #[test]
    fn the_header_round_trips_and_ignores_unknown_fields() {
        assert_eq!(read(&origin().headers()), Some(origin()));
        assert_eq!(read(&Vec::new()), None);
        let newer = vec![(HEADER.to_owned(), Some(br#"{"cluster_id":"7f3c","colour":"red"}"#.to_vec()))];
        assert_eq!(
            read(&newer).map(|origin| (origin.cluster_id, origin.node)),
            Some(("7f3c".to_owned(), String::new()))
        );
        assert_eq!(read(&vec![(HEADER.to_owned(), Some(b"{".to_vec()))]), None);
    }

    /// Unknown fields are ignored, so a renamed one would be lost without an error.
    #[test]
    fn the_stored_names_of_the_fields_stay() {
        let stored = concat!(
            r#"{"cluster_id":"7f3c","node":"a","input_topic_id":"4d2a","begun_anew_at":1,"restarted_by":"op-2","#,
            r#""restart_note":"lost","semantics":"{}","settings_record":{"from":3,"number":4},"input_leader_epoch":5,"reseeded_at":6,"changelog_start":7,"#,
            r#""receipts":{"output":{"topic_id":"9b","from":8,"records":9,"last_hash":10,"ahead_from":11},"dead_letters":null},"#,
            r#""format_level":8,"imported_from":{"cluster":"plant","kafka_cluster_id":"k","is_lost":true,"input_end":12}}"#
        );
        let headers = vec![(HEADER.to_owned(), Some(stored.as_bytes().to_vec()))];
        assert_eq!(read(&headers).unwrap().headers(), headers);
    }

    #[test]
    fn different_ids_are_reported_and_unknown_ids_are_accepted() {
        let origin = origin();
        assert_eq!((origin.cluster_mismatch("7f3c"), origin.cluster_mismatch("")), (None, None));
        let said = origin.cluster_mismatch("99aa").unwrap();
        assert!(
            said.contains("7f3c") && said.contains("hotspare-1 at") && said.contains("--cluster-id 99aa"),
            "{said}"
        );
        assert_eq!((origin.topic_mismatch("4d2a", Offset(7)), origin.topic_mismatch("", Offset(7))), (None, None));
        let said = origin.topic_mismatch("ffff", Offset(7)).unwrap();
        assert!(said.contains("offset 7") && said.contains("hotspare restart-input --from start --all"), "{said}");
        assert_eq!(Origin::default().topic_mismatch("ffff", Offset(7)), None, "records of before it was told");
    }
}
