//! HTTPS: the server's certificate, read again when the files change, and the handshake of a connection.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::{fmt, io};

use hotspare_cluster::tls::{NamedFile, TlsError, certified_key, digest};
use hotspare_system::sync::Mutex;
use hotspare_system::tls::provider;
use rustls::ServerConfig;
use rustls::sign::SingleCertAndKey;
use rustls::version::TLS13;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use tokio_rustls::{Accept, TlsAcceptor};

/// The certificate under which HTTP is served.
pub struct HttpTls {
    cert: NamedFile,
    key: NamedFile,
    current: Mutex<(u64, TlsAcceptor)>,
}

impl fmt::Debug for HttpTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpTls").field("cert", &self.cert).field("key", &self.key).finish_non_exhaustive()
    }
}

impl HttpTls {
    /// Reads and checks certificate and key.
    ///
    /// # Errors
    /// One of them cannot be used, or they do not belong together.
    pub fn load(cert: NamedFile, key: NamedFile) -> Result<Self, TlsError> {
        let (cert_pem, key_pem) = (cert.read()?, key.read()?);
        let current = Mutex::new(checked((&cert, &cert_pem), (&key, &key_pem))?);
        Ok(Self { cert, key, current })
    }

    /// Reads the files again; tells whether they have changed. New connections use what they have.
    ///
    /// # Errors
    /// As [`HttpTls::load`]; then what was read before is used further.
    pub fn reload(&self) -> Result<bool, TlsError> {
        let (cert, key) = (self.cert.read()?, self.key.read()?);
        if digest(&[&cert, &key]) == self.current().0 {
            return Ok(false);
        }
        let current = checked((&self.cert, &cert), (&self.key, &key))?;
        *self.current.lock() = current;
        Ok(true)
    }

    fn current(&self) -> (u64, TlsAcceptor) {
        self.current.lock().clone()
    }
}

fn checked(cert: (&NamedFile, &[u8]), key: (&NamedFile, &[u8])) -> Result<(u64, TlsAcceptor), TlsError> {
    let own = certified_key(cert, key)?;
    let config = ServerConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13]);
    let mut config = config
        .map_err(|error| TlsError {
            key: cert.0.key,
            path: cert.0.path.clone(),
            why: format!("it cannot be used: {error}"),
            repair: "write certificate and key anew".to_owned(),
        })?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok((digest(&[cert.1, key.1]), TlsAcceptor::from(Arc::new(config))))
}

/// The bytes of a connection, in the clear or not. The handshake is made by whoever reads first, so that it holds nobody
/// up who is accepted later.
pub(super) enum Stream {
    Plain(TcpStream),
    Handshake(Box<Accept<TcpStream>>),
    /// The handshake failed.
    Over,
    Tls(Box<TlsStream<TcpStream>>),
}

impl Stream {
    pub(super) fn new(stream: TcpStream, tls: Option<&HttpTls>) -> Self {
        match tls {
            None => Self::Plain(stream),
            Some(tls) => Self::Handshake(Box::new(tls.current().1.accept(stream))),
        }
    }

    fn poll_handshake(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Self::Handshake(accept) = self {
            let stream = ready!(Pin::new(accept.as_mut()).poll(cx));
            // What has ended must not be asked again.
            *self = Self::Over;
            *self = Self::Tls(Box::new(stream?));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for Stream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_handshake(cx))?;
        match &mut *self {
            Self::Plain(stream) => Pin::new(stream).poll_read(cx, buffer),
            Self::Tls(stream) => Pin::new(stream).poll_read(cx, buffer),
            Self::Handshake(_) | Self::Over => Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_handshake(cx))?;
        match &mut *self {
            Self::Plain(stream) => Pin::new(stream).poll_write(cx, bytes),
            Self::Tls(stream) => Pin::new(stream).poll_write(cx, bytes),
            Self::Handshake(_) | Self::Over => Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Self::Plain(stream) => Pin::new(stream).poll_flush(cx),
            Self::Tls(stream) => Pin::new(stream).poll_flush(cx),
            Self::Handshake(_) | Self::Over => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Self::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Handshake(_) | Self::Over => Poll::Ready(Ok(())),
        }
    }
}
