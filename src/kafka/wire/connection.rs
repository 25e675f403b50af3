//! A connection to one broker, with version negotiation, TLS and SASL. Any number of threads can send requests on it.
//!
//! The broker handles the requests of a connection one after the other. A thread of the connection reads the responses.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Read};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use bytes::{BufMut as _, Bytes, BytesMut};
use hotspare_system::sync::Mutex;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, MetadataRequest, RequestHeader, ResponseHeader, SaslAuthenticateRequest,
    SaslHandshakeRequest,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes, VersionRange};

use super::buffer::Buffer;
use super::cut;
use super::stream::Stream;
use super::versions::SupportedRequest;
use crate::auth::access::Settings;
use crate::error::{RequestError, check};
use crate::properties::text;

/// The size limit of a response: larger than any valid one, and smaller than ASCII text or a TLS alert misread as a length
/// prefix.
const FRAME_BYTES_MAX: usize = 256 << 20;
const LENGTH_BYTES: usize = size_of::<u32>();
/// The space to reserve for the length prefix and the request header.
const HEADER_BYTES: usize = 64;
/// A request buffer up to this size is kept for the next request.
const KEPT_BYTES_MAX: usize = 8 << 20;
/// How often a caller that waits for a response checks whether to give up.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) struct Connection {
    shared: Arc<Shared>,
    client_id: StrBytes,
    versions: BTreeMap<i16, VersionRange>,
    /// The timeout of the requests of a login.
    timeout: Duration,
    sender: Arc<Mutex<Sender>>,
}

/// The state that the reading thread needs.
struct Shared {
    address: String,
    stream: Stream,
    settings: Settings,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Sender {
    correlation_id: i32,
    /// When to re-authenticate (KIP-368).
    login_until: Option<Instant>,
    buffer: BytesMut,
    /// Bytes held back while a drill simulates a network partition. They are sent when it ends, like a TCP retransmission.
    held: Vec<u8>,
}

type Callback = Box<dyn FnOnce(Result<Bytes, RequestError>, &Shared) + Send>;

struct Queue {
    /// The requests that await a response, oldest first.
    in_flight: VecDeque<Callback>,
    /// When the last byte arrived, or the only request in flight was sent.
    active_at: Instant,
    throttled_until: Option<Instant>,
    /// Why the connection was closed.
    error: Option<RequestError>,
}

/// A request that was sent. Dropping it discards the response.
pub(crate) struct Pending<T> {
    pub(crate) connection: Arc<Connection>,
    response: Receiver<Result<T, RequestError>>,
}

impl<T> Pending<T> {
    /// Waits while `keep_waiting` returns true. Closes the connection if the broker sends no byte for `timeout`.
    pub(crate) fn wait_while(
        &self,
        timeout: Duration,
        keep_waiting: &mut dyn FnMut() -> bool,
    ) -> Result<T, RequestError> {
        self.connection.wait(&self.response, timeout, keep_waiting)
    }
}

impl Connection {
    /// Connects and authenticates. `timeout` applies to each step.
    pub(super) fn open(address: &str, settings: &Settings, timeout: Duration) -> Result<Self, RequestError> {
        let stream = Stream::connect(address, settings, timeout)?;
        let queue = Queue { in_flight: VecDeque::new(), active_at: Instant::now(), throttled_until: None, error: None };
        let shared = Shared { address: address.to_owned(), stream, settings: settings.clone(), queue: queue.into() };
        let client_id = text(&settings.properties, "client.id").unwrap_or("hotspare").to_owned();
        let (shared, client_id) = (Arc::new(shared), StrBytes::from_string(client_id));
        let reading = Arc::clone(&shared);
        let read = move || reading.close(reading.read_responses());
        std::thread::Builder::new().name("kafka-read".to_owned()).spawn(read).map_err(|it| shared.io_error(it))?;
        let mut connection = Self { shared, client_id, versions: BTreeMap::new(), timeout, sender: Arc::default() };
        let response = connection.call_version(&mut connection.sender.lock(), 0, &ApiVersionsRequest::default());
        let response = response.map_err(|error| settings.explain_first_response_error(address, error))?;
        check("ApiVersions", address, response.error_code)?;
        let ranges = response.api_keys.iter().map(|api| (api.api_key, (api.min_version, api.max_version)));
        connection.versions = ranges.map(|(key, (min, max))| (key, VersionRange { min, max })).collect();
        if settings.has_login() {
            connection.log_in(&mut connection.sender.lock(), settings)?;
        } else {
            // A listener that wants a login closes the connection at this request.
            let version = connection.version::<MetadataRequest>()?;
            let response = connection.call_version(&mut connection.sender.lock(), version, &ping_request());
            response.map_err(|error| settings.explain_early_close(address, error))?;
        }
        Ok(connection)
    }

    pub(crate) fn address(&self) -> &str {
        &self.shared.address
    }

    pub(super) fn is_open(&self) -> bool {
        self.shared.queue.lock().error.is_none()
    }

    pub(super) fn in_flight(&self) -> usize {
        self.shared.queue.lock().in_flight.len()
    }

    pub(crate) fn throttled_until(&self) -> Option<Instant> {
        self.shared.queue.lock().throttled_until.filter(|until| *until > Instant::now())
    }

    pub(super) fn idle_for(&self) -> Duration {
        self.shared.queue.lock().active_at.elapsed()
    }

    /// How long the broker has owed a response and sent nothing. The time during which it throttles this connection does not count.
    pub(crate) fn silent_for(&self) -> Duration {
        let queue = self.shared.queue.lock();
        let since = queue.active_at.max(queue.throttled_until.unwrap_or(queue.active_at));
        if queue.in_flight.is_empty() { Duration::ZERO } else { since.elapsed() }
    }

    /// Closes the connection if the broker has been silent for this long. All requests in flight then fail.
    pub(crate) fn close_if_silent(&self, timeout: Duration) {
        if self.silent_for() >= timeout {
            self.shared.close(RequestError::TimedOut(self.address().to_owned()));
        }
    }

    fn log_in(&self, sender: &mut Sender, settings: &Settings) -> Result<(), RequestError> {
        let Some(mut login) = settings.login()? else { return Ok(()) };
        let (address, wanted) = (self.address(), login.mechanism().to_owned());
        let request = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_string(wanted.clone()));
        let response = self.call_version(sender, 1, &request)?;
        let offered: Vec<_> = response.mechanisms.iter().map(|mechanism| &**mechanism).collect();
        settings.check_mechanism(address, &wanted, response.error_code, &offered)?;
        let (mut challenge, begin) = (None, Instant::now());
        sender.login_until = None;
        while let Some(message) =
            login.step(challenge.as_deref()).map_err(|error| settings.login_error(address, &error.to_string()))?
        {
            let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
            let response = self.call_version(sender, 1, &request)?;
            if response.error_code != 0 {
                let text = login.refusal().or(response.error_message.as_deref()).unwrap_or_default();
                return Err(settings.login_error(address, text));
            }
            if let Ok(lifetime @ 1..) = u64::try_from(response.session_lifetime_ms) {
                // Re-authenticate at 80 % of the session lifetime, so that a slow request still completes.
                sender.login_until = Some(begin + Duration::from_millis(lifetime) * 8 / 10);
            }
            challenge = Some(response.auth_bytes);
        }
        Ok(())
    }

    fn call_version<R: Request<Response: Send + 'static>>(
        &self,
        sender: &mut Sender,
        version: i16,
        request: &R,
    ) -> Result<R::Response, RequestError> {
        let (done, response) = channel();
        self.send_version(sender, version, request, move |result, _| drop(done.send(result)))?;
        self.wait(&response, self.timeout, &mut || true)
    }

    fn wait<T>(
        &self,
        response: &Receiver<Result<T, RequestError>>,
        timeout: Duration,
        keep_waiting: &mut dyn FnMut() -> bool,
    ) -> Result<T, RequestError> {
        loop {
            match response.recv_timeout(CHECK_INTERVAL.min(timeout)) {
                Ok(result) => return result,
                Err(RecvTimeoutError::Timeout) if keep_waiting() => self.close_if_silent(timeout),
                Err(_) => return Err(RequestError::TimedOut(self.address().to_owned())),
            }
        }
    }

    /// Sends a request in the newest version that both sides support.
    pub(crate) fn send<R: SupportedRequest>(
        self: &Arc<Self>,
        request: &R,
    ) -> Result<Pending<R::Response>, RequestError> {
        let (done, response) = channel();
        self.send_up_to(i16::MAX, request, move |result| drop(done.send(result)))?;
        Ok(Pending { connection: Arc::clone(self), response })
    }

    /// Caps the request version, for callers that lack a field that newer versions require. `done` must not block. It may also be
    /// called if this function fails.
    pub(crate) fn send_up_to<R: SupportedRequest>(
        &self,
        newest: i16,
        request: &R,
        done: impl FnOnce(Result<R::Response, RequestError>) + Send + 'static,
    ) -> Result<(), RequestError> {
        let mut sender = self.sender.lock();
        if sender.login_until.is_some_and(|until| Instant::now() > until) {
            let logged_in = self.shared.settings.reload().and_then(|settings| self.log_in(&mut sender, &settings));
            logged_in.inspect_err(|error| self.shared.close(error.clone()))?;
        }
        self.send_version(&mut sender, self.version::<R>()?.min(newest), request, |result, shared| {
            if let Ok(Ok(pause @ 1..)) = result.as_ref().map(|response| u64::try_from(R::throttle_ms(response))) {
                let pause = Duration::from_millis(pause);
                shared.queue.lock().throttled_until = Some(Instant::now() + pause);
                shared.settings.record_throttle(&shared.address, pause);
            }
            done(result);
        })
    }

    /// The newest version of a request that both sides support.
    pub(crate) fn version<R: SupportedRequest>(&self) -> Result<i16, RequestError> {
        R::version(self.address(), self.versions.get(&R::KEY))
    }

    fn send_version<R: Request>(
        &self,
        sender: &mut Sender,
        version: i16,
        request: &R,
        done: impl FnOnce(Result<R::Response, RequestError>, &Shared) + Send + 'static,
    ) -> Result<(), RequestError> {
        let id = sender.correlation_id.wrapping_add(1);
        let mut frame = std::mem::take(&mut sender.buffer);
        self.encode(&mut frame, id, version, request).map_err(|error| self.shared.protocol_error(error))?;
        sender.correlation_id = id;
        let decode = move |mut bytes: Bytes| {
            let header = ResponseHeader::decode(&mut bytes, R::Response::header_version(version))?;
            anyhow::ensure!(header.correlation_id == id, "the correlation id does not match");
            R::Response::decode(&mut bytes, version)
        };
        let mut queue = self.shared.queue.lock();
        queue.error.clone().map_or(Ok(()), Err)?;
        if queue.in_flight.is_empty() {
            queue.active_at = Instant::now();
        }
        queue.in_flight.push_back(Box::new(move |bytes, shared| {
            let response = bytes.and_then(|bytes| decode(bytes).map_err(|error| shared.protocol_error(error)));
            done(response.inspect_err(|error| shared.close(error.clone())), shared);
        }));
        let is_alone = queue.in_flight.len() == 1;
        drop(queue);
        self.write(sender, &frame)?;
        if is_alone {
            // The write may have taken long.
            self.shared.queue.lock().active_at = Instant::now();
        }
        if frame.capacity() <= KEPT_BYTES_MAX {
            sender.buffer = frame;
        }
        Ok(())
    }

    fn encode<R: Request>(&self, frame: &mut BytesMut, id: i32, version: i16, request: &R) -> anyhow::Result<()> {
        let api = ApiKey::try_from(R::KEY).map_err(|()| anyhow::anyhow!("unknown api key {}", R::KEY))?;
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_correlation_id(id)
            .with_client_id(Some(self.client_id.clone()));
        frame.clear();
        frame.reserve(HEADER_BYTES + self.client_id.len() + request.compute_size(version)?);
        frame.put_u32(0);
        header.encode(frame, api.request_header_version(version))?;
        request.encode(frame, version)?;
        let length = u32::try_from(frame.len() - LENGTH_BYTES)?;
        frame[..LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
        Ok(())
    }

    fn write(&self, sender: &mut Sender, bytes: &[u8]) -> Result<(), RequestError> {
        if sender.held.is_empty() {
            if !cut::is_cut() {
                return self.shared.write(bytes);
            }
            let (shared, sender) = (Arc::clone(&self.shared), Arc::clone(&self.sender));
            std::thread::spawn(move || {
                let _ = cut::wait(Duration::MAX);
                let mut sender = sender.lock();
                // A failed write closes the connection, which fails its requests.
                let _ = shared.write(&std::mem::take(&mut sender.held));
            });
        }
        sender.held.extend_from_slice(bytes);
        Ok(())
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.shared.stream.close();
    }
}

impl Shared {
    fn write(&self, bytes: &[u8]) -> Result<(), RequestError> {
        self.stream.write_all(bytes).map_err(|it| self.io_error(it)).inspect_err(|error| self.close(error.clone()))
    }

    /// Passes each response to its request until the connection fails.
    fn read_responses(&self) -> RequestError {
        let mut reader = self.stream.reader();
        loop {
            let response = match self.read_response(&mut reader) {
                Ok(response) => response,
                Err(error) => return error,
            };
            let Some(done) = self.queue.lock().in_flight.pop_front() else {
                return self.protocol_error("no request is in flight");
            };
            done(Ok(response), self);
        }
    }

    fn read_response(&self, reader: &mut impl Read) -> Result<Bytes, RequestError> {
        let mut length = [0; LENGTH_BYTES];
        self.read_exact(reader, &mut length)?;
        let length = u32::from_be_bytes(length) as usize;
        if length == 0 || length > FRAME_BYTES_MAX {
            return Err(self.protocol_error(format!("a length of {length} bytes")));
        }
        let mut response = Buffer::with_length(length);
        self.read_exact(reader, &mut response)?;
        Ok(response.into())
    }

    fn read_exact(&self, reader: &mut impl Read, mut into: &mut [u8]) -> Result<(), RequestError> {
        while !into.is_empty() {
            let read = reader.read(into);
            let _ = cut::wait(Duration::MAX);
            match read {
                Ok(0) => return Err(self.io_error(io::ErrorKind::UnexpectedEof.into())),
                Ok(read) => into = &mut into[read..],
                // SIGSTOP followed by SIGCONT interrupts a blocking read.
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(self.io_error(error)),
            }
            self.queue.lock().active_at = Instant::now();
        }
        Ok(())
    }

    /// Fails all requests in flight and all later ones.
    fn close(&self, error: RequestError) {
        let mut queue = self.queue.lock();
        let error = queue.error.get_or_insert(error).clone();
        let failed = std::mem::take(&mut queue.in_flight);
        drop(queue);
        self.stream.close();
        failed.into_iter().for_each(|done| done(Err(error.clone()), self));
    }

    fn io_error(&self, source: io::Error) -> RequestError {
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
