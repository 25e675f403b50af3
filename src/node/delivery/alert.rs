//! Converts events into the alerts of Alertmanager's API, version 2.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_types::PartitionId;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use crate::event::{Event, Key, key_of, timestamp};

/// An alert outlasts an outage of hotspare by this long, so that the outage does not look like a recovery.
pub(crate) const FIRING_FOR: Duration = Duration::from_hours(30 * 24);
/// A resolved alert starts this long before its end, which covers the error of our estimate of Alertmanager's clock. Alertmanager
/// then merges the repetitions, and keeps the earliest start.
const OVERLAP_MS: i64 = 2_000;
/// A cluster that has repeated none of its alerts for this many rounds has stopped.
pub(crate) const ROUNDS_TO_STOP: u32 = 2;
const PARTITION_LABEL: &str = "hotspare_partition";
const KAFKA_ANNOTATION: &str = "kafka_cluster_id";

pub type Labels = BTreeMap<String, String>;

/// An alert without its times. It is kept as JSON, which takes a fraction of the memory of maps.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Alert {
    /// The labels identify the alert in Alertmanager.
    pub(crate) labels: Box<RawValue>,
    annotations: Box<RawValue>,
    #[serde(rename = "generatorURL", skip_serializing_if = "str::is_empty")]
    generator_url: Box<str>,
}

/// An alert that Alertmanager lists as firing.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Listed {
    pub labels: Labels,
    annotations: Labels,
    #[serde(rename = "generatorURL")]
    generator_url: String,
    #[serde(rename = "updatedAt")]
    updated_at: String,
}

impl Listed {
    #[must_use]
    pub fn label(&self, name: &str) -> &str {
        self.labels.get(name).map_or("", String::as_str)
    }

    pub(crate) fn id(&self) -> Key {
        key_of(self.label("id"))
    }

    /// Other senders, such as Prometheus, also use the label `cluster`.
    pub(crate) fn is_alarm_of(&self, cluster: &str) -> bool {
        self.label("cluster") == cluster && self.labels.contains_key(PARTITION_LABEL)
    }

    #[must_use]
    pub fn kafka_cluster_id(&self) -> &str {
        self.annotations.get(KAFKA_ANNOTATION).map_or("", String::as_str)
    }

    /// When Alertmanager last got the alert, by its own clock.
    pub(crate) fn updated_ms(&self) -> i64 {
        self.updated_at.parse().map_or(0, Timestamp::as_millisecond)
    }

    /// For an alarm on silence: how long the device had been silent when it was raised.
    pub(crate) fn silence(&self) -> Option<Duration> {
        let time = |name: &str| self.annotations.get(name)?.parse::<Timestamp>().ok();
        self.annotations.get("reason").filter(|reason| *reason == "silence")?;
        time("time")?.duration_since(time("since")?).try_into().ok()
    }

    pub(crate) fn alert(&self) -> Alert {
        Alert::new(&self.labels, &self.annotations, &self.generator_url)
    }
}

impl Alert {
    pub(crate) fn with_labels_of(&self, other: &Self) -> Arc<Self> {
        Arc::new(Self { labels: other.labels.clone(), ..self.clone() })
    }

    fn new(labels: &Labels, annotations: &Labels, generator_url: &str) -> Self {
        let json = |map| to_raw_value(map).expect("a map of strings is valid JSON");
        Self { labels: json(labels), annotations: json(annotations), generator_url: generator_url.into() }
    }
}

/// The state of an alert, for one request.
#[derive(Clone, Debug)]
pub struct Update {
    pub(crate) alert: Arc<Alert>,
    /// In the past if the alert is resolved.
    pub(crate) ends_at: Instant,
}

impl Update {
    /// The body of a request. `now_ms` must not be ahead of Alertmanager's clock, or a resolved alert would keep firing.
    ///
    /// A firing alert always starts now. With an older start, Alertmanager would skip `group_wait`, and notify before the rest of the
    /// group and its inhibitors have arrived.
    #[must_use]
    pub fn body(updates: &[Self], now: Instant, now_ms: i64) -> String {
        #[derive(Serialize)]
        #[serde(rename_all = "camelCase")]
        struct Timed<'a> {
            #[serde(flatten)]
            alert: &'a Alert,
            starts_at: String,
            ends_at: String,
        }

        let clock = hotspare_kafka::BrokerTime { time_ms: now_ms, seen_at: now };
        let mut alerts = Vec::new();
        for update in updates {
            let end_ms = clock.at(update.ends_at);
            let start_ms = if end_ms > now_ms { now_ms } else { end_ms - OVERLAP_MS };
            alerts.push(Timed { alert: &update.alert, starts_at: timestamp(start_ms), ends_at: timestamp(end_ms) });
        }
        serde_json::to_string(&alerts).expect("alerts are valid JSON")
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
    /// The address of the status page.
    pub(crate) page_url: Option<String>,
}

/// Leaves out empty values, as Alertmanager does.
fn collect<const N: usize>(pairs: [(&str, Option<String>); N]) -> Labels {
    let pairs = pairs.into_iter().map(|(name, value)| (name.to_owned(), value.unwrap_or_default()));
    pairs.filter(|(_, value)| !value.is_empty()).collect()
}

impl Source {
    pub(crate) fn alert(&self, event: &Event) -> Alert {
        let fields = event.fields();
        let generator_url = self.device_url(&fields.device);
        let latest = fields.latest_text();
        let mut labels = self.selector();
        labels.extend(collect([
            ("alertname", Some(fields.alarm)),
            ("device", Some(fields.device)),
            ("metric", fields.metric),
            ("topic", fields.topic),
            ("id", Some(fields.id)),
        ]));
        for (name, value) in fields.raised_labels.unwrap_or(fields.labels) {
            let mut name = name.replace(|it: char| !it.is_ascii_alphanumeric(), "_");
            while labels.contains_key(&name) || !name.starts_with(|it: char| it.is_ascii_alphabetic()) {
                name.insert_str(0, "exported_");
            }
            labels.extend(collect([(&name, value)]));
        }
        let annotations = collect([
            ("summary", fields.summary),
            ("reason", Some(fields.reason)),
            ("value", fields.value.map(|value| value.to_string())),
            ("latest", latest),
            ("since", Some(timestamp(fields.since_ms))),
            ("time", Some(timestamp(fields.time_ms))),
            (KAFKA_ANNOTATION, Some(self.kafka_cluster_id.clone())),
        ]);
        Alert::new(&labels, &annotations, &generator_url)
    }

    fn device_url(&self, device: &str) -> String {
        let Some(page_url) = &self.page_url else { return String::new() };
        let device: String = form_urlencoded::byte_serialize(device.as_bytes()).collect();
        format!("{}/#device={device}", page_url.trim_end_matches('/'))
    }

    /// The labels that all alerts of this source have.
    pub(crate) fn selector(&self) -> Labels {
        collect([("cluster", Some(self.cluster.clone())), (PARTITION_LABEL, self.partition.map(|it| it.to_string()))])
    }

    pub(crate) fn has_sent(&self, alert: &Listed) -> bool {
        alert.kafka_cluster_id() == self.kafka_cluster_id
            && self.selector().iter().all(|(name, value)| alert.label(name) == value)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn label_names_are_valid_and_distinct_and_a_delayed_reading_starts_now() {
        let mut event = Event::sample("warm", "a&b", "a1", "raised");
        event["labels"] = json!({"id": "changed"});
        event["raised_labels"] = json!({"id": "7", "a-b": "1", "a.b": "2", "3rd": "x", "none": null, "empty": ""});
        let source = Source {
            cluster: "plant".into(),
            partition: Some(PartitionId(2)),
            kafka_cluster_id: "k".into(),
            page_url: Some("https://plant.example/".into()),
        };
        let alert = Arc::new(source.alert(&Event::parse(event.to_string().as_bytes()).unwrap()));
        let now = Instant::now();
        let updates = [now + FIRING_FOR, now].map(|ends_at| Update { alert: Arc::clone(&alert), ends_at });
        let [firing, resolved]: [Value; 2] = serde_json::from_str(&Update::body(&updates, now, 600_000)).unwrap();
        let wanted = json!({
            "alertname": "warm", "cluster": "plant", "device": "a&b", "hotspare_partition": "2", "id": "a1",
            "exported_id": "7", "a_b": "1", "exported_a_b": "2", "exported_3rd": "x",
        });
        assert_eq!(firing["labels"], wanted);
        assert_eq!(firing["generatorURL"], "https://plant.example/#device=a%26b");
        assert_eq!([&firing["startsAt"], &resolved["endsAt"]], ["1970-01-01T00:10:00Z"; 2]);
        assert_eq!(firing["endsAt"], "1970-01-31T00:10:00Z");
        let listed = serde_json::from_value(firing).unwrap();
        assert!(source.has_sent(&listed) && !Source { kafka_cluster_id: "other".into(), ..source }.has_sent(&listed));
    }
}
