//! A connection to one broker, with version negotiation, TLS and SASL.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::time::{Duration, Instant};

use bytes::{BufMut as _, Bytes, BytesMut};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, RequestHeader, ResponseHeader, SaslAuthenticateRequest,
    SaslHandshakeRequest,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes, VersionRange};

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
/// Request and response buffers above this size are freed instead of reused.
const REUSED_BUFFER_BYTES_MAX: usize = 4 << 20;
/// How often a caller that waits for a response checks whether to give up.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_millis(500);

/// Requests can be pipelined: responses arrive in request order.
pub(crate) struct Connection {
    address: String,
    stream: Stream,
    client_id: StrBytes,
    versions: BTreeMap<i16, VersionRange>,
    /// The correlation id of the last response, and the versions of the requests in flight.
    last_correlation_id: i32,
    in_flight: VecDeque<i16>,
    timeout: Duration,
    /// When the last byte arrived, or the only request in flight was sent.
    active_at: Instant,
    throttled_until: Option<Instant>,
    settings: Settings,
    /// When to re-authenticate (KIP-368).
    login_until: Option<Instant>,
    send_buffer: BytesMut,
    /// Bytes held back while a drill simulates a network partition. They are sent when it ends, like a TCP retransmission.
    held: Vec<u8>,
    receive_buffer: BytesMut,
    received_bytes: usize,
    /// The previous response. Its buffer is reused once no record borrows from it.
    last: Bytes,
}

pub(crate) enum ReadOutcome<T> {
    Response(T),
    Partial,
    /// No bytes arrived within [`READ_TIMEOUT`].
    TimedOut,
}

impl Connection {
    /// Connects and authenticates, taking at most `within`. `timeout` applies to later responses.
    pub(crate) fn open(
        address: &str,
        settings: &Settings,
        within: Duration,
        timeout: Duration,
    ) -> Result<Self, RequestError> {
        let stream = Stream::connect(address, settings, within)?;
        let client_id = text(&settings.properties, "client.id").unwrap_or("hotspare").to_owned();
        let mut connection = Self {
            address: address.to_owned(),
            stream,
            client_id: StrBytes::from_string(client_id),
            versions: BTreeMap::new(),
            last_correlation_id: 0,
            in_flight: VecDeque::new(),
            timeout: within,
            active_at: Instant::now(),
            throttled_until: None,
            settings: settings.clone(),
            login_until: None,
            send_buffer: BytesMut::new(),
            held: Vec::new(),
            receive_buffer: BytesMut::new(),
            received_bytes: 0,
            last: Bytes::new(),
        };
        connection.fetch_api_versions().map_err(|error| settings.explain_first_response_error(address, error))?;
        connection.log_in()?;
        connection.stream.set_timeouts(READ_TIMEOUT, timeout).map_err(|error| connection.io_error(error))?;
        connection.timeout = timeout;
        Ok(connection)
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    pub(crate) fn throttled_until(&self) -> Option<Instant> {
        self.throttled_until.filter(|until| *until > Instant::now())
    }

    /// How long the broker has sent nothing. The time during which it throttles this connection does not count.
    pub(crate) fn silent_for(&self) -> Duration {
        self.active_at.max(self.throttled_until.unwrap_or(self.active_at)).elapsed()
    }

    fn fetch_api_versions(&mut self) -> Result<(), RequestError> {
        let response: ApiVersionsResponse = self.call_version(0, &ApiVersionsRequest::default())?;
        check("ApiVersions", &self.address, response.error_code)?;
        let known = |api: &kafka_protocol::messages::api_versions_response::ApiVersion| {
            (api.api_key, VersionRange { min: api.min_version, max: api.max_version })
        };
        self.versions = response.api_keys.iter().map(known).collect();
        Ok(())
    }

    fn log_in(&mut self) -> Result<(), RequestError> {
        let Some(mut login) = self.settings.login()? else { return Ok(()) };
        let wanted = login.mechanism().to_owned();
        let request = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_string(wanted.clone()));
        let response = self.call_version(1, &request)?;
        let offered: Vec<_> = response.mechanisms.iter().map(|mechanism| &**mechanism).collect();
        self.settings.check_mechanism(&self.address, &wanted, response.error_code, &offered)?;
        let (mut challenge, begin) = (None, Instant::now());
        while let Some(message) = login
            .step(challenge.as_deref())
            .map_err(|error| self.settings.login_error(&self.address, &error.to_string()))?
        {
            let response = self.call_version(1, &SaslAuthenticateRequest::default().with_auth_bytes(message.into()))?;
            if response.error_code != 0 {
                let text = login.refusal().or(response.error_message.as_deref()).unwrap_or_default();
                return Err(self.settings.login_error(&self.address, text));
            }
            if let Ok(lifetime @ 1..) = u64::try_from(response.session_lifetime_ms) {
                // Re-authenticate at 80 % of the session lifetime, so that a slow request still completes.
                self.login_until = Some(begin + Duration::from_millis(lifetime) * 8 / 10);
            }
            challenge = Some(response.auth_bytes);
        }
        Ok(())
    }

    /// Sends a request and waits for the response while `keep_waiting` returns true.
    pub(crate) fn call_while<R: SupportedRequest>(
        &mut self,
        request: &R,
        keep_waiting: &mut dyn FnMut() -> bool,
    ) -> Result<R::Response, RequestError> {
        self.send(request)?;
        self.receive_while::<R>(keep_waiting)
    }

    fn call_version<R: Request>(&mut self, version: i16, request: &R) -> Result<R::Response, RequestError> {
        self.send_version(version, request)?;
        let until = Instant::now() + self.timeout;
        loop {
            match self.receive_any::<R>()? {
                ReadOutcome::Response(response) => return Ok(response),
                ReadOutcome::Partial | ReadOutcome::TimedOut if Instant::now() < until => {}
                _ => return Err(RequestError::TimedOut(self.address.clone())),
            }
        }
    }

    /// Sends a request in the newest version that both sides support.
    pub(crate) fn send<R: SupportedRequest>(&mut self, request: &R) -> Result<(), RequestError> {
        self.send_up_to(i16::MAX, request)
    }

    /// Caps the request version, for callers that lack a field that newer versions require.
    pub(crate) fn send_up_to<R: SupportedRequest>(&mut self, newest: i16, request: &R) -> Result<(), RequestError> {
        if let Some(until) = self.throttled_until() {
            std::thread::sleep(until.saturating_duration_since(Instant::now()));
        }
        if self.in_flight.is_empty() && self.login_until.is_some_and(|until| Instant::now() > until) {
            self.settings = self.settings.reload()?;
            self.log_in()?;
        }
        self.send_version(self.version::<R>()?.min(newest), request)
    }

    /// The newest version of a request that both sides support.
    pub(crate) fn version<R: SupportedRequest>(&self) -> Result<i16, RequestError> {
        R::version(&self.address, self.versions.get(&R::KEY))
    }

    fn send_version<R: Request>(&mut self, version: i16, request: &R) -> Result<(), RequestError> {
        let api = ApiKey::try_from(R::KEY).map_err(|()| self.protocol_error(format!("unknown api key {}", R::KEY)))?;
        let correlation_id =
            self.last_correlation_id.wrapping_add(i32::try_from(self.in_flight.len() + 1).unwrap_or(i32::MAX));
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_correlation_id(correlation_id)
            .with_client_id(Some(self.client_id.clone()));
        let mut frame = std::mem::take(&mut self.send_buffer);
        frame.clear();
        let bytes = request.compute_size(version).map_err(|error| self.protocol_error(error))?;
        frame.reserve(HEADER_BYTES + self.client_id.len() + bytes);
        frame.put_u32(0);
        header.encode(&mut frame, api.request_header_version(version)).map_err(|error| self.protocol_error(error))?;
        request.encode(&mut frame, version).map_err(|error| self.protocol_error(error))?;
        let length = u32::try_from(frame.len() - LENGTH_BYTES).map_err(|error| self.protocol_error(error))?;
        frame[..LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
        self.write(&frame).map_err(|error| self.io_error(error))?;
        if self.in_flight.is_empty() {
            self.active_at = Instant::now();
        }
        self.in_flight.push_back(version);
        if frame.capacity() <= REUSED_BUFFER_BYTES_MAX {
            self.send_buffer = frame;
        }
        Ok(())
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        if cut::is_cut() {
            self.held.extend_from_slice(bytes);
            return Ok(());
        }
        if !self.held.is_empty() {
            self.stream.write_all(&std::mem::take(&mut self.held))?;
        }
        self.stream.write_all(bytes)
    }

    /// Waits for the response to the oldest request in flight while `keep_waiting` returns true.
    pub(crate) fn receive_while<R: SupportedRequest>(
        &mut self,
        keep_waiting: &mut dyn FnMut() -> bool,
    ) -> Result<R::Response, RequestError> {
        loop {
            match self.poll_response::<R>()? {
                ReadOutcome::Response(response) => return Ok(response),
                ReadOutcome::Partial => {}
                ReadOutcome::TimedOut if self.silent_for() >= self.timeout || !keep_waiting() => {
                    return Err(RequestError::TimedOut(self.address.clone()));
                }
                ReadOutcome::TimedOut => {}
            }
        }
    }

    /// Reads the available bytes of the next response. Blocks only if no bytes are available.
    pub(crate) fn poll_response<R: SupportedRequest>(&mut self) -> Result<ReadOutcome<R::Response>, RequestError> {
        let outcome = self.receive_any::<R>()?;
        if let ReadOutcome::Response(response) = &outcome
            && let Ok(pause @ 1..) = u64::try_from(R::throttle_ms(response))
        {
            self.throttled_until = Some(Instant::now() + Duration::from_millis(pause));
            self.settings.record_throttle(&self.address, Duration::from_millis(pause));
        }
        Ok(outcome)
    }

    fn receive_any<R: Request>(&mut self) -> Result<ReadOutcome<R::Response>, RequestError> {
        let mut may_wait = true;
        if cut::wait(READ_TIMEOUT / 5).is_err() {
            return Ok(ReadOutcome::TimedOut);
        }
        if !self.held.is_empty() {
            self.write(&[]).map_err(|error| self.io_error(error))?;
        }
        loop {
            if self.receive_buffer.is_empty() {
                self.receive_buffer = std::mem::take(&mut self.last).try_into_mut().unwrap_or_default();
                self.receive_buffer.resize(LENGTH_BYTES, 0);
                self.received_bytes = 0;
            }
            match self.stream.read(&mut self.receive_buffer[self.received_bytes..], may_wait) {
                Ok(Some(0)) => return Err(self.closed_error(io::ErrorKind::UnexpectedEof.into())),
                Ok(Some(read)) => self.received_bytes += read,
                Ok(None) => return Ok(ReadOutcome::Partial),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(ReadOutcome::TimedOut),
                Err(error) => return Err(self.closed_error(error)),
            }
            (may_wait, self.active_at) = (false, Instant::now());
            if self.received_bytes < self.receive_buffer.len() {
                continue;
            }
            if self.received_bytes == LENGTH_BYTES {
                let length = u32::from_be_bytes(self.receive_buffer[..].try_into().unwrap_or_default()) as usize;
                if length == 0 || length > FRAME_BYTES_MAX {
                    return Err(self.protocol_error(format!("a length of {length} bytes")));
                }
                self.receive_buffer.resize(LENGTH_BYTES + length, 0);
                continue;
            }
            let response = std::mem::take(&mut self.receive_buffer).freeze();
            if response.len() <= REUSED_BUFFER_BYTES_MAX {
                self.last = response.clone();
            }
            return self.decode_response::<R>(response.slice(LENGTH_BYTES..)).map(ReadOutcome::Response);
        }
    }

    fn decode_response<R: Request>(&mut self, mut response: Bytes) -> Result<R::Response, RequestError> {
        let version = self.in_flight.pop_front().ok_or_else(|| self.protocol_error("no request is in flight"))?;
        let header = ResponseHeader::decode(&mut response, R::Response::header_version(version));
        self.last_correlation_id = self.last_correlation_id.wrapping_add(1);
        if header.map_err(|error| self.protocol_error(error))?.correlation_id != self.last_correlation_id {
            return Err(self.protocol_error("the correlation id does not match"));
        }
        R::Response::decode(&mut response, version).map_err(|error| self.protocol_error(error))
    }

    fn closed_error(&self, source: io::Error) -> RequestError {
        let error = self.io_error(source);
        if self.last_correlation_id == 1 { self.settings.explain_early_close(&self.address, error) } else { error }
    }

    fn io_error(&self, source: io::Error) -> RequestError {
        RequestError::Broken { address: self.address.clone(), source }
    }

    fn protocol_error(&self, what: impl std::fmt::Display) -> RequestError {
        RequestError::Protocol { address: self.address.clone(), what: what.to_string() }
    }
}

impl AsFd for Connection {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.stream.as_fd()
    }
}
