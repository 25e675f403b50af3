//! The thread that runs a node's [`Follower`]. It starts with the first need for a table.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::{Arc, Once, Weak};
use std::time::{Duration, Instant};

use hotspare_kafka::{Log, Topic};
use hotspare_os::services;
use hotspare_os::sync::Mutex;
use hotspare_os::task::{block_on, timeout};
use hotspare_types::sensors::device_table::ChangeResult;
use hotspare_windows::devices::TableId;
use tokio::sync::{Notify, oneshot};

use crate::catalog::Catalog;
use crate::change::{ChangeError, Edit};
use crate::follower::{ChangeRequest, Demand, Follower, Host};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// A change of the topic's leader takes less than this.
const REPORTED_AFTER: Duration = Duration::from_secs(10);

struct Job {
    request: ChangeRequest,
    edit: Edit,
    respond: oneshot::Sender<Result<ChangeResult, ChangeError>>,
}

#[derive(Default)]
struct Published {
    /// `None` until a copy is loaded or the topic has been read.
    catalog: Option<Arc<Catalog>>,
    /// The versions that the topic was last searched for.
    searched: Vec<TableId>,
    failure: Option<(Instant, String)>,
}

pub struct TableService {
    log: Arc<dyn Log>,
    folder: PathBuf,
    host: Box<dyn Host>,
    started: Once,
    wake: Notify,
    jobs: Mutex<VecDeque<Job>>,
    published: Mutex<Published>,
}

impl TableService {
    #[must_use]
    pub fn new(log: Arc<dyn Log>, folder: PathBuf, host: Box<dyn Host>) -> Arc<Self> {
        Arc::new(Self {
            log,
            folder,
            host,
            started: Once::new(),
            wake: Notify::new(),
            jobs: Mutex::default(),
            published: Mutex::default(),
        })
    }

    /// Starts the thread, unless it runs. It ends with the service.
    pub fn start(self: &Arc<Self>) {
        self.started.call_once(|| {
            let service = Arc::downgrade(self);
            if let Err(error) = services::spawn_thread("device-table", move || run(&service)) {
                self.published.lock().failure = Some((Instant::now(), format!("cannot start a thread: {error}")));
            }
        });
    }

    /// Has the topic read now.
    pub(crate) fn wake(self: &Arc<Self>) {
        self.start();
        self.wake.notify_one();
    }

    /// `None` while it is unknown whether there is a table.
    #[must_use]
    pub fn catalog(&self) -> Option<Arc<Catalog>> {
        self.published.lock().catalog.clone()
    }

    /// Whether the topic is readable, and is known to lack a version in force.
    pub(crate) fn is_lost(&self, id: TableId) -> bool {
        let published = self.published.lock();
        published.searched.contains(&id) && published.catalog.as_ref().is_some_and(|catalog| catalog.get(id).is_none())
    }

    /// What keeps the node from following the topic or from saving its copy.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        self.published.lock().failure.as_ref().map(|(_, text)| text.clone())
    }

    #[must_use]
    pub fn lasting_failure(&self) -> Option<String> {
        let (since, text) = self.published.lock().failure.clone()?;
        (since.elapsed() >= REPORTED_AFTER).then_some(text)
    }

    /// Changes run one at a time. Dropping the future cancels a change that has not begun.
    pub async fn change(self: &Arc<Self>, request: ChangeRequest, edit: Edit) -> Result<ChangeResult, ChangeError> {
        let (respond, response) = oneshot::channel();
        self.jobs.lock().retain(|job| !job.respond.is_closed());
        self.jobs.lock().push_back(Job { request, edit, respond });
        self.wake();
        response.await.unwrap_or_else(|_| Err(ChangeError::Unavailable("the node is stopping".to_owned())))
    }

    fn publish(&self, follower: &Follower) {
        let mut published = self.published.lock();
        published.searched = follower.loaded_for.clone().unwrap_or_default();
        if follower.loaded_for.is_some() || follower.catalog.newest().is_some() {
            // Freeing a large table takes long, so that happens outside the lock.
            let _old = published.catalog.replace(Arc::clone(&follower.catalog));
            drop(published);
        }
    }

    /// Runs at most one change, and follows the topic.
    fn work(&self, follower: &mut Follower, demand: &Demand) -> Result<(), String> {
        let job = self.jobs.lock().pop_front();
        if let Some(Job { request, edit, respond }) = job
            && !respond.is_closed()
        {
            let result = follower.change(&request, edit, demand);
            self.publish(follower);
            respond.send(result).ok();
        }
        let followed = follower.follow(demand);
        self.publish(follower);
        let saved = follower.save();
        if followed.is_err() && matches!(self.log.partitions(Topic::Devices), Ok(None)) {
            self.host.create_topic();
            return Err("the device topic does not exist. Repair: hotspare topics create".to_owned());
        }
        followed.map_err(|error| format!("the device topic cannot be used: {error}"))?;
        saved.map_err(|error| format!("the copy of the device table cannot be written to {:?}: {error}", self.folder))
    }

    fn note(&self, failure: Option<String>, began_at: Instant) {
        let mut published = self.published.lock();
        if let (None, Some(error)) = (&published.failure, &failure) {
            tracing::warn!(error, "cannot follow the device table");
        }
        let since = published.failure.as_ref().map_or(began_at, |(since, _)| *since);
        published.failure = failure.map(|text| (since, text));
    }
}

fn run(service: &Weak<TableService>) {
    let mut follower = None;
    while let Some(service) = service.upgrade() {
        let began_at = Instant::now();
        let mut pause = POLL_INTERVAL;
        let demand = service.host.demand();
        if demand.is_some() || !service.jobs.lock().is_empty() {
            let follower =
                follower.get_or_insert_with(|| Follower::new(Arc::clone(&service.log), service.folder.clone()));
            service.publish(follower);
            let failure = service.work(follower, &demand.unwrap_or_default()).err();
            if failure.is_some() {
                pause = RETRY_AFTER;
            }
            service.note(failure, began_at);
        } else {
            follower = None;
            *service.published.lock() = Published::default();
        }
        if service.jobs.lock().is_empty() {
            block_on(timeout(pause, service.wake.notified()));
        }
    }
}
