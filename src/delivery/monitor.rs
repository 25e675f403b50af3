//! Collects the state of one receiver's couriers for the status, the metrics and the log.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hotspare_system::sync::Mutex;
use hotspare_system::wall_clock_ms;
use hotspare_types::PartitionId;
use hotspare_types::delivery::DeliveryReport;
use hotspare_types::metrics::Meters;
use hotspare_types::metrics::catalogue::{DELIVERY_EVENTS, DELIVERY_FAILING, DELIVERY_FAILURES, DELIVERY_LAG};

/// A failure is reported only after it has lasted this long.
const TROUBLE_MIN: Duration = Duration::from_secs(10);
const LAG_MAX_MS: i64 = 60_000;
const DROP_SHOWN_FOR: Duration = Duration::from_mins(15);

pub(crate) struct Monitor {
    receiver: String,
    meters: Meters,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The timestamp of each partition's oldest waiting event.
    oldest_ms: BTreeMap<PartitionId, i64>,
    troubles: BTreeMap<PartitionId, (Instant, String)>,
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

    pub(crate) fn update(&self, partition: PartitionId, oldest_ms: Option<i64>, failure: Option<String>) {
        let is_late = oldest_ms.is_some_and(|oldest_ms| wall_clock_ms() - oldest_ms > LAG_MAX_MS);
        let late = || "events wait for more than a minute. Repair: let the receiver respond faster".to_owned();
        let mut state = self.state.lock();
        state.oldest_ms.remove(&partition);
        state.oldest_ms.extend(oldest_ms.map(|oldest_ms| (partition, oldest_ms)));
        let since = state.troubles.remove(&partition).map_or_else(Instant::now, |(since, _)| since);
        state.troubles.extend(failure.or_else(|| is_late.then(late)).map(|text| (partition, (since, text))));
    }

    pub(crate) fn remove(&self, partition: PartitionId) {
        self.update(partition, None, None);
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
        self.state.lock().dropped = Some((Instant::now(), what));
    }

    pub(crate) fn report(&self) -> DeliveryReport {
        let receiver = self.receiver.clone();
        let mut state = self.state.lock();
        let lag_ms =
            state.oldest_ms.values().min().and_then(|ms| u64::try_from(wall_clock_ms() - ms).ok()).unwrap_or(0);
        let failure =
            state.troubles.values().find(|(since, _)| since.elapsed() >= TROUBLE_MIN).map(|(_, text)| text.clone());
        let dropped =
            state.dropped.as_ref().filter(|(at, _)| at.elapsed() < DROP_SHOWN_FOR).map(|(_, text)| text.clone());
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
