//! Collects the state of one courier for the status, the metrics and the log.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hotspare_os::sync::Mutex;
use hotspare_types::PartitionId;
use hotspare_types::metrics::Meters;
use hotspare_types::metrics::catalogue::{DELIVERY_EVENTS, DELIVERY_FAILING, DELIVERY_FAILURES, DELIVERY_LAG};
use hotspare_types::sensors::delivery::DeliveryReport;

use crate::courier::Health;
use crate::lag::{Commits, Lag, Obstacle};
use crate::now;
use crate::ports::Tenure;

/// A failure is reported only after it has lasted this long.
const TROUBLE_MIN: Duration = Duration::from_secs(10);
const LAG_MAX: Duration = Duration::from_mins(1);
/// How often a courier reports.
pub(crate) const UPDATE_INTERVAL: Duration = Duration::from_millis(500);
const DROP_SHOWN_FOR: Duration = Duration::from_mins(15);

pub(crate) struct Monitor {
    receiver: String,
    meters: Meters,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    health: Health,
    updated_at: Option<Instant>,
    commits: Commits,
    failing_since: Option<Instant>,
    dropped: Option<(Instant, String)>,
    is_failing: bool,
}

impl Monitor {
    pub(crate) fn new(receiver: &str, meters: Meters) -> Self {
        meters.declare(&DELIVERY_FAILURES, &[receiver]);
        DELIVERY_EVENTS.labels[1]
            .values
            .iter()
            .for_each(|outcome| meters.declare(&DELIVERY_EVENTS, &[receiver, outcome]));
        Self { receiver: receiver.to_owned(), meters, state: Mutex::default() }
    }

    pub(crate) fn update(&self, health: Health) {
        let mut state = self.state.lock();
        if health.failure.is_none() {
            state.failing_since = None;
        } else if state.failing_since.is_none() {
            state.failing_since = Some(now());
        }
        state.health = health;
        state.updated_at = Some(now());
    }

    pub(crate) fn count_delivered(&self, events: usize) {
        (0..events).for_each(|_| self.meters.count(&DELIVERY_EVENTS, &[&self.receiver, "delivered"]));
    }

    pub(crate) fn count_failure(&self) {
        self.meters.count(&DELIVERY_FAILURES, &[&self.receiver]);
    }

    pub(crate) fn count_dropped(&self, outcome: &str, what: String) {
        tracing::error!(receiver = self.receiver, "the receiver has missed {what}");
        self.meters.count(&DELIVERY_EVENTS, &[&self.receiver, outcome]);
        self.state.lock().dropped = Some((now(), what));
    }

    pub(crate) fn report(&self, tenures: &BTreeMap<PartitionId, Tenure>) -> DeliveryReport {
        let receiver = self.receiver.clone();
        let now = now();
        let mut state = self.state.lock();
        let lag = state.lag(tenures, now);
        let lag_ms = lag.as_ref().map_or(0, |lag| lag.duration.as_millis().try_into().unwrap_or(u64::MAX));
        let failure = state.failure(lag, now);
        let dropped = state.dropped.as_ref().filter(|(at, _)| now - *at < DROP_SHOWN_FOR).map(|(_, text)| text.clone());
        match (std::mem::replace(&mut state.is_failing, failure.is_some()), &failure) {
            (false, Some(error)) => tracing::warn!(receiver, error, "delivery is failing"),
            (true, None) => tracing::info!(receiver, "delivery is no longer failing on this node"),
            _ => {}
        }
        self.meters.set(&DELIVERY_LAG, &[&receiver], Duration::from_millis(lag_ms).as_secs_f64());
        self.meters.set(&DELIVERY_FAILING, &[&receiver], u8::from(failure.is_some()).into());
        DeliveryReport { receiver, lag_ms, failure, dropped }
    }
}

impl State {
    fn lag(&mut self, tenures: &BTreeMap<PartitionId, Tenure>, now: Instant) -> Option<Lag> {
        // A running courier may have delivered everything since its last update.
        if let Some(updated_at) = self.updated_at.filter(|at| now - *at < 2 * UPDATE_INTERVAL) {
            return self.commits.lag(tenures, &self.health.accepted, updated_at, now);
        }
        let lag = self.commits.lag(tenures, &self.health.accepted, now, now)?;
        Some(Lag { obstacle: Obstacle::Courier, ..lag })
    }

    fn failure(&self, lag: Option<Lag>, now: Instant) -> Option<String> {
        if self.failing_since.is_some_and(|since| now - since >= TROUBLE_MIN) {
            return self.health.failure.clone();
        }
        let Lag { partition, obstacle, .. } = lag.filter(|lag| lag.duration > LAG_MAX)?;
        Some(format!("events of partition {partition} wait for more than a minute: {}", obstacle.explain()))
    }
}
