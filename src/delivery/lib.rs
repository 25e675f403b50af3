//! Delivers committed alarm events to Alertmanager and webhooks. SEMANTICS 11.
//!
//! A node runs one `courier` for each receiver and each of its actives. They have their own thread and their own connections to
//! Kafka, so that neither a commit nor a heartbeat waits for them. `queue` and `history` decide, and the other modules do the IO.

mod alertmanager;
mod courier;
mod event;
mod history;
mod monitor;
mod position;
mod queue;
mod receiver;
mod replicas;
mod resend;
mod webhook;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use courier::Route;
use hotspare_config::Sections;
use hotspare_kafka::{KafkaLog, KafkaOptions};
use hotspare_system::{services, wall_clock_ms};
use hotspare_types::delivery::DeliveryReport;
use hotspare_types::metrics::Meters;
use monitor::Monitor;
pub use receiver::Receiver;
pub use replicas::{OpenAlarms, Replicas};
use tokio::task::JoinHandle;

/// How soon delivery follows a change of roles.
const ROLE_CHECK_INTERVAL: Duration = Duration::from_millis(25);
/// The limit for the fetched bytes that wait for each courier.
const FETCHED_BYTES_MAX: u64 = 512 << 10;

/// The delivery of one node.
pub struct Delivery {
    routes: Vec<Arc<Route>>,
}

impl Delivery {
    /// Delivers until the process ends. Starts nothing unless a receiver is configured.
    pub fn start(config: &Sections, replicas: Arc<dyn Replicas>, meters: &Meters) -> io::Result<Self> {
        let mut routes = Vec::new();
        for receiver in Receiver::all(config) {
            let options = KafkaOptions {
                group_id: format!("{}-delivery-{}", config.kafka.group_id, receiver.name()),
                statistics_interval: Duration::ZERO,
                changelog_bytes_max: FETCHED_BYTES_MAX,
                ..config.kafka_options()
            };
            routes.push(Arc::new(Route {
                monitor: Monitor::new(receiver.name(), meters.clone()),
                receiver,
                log: KafkaLog::new(options).map_err(io::Error::other)?,
                replicas: Arc::clone(&replicas),
                resend_interval: config.delivery.resend_interval.get(),
                started_ms: wall_clock_ms(),
            }));
        }
        if !routes.is_empty() {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().thread_name("delivery").build()?;
            let routes = routes.clone();
            services::spawn_thread("delivery", move || match runtime.block_on(follow_roles(&routes, &*replicas)) {})?;
        }
        Ok(Self { routes })
    }

    /// Also updates the gauges.
    #[must_use]
    pub fn reports(&self) -> Vec<DeliveryReport> {
        self.routes.iter().map(|route| route.monitor.report()).collect()
    }
}

async fn follow_roles(routes: &[Arc<Route>], replicas: &dyn Replicas) -> Infallible {
    let mut couriers = BTreeMap::<_, Vec<JoinHandle<_>>>::new();
    loop {
        let actives = replicas.actives();
        for (partition, tasks) in couriers.extract_if(.., |partition, _| !actives.contains(partition)) {
            tasks.iter().for_each(JoinHandle::abort);
            routes.iter().for_each(|route| route.monitor.remove(partition));
        }
        for partition in actives {
            let start = |route| services::spawn("courier", courier::run(Arc::clone(route), partition));
            couriers.entry(partition).or_insert_with(|| routes.iter().map(start).collect());
        }
        tokio::time::sleep(ROLE_CHECK_INTERVAL).await;
    }
}
