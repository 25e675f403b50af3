//! The socket to a broker, with or without TLS. One thread can read while another writes.

use std::io::{self, BufRead as _, BufReader, Read, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_system::sync::Mutex;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection};

use super::cut;
use crate::auth::access::Settings;
use crate::error::RequestError;

/// Without a buffer, rustls reads only 4 KiB for each system call.
const BUFFER_BYTES: usize = 64 << 10;
/// The time for one TCP handshake. Starting again avoids the kernel's growing pauses between retransmissions, and lets the next
/// address of the name have its turn.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Stream {
    socket: TcpStream,
    /// Never locked while the socket blocks.
    tls: Option<Mutex<ClientConnection>>,
}

impl Stream {
    /// Connects to `host:port` and completes the TLS handshake, if any. `timeout` also applies to later writes.
    pub(super) fn connect(address: &str, settings: &Settings, timeout: Duration) -> Result<Self, RequestError> {
        let unreachable = |source| RequestError::Unreachable { address: address.to_owned(), source: Arc::new(source) };
        let connect = || {
            cut::wait(timeout)?;
            let targets = address.to_socket_addrs()?.filter(|target| settings.allows(target)).collect();
            let socket = connect_to_any(targets, timeout, TcpStream::connect_timeout)?;
            socket.set_nodelay(true)?;
            socket.set_read_timeout(Some(timeout))?;
            socket.set_write_timeout(Some(timeout))?;
            Ok(socket)
        };
        let mut socket = connect().map_err(unreachable)?;
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let tls = settings.tls()?.map(|config| handshake(config, host, &mut socket)).transpose();
        let tls = tls.map_err(|error| settings.explain_handshake_error(address, host, &error))?;
        socket.set_read_timeout(None).map_err(unreachable)?;
        Ok(Self { socket, tls: tls.map(Mutex::new) })
    }

    /// Only one thread at a time may call this.
    pub(super) fn write_all(&self, mut bytes: &[u8]) -> io::Result<()> {
        let Some(tls) = &self.tls else { return (&self.socket).write_all(bytes) };
        let mut encrypted = Vec::new();
        while !bytes.is_empty() {
            let mut session = tls.lock();
            bytes = &bytes[session.writer().write(bytes)?..];
            encrypted.clear();
            while session.wants_write() {
                session.write_tls(&mut encrypted)?;
            }
            drop(session);
            (&self.socket).write_all(&encrypted)?;
        }
        Ok(())
    }

    /// The reading half. It blocks until bytes arrive or [`Self::close`] is called.
    pub(super) fn reader(&self) -> impl Read {
        StreamReader { socket: BufReader::with_capacity(BUFFER_BYTES, &self.socket), tls: self.tls.as_ref() }
    }

    pub(super) fn close(&self) {
        // Fails only if the peer has already closed the socket.
        let _ = self.socket.shutdown(Shutdown::Both);
    }
}

struct StreamReader<'a> {
    socket: BufReader<&'a TcpStream>,
    tls: Option<&'a Mutex<ClientConnection>>,
}

impl Read for StreamReader<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = self.tls else { return self.socket.read(into) };
        loop {
            match tls.lock().reader().read(into) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => return read,
            }
            if self.socket.fill_buf()?.is_empty() {
                return Ok(0);
            }
            let mut session = tls.lock();
            session.read_tls(&mut self.socket)?;
            // A response to a TLS control message, such as a key update, leaves with the next write.
            session.process_new_packets().map_err(io::Error::other)?;
        }
    }
}

/// Tries the targets in turn until one accepts, all have refused, or the time is over.
fn connect_to_any<T>(
    mut targets: Vec<SocketAddr>,
    timeout: Duration,
    mut connect: impl FnMut(&SocketAddr, Duration) -> io::Result<T>,
) -> io::Result<T> {
    let (until, mut last) = (Instant::now() + timeout, io::Error::other("the name has no address"));
    let share = timeout / u32::try_from(targets.len().max(1)).unwrap_or(u32::MAX);
    while !targets.is_empty() && Instant::now() < until {
        let target = targets.remove(0);
        match connect(&target, share.clamp(Duration::from_millis(1), ATTEMPT_TIMEOUT)) {
            Ok(socket) => return Ok(socket),
            Err(error) => last = error,
        }
        if last.kind() == io::ErrorKind::TimedOut {
            targets.push(target);
        }
    }
    Err(last)
}

fn handshake(config: Arc<ClientConfig>, host: &str, socket: &mut TcpStream) -> io::Result<ClientConnection> {
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let mut session = ClientConnection::new(config, name).map_err(io::Error::other)?;
    while session.is_handshaking() {
        session.complete_io(socket)?;
    }
    Ok(session)
}

#[cfg(test)]
mod tests {
    use io::ErrorKind::{ConnectionRefused, TimedOut};

    use super::*;

    #[test]
    fn a_silent_address_leaves_the_others_their_time_and_is_tried_again() {
        let targets = [1, 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port))).to_vec();
        let (mut attempts, mut outcomes) = (Vec::new(), [TimedOut, ConnectionRefused, TimedOut].into_iter());
        let connected = connect_to_any(targets, Duration::from_secs(600), |target, timeout| {
            attempts.push((target.port(), timeout));
            outcomes.next().map_or(Ok(()), |kind| Err(kind.into()))
        });
        assert!(connected.is_ok());
        assert_eq!(attempts, [1, 2, 1, 1].map(|port| (port, ATTEMPT_TIMEOUT)));
    }
}
