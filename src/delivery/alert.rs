//! Converts events into the alerts of Alertmanager's API, version 2.

use std::collections::BTreeMap;

use hotspare_types::PartitionId;
use serde::{Deserialize, Serialize};

use crate::event::{Event, TEST_REASON, timestamp};

/// An alert outlasts an outage of hotspare by this long, so that the outage does not look like a recovery.
const FIRING_MS: i64 = 30 * 86_400_000;
const TEST_FIRING_MS: i64 = 300_000;
const PARTITION_LABEL: &str = "hotspare_partition";
const KAFKA_ANNOTATION: &str = "kafka_cluster_id";

pub(crate) type Labels = BTreeMap<String, String>;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Alert {
    pub(crate) labels: Labels,
    annotations: Labels,
    starts_at: String,
    ends_at: String,
}

impl Alert {
    pub(crate) fn resolve(&mut self, now_ms: i64) {
        let start_ms = self.starts_at.parse().map_or(now_ms, jiff::Timestamp::as_millisecond);
        self.starts_at = timestamp(start_ms.min(now_ms));
        self.ends_at = timestamp(now_ms);
    }
}

/// The sender of some events.
#[derive(Clone, Debug, Default)]
pub(crate) struct Source {
    pub(crate) cluster: String,
    /// `None` for a test event.
    pub(crate) partition: Option<PartitionId>,
    /// Tells clusters of the same name apart.
    pub(crate) kafka_cluster_id: String,
}

fn collect<const N: usize>(pairs: [(&str, Option<String>); N]) -> Labels {
    pairs.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value.filter(|it| !it.is_empty())?))).collect()
}

impl Source {
    /// The labels identify the alert, so they are always those with which the alarm was raised.
    pub(crate) fn labels(&self, event: &Event) -> Labels {
        let fields = &event.fields;
        let mut labels = collect([
            ("alertname", Some(fields.alarm.clone())),
            ("cluster", Some(self.cluster.clone())),
            ("device", Some(fields.device.clone())),
            ("metric", fields.metric.clone()),
            ("topic", fields.topic.clone()),
            ("id", Some(fields.id.clone())),
            (PARTITION_LABEL, self.partition.map(|partition| partition.to_string())),
        ]);
        for (name, value) in fields.raised_labels.as_ref().unwrap_or(&fields.labels) {
            let mut name = name.replace(|it: char| !it.is_ascii_alphanumeric(), "_");
            while labels.contains_key(&name) || !name.starts_with(|it: char| it.is_ascii_alphabetic()) {
                name.insert_str(0, "exported_");
            }
            labels.extend(collect([(&name, value.clone())]));
        }
        labels
    }

    /// `now_ms` must not be ahead of Alertmanager's clock, or a resolved alert would keep firing.
    pub(crate) fn alert(&self, event: &Event, now_ms: i64) -> Alert {
        let fields = &event.fields;
        let firing_ms = if fields.reason == TEST_REASON { TEST_FIRING_MS } else { FIRING_MS };
        let end_ms = if event.is_raised() { now_ms + firing_ms } else { fields.time_ms.min(now_ms) };
        let annotations = collect([
            ("summary", fields.summary.clone()),
            ("reason", Some(fields.reason.clone())),
            ("value", fields.value.map(|value| value.to_string())),
            ("since", Some(timestamp(fields.since_ms))),
            (KAFKA_ANNOTATION, Some(self.kafka_cluster_id.clone())),
        ]);
        Alert {
            labels: self.labels(event),
            annotations,
            starts_at: timestamp(fields.raised_ms.min(now_ms)),
            ends_at: timestamp(end_ms),
        }
    }

    /// The labels that all alerts of this source have.
    pub(crate) fn selector(&self) -> Labels {
        collect([("cluster", Some(self.cluster.clone())), (PARTITION_LABEL, self.partition.map(|it| it.to_string()))])
    }

    pub(crate) fn has_sent(&self, alert: &Alert) -> bool {
        alert.annotations.get(KAFKA_ANNOTATION) == Some(&self.kafka_cluster_id)
            && self.selector().iter().all(|(name, value)| alert.labels.get(name) == Some(value))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn label_names_are_valid_and_distinct_and_no_time_is_in_the_future() {
        let mut event = json!(Event::sample("a1", "cleared", false).fields);
        event["labels"] = json!({"id": "changed"});
        event["raised_labels"] = json!({"id": "7", "a-b": "1", "a.b": "2", "3rd": "x", "none": null, "empty": ""});
        let source = Source { cluster: "plant".into(), partition: Some(PartitionId(2)), kafka_cluster_id: "k".into() };
        let alert = source.alert(&Event::parse(event.to_string().as_bytes()).unwrap(), 500);
        let wanted = json!({
            "alertname": "hotspare-test", "cluster": "plant", "device": "a", "hotspare_partition": "2", "id": "a1",
            "exported_id": "7", "a_b": "1", "exported_a_b": "2", "exported_3rd": "x",
        });
        assert_eq!(json!(alert.labels), wanted);
        assert_eq!([&alert.starts_at, &alert.ends_at], ["1970-01-01T00:00:00.5Z"; 2]);
        assert!(source.has_sent(&alert) && !Source { kafka_cluster_id: "other".into(), ..source }.has_sent(&alert));
    }
}
