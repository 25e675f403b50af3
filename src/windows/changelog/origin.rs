//! What a changelog belongs to: which cluster writes it, and whose offsets it counts.
//!
//! Offsets, epochs and names mean nothing beyond what they were given for, and topics and clusters are replaced by others of the same
//! name. So each progress record tells it, in a header: programs that do not know it pass over that, and records without one are
//! completed by the next commit. What else is stored says it too: checkpoints (cluster, Kafka cluster, changelog topic, partition and
//! rules of aggregation in their header), the Raft log and the identity (cluster id, node id and disk, compared at every handshake).

use std::borrow::Cow;

use hotspare_types::Offset;
use serde::{Deserialize, Serialize};

use super::Receipts;
use crate::settings::Semantics;

/// Name of the header.
const HEADER: &str = "hotspare.origin";

/// Names and values of headers.
pub type Headers = Vec<(String, Option<Vec<u8>>)>;

/// What a commit belongs to. Fields are only ever added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// Id of the cluster that wrote it.
    #[serde(default)]
    pub cluster_id: String,
    /// Its active, and where peers reach that.
    #[serde(default)]
    pub node: String,
    /// Id of the input topic; empty if it is not known.
    #[serde(default)]
    pub input_topic_id: String,
    /// The commit with which reading was begun anew, at an operator's word; 0: never.
    #[serde(default)]
    pub begun_anew_at: u64,
    /// The settings by which it was computed, as [`Semantics::written`] gives them; empty if it is not known.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub semantics: String,
    /// The leader epoch of the last consumed input batch, by which a truncation of the input is found.
    #[serde(default, skip_serializing_if = "is_default")]
    pub input_leader_epoch: Option<i32>,
    /// The commit that completed the last reseed; 0: never. It need not follow from the commit before it.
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
}

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

fn differ(one: &str, other: &str) -> bool {
    !one.is_empty() && !other.is_empty() && one != other
}

impl Origin {
    /// That of a record with these headers, if it tells one.
    #[must_use]
    pub fn of(headers: &[(Cow<'_, str>, Option<&[u8]>)]) -> Option<Self> {
        let (_, value) = headers.iter().find(|(name, _)| name == HEADER)?;
        serde_json::from_slice((*value)?).ok()
    }

    /// The headers of a record that tells it.
    #[must_use]
    pub fn headers(&self) -> Headers {
        serde_json::to_vec(self).map_or_else(|_| Vec::new(), |value| vec![(HEADER.to_owned(), Some(value))])
    }

    /// The settings by which it was computed, if their hash is this and they are for the same input topic as `own`: a node reads no other
    /// one.
    #[must_use]
    pub fn semantics(&self, hash: u64, own: &Semantics) -> Option<Semantics> {
        let found = Semantics::read(&self.semantics).filter(|found| found.hash() == hash);
        found.filter(|found| found.topic() == own.topic())
    }

    /// Why this cluster must not write after the one that wrote this, if so.
    #[must_use]
    pub fn foreign(&self, cluster_id: &str) -> Option<String> {
        differ(&self.cluster_id, cluster_id).then(|| {
            format!(
                "the changelog belongs to another cluster of this name, with id {} (last written by {}); this one has id \
                 {cluster_id}. Repair: give one of them another cluster.name; or, if the other is gone for good: hotspare \
                 topics take-over --cluster-id {cluster_id}",
                self.cluster_id, self.node
            )
        })
    }

    /// Why reading must not go on at this offset of the topic with this id, if so.
    #[must_use]
    pub fn replaced(&self, input_topic_id: &str, next_input: Offset) -> Option<String> {
        differ(&self.input_topic_id, input_topic_id).then(|| {
            format!(
                "the input topic was deleted and created anew: offset {next_input} belongs to the one with id {}, now it has id \
                 {input_topic_id}. Nothing of it is read. Repair: if the topic holds only new records, hotspare restart-input \
                 --from start --all keeps the open windows. If it is a copy of the old topic (a mirror, another Kafka), that would \
                 count readings twice: use hotspare state export and hotspare state import (docs/backup.md)",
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
        Origin::of(&all)
    }

    #[test]
    fn a_header_tells_it_and_what_later_versions_add_is_passed_over() {
        assert_eq!(read(&origin().headers()), Some(origin()));
        assert_eq!(read(&Vec::new()), None);
        let newer = vec![(HEADER.to_owned(), Some(br#"{"cluster_id":"7f3c","colour":"red"}"#.to_vec()))];
        assert_eq!(
            read(&newer).map(|origin| (origin.cluster_id, origin.node)),
            Some(("7f3c".to_owned(), String::new()))
        );
        assert_eq!(read(&vec![(HEADER.to_owned(), Some(b"{".to_vec()))]), None);
    }

    #[test]
    fn another_cluster_and_another_topic_are_named_and_what_is_not_known_is_let_through() {
        let origin = origin();
        assert_eq!((origin.foreign("7f3c"), origin.foreign("")), (None, None));
        let said = origin.foreign("99aa").unwrap();
        assert!(
            said.contains("7f3c") && said.contains("hotspare-1 at") && said.contains("--cluster-id 99aa"),
            "{said}"
        );
        assert_eq!((origin.replaced("4d2a", Offset(7)), origin.replaced("", Offset(7))), (None, None));
        let said = origin.replaced("ffff", Offset(7)).unwrap();
        assert!(said.contains("offset 7") && said.contains("hotspare restart-input --from start --all"), "{said}");
        assert_eq!(Origin::default().replaced("ffff", Offset(7)), None, "records of before it was told");
    }
}
