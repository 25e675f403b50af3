//! What an operator does with a receiver: send a test event, check the ACL, and resolve the alerts of a retired cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_config::Sections;
use hotspare_kafka::{LogError, Topic};
use hotspare_os::task::block_on;
use hotspare_os::wall_clock_ms;
use serde_json::json;

use crate::alert::{Labels, Listed, ROUNDS_TO_STOP, Source, Update};
use crate::alertmanager::ALERTS_PER_REQUEST;
use crate::event::{Event, TEST_REASON};
use crate::failure::Failure;
use crate::feed::RETRY_DELAY;
use crate::group::Group;
use crate::ports::Kind;
use crate::receiver::Receiver;

const TEST_FIRING_MIN: Duration = Duration::from_mins(5);
/// Kafka creates the coordinator of groups at the first request.
const COORDINATOR_WAIT: Duration = Duration::from_secs(10);

pub struct TestEvent {
    pub rule: String,
    pub device: String,
    pub labels: Labels,
}

impl TestEvent {
    /// The name of the rule, unless the user names one.
    pub const RULE: &str = "hotspare-test";
}

#[derive(Default)]
pub struct Resolution {
    pub resolved: usize,
    /// The alerts that were left alone, because their alarms are open.
    pub open: usize,
    /// The other alerts that were left alone, because their cluster has sent them recently.
    pub recent: usize,
    /// How long it takes until those can be resolved, unless they are repeated.
    pub wait: Duration,
}

impl Receiver {
    /// Sends one event, without a retry.
    pub fn send_test(&self, config: &Sections, test: &TestEvent) -> Result<(), Failure> {
        let now_ms = wall_clock_ms();
        let event = json!({
            "id": format!("{now_ms:032x}"), "alarm": test.rule, "state": "raised", "reason": TEST_REASON, "device": test.device,
            "metric": null, "partition": 0, "time_ms": now_ms, "since_ms": now_ms, "raised_ms": now_ms, "value": null,
            "labels": test.labels, "summary": "This is a test of alarm delivery.",
        });
        let event = Event::parse(event.to_string().as_bytes()).expect("the event has all fields");
        if self.kind == Kind::Webhook {
            return self.send_event(&event, event.webhook_id(None), None);
        }
        let source = Source { cluster: config.cluster.name.clone(), ..Source::default() };
        let ends_at = Instant::now() + config.delivery.firing_min.get().max(TEST_FIRING_MIN);
        self.send_alerts(&[Update { alert: Arc::new(source.alert(&event)), ends_at }])
    }

    /// Returns Kafka's refusal, if the nodes may not store this receiver's positions.
    pub fn check_acl(&self, config: &Sections) -> Result<Option<LogError>, LogError> {
        let group = Group::new(config, self.name())?;
        let began_at = Instant::now();
        loop {
            let result = block_on(group.log.check_group_access(Topic::Alarms));
            if result.is_ok() || began_at.elapsed() >= COORDINATOR_WAIT {
                return result;
            }
            std::thread::sleep(RETRY_DELAY);
        }
    }

    /// Resolves the alerts of each cluster of this name that has stopped repeating them, unless their alarm `is_open`.
    pub fn resolve_cluster(
        &self,
        cluster: &str,
        resend_interval: Duration,
        is_open: impl Fn(&Listed) -> bool,
    ) -> Result<Resolution, Failure> {
        let selector = Source { cluster: cluster.to_owned(), ..Source::default() }.selector();
        let listed = self.firing(selector)?;
        let mut by_kafka = BTreeMap::<_, Vec<_>>::new();
        for alert in listed.iter().filter(|alert| alert.is_alarm_of(cluster)) {
            by_kafka.entry(alert.kafka_cluster_id()).or_default().push(alert);
        }
        let now = Instant::now();
        let mut resolution = Resolution::default();
        for alerts in by_kafka.into_values() {
            let age_ms = self.clock_ms(now) - alerts.iter().map(|alert| alert.updated_ms()).max().unwrap_or(0);
            let age = Duration::from_millis(age_ms.try_into().unwrap_or(0));
            let wait = (ROUNDS_TO_STOP * resend_interval).saturating_sub(age);
            let (open, ended): (Vec<_>, Vec<_>) = alerts.into_iter().partition(|alert| is_open(alert));
            resolution.open += open.len();
            if !wait.is_zero() && !ended.is_empty() {
                resolution.recent += ended.len();
                resolution.wait = resolution.wait.max(wait);
                continue;
            }
            for chunk in ended.chunks(ALERTS_PER_REQUEST) {
                let updates = chunk.iter().map(|listed| Update { alert: Arc::new(listed.alert()), ends_at: now });
                self.send_alerts(&Vec::from_iter(updates))?;
            }
            resolution.resolved += ended.len();
        }
        Ok(resolution)
    }
}
