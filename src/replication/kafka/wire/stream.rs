//! The socket to a broker, with or without TLS.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_os::task;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio::net::{TcpStream, lookup_host};
use tokio_rustls::TlsConnector;

use super::cut;
use crate::auth::access::Settings;
use crate::error::RequestError;

/// Without a buffer, rustls reads only 4 KiB for each system call.
const BUFFER_BYTES: usize = 64 << 10;
/// The time for one TCP handshake. Starting again avoids the kernel's growing pauses between retransmissions, and lets the next
/// address of the name have its turn.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

pub(super) type Stream = Box<dyn Duplex>;

/// Connects to `host:port` and completes the TLS handshake, if any. `timeout` applies to each step.
pub(super) async fn connect(address: &str, settings: &Settings, timeout: Duration) -> Result<Stream, RequestError> {
    let unreachable = |source| RequestError::Unreachable { address: address.to_owned(), source: Arc::new(source) };
    let socket = async {
        task::timeout(timeout, cut::wait()).await.ok_or(io::ErrorKind::TimedOut)?;
        let targets = within(timeout, lookup_host(address)).await?.filter(|target| settings.allows(target)).collect();
        let socket = connect_to_any(targets, timeout, |to, timeout| within(timeout, TcpStream::connect(to))).await?;
        socket.set_nodelay(true)?;
        Ok(BufReader::with_capacity(BUFFER_BYTES, socket))
    };
    let socket = socket.await.map_err(unreachable)?;
    let Some(config) = settings.tls()? else { return Ok(Box::new(socket)) };
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    let secured = within(timeout, handshake(config, host, socket)).await;
    secured.map_err(|error| settings.explain_handshake_error(address, host, &error))
}

async fn within<T>(timeout: Duration, step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    task::timeout(timeout, step).await.ok_or(io::ErrorKind::TimedOut)?
}

/// Tries the targets in turn until one accepts, all have refused, or the time is over.
async fn connect_to_any<T, F: Future<Output = io::Result<T>>>(
    mut targets: Vec<SocketAddr>,
    timeout: Duration,
    mut connect: impl FnMut(SocketAddr, Duration) -> F,
) -> io::Result<T> {
    let until = Instant::now() + timeout;
    let mut last = io::Error::other("the name has no address");
    let share = timeout / u32::try_from(targets.len().max(1)).unwrap_or(u32::MAX);
    while !targets.is_empty() && Instant::now() < until {
        let target = targets.remove(0);
        match connect(target, share.clamp(Duration::from_millis(1), ATTEMPT_TIMEOUT)).await {
            Ok(socket) => return Ok(socket),
            Err(error) => last = error,
        }
        if last.kind() == io::ErrorKind::TimedOut {
            targets.push(target);
        }
    }
    Err(last)
}

async fn handshake(config: Arc<ClientConfig>, host: &str, socket: BufReader<TcpStream>) -> io::Result<Stream> {
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    Ok(Box::new(TlsConnector::from(config).connect(name, socket).await?))
}

#[cfg(test)]
mod tests {
    use io::ErrorKind::{ConnectionRefused, TimedOut};

    use super::*;

    #[test]
    fn a_silent_address_leaves_the_others_their_time_and_is_tried_again() {
        let targets = [1, 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port))).to_vec();
        let (mut attempts, mut outcomes) = (Vec::new(), [TimedOut, ConnectionRefused, TimedOut].into_iter());
        let connected = task::block_on(connect_to_any(targets, Duration::from_secs(600), |target, timeout| {
            attempts.push((target.port(), timeout));
            std::future::ready(outcomes.next().map_or(Ok(()), |kind| Err(kind.into())))
        }));
        assert!(connected.is_ok());
        assert_eq!(attempts, [1, 2, 1, 1].map(|port| (port, ATTEMPT_TIMEOUT)));
    }
}
