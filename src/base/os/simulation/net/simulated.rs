//! Sockets of the simulated network.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::simulation::Number;
use crate::simulation::scheduler::network::{CloseReason, SocketId};
use crate::simulation::scheduler::with;

/// Addresses have the form `host:port`, with the name of a simulated host.
#[derive(Debug)]
pub struct TcpListener {
    address: String,
}

impl TcpListener {
    pub async fn bind(address: &str) -> io::Result<Self> {
        let address = address.to_owned();
        if with(|shared| shared.listen(&address)) { Ok(Self { address }) } else { Err(io::ErrorKind::AddrInUse.into()) }
    }

    pub async fn accept(&self) -> TcpStream {
        let end = poll_fn(|context| {
            let next = with(|shared| shared.accept(&self.address, context.waker()));
            next.map_or(Poll::Pending, Poll::Ready)
        });
        TcpStream::new(end.await)
    }
}

impl Drop for TcpListener {
    fn drop(&mut self) {
        with(|shared| shared.stop_listening(&self.address));
    }
}

struct Dial(Number);

impl Drop for Dial {
    fn drop(&mut self) {
        with(|shared| shared.hang_up(self.0));
    }
}

#[derive(Debug)]
pub struct TcpStream {
    reading: OwnedReadHalf,
    writing: OwnedWriteHalf,
}

impl TcpStream {
    fn new(id: SocketId) -> Self {
        let (reading, writing) = (Half(id), Half(id));
        Self { reading: OwnedReadHalf(Arc::new(reading)), writing: OwnedWriteHalf(Arc::new(writing)) }
    }

    /// Connects to a simulated host. Never completes if the host is unreachable.
    pub async fn connect(address: &str) -> io::Result<Self> {
        let number = with(|shared| shared.dial(address)).ok_or(io::ErrorKind::NotFound)?;
        let dial = Dial(number);
        let outcome = poll_fn(|context| {
            with(|shared| shared.dialled(dial.0, context.waker())).map_or(Poll::Pending, Poll::Ready)
        });
        outcome.await.map(Self::new).map_err(|()| io::ErrorKind::ConnectionRefused.into())
    }

    #[must_use]
    pub fn into_split(self) -> (OwnedReadHalf, OwnedWriteHalf) {
        (self.reading, self.writing)
    }
}

impl AsyncRead for TcpStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.reading).poll_read(context, buffer)
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.writing).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.writing).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.writing).poll_shutdown(context)
    }
}

/// One half of a socket. The socket closes when both halves are dropped.
#[derive(Debug)]
struct Half(SocketId);

impl Drop for Half {
    fn drop(&mut self) {
        with(|shared| shared.close_half(self.0));
    }
}

#[derive(Debug)]
pub struct OwnedReadHalf(Arc<Half>);

#[derive(Debug)]
pub struct OwnedWriteHalf(Arc<Half>);

impl AsyncRead for OwnedReadHalf {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        with(|shared| {
            let Some(end) = shared.end(self.0.0) else {
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            };
            if end.ended == Some(CloseReason::Reset) {
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            }
            if end.received.is_empty() && end.ended.is_none() {
                end.reader = Some(context.waker().clone());
                return Poll::Pending;
            }
            let (first, _) = end.received.as_slices();
            let taken = first.len().min(buffer.remaining());
            buffer.put_slice(first.get(..taken).unwrap_or_default());
            end.received.drain(..taken);
            Poll::Ready(Ok(()))
        })
    }
}

impl AsyncWrite for OwnedWriteHalf {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        with(|shared| {
            if shared.end(self.0.0).is_none_or(|end| end.ended == Some(CloseReason::Reset)) {
                return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
            }
            shared.write(self.0.0, bytes, context.waker()).map_or(Poll::Pending, |sent| Poll::Ready(Ok(sent)))
        })
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        with(|shared| shared.finish(self.0.0));
        Poll::Ready(Ok(()))
    }
}
