//! A connection to one broker, with version negotiation, TLS and SASL. Any number of tasks can send requests on it.
//!
//! The broker handles the requests of a connection one after the other. Sending only queues a request. One task of the connection
//! writes all that is queued with one system call, and another reads the responses.

mod login;
mod traffic;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use hotspare_os::services::spawn_io;
use hotspare_os::sync::Mutex;
use hotspare_os::task;
use kafka_protocol::messages::{ApiVersionsRequest, MetadataRequest};
use kafka_protocol::protocol::{StrBytes, VersionRange};
use tokio::sync::{Notify, oneshot};

use self::traffic::Queue;
use super::stream;
use super::versions::SupportedRequest;
use crate::auth::access::Settings;
use crate::error::{RequestError, check};
use crate::properties::text;

/// How often a caller that waits for a response checks whether to give up.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Dropping it closes the connection.
pub(crate) struct Connection(Arc<Shared>);

/// What the callers and the two tasks share.
struct Shared {
    address: String,
    client_id: StrBytes,
    settings: Settings,
    versions: OnceLock<BTreeMap<i16, VersionRange>>,
    /// The timeout of the requests of a login.
    timeout: Duration,
    queue: Mutex<Queue>,
    has_unsent: Notify,
}

/// A request that was sent. Dropping it discards the response.
pub(crate) struct Pending<T> {
    pub(crate) connection: Arc<Connection>,
    response: oneshot::Receiver<Result<T, RequestError>>,
}

impl<T> Pending<T> {
    /// Closes the connection if neither the response nor any other byte has arrived for this long.
    pub(crate) async fn close_unless_answered(mut self, within: Duration) {
        // The silence begins when the request is written, which may be later than now.
        while task::timeout(within.saturating_sub(self.connection.silent_for()), &mut self.response).await.is_none() {
            if self.connection.silent_for() >= within {
                return self.connection.0.close(self.connection.0.timed_out());
            }
        }
    }

    /// Closes the connection if the broker sends no byte for `timeout`.
    pub(crate) async fn wait(self, timeout: Duration) -> Result<T, RequestError> {
        self.wait_while(timeout, || async { true }).await
    }

    /// Like [`Self::wait`], but gives up when `keep_waiting` returns false. It is not called while the broker answers earlier
    /// requests, because its lookups would add to the load of a busy broker.
    pub(crate) async fn wait_while<F: Future<Output = bool>>(
        mut self,
        timeout: Duration,
        mut keep_waiting: impl FnMut() -> F,
    ) -> Result<T, RequestError> {
        loop {
            match task::timeout(CHECK_INTERVAL.min(timeout), &mut self.response).await {
                Some(Ok(result)) => return result,
                None if self.connection.silent_for() < CHECK_INTERVAL / 2 || keep_waiting().await => {
                    self.connection.close_if_silent(timeout)
                }
                _ => return Err(self.connection.0.timed_out()),
            }
        }
    }
}

impl Connection {
    /// Connects and authenticates. `timeout` applies to each step.
    pub(super) async fn open(address: &str, settings: &Settings, timeout: Duration) -> Result<Self, RequestError> {
        let client_id = text(&settings.properties, "client.id").unwrap_or("hotspare").to_owned();
        let connection = Self(Arc::new(Shared {
            address: address.to_owned(),
            client_id: StrBytes::from_string(client_id),
            settings: settings.clone(),
            versions: OnceLock::new(),
            timeout,
            queue: Mutex::new(Queue::new()),
            has_unsent: Notify::new(),
        }));
        let started = spawn_io(Arc::clone(&connection.0).start());
        started.await.map_err(|error| connection.0.protocol_error(error))??;
        Ok(connection)
    }

    pub(crate) fn address(&self) -> &str {
        &self.0.address
    }

    pub(crate) fn is_open(&self) -> bool {
        self.0.queue.lock().error.is_none()
    }

    pub(super) fn in_flight(&self) -> usize {
        self.0.queue.lock().unanswered()
    }

    pub(crate) fn throttled_until(&self) -> Option<Instant> {
        self.0.queue.lock().throttled_until.filter(|until| *until > Instant::now())
    }

    pub(super) fn idle_for(&self) -> Duration {
        self.0.queue.lock().active_at.elapsed()
    }

    /// How long the broker has owed a response and sent nothing. The time during which it throttles this connection does not count.
    pub(crate) fn silent_for(&self) -> Duration {
        let queue = self.0.queue.lock();
        let since = queue.active_at.max(queue.throttled_until.unwrap_or(queue.active_at));
        if queue.unanswered() == 0 { Duration::ZERO } else { since.elapsed() }
    }

    /// Closes the connection if the broker has been silent for this long. All requests in flight then fail.
    pub(crate) fn close_if_silent(&self, timeout: Duration) {
        if self.silent_for() >= timeout {
            self.0.close(self.0.timed_out());
            self.0.settings.record_silence();
        }
    }

    /// Sends a request in the newest version that both sides support.
    pub(crate) fn send<R: SupportedRequest>(
        self: &Arc<Self>,
        request: &R,
    ) -> Result<Pending<R::Response>, RequestError> {
        let (done, response) = oneshot::channel();
        self.send_up_to(i16::MAX, request, move |result| drop(done.send(result)))?;
        Ok(Pending { connection: Arc::clone(self), response })
    }

    /// Caps the request version, for callers that lack a field that newer versions require. `done` must not block.
    pub(crate) fn send_up_to<R: SupportedRequest>(
        &self,
        newest: i16,
        request: &R,
        done: impl FnOnce(Result<R::Response, RequestError>) + Send + 'static,
    ) -> Result<(), RequestError> {
        self.0.enqueue(self.version::<R>()?.min(newest), request, |result, shared| {
            if result.is_ok() {
                shared.settings.record_response();
            }
            if let Ok(response) = &result
                && let Ok(pause_ms) = u64::try_from(R::throttle_ms(response))
                && pause_ms > 0
            {
                let pause = Duration::from_millis(pause_ms);
                shared.queue.lock().throttled_until = Some(Instant::now() + pause);
                shared.settings.record_throttle(&shared.address, pause);
            }
            done(result);
        })
    }

    /// The newest version of a request that both sides support.
    pub(crate) fn version<R: SupportedRequest>(&self) -> Result<i16, RequestError> {
        self.0.version::<R>()
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.0.close(self.0.io_error(std::io::ErrorKind::ConnectionAborted.into()));
    }
}

impl Shared {
    async fn start(self: Arc<Self>) -> Result<(), RequestError> {
        let address = &self.address;
        let settings = &self.settings;
        let (reader, mut writer) = tokio::io::split(stream::connect(address, settings, self.timeout).await?);
        self.run(Arc::clone(&self).read_responses(reader));
        let response = self.call_first(&mut writer, 0, &ApiVersionsRequest::default()).await;
        let response = response.map_err(|error| settings.explain_first_response_error(address, error))?;
        check("ApiVersions", address, response.error_code)?;
        let range = |min, max| VersionRange { min, max };
        let ranges = response.api_keys.iter().map(|api| (api.api_key, range(api.min_version, api.max_version)));
        self.versions.get_or_init(|| ranges.collect());
        if !settings.has_login() {
            // A listener that wants a login closes the connection at this request.
            let response = self.call_first(&mut writer, self.version::<MetadataRequest>()?, &ping_request()).await;
            response.map_err(|error| settings.explain_early_close(address, error))?;
        }
        let login_until = self.log_in(&mut writer, settings).await?;
        settings.record_connection(address);
        self.run(Arc::clone(&self).send_requests(writer, login_until));
        Ok(())
    }

    /// Writes the queued requests until the connection fails. Re-authenticates when the session is near its end (KIP-368).
    async fn send_requests(
        self: Arc<Self>,
        mut writer: traffic::Writer,
        mut login_until: Option<Instant>,
    ) -> Result<(), RequestError> {
        let mut spare = bytes::BytesMut::new();
        loop {
            self.has_unsent.notified().await;
            if login_until.is_some_and(|until| Instant::now() > until) {
                login_until = self.log_in(&mut writer, &self.settings.reload()?).await?;
            }
            self.write_unsent(&mut writer, &mut spare).await?;
        }
    }

    fn version<R: SupportedRequest>(&self) -> Result<i16, RequestError> {
        R::version(&self.address, self.versions.get().and_then(|versions| versions.get(&R::KEY)))
    }

    fn timed_out(&self) -> RequestError {
        RequestError::TimedOut(self.address.clone())
    }

    fn io_error(&self, source: std::io::Error) -> RequestError {
        RequestError::Broken { address: self.address.clone(), source: Arc::new(source) }
    }

    fn protocol_error(&self, what: impl std::fmt::Display) -> RequestError {
        RequestError::Protocol { address: self.address.clone(), what: what.to_string() }
    }
}

/// The cheapest request that a broker accepts.
pub(crate) fn ping_request() -> MetadataRequest {
    MetadataRequest::default().with_topics(Some(Vec::new())).with_allow_auto_topic_creation(false)
}
