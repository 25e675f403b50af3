//! HTTPS with a certificate that is reloaded when its files change.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::{fmt, io};

use hotspare_cluster_agent::tls::{NamedFile, TlsError, certified_key, digest};
use hotspare_os::sync::Mutex;
use hotspare_os::tls::provider;
use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use rustls::sign::SingleCertAndKey;
use rustls::version::TLS13;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use tokio_rustls::{Accept, TlsAcceptor};

pub struct HttpTls {
    cert: NamedFile,
    key: NamedFile,
    current: Mutex<Loaded>,
}

#[derive(Clone)]
struct Loaded {
    digest: u64,
    chain: Vec<CertificateDer<'static>>,
    acceptor: TlsAcceptor,
}

impl fmt::Debug for HttpTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpTls").field("cert", &self.cert).field("key", &self.key).finish_non_exhaustive()
    }
}

impl HttpTls {
    /// Reads the certificate and the key, and checks that they match.
    pub fn load(cert: NamedFile, key: NamedFile) -> Result<Self, TlsError> {
        let (cert_pem, key_pem) = (cert.read()?, key.read()?);
        let current = Mutex::new(build_acceptor((&cert, &cert_pem), (&key, &key_pem))?);
        Ok(Self { cert, key, current })
    }

    /// Rereads the files for new connections and returns whether they changed. Keeps the old certificate on error.
    pub fn reload(&self) -> Result<bool, TlsError> {
        let (cert, key) = (self.cert.read()?, self.key.read()?);
        if digest(&[&cert, &key]) == self.current().digest {
            return Ok(false);
        }
        let current = build_acceptor((&self.cert, &cert), (&self.key, &key))?;
        *self.current.lock() = current;
        Ok(true)
    }

    /// The certificates that the server presents.
    pub(crate) fn chain(&self) -> Vec<CertificateDer<'static>> {
        self.current().chain
    }

    fn current(&self) -> Loaded {
        self.current.lock().clone()
    }
}

fn build_acceptor(cert: (&NamedFile, &[u8]), key: (&NamedFile, &[u8])) -> Result<Loaded, TlsError> {
    let own = certified_key(cert, key)?;
    let chain = own.cert.clone();
    let config = ServerConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13]);
    let mut config = config
        .map_err(|error| TlsError {
            key: cert.0.key,
            path: cert.0.path.clone(),
            why: format!("it cannot be used: {error}"),
            repair: "create a new certificate and key".to_owned(),
        })?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Loaded { digest: digest(&[cert.1, key.1]), chain, acceptor: TlsAcceptor::from(Arc::new(config)) })
}

/// A plain or TLS connection. The handshake runs on first use, so that a slow client does not block the accept loop.
pub(super) enum Stream {
    Plain(TcpStream),
    Handshake(Box<Accept<TcpStream>>),
    HandshakeFailed,
    Tls(Box<TlsStream<TcpStream>>),
}

impl Stream {
    pub(super) fn new(stream: TcpStream, tls: Option<&HttpTls>) -> Self {
        match tls {
            None => Self::Plain(stream),
            Some(tls) => Self::Handshake(Box::new(tls.current().acceptor.accept(stream))),
        }
    }

    fn poll_handshake(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Self::Handshake(accept) = self {
            let stream = ready!(Pin::new(accept.as_mut()).poll(cx));
            // A completed future must not be polled again, even if it failed.
            *self = Self::HandshakeFailed;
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
            Self::Handshake(_) | Self::HandshakeFailed => Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_handshake(cx))?;
        match &mut *self {
            Self::Plain(stream) => Pin::new(stream).poll_write(cx, bytes),
            Self::Tls(stream) => Pin::new(stream).poll_write(cx, bytes),
            Self::Handshake(_) | Self::HandshakeFailed => Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Self::Plain(stream) => Pin::new(stream).poll_flush(cx),
            Self::Tls(stream) => Pin::new(stream).poll_flush(cx),
            Self::Handshake(_) | Self::HandshakeFailed => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Self::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Handshake(_) | Self::HandshakeFailed => Poll::Ready(Ok(())),
        }
    }
}
