//! The parts of `tokio::net` that peers use, or simulated sockets in a simulation.

mod simulated;

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::is_running;

#[derive(Debug)]
pub enum TcpListener {
    Real(tokio::net::TcpListener),
    Simulated(simulated::TcpListener),
}

impl TcpListener {
    pub async fn bind(address: &str) -> io::Result<Self> {
        if is_running() {
            simulated::TcpListener::bind(address).await.map(Self::Simulated)
        } else {
            tokio::net::TcpListener::bind(address).await.map(Self::Real)
        }
    }

    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        match self {
            Self::Real(listener) => listener.accept().await.map(|(stream, from)| (TcpStream::Real(stream), from)),
            Self::Simulated(listener) => {
                Ok((TcpStream::Simulated(listener.accept().await), (Ipv4Addr::UNSPECIFIED, 0).into()))
            }
        }
    }
}

#[derive(Debug)]
pub enum TcpStream {
    Real(tokio::net::TcpStream),
    Simulated(simulated::TcpStream),
}

/// Evaluates an expression with the concrete stream.
macro_rules! with_stream {
    ($either:expr, |$stream:ident| $body:expr) => {
        match $either {
            TcpStream::Real($stream) => $body,
            TcpStream::Simulated($stream) => $body,
        }
    };
}

impl TcpStream {
    pub async fn connect(address: &str) -> io::Result<Self> {
        if is_running() {
            simulated::TcpStream::connect(address).await.map(Self::Simulated)
        } else {
            tokio::net::TcpStream::connect(address).await.map(Self::Real)
        }
    }

    pub fn set_nodelay(&self, is_on: bool) -> io::Result<()> {
        if let Self::Real(stream) = self { stream.set_nodelay(is_on) } else { Ok(()) }
    }

    #[must_use]
    pub fn into_split(self) -> (Box<dyn AsyncRead + Send + Unpin>, Box<dyn AsyncWrite + Send + Unpin>) {
        with_stream!(self, |stream| {
            let (reading, writing) = stream.into_split();
            (Box::new(reading), Box::new(writing))
        })
    }
}

impl AsyncRead for TcpStream {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        with_stream!(self.get_mut(), |stream| Pin::new(stream).poll_read(context, buffer))
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        with_stream!(self.get_mut(), |stream| Pin::new(stream).poll_write(context, bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        with_stream!(self.get_mut(), |stream| Pin::new(stream).poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        with_stream!(self.get_mut(), |stream| Pin::new(stream).poll_shutdown(context))
    }
}
