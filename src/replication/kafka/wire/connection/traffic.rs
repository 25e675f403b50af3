//! Frames the requests of a connection, and matches its responses with them.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Instant;

use bytes::{BufMut as _, Bytes, BytesMut};
use hotspare_os::services::spawn_io;
use hotspare_os::task;
use kafka_protocol::messages::{ApiKey, RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf};
use tokio::sync::oneshot;
use tokio::task::AbortHandle;

use super::Shared;
use crate::error::RequestError;
use crate::wire::buffer::Buffer;
use crate::wire::cut;
use crate::wire::stream::Stream;

/// The size limit of a response: larger than any valid one, and smaller than ASCII text or a TLS alert misread as a length
/// prefix.
const FRAME_BYTES_MAX: usize = 256 << 20;
const LENGTH_BYTES: usize = size_of::<u32>();
/// The space to reserve for the length prefix and the request header.
const HEADER_BYTES: usize = 64;
/// A request buffer up to this size is kept for the next requests.
const KEPT_BYTES_MAX: usize = 8 << 20;

pub(super) type Writer = WriteHalf<Stream>;
type Callback = Box<dyn FnOnce(Result<Bytes, RequestError>, &Shared) + Send>;

pub(super) struct Queue {
    correlation_id: i32,
    /// The encoded requests that are not written yet, and their callbacks.
    frames: BytesMut,
    unsent: Vec<Callback>,
    /// The written requests that await a response, oldest first.
    in_flight: VecDeque<Callback>,
    /// When the last byte arrived, or left while no earlier request was in flight.
    pub(super) active_at: Instant,
    pub(super) throttled_until: Option<Instant>,
    /// Why the connection was closed.
    pub(super) error: Option<RequestError>,
    tasks: Vec<AbortHandle>,
}

impl Queue {
    pub(super) fn new() -> Self {
        Self {
            correlation_id: 0,
            frames: BytesMut::new(),
            unsent: Vec::new(),
            in_flight: VecDeque::new(),
            active_at: Instant::now(),
            throttled_until: None,
            error: None,
            tasks: Vec::new(),
        }
    }

    pub(super) fn unanswered(&self) -> usize {
        self.unsent.len() + self.in_flight.len()
    }

    /// Returns the correlation id of a new request, unless the connection is closed.
    fn admit(&mut self) -> Result<i32, RequestError> {
        if let Some(error) = &self.error {
            return Err(error.clone());
        }
        if self.unanswered() == 0 {
            self.active_at = Instant::now();
        }
        self.correlation_id = self.correlation_id.wrapping_add(1);
        Ok(self.correlation_id)
    }
}

impl Shared {
    /// Runs a task that closes the connection when it fails, and that ends when the connection is closed.
    pub(super) fn run(self: &Arc<Self>, work: impl Future<Output = Result<(), RequestError>> + Send + 'static) {
        let this = Arc::clone(self);
        let mut queue = self.queue.lock();
        if queue.error.is_none() {
            let task = spawn_io(async move { work.await.map_err(|error| this.close(error)) });
            queue.tasks.push(task.abort_handle());
        }
    }

    /// Fails all unanswered requests and all later ones.
    pub(super) fn close(&self, error: RequestError) {
        let mut queue = self.queue.lock();
        let error = queue.error.get_or_insert(error).clone();
        let Queue { in_flight, unsent, tasks, .. } = &mut *queue;
        let failed: Vec<_> = in_flight.drain(..).chain(unsent.drain(..)).collect();
        let tasks = std::mem::take(tasks);
        drop(queue);
        tasks.iter().for_each(AbortHandle::abort);
        failed.into_iter().for_each(|done| done(Err(error.clone()), self));
    }

    pub(super) fn enqueue<R: Request>(
        &self,
        version: i16,
        request: &R,
        done: impl FnOnce(Result<R::Response, RequestError>, &Self) + Send + 'static,
    ) -> Result<(), RequestError> {
        let mut queue = self.queue.lock();
        let id = queue.admit()?;
        self.encode(&mut queue.frames, id, version, request)?;
        queue.unsent.push(decoding::<R>(id, version, done));
        drop(queue);
        self.has_unsent.notify_one();
        Ok(())
    }

    /// Sends a request ahead of the queued ones, and waits for its response.
    pub(super) async fn call_first<R: Request<Response: Send + 'static>>(
        &self,
        writer: &mut Writer,
        version: i16,
        request: &R,
    ) -> Result<R::Response, RequestError> {
        let mut frame = BytesMut::new();
        let (done, response) = oneshot::channel();
        {
            let mut queue = self.queue.lock();
            let id = queue.admit()?;
            self.encode(&mut frame, id, version, request)?;
            queue.in_flight.push_back(decoding::<R>(id, version, move |result, _| drop(done.send(result))));
        }
        let call = async {
            self.write(writer, &frame, false).await?;
            response.await.map_err(|_| self.timed_out())?
        };
        task::timeout(self.timeout, call).await.ok_or_else(|| self.timed_out())?
    }

    /// Writes the queued requests. `spare` takes the place of their buffer meanwhile.
    pub(super) async fn write_unsent(&self, writer: &mut Writer, spare: &mut BytesMut) -> Result<(), RequestError> {
        let is_alone = {
            let Queue { frames, unsent, in_flight, .. } = &mut *self.queue.lock();
            std::mem::swap(frames, spare);
            let is_alone = in_flight.is_empty();
            in_flight.extend(unsent.drain(..));
            is_alone
        };
        self.write(writer, spare, is_alone).await?;
        spare.clear();
        if spare.capacity() > KEPT_BYTES_MAX {
            *spare = BytesMut::new();
        }
        Ok(())
    }

    /// If these are the only requests in flight, the broker's silence counts from the last byte that has left.
    async fn write(&self, writer: &mut Writer, mut bytes: &[u8], is_alone: bool) -> Result<(), RequestError> {
        // During a drill's network partition the bytes wait, like a TCP retransmission.
        cut::wait().await;
        while !bytes.is_empty() {
            bytes = &bytes[writer.write(bytes).await.map_err(|error| self.io_error(error))?..];
            if is_alone {
                self.queue.lock().active_at = Instant::now();
            }
        }
        writer.flush().await.map_err(|error| self.io_error(error))
    }

    /// Appends a frame. After an error, `frames` is as it was.
    fn encode<R: Request>(
        &self,
        frames: &mut BytesMut,
        id: i32,
        version: i16,
        request: &R,
    ) -> Result<(), RequestError> {
        let start = frames.len();
        let mut encode = || {
            let api = ApiKey::try_from(R::KEY).map_err(|()| anyhow::anyhow!("unknown api key {}", R::KEY))?;
            let header = RequestHeader::default()
                .with_request_api_key(R::KEY)
                .with_request_api_version(version)
                .with_correlation_id(id)
                .with_client_id(Some(self.client_id.clone()));
            frames.reserve(HEADER_BYTES + self.client_id.len() + request.compute_size(version)?);
            frames.put_u32(0);
            header.encode(frames, api.request_header_version(version))?;
            request.encode(frames, version)?;
            let (length, body) = frames[start..].split_at_mut(LENGTH_BYTES);
            length.copy_from_slice(&u32::try_from(body.len())?.to_be_bytes());
            anyhow::Ok(())
        };
        encode().map_err(|error| self.protocol_error(error)).inspect_err(|_| frames.truncate(start))
    }

    /// Passes each response to its request until the connection fails.
    pub(super) async fn read_responses(self: Arc<Self>, mut reader: ReadHalf<Stream>) -> Result<(), RequestError> {
        loop {
            let mut length = [0; LENGTH_BYTES];
            self.read_exact(&mut reader, &mut length).await?;
            let length = u32::from_be_bytes(length) as usize;
            if length == 0 || length > FRAME_BYTES_MAX {
                return Err(self.protocol_error(format!("a length of {length} bytes")));
            }
            let mut response = Buffer::with_length(length);
            self.read_exact(&mut reader, &mut response).await?;
            let done = self.queue.lock().in_flight.pop_front();
            let Some(done) = done else { return Err(self.protocol_error("no request is in flight")) };
            done(Ok(response.into()), &self);
        }
    }

    async fn read_exact(&self, reader: &mut ReadHalf<Stream>, mut into: &mut [u8]) -> Result<(), RequestError> {
        while !into.is_empty() {
            let read = reader.read(into).await;
            cut::wait().await;
            match read.map_err(|error| self.io_error(error))? {
                0 => return Err(self.io_error(io::ErrorKind::UnexpectedEof.into())),
                read => into = &mut into[read..],
            }
            self.queue.lock().active_at = Instant::now();
        }
        Ok(())
    }
}

/// A callback that decodes the response for `done`, and closes the connection if it cannot.
fn decoding<R: Request>(
    id: i32,
    version: i16,
    done: impl FnOnce(Result<R::Response, RequestError>, &Shared) + Send + 'static,
) -> Callback {
    let decode = move |mut bytes: Bytes| {
        let header = ResponseHeader::decode(&mut bytes, R::Response::header_version(version))?;
        anyhow::ensure!(header.correlation_id == id, "the correlation id does not match");
        R::Response::decode(&mut bytes, version)
    };
    Box::new(move |bytes, shared| {
        let response = bytes.and_then(|bytes| decode(bytes).map_err(|error| shared.protocol_error(error)));
        done(response.inspect_err(|error| shared.close(error.clone())), shared);
    })
}
