//! Connections with bounds: how many, how long a request may take to come in, how large its head may be.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::extract::connect_info::Connected;
use axum::http::StatusCode;
use axum::serve::IncomingStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpListener;
use tokio::sync::futures::OwnedNotified;
use tokio::time::{Instant, Sleep};

use super::Rules;
use super::idle::{Activity, Connections};
use super::problem::Problem;
use super::tls::{HttpTls, Stream};

/// A connection without a request is closed after so long, and one that takes nothing of an answer.
const IDLE_TIME: Duration = Duration::from_secs(75);
/// Most that one read of a small request brings.
const READ_BYTES: u64 = 8192;
/// Before accepting again after an error of the system, such as no free file descriptor.
const ACCEPT_AGAIN: Duration = Duration::from_millis(100);

/// Accepts connections. When there are too many, idle ones give way.
pub(super) struct Bounded {
    listener: TcpListener,
    connections: Arc<Connections>,
    connections_max: usize,
    bounds: Bounds,
    tls: Option<Arc<HttpTls>>,
}

#[derive(Clone, Copy)]
struct Bounds {
    /// From the first byte of a request to the end of its head.
    head_time: Duration,
    head_bytes_max: u64,
}

impl Bounded {
    pub(super) fn new(listener: TcpListener, rules: &Rules, tls: Option<Arc<HttpTls>>) -> Self {
        let bounds = Bounds { head_time: rules.header_timeout, head_bytes_max: rules.header_bytes_max };
        Self { listener, connections: Arc::default(), connections_max: rules.connections_max, bounds, tls }
    }
}

impl axum::serve::Listener for Bounded {
    type Io = Connection;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Connection, SocketAddr) {
        loop {
            match self.listener.accept().await {
                Ok((stream, address)) => {
                    stream.set_nodelay(true).ok();
                    let stream = Stream::new(stream, self.tls.as_deref());
                    let activity = self.connections.join(self.connections_max);
                    return (Connection::new(stream, activity, self.bounds), address);
                }
                Err(_) => tokio::time::sleep(ACCEPT_AGAIN).await,
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

/// Who is at the other end, and what the connection is doing.
#[derive(Clone)]
pub(super) struct Caller {
    pub(super) from: IpAddr,
    pub(super) activity: Arc<Activity>,
}

impl Connected<IncomingStream<'_, Bounded>> for Caller {
    fn connect_info(stream: IncomingStream<'_, Bounded>) -> Self {
        Self { from: stream.remote_addr().ip(), activity: Arc::clone(&stream.io().activity) }
    }
}

/// What a connection waits for.
#[derive(Clone, Copy, PartialEq)]
enum Awaited {
    Request,
    /// The rest of a head.
    Head,
    /// The other end has to take what was sent.
    Taking,
}

/// One connection. It fails when the other end is too slow, or when another connection needs its place.
pub(super) struct Connection {
    stream: Stream,
    activity: Arc<Activity>,
    gives_way: Pin<Box<OwnedNotified>>,
    bounds: Bounds,
    awaited: Awaited,
    deadline: Pin<Box<Sleep>>,
    /// Of the request whose head is coming.
    bytes: u64,
}

impl Connection {
    fn new(stream: Stream, activity: Arc<Activity>, bounds: Bounds) -> Self {
        let gives_way = Box::pin(activity.gives_way().notified_owned());
        // The first request has to come at once.
        let deadline = Box::pin(tokio::time::sleep(bounds.head_time));
        Self { stream, activity, gives_way, bounds, awaited: Awaited::Head, deadline, bytes: 0 }
    }

    fn awaits(&mut self, awaited: Awaited) {
        if self.awaited != awaited {
            self.awaited = awaited;
            let time = if awaited == Awaited::Head { self.bounds.head_time } else { IDLE_TIME };
            self.deadline.as_mut().reset(Instant::now() + time);
        }
    }

    fn late<T>(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<T>> {
        self.deadline.as_mut().poll(cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Takes in what has come. Once a head is complete the guard bounds size and time.
    fn received(&mut self, cx: &mut Context<'_>, bytes: usize) -> io::Result<()> {
        if bytes == 0 || self.activity.is_asked() {
            return Ok(());
        }
        self.awaits(Awaited::Head);
        self.bytes = self.bytes.saturating_add(u64::try_from(bytes).unwrap_or(u64::MAX));
        // The same read may bring a part of the body.
        if self.bytes <= self.bounds.head_bytes_max.saturating_mul(4).saturating_add(READ_BYTES) {
            return Ok(());
        }
        let answer = Problem::head_too_large(self.bounds.head_bytes_max).into_bytes();
        // Nothing else was sent since the last answer, so there is room for this one.
        let _ = Pin::new(&mut self.stream).poll_write(cx, &answer);
        let _ = Pin::new(&mut self.stream).poll_flush(cx);
        Err(io::Error::new(io::ErrorKind::InvalidData, "the head of the request is too large"))
    }
}

/// What is no HTTP never comes to the guard: hyper answers it, with a bare status.
fn bare_answer(bytes: &[u8], bounds: &Bounds) -> Option<Problem> {
    let text = str::from_utf8(bytes.get(..256).unwrap_or(bytes)).ok().filter(|text| text.starts_with("HTTP/1."))?;
    if text.contains("cache-control") {
        return None;
    }
    match text.split(' ').nth(1)? {
        "400" => Some(Problem::bad_request("this is no request of HTTP/1.1: a line of its head is malformed")),
        "414" => Some(Problem::new("uri_too_long", StatusCode::URI_TOO_LONG, "the path of the request is too long")),
        "431" => Some(Problem::head_too_large(bounds.head_bytes_max)),
        _ => None,
    }
}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        if let Poll::Ready(result) = Pin::new(&mut self.stream).poll_read(cx, buffer) {
            let bytes = buffer.filled().len().saturating_sub(before);
            return Poll::Ready(result.and_then(|()| self.received(cx, bytes)));
        }
        if !self.activity.is_answering() && self.gives_way.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        if self.activity.is_asked() { Poll::Pending } else { self.late(cx) }
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let answer = bare_answer(bytes, &self.bounds).map(Problem::into_bytes);
        let Poll::Ready(result) = Pin::new(&mut self.stream).poll_write(cx, answer.as_deref().unwrap_or(bytes)) else {
            self.awaits(Awaited::Taking);
            return self.late(cx);
        };
        self.bytes = 0;
        self.awaited = Awaited::Request;
        self.deadline.as_mut().reset(Instant::now() + IDLE_TIME);
        Poll::Ready(result.map(|sent| if answer.is_some() { bytes.len() } else { sent }))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
