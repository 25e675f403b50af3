//! A connection to one broker: plain or TLS, logged in, with the versions that both sides know.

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

use crate::access::Settings;
use crate::cut;
use crate::error::{RequestError, check};
use crate::setting::text;
use crate::stream::Stream;
use crate::versions::Spoken;

/// More than a batch may have anywhere, and less than what text or a TLS alert reads as.
const FRAME_BYTES_MAX: usize = 256 << 20;
const LENGTH_BYTES: usize = size_of::<u32>();
/// Before a request: its length, and who asks what.
const HEADER_BYTES: usize = 64;
/// Room for requests and answers that is larger than this is not kept for the next one.
const ROOM_MAX: usize = 4 << 20;
/// So often somebody who waits for an answer looks whether it is still worth waiting.
pub(super) const LOOK: Duration = Duration::from_millis(500);

/// One broker, asked in order: answers come in the order of the requests.
pub(super) struct Connection {
    address: String,
    stream: Stream,
    client_id: StrBytes,
    versions: BTreeMap<i16, VersionRange>,
    /// The number of the last answer, and the versions of the requests that have none yet.
    answered: i32,
    unanswered: VecDeque<i16>,
    /// How long an answer may take.
    patience: Duration,
    /// The broker asked for so long a pause.
    quiet_until: Option<Instant>,
    settings: Settings,
    /// When the broker wants to see the login again (KIP-368).
    login_until: Option<Instant>,
    /// Room for requests.
    sending: BytesMut,
    /// What was sent while a drill cuts this process off: it goes out later, as a network sends again what was lost.
    held: Vec<u8>,
    /// Of an answer that is taken as it arrives: so much of it is there.
    arriving: BytesMut,
    arrived: usize,
    /// The one before, whose room is used again as soon as nobody looks at it any more.
    last: Bytes,
}

/// What came of waiting for an answer.
pub(super) enum Piece<T> {
    /// All of it is there.
    Answer(T),
    /// Something came, and more is to come.
    Part,
    /// Nothing came for [`LOOK`].
    Silence,
}

impl Connection {
    /// Connects within so long, and waits for answers so long later on. Blocks.
    pub(super) fn open(
        address: &str,
        settings: &Settings,
        within: Duration,
        patience: Duration,
    ) -> Result<Self, RequestError> {
        let stream = Stream::connect(address, settings, within)?;
        let client_id = text(&settings.properties, "client.id").unwrap_or("hotspare").to_owned();
        let mut connection = Self {
            address: address.to_owned(),
            stream,
            client_id: StrBytes::from_string(client_id),
            versions: BTreeMap::new(),
            answered: 0,
            unanswered: VecDeque::new(),
            patience: within,
            quiet_until: None,
            settings: settings.clone(),
            login_until: None,
            sending: BytesMut::new(),
            held: Vec::new(),
            arriving: BytesMut::new(),
            arrived: 0,
            last: Bytes::new(),
        };
        connection.learn_versions().map_err(|error| settings.no_answer(address, error))?;
        connection.log_in()?;
        connection.stream.wait_at_most(LOOK, patience).map_err(|error| connection.broken(error))?;
        connection.patience = patience;
        Ok(connection)
    }

    pub(super) fn address(&self) -> &str {
        &self.address
    }

    /// Until when the broker wants to be left alone, if it does.
    pub(super) fn quiet_until(&self) -> Option<Instant> {
        self.quiet_until.filter(|until| *until > Instant::now())
    }

    fn learn_versions(&mut self) -> Result<(), RequestError> {
        let answer: ApiVersionsResponse = self.ask_in(0, &ApiVersionsRequest::default())?;
        check("ApiVersions", &self.address, answer.error_code)?;
        let known = |api: &kafka_protocol::messages::api_versions_response::ApiVersion| {
            (api.api_key, VersionRange { min: api.min_version, max: api.max_version })
        };
        self.versions = answer.api_keys.iter().map(known).collect();
        Ok(())
    }

    fn log_in(&mut self) -> Result<(), RequestError> {
        let Some(mut login) = self.settings.login()? else { return Ok(()) };
        let wanted = login.mechanism().to_owned();
        let request = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_string(wanted.clone()));
        let answer = self.ask_in(1, &request)?;
        let offered: Vec<_> = answer.mechanisms.iter().map(|mechanism| &**mechanism).collect();
        self.settings.check_mechanism(&self.address, &wanted, answer.error_code, &offered)?;
        let (mut said, begin) = (None, Instant::now());
        while let Some(message) =
            login.step(said.as_deref()).map_err(|error| self.settings.no_login(&self.address, &error.to_string()))?
        {
            let answer = self.ask_in(1, &SaslAuthenticateRequest::default().with_auth_bytes(message.into()))?;
            if answer.error_code != 0 {
                let text = login.refusal().or(answer.error_message.as_deref()).unwrap_or_default();
                return Err(self.settings.no_login(&self.address, text));
            }
            if let Ok(lifetime @ 1..) = u64::try_from(answer.session_lifetime_ms) {
                // Early enough for a request that waits for a while.
                self.login_until = Some(begin + Duration::from_millis(lifetime) * 8 / 10);
            }
            said = Some(answer.auth_bytes);
        }
        Ok(())
    }

    /// Asks, and waits for the answer as long as no other broker is to be asked.
    pub(super) fn ask_while<R: Spoken>(
        &mut self,
        request: &R,
        still: &mut dyn FnMut() -> bool,
    ) -> Result<R::Response, RequestError> {
        self.send(request)?;
        self.receive_while::<R>(still)
    }

    fn ask_in<R: Request>(&mut self, version: i16, request: &R) -> Result<R::Response, RequestError> {
        self.send_in(version, request)?;
        let until = Instant::now() + self.patience;
        loop {
            match self.receive_any::<R>()? {
                Piece::Answer(answer) => return Ok(answer),
                Piece::Part | Piece::Silence if Instant::now() < until => {}
                _ => return Err(RequestError::Silent(self.address.clone())),
            }
        }
    }

    /// Sends a request in the newest version that both sides know.
    pub(super) fn send<R: Spoken>(&mut self, request: &R) -> Result<(), RequestError> {
        self.send_up_to(i16::MAX, request)
    }

    /// The same in a version up to this one, for what a newer one wants is not known.
    pub(super) fn send_up_to<R: Spoken>(&mut self, newest: i16, request: &R) -> Result<(), RequestError> {
        if let Some(until) = self.quiet_until.take() {
            std::thread::sleep(until.saturating_duration_since(Instant::now()));
        }
        if self.unanswered.is_empty() && self.login_until.is_some_and(|until| Instant::now() > until) {
            self.settings = self.settings.renewed()?;
            self.log_in()?;
        }
        self.send_in(self.version::<R>()?.min(newest), request)
    }

    /// The newest version of a request that both sides support.
    pub(super) fn version<R: Spoken>(&self) -> Result<i16, RequestError> {
        R::version(&self.address, self.versions.get(&R::KEY))
    }

    fn send_in<R: Request>(&mut self, version: i16, request: &R) -> Result<(), RequestError> {
        let api = ApiKey::try_from(R::KEY).map_err(|()| self.wrong(format!("unknown api key {}", R::KEY)))?;
        let number = self.answered.wrapping_add(i32::try_from(self.unanswered.len() + 1).unwrap_or(i32::MAX));
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_correlation_id(number)
            .with_client_id(Some(self.client_id.clone()));
        let mut frame = std::mem::take(&mut self.sending);
        frame.clear();
        let bytes = request.compute_size(version).map_err(|error| self.wrong(error))?;
        frame.reserve(HEADER_BYTES + self.client_id.len() + bytes);
        frame.put_u32(0);
        header.encode(&mut frame, api.request_header_version(version)).map_err(|error| self.wrong(error))?;
        request.encode(&mut frame, version).map_err(|error| self.wrong(error))?;
        let length = u32::try_from(frame.len() - LENGTH_BYTES).map_err(|error| self.wrong(error))?;
        frame[..LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
        self.write(&frame).map_err(|error| self.broken(error))?;
        self.unanswered.push_back(version);
        if frame.capacity() <= ROOM_MAX {
            self.sending = frame;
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

    /// Waits for the answer to the oldest request that has none yet, as long as another broker is not to be asked.
    pub(super) fn receive_while<R: Spoken>(
        &mut self,
        still: &mut dyn FnMut() -> bool,
    ) -> Result<R::Response, RequestError> {
        let until = Instant::now() + self.patience;
        loop {
            match self.receive_piece::<R>()? {
                Piece::Answer(answer) => return Ok(answer),
                Piece::Part => {}
                Piece::Silence if Instant::now() >= until || !still() => {
                    return Err(RequestError::Silent(self.address.clone()));
                }
                Piece::Silence => {}
            }
        }
    }

    /// Takes what has arrived of the answer to the oldest request, and waits only if nothing has.
    pub(super) fn receive_piece<R: Spoken>(&mut self) -> Result<Piece<R::Response>, RequestError> {
        let piece = self.receive_any::<R>()?;
        if let Piece::Answer(answer) = &piece
            && let Ok(pause @ 1..) = u64::try_from(R::throttle_ms(answer))
        {
            self.quiet_until = Some(Instant::now() + Duration::from_millis(pause));
            self.settings.note_throttled(&self.address, Duration::from_millis(pause));
        }
        Ok(piece)
    }

    fn receive_any<R: Request>(&mut self) -> Result<Piece<R::Response>, RequestError> {
        let mut may_wait = true;
        if cut::wait(LOOK / 5).is_err() {
            return Ok(Piece::Silence);
        }
        if !self.held.is_empty() {
            self.write(&[]).map_err(|error| self.broken(error))?;
        }
        loop {
            if self.arriving.is_empty() {
                self.arriving = std::mem::take(&mut self.last).try_into_mut().unwrap_or_default();
                self.arriving.resize(LENGTH_BYTES, 0);
                self.arrived = 0;
            }
            match self.stream.read(&mut self.arriving[self.arrived..], may_wait) {
                Ok(Some(0)) => return Err(self.ended(io::ErrorKind::UnexpectedEof.into())),
                Ok(Some(read)) => self.arrived += read,
                Ok(None) => return Ok(Piece::Part),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(Piece::Silence),
                Err(error) => return Err(self.ended(error)),
            }
            may_wait = false;
            if self.arrived < self.arriving.len() {
                continue;
            }
            if self.arrived == LENGTH_BYTES {
                let length = u32::from_be_bytes(self.arriving[..].try_into().unwrap_or_default()) as usize;
                if length == 0 || length > FRAME_BYTES_MAX {
                    return Err(self.wrong(format!("an answer of {length} bytes")));
                }
                self.arriving.resize(LENGTH_BYTES + length, 0);
                continue;
            }
            let answer = std::mem::take(&mut self.arriving).freeze();
            if answer.len() <= ROOM_MAX {
                self.last = answer.clone();
            }
            return self.read_answer::<R>(answer.slice(LENGTH_BYTES..)).map(Piece::Answer);
        }
    }

    fn read_answer<R: Request>(&mut self, mut answer: Bytes) -> Result<R::Response, RequestError> {
        let version = self.unanswered.pop_front().ok_or_else(|| self.wrong("an answer that nobody asked for"))?;
        let header = ResponseHeader::decode(&mut answer, R::Response::header_version(version));
        self.answered = self.answered.wrapping_add(1);
        if header.map_err(|error| self.wrong(error))?.correlation_id != self.answered {
            return Err(self.wrong("an answer to another request"));
        }
        R::Response::decode(&mut answer, version).map_err(|error| self.wrong(error))
    }

    /// The connection ended while an answer was waited for.
    fn ended(&self, source: io::Error) -> RequestError {
        let error = self.broken(source);
        if self.answered == 1 { self.settings.no_admission(&self.address, error) } else { error }
    }

    fn broken(&self, source: io::Error) -> RequestError {
        RequestError::Broken { address: self.address.clone(), source }
    }

    fn wrong(&self, what: impl std::fmt::Display) -> RequestError {
        RequestError::Protocol { address: self.address.clone(), what: what.to_string() }
    }
}

impl AsFd for Connection {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.stream.as_fd()
    }
}
