//! The socket to a broker, with or without TLS.

use std::io::{self, BufReader, Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection};

use super::cut;
use crate::auth::access::Settings;
use crate::error::RequestError;

/// Without a buffer, rustls reads only 4 KiB for each system call.
const BUFFER_BYTES: usize = 256 << 10;

pub(crate) enum Stream {
    Plain(TcpStream),
    Tls(Box<TlsStream>),
}

pub(crate) struct TlsStream {
    session: ClientConnection,
    socket: BufReader<TcpStream>,
}

impl Stream {
    /// Connects to `host:port` and completes the TLS handshake, if any.
    pub(crate) fn connect(address: &str, settings: &Settings, within: Duration) -> Result<Self, RequestError> {
        let until = Instant::now() + within;
        let socket = cut::wait(within)
            .and_then(|()| connect(address, settings, until))
            .map_err(|source| RequestError::Unreachable { address: address.to_owned(), source })?;
        let Some(config) = settings.tls()? else { return Ok(Self::Plain(socket)) };
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        match TlsStream::handshake(config, host, socket) {
            Ok(stream) => Ok(Self::Tls(Box::new(stream))),
            Err(error) => Err(settings.explain_handshake_error(address, host, &error)),
        }
    }

    pub(crate) fn set_timeouts(&self, reading: Duration, writing: Duration) -> io::Result<()> {
        self.socket().set_read_timeout(Some(reading))?;
        self.socket().set_write_timeout(Some(writing))
    }

    fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(socket) => socket,
            Self::Tls(tls) => tls.socket.get_ref(),
        }
    }

    pub(crate) fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Plain(socket) => socket.write_all(bytes),
            Self::Tls(tls) => tls.write_all(bytes),
        }
    }

    /// Reads the available bytes, and blocks only if `may_wait` is set. `None` means that no bytes are available yet.
    pub(crate) fn read(&mut self, into: &mut [u8], may_wait: bool) -> io::Result<Option<usize>> {
        let read = match self {
            Self::Plain(_) if !may_wait => return Ok(None),
            Self::Plain(socket) => socket.read(into).map(Some),
            Self::Tls(tls) => tls.read(into, may_wait),
        };
        // SIGSTOP followed by SIGCONT interrupts a blocking read.
        read.or_else(|error| if error.kind() == io::ErrorKind::Interrupted { Ok(None) } else { Err(error) })
    }
}

impl AsFd for Stream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket().as_fd()
    }
}

fn connect(address: &str, settings: &Settings, until: Instant) -> io::Result<TcpStream> {
    let mut last = io::Error::other("the name has no address");
    for place in address.to_socket_addrs()?.filter(|place| settings.allows(place)) {
        let left = until.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
        match TcpStream::connect_timeout(&place, left) {
            Ok(socket) => {
                socket.set_nodelay(true)?;
                socket.set_read_timeout(Some(left))?;
                socket.set_write_timeout(Some(left))?;
                return Ok(socket);
            }
            Err(error) => last = error,
        }
    }
    Err(last)
}

impl TlsStream {
    fn handshake(config: Arc<ClientConfig>, host: &str, mut socket: TcpStream) -> io::Result<Self> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let mut session = ClientConnection::new(config, name).map_err(io::Error::other)?;
        while session.is_handshaking() {
            session.complete_io(&mut socket)?;
        }
        Ok(Self { session, socket: BufReader::with_capacity(BUFFER_BYTES, socket) })
    }

    fn write_all(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let taken = self.session.writer().write(bytes)?;
            bytes = &bytes[taken..];
            self.flush()?;
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        while self.session.wants_write() {
            self.session.write_tls(self.socket.get_mut())?;
        }
        Ok(())
    }

    fn read(&mut self, into: &mut [u8], mut may_wait: bool) -> io::Result<Option<usize>> {
        loop {
            match self.session.reader().read(into) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => return read.map(Some),
            }
            if self.socket.buffer().is_empty() && !std::mem::take(&mut may_wait) {
                return Ok(None);
            }
            if self.session.read_tls(&mut self.socket)? == 0 {
                return Ok(Some(0));
            }
            self.session.process_new_packets().map_err(io::Error::other)?;
            // TLS control messages, such as key updates, may need a response.
            self.flush()?;
        }
    }
}
