//! The connections of one client. All partitions share them, so their number follows the number of brokers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hotspare_os::services::spawn_io;
use hotspare_os::sync::Mutex;
use hotspare_os::task;
use tokio::sync::OwnedMutexGuard;

use super::connection::{CHECK_INTERVAL, Connection, ping_request};
use crate::auth::access::{Access, Settings};
use crate::error::RequestError;
use crate::record::Topic;

/// The first pause before connecting again to a broker, and the longest before that or any other retry.
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// The longest pause after a refused login or certificate, which only an operator can fix.
const REFUSED_BACKOFF_MAX: Duration = Duration::from_secs(3);
/// The first pause before a request is retried.
const RETRY_BACKOFF_MIN: Duration = Duration::from_millis(3);
/// Idle connections get a request at this interval, so that brokers, firewalls and load balancers keep them.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(45);
/// A broker that leaves a quick request unanswered for this long is avoided where any broker will do.
const SLOW_AFTER: Duration = Duration::from_millis(250);
/// After this much silence, a new connection shows whether the broker or the old connection is at fault.
const PROBE_AFTER: Duration = Duration::from_secs(1);

/// A class of requests with connections of its own. A slow request delays those behind it, so the classes do not mix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    /// Lookups that a broker answers at once.
    Control,
    /// Requests to a transaction coordinator.
    Coordinator,
    /// Requests to a group coordinator. Offset commits wait for replication.
    Group,
    /// Produce requests, which wait for replication and for quotas.
    Produce,
    /// Large requests that test the path, and may hang on a bad one.
    Probe,
    /// Lookups of the log end offset. No ordinary client sends them, so a broker or a proxy may drop them or the connection.
    LogEnd,
    /// Fetch requests that do not wait for new records. All input topics share one lane.
    Fetch(Topic),
    /// Fetch requests that wait for new records.
    LongPoll(Topic),
}

pub(crate) struct Pool {
    access: Arc<Access>,
    timeout: Duration,
    brokers: Mutex<BTreeMap<String, Arc<Broker>>>,
    /// Each request that waits for a connection holds a clone, until it ends or is cancelled. Spare connections give way to them.
    waiters: Arc<()>,
    /// Held by the one transaction that may write while a quota imposes long pauses.
    quota_turn: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
struct Broker {
    lanes: Mutex<BTreeMap<Lane, Vec<Arc<Connection>>>>,
    /// Held while connecting, so that a broker sees one attempt at a time.
    connecting: tokio::sync::Mutex<()>,
    failure: Mutex<Option<Failure>>,
    was_reached: AtomicBool,
    is_probed: AtomicBool,
}

/// The last attempt to connect has failed.
#[derive(Clone)]
struct Failure {
    at: Instant,
    backoff: Duration,
    error: RequestError,
}

fn next_backoff(last: Duration, error: &RequestError) -> Duration {
    let max = if matches!(error, RequestError::Access(_)) { REFUSED_BACKOFF_MAX } else { BACKOFF_MAX };
    (last * 2).clamp(BACKOFF_MIN, max)
}

/// A random duration from half of `pause` to all of it, so that clients that failed together do not retry together.
fn jittered(pause: Duration) -> Duration {
    pause.mul_f64(rand::random_range(0.5..=1.0))
}

/// The pause before the next retry of a request that was first sent at `begin`. Frequent retries slow a busy broker down further.
pub(crate) fn retry_backoff(begin: Instant) -> Duration {
    jittered(begin.elapsed().clamp(RETRY_BACKOFF_MIN, BACKOFF_MAX))
}

impl Broker {
    fn connections(&self, lane: Lane) -> Vec<Arc<Connection>> {
        let mut lanes = self.lanes.lock();
        let Some(connections) = lanes.get_mut(&lane) else { return Vec::new() };
        connections.retain(|connection| connection.is_open());
        connections.clone()
    }

    fn all_connections(&self) -> Vec<Arc<Connection>> {
        self.lanes.lock().values().flatten().cloned().collect()
    }

    /// Prefers a connection that is not throttled, and then the one whose throttle ends first.
    fn least_busy(&self, lane: Lane) -> Option<Arc<Connection>> {
        self.connections(lane)
            .into_iter()
            .min_by_key(|connection| (connection.throttled_until(), connection.in_flight()))
    }

    fn add(&self, lane: Lane, connection: Connection) -> Arc<Connection> {
        let connection = Arc::new(connection);
        self.lanes.lock().entry(lane).or_default().push(Arc::clone(&connection));
        connection
    }

    fn is_silent(&self, time: Duration) -> bool {
        self.connections(Lane::Control).iter().any(|connection| connection.silent_for() >= time)
    }
}

impl Pool {
    pub(super) fn new(access: Arc<Access>, timeout: Duration) -> Arc<Self> {
        Arc::new(Self {
            access,
            timeout,
            brokers: Mutex::default(),
            waiters: Arc::default(),
            quota_turn: Arc::default(),
        })
    }

    fn waiting(&self) -> usize {
        Arc::strong_count(&self.waiters) - 1
    }

    fn broker(&self, address: &str) -> Arc<Broker> {
        let mut brokers = self.brokers.lock();
        brokers.get(address).cloned().unwrap_or_else(|| Arc::clone(brokers.entry(address.to_owned()).or_default()))
    }

    /// The least busy open connection of a lane. Does not block.
    pub(crate) fn open_connection(&self, address: &str, lane: Lane) -> Option<Arc<Connection>> {
        self.broker(address).least_busy(lane)
    }

    /// The least busy connection of a lane. If there is none, waits out the backoff and connects.
    pub(crate) async fn connection(&self, address: &str, lane: Lane) -> Result<Arc<Connection>, RequestError> {
        let broker = self.broker(address);
        let begin = Instant::now();
        if let Some(connection) = broker.least_busy(lane) {
            return Ok(connection);
        }
        let _waiter = Arc::clone(&self.waiters);
        let _connecting = broker.connecting.lock().await;
        let failure = broker.failure.lock().clone();
        // Share the result of an attempt that ended while this task waited.
        match (broker.least_busy(lane), failure) {
            (Some(connection), _) => Ok(connection),
            (None, Some(failure)) if failure.at >= begin => Err(failure.error),
            (None, _) => self.connect(address, &broker).await.map(|connection| broker.add(lane, connection)),
        }
    }

    /// Like [`Self::connection`], but gives up when `keep_waiting` returns false. A frozen broker accepts a connection, and then stays
    /// silent until the timeout. The attempt continues, because the broker may only be slow.
    pub(crate) async fn connection_while<F: Future<Output = bool>>(
        self: &Arc<Self>,
        address: &str,
        lane: Lane,
        mut keep_waiting: impl FnMut() -> F,
    ) -> Result<Arc<Connection>, RequestError> {
        if let Some(connection) = self.open_connection(address, lane) {
            return Ok(connection);
        }
        let this = Arc::clone(self);
        let to = address.to_owned();
        let attempt = spawn_io(async move { this.connection(&to, lane).await });
        let give_up = async {
            task::sleep(CHECK_INTERVAL).await;
            while keep_waiting().await {
                task::sleep(CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            Ok(result) = attempt => result,
            () = give_up => Err(RequestError::TimedOut(address.to_owned())),
        }
    }

    /// The caller holds `broker.connecting`.
    async fn connect(&self, address: &str, broker: &Broker) -> Result<Connection, RequestError> {
        let (failed_at, backoff) = match &*broker.failure.lock() {
            Some(failure) => (failure.at, failure.backoff),
            None => (Instant::now(), Duration::ZERO),
        };
        task::sleep(jittered(backoff).saturating_sub(failed_at.elapsed())).await;
        let settings = self.access.settings()?;
        match Connection::open(address, &settings, self.timeout).await {
            Ok(connection) => {
                *broker.failure.lock() = None;
                broker.was_reached.store(true, Ordering::Relaxed);
                Ok(connection)
            }
            Err(error) => {
                let error = if self.is_misadvertised(address, broker, &settings) { error.advertised() } else { error };
                let backoff = next_backoff(backoff, &error);
                *broker.failure.lock() = Some(Failure { at: Instant::now(), backoff, error: error.clone() });
                Err(error)
            }
        }
    }

    /// An address that worked before, or that fails along with all bootstrap servers, belongs to a stopped broker.
    fn is_misadvertised(&self, address: &str, broker: &Broker, settings: &Settings) -> bool {
        let bootstrap = settings.bootstrap().unwrap_or_default();
        !broker.was_reached.load(Ordering::Relaxed)
            && !bootstrap.iter().any(|server| server == address)
            && bootstrap.iter().any(|server| self.broker(server).failure.lock().is_none())
    }

    /// Whether the last attempt to connect failed, or a quick request is overdue.
    pub(crate) fn is_failing(&self, address: &str) -> bool {
        let broker = self.broker(address);
        broker.failure.lock().is_some() || broker.is_silent(SLOW_AFTER)
    }

    /// Whether a request to this broker can be sent at once, with a good chance of a response.
    pub(crate) fn is_ready(&self, address: &str, lane: Lane) -> bool {
        self.open_connection(address, lane).is_some() && !self.is_failing(address)
    }

    /// Waits out the pause that a quota imposes on produce requests to these brokers.
    ///
    /// A broker pauses a connection again after each request, so the pauses of queued requests add up. After a pause that is `long`,
    /// writers therefore take turns. A turn lasts until the returned guard is dropped.
    pub(crate) async fn await_quota(&self, addresses: &[String], long: Duration) -> Option<OwnedMutexGuard<()>> {
        let connections = || addresses.iter().flat_map(|address| self.broker(address).connections(Lane::Produce));
        let pause = || async {
            if let Some(until) = connections().filter_map(|connection| connection.throttled_until()).max() {
                task::sleep(until.saturating_duration_since(Instant::now())).await;
            }
        };
        let needs_turns = || self.access.throttled().values().any(|pause| *pause > long);
        let was_long = needs_turns();
        pause().await;
        if !was_long && !needs_turns() {
            return None;
        }
        let turn = Arc::clone(&self.quota_turn).lock_owned().await;
        // Requests from before the first long pause may still be queued.
        while needs_turns() && connections().any(|connection| connection.in_flight() > 0) {
            task::sleep(CHECK_INTERVAL).await;
        }
        pause().await;
        Some(turn)
    }

    /// If a quick request is long overdue, opens a new connection in the background. If the broker answers there first, the silent
    /// connections are closed. After a network partition they could wait many seconds for their next TCP retransmission.
    pub(super) fn probe(self: &Arc<Self>, address: &str) {
        let broker = self.broker(address);
        if !broker.is_silent(PROBE_AFTER) || broker.is_probed.swap(true, Ordering::AcqRel) {
            return;
        }
        let this = Arc::clone(self);
        let address = address.to_owned();
        let begin = Instant::now();
        spawn_io(async move {
            let connecting = broker.connecting.lock().await;
            if let Ok(connection) = this.connect(&address, &broker).await
                && broker.is_silent(PROBE_AFTER + begin.elapsed())
            {
                broker.add(Lane::Control, connection);
                broker.all_connections().iter().for_each(|old| old.close_if_silent(PROBE_AFTER));
            }
            drop(connecting);
            broker.is_probed.store(false, Ordering::Release);
        });
    }

    /// The lanes that have an open connection.
    pub(crate) fn lanes_in_use(&self) -> Vec<(String, Lane)> {
        let mut used = Vec::new();
        for (address, broker) in &*self.brokers.lock() {
            for (lane, connections) in &*broker.lanes.lock() {
                if connections.iter().any(|connection| connection.is_open()) {
                    used.push((address.clone(), *lane));
                }
            }
        }
        used
    }

    /// Opens a spare connection if the lane has fewer than `count` and no request waits for a connection.
    pub(crate) async fn open_spare(&self, address: &str, lane: Lane, count: usize) -> Result<(), RequestError> {
        let broker = self.broker(address);
        let Ok(_connecting) = broker.connecting.try_lock() else { return Ok(()) };
        if broker.connections(lane).len() < count && self.waiting() == 0 {
            broker.add(lane, self.connect(address, &broker).await?);
        }
        Ok(())
    }

    fn all_connections(&self) -> Vec<Arc<Connection>> {
        self.brokers.lock().values().flat_map(|broker| broker.all_connections()).collect()
    }

    /// Sends a request on each idle connection and closes those that stay silent, so that no commit or promotion has to find them.
    /// A firewall that has forgotten one connection has usually forgotten all.
    pub(crate) async fn check_idle(&self) {
        let mut idle = self.all_connections();
        idle.retain(|connection| connection.in_flight() == 0);
        let pings: Vec<_> = idle.iter().filter_map(|connection| connection.send(&ping_request()).ok()).collect();
        for ping in pings {
            ping.close_unless_answered(PROBE_AFTER).await;
        }
    }

    /// Sends a request on each idle connection, and closes the connections that have been silent for `timeout`.
    pub(crate) fn keep_alive(&self, timeout: Duration) {
        for connection in self.all_connections() {
            connection.close_if_silent(timeout);
            if connection.in_flight() == 0 && connection.idle_for() > KEEPALIVE_INTERVAL {
                // A failure closes the connection.
                drop(connection.send(&ping_request()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::{TcpListener, TcpStream};
    use std::task::{Context, Waker};

    use kafka_protocol::messages::api_versions_response::ApiVersion;
    use kafka_protocol::messages::{ApiKey, ApiVersionsResponse, MetadataResponse};
    use kafka_protocol::protocol::Encodable as _;

    use super::*;
    use crate::properties::{ClientKind, Properties};

    #[test]
    fn a_refused_login_is_retried_less_often_than_a_stopped_broker() {
        let pauses_ms = |error: RequestError| -> Vec<u128> {
            let pauses = std::iter::successors(Some(Duration::ZERO), |last| Some(next_backoff(*last, &error)));
            pauses.skip(1).take(9).map(|pause| pause.as_millis()).collect()
        };
        assert_eq!(pauses_ms(RequestError::TimedOut(String::new())), [20, 40, 80, 160, 320, 500, 500, 500, 500]);
        assert_eq!(pauses_ms(RequestError::Access(String::new())), [20, 40, 80, 160, 320, 640, 1280, 2560, 3000]);
    }

    /// Answers the two requests that open a connection, and then nothing.
    fn open_and_fall_silent(mut socket: TcpStream) -> TcpStream {
        let metadata = ApiVersion::default().with_api_key(ApiKey::Metadata as i16).with_max_version(8);
        let mut bodies = [Vec::new(), Vec::new()];
        ApiVersionsResponse::default().with_api_keys(vec![metadata]).encode(&mut bodies[0], 0).unwrap();
        MetadataResponse::default().encode(&mut bodies[1], 8).unwrap();
        for body in bodies {
            let mut length = [0; 4];
            socket.read_exact(&mut length).unwrap();
            let mut request = vec![0; u32::from_be_bytes(length) as usize];
            socket.read_exact(&mut request).unwrap();
            let length = u32::try_from(4 + body.len()).unwrap().to_be_bytes();
            socket.write_all(&[&length, &request[4..8], &body].concat()).unwrap();
        }
        socket
    }

    #[test]
    fn one_silent_connection_calls_for_a_check_that_closes_the_idle_ones() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let broker = std::thread::spawn(move || [(); 2].map(|()| open_and_fall_silent(listener.accept().unwrap().0)));
        let access = Access::new(Arc::new(|_| Ok(Properties::new())), ClientKind::Consumer);
        let pool = Pool::new(Arc::clone(&access), Duration::from_secs(600));
        let [used, idle] =
            [Lane::Control, Lane::Produce].map(|lane| task::block_on(pool.connection(&address, lane)).unwrap());
        let _sockets = broker.join().unwrap();
        assert!(task::block_on(used.send(&ping_request()).unwrap().wait(Duration::from_millis(1))).is_err());
        task::block_on(access.silence.notified());
        assert!(idle.is_open());
        task::block_on(pool.check_idle());
        assert!(!idle.is_open());
    }

    #[test]
    fn a_cancelled_request_no_longer_holds_spare_connections_back() {
        let access = Access::new(Arc::new(|_| Ok(Properties::new())), ClientKind::Consumer);
        let pool = Pool::new(access, Duration::from_secs(600));
        let broker = pool.broker("broker");
        let _connecting = broker.connecting.try_lock().unwrap();
        let mut request = Box::pin(pool.connection("broker", Lane::Control));
        assert!(request.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        assert_eq!(pool.waiting(), 1);
        drop(request);
        assert_eq!(pool.waiting(), 0);
    }

    #[test]
    fn a_request_stops_waiting_for_a_frozen_broker_that_is_no_longer_needed() {
        let frozen = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = frozen.local_addr().unwrap().to_string();
        let access = Access::new(Arc::new(|_| Ok(Properties::new())), ClientKind::Consumer);
        let pool = Pool::new(access, Duration::from_secs(6_000));
        let mut is_needed = [true, false].into_iter();
        let keep_waiting = || std::future::ready(is_needed.next().unwrap());
        let result = task::block_on(pool.connection_while(&address, Lane::Coordinator, keep_waiting));
        assert!(matches!(result, Err(RequestError::TimedOut(_))) && is_needed.next().is_none());
    }

    #[test]
    fn waiting_requests_share_one_attempt_to_connect() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let access = Access::new(Arc::new(|_| Ok(Properties::new())), ClientKind::Consumer);
        let pool = Pool::new(access, Duration::from_secs(600));
        std::thread::scope(|scope| {
            for _ in 0..20 {
                scope.spawn(|| assert!(task::block_on(pool.connection(&address, Lane::Control)).is_err()));
            }
            let accepted = listener.accept().unwrap();
            while pool.waiting() < 20 {
                std::thread::yield_now();
            }
            drop(accepted);
        });
        listener.set_nonblocking(true).unwrap();
        assert!(listener.accept().is_err() && pool.is_failing(&address));
    }
}
