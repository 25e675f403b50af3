//! Delivers committed alarm events to Alertmanager and webhooks. SEMANTICS 11.
//!
//! A node runs one courier for each receiver, on a thread of its own, so no commit, heartbeat or other receiver waits for it.
//! The courier is a pure core: responses go in, and commands come out. `driver.rs` executes the commands through the [`ports`].
//!
//! ```text
//! alarm topic --> feed --> outbox: alertmanager or webhook --> driver --> receiver
//!                  |         ^                                   |
//!                  |         +------------- response ------------+
//!                  +--> position, in the receiver's consumer group
//! ```
//!
//! Begin with `courier.rs` and `messages.rs`. [`Delivery`] is the node's handle.
//!
//! - `feed.rs` reads one partition of the alarm topic for each active of this node, up to the active's last commit.
//! - `position.rs` says how far the events of a partition are delivered. `group.rs` stores the position, so a successor resumes there.
//! - `lease.rs` decides whether the node knows that its tenure is current. Kafka fences writes, but no receiver fences requests.
//! - `alertmanager` sends a state: the latest of each alarm, repeatedly, because Alertmanager forgets its alerts in a restart.
//! - `webhook` sends a log: every event, in order for each subject. Rules take turns, so that no rule waits for another's backlog.
//! - `lag.rs` compares what the actives have committed with what a receiver has accepted. It needs no working courier.
//! - `operations.rs` sends a test event, and resolves the alerts of a retired cluster.

mod alert;
mod alertmanager;
mod courier;
mod driver;
mod event;
mod failure;
mod feed;
mod files;
mod group;
mod lag;
mod lease;
mod messages;
mod monitor;
mod operations;
mod outbox;
pub mod ports;
mod position;
mod receiver;
mod topic;
mod webhook;

use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Instant;

use alert::Source;
pub use alert::{Labels, Listed, Update};
use alertmanager::AlertmanagerOutbox;
use courier::Courier;
use driver::Driver;
pub use event::Event;
pub use failure::Failure;
use group::Group;
use hotspare_config::Sections;
use hotspare_kafka::{Log, LogError};
use hotspare_os::{services, wall_clock_ms};
use hotspare_types::metrics::Meters;
use hotspare_types::sensors::delivery::DeliveryReport;
use monitor::Monitor;
pub use operations::{Resolution, TestEvent};
use outbox::Outbox;
use ports::{Kind, Replicas, Route};
pub use receiver::Receiver;
use tokio::runtime::{Builder, Handle};
use webhook::WebhookOutbox;

/// Tests can pause this clock.
fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

/// The receivers of a node, each with the runtime of its courier.
pub struct Routes(pub Vec<(Route, Handle)>);

impl Routes {
    /// Each courier gets its own thread and its own connections to Kafka, so that no commit, heartbeat or other receiver waits for it.
    pub fn configured(config: &Sections) -> io::Result<Self> {
        let receivers = if config.node.replicas { Receiver::all(config) } else { Vec::new() };
        let mut routes = Vec::new();
        for receiver in receivers {
            let route = route(config, receiver).map_err(io::Error::other)?;
            let runtime = Builder::new_current_thread().enable_all().thread_name("delivery").build()?;
            routes.push((route, runtime.handle().clone()));
            services::spawn_thread("delivery", move || runtime.block_on(pending()))?;
        }
        Ok(Self(routes))
    }
}

fn route(config: &Sections, receiver: Arc<Receiver>) -> Result<Route, LogError> {
    let group = Group::new(config, receiver.name())?;
    Ok(Route {
        name: receiver.name().to_owned(),
        kind: receiver.kind,
        transport: Arc::new(receiver),
        topic: Arc::new(Arc::clone(&group.log) as Arc<dyn Log>),
        positions: Arc::new(group),
    })
}

/// The delivery of one node.
pub struct Delivery {
    monitors: Vec<Arc<Monitor>>,
    replicas: Arc<dyn Replicas>,
}

impl Delivery {
    /// Delivers until the process ends. Alerts link to the status page at `page_url`.
    pub fn start(
        config: &Sections,
        routes: Routes,
        page_url: Option<String>,
        replicas: Arc<dyn Replicas>,
        meters: &Meters,
    ) -> Self {
        let source = Source { cluster: config.cluster.name.clone(), page_url, ..Source::default() };
        let mut monitors = Vec::new();
        for (route, runtime) in routes.0 {
            let _runtime = runtime.enter();
            let outbox: Box<dyn Outbox> = match route.kind {
                Kind::Alertmanager => Box::new(AlertmanagerOutbox::new(source.clone(), &config.delivery, now())),
                Kind::Webhook => Box::new(WebhookOutbox::new(config.delivery.webhook.timeout.get(), now())),
            };
            let monitor = Arc::new(Monitor::new(&route.name, meters.clone()));
            monitors.push(Arc::clone(&monitor));
            let driver = Driver { route, replicas: Arc::clone(&replicas), monitor, node_started_ms: wall_clock_ms() };
            services::spawn("courier", driver.run(Courier::new(outbox)));
        }
        Self { monitors, replicas }
    }

    /// Also updates the gauges. Call it regularly, because an event waits from the first call that sees its commit.
    #[must_use]
    pub fn reports(&self) -> Vec<DeliveryReport> {
        if self.monitors.is_empty() {
            return Vec::new();
        }
        let tenures = self.replicas.tenures();
        self.monitors.iter().map(|monitor| monitor.report(&tenures)).collect()
    }
}

#[cfg(test)]
mod tests;
