//! The client side: maintains a connection to one peer address and reports resets to the failure detector.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hotspare_cluster_core::detector::Observation;
use hotspare_types::Slot;
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use super::frame::{self, Frame, Kind, UnexpectedTls};
use super::handshake::{Hello, Refusal, RefusalReason, Welcome};
use super::{Handler, Link, Links, Request, Response, SEND_QUEUE_MAX, TransportOptions, net};
use crate::tls::{PeerTls, handshake_failure, wrong_slot};

#[cfg(test)]
mod tests;

/// The timeout for connecting, and again for the handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// The retry delay while a peer is unreachable.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// The retry delay after a rejected handshake.
const REFUSED_RETRY_AFTER: Duration = Duration::from_secs(1);
/// The retry delay if the address leads to this node, or to a peer that is already connected through another address.
const DUPLICATE_RETRY_AFTER: Duration = Duration::from_secs(1);
/// The retry delay right after a connection reset.
const PROBE_RETRY_AFTER: Duration = Duration::from_millis(1);

enum Attempt {
    Connected {
        theirs: Box<Hello>,
        reading: BufReader<net::ReadHalf>,
        writing: net::WriteHalf,
        resolved: String,
    },
    NotListening,
    /// One side rejected the handshake.
    Refused,
    Myself,
    Failed,
}

/// How a connection has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    /// The peer reset or closed it.
    Reset,
    /// It timed out, or the peer broke the protocol. Neither is evidence that the peer died.
    Abandoned,
    /// Another connection has replaced it, so a refusal at this address is no evidence that the peer died.
    Replaced,
}

/// Keeps reconnecting to `address` until the agent stops. An address that leads to this node may belong to a missing peer.
pub(crate) async fn dial_forever<H: Handler>(
    address: String,
    handler: Arc<H>,
    links: Arc<Links>,
    limits: TransportOptions,
) {
    let mut last_peer: Option<Slot> = None;
    // After a reset: the resolved address, so that the proof of death needs no name lookup, and until when to try it.
    let mut probe: Option<(String, Instant)> = None;
    loop {
        probe.take_if(|(_, until)| Instant::now() >= *until);
        let target = probe.as_ref().map_or(&address, |(resolved, _)| resolved);
        let pause = match attempt(target, handler.as_ref(), &limits).await {
            Attempt::Connected { theirs, .. } if links.reject_duplicate(&theirs) => DUPLICATE_RETRY_AFTER,
            Attempt::Connected { theirs, reading, writing, resolved } => {
                let end = run_connection(&address, &theirs, reading, writing, &handler, &links, &limits).await;
                last_peer = (end != End::Replaced).then_some(theirs.slot);
                probe = (end == End::Reset).then(|| (resolved, Instant::now() + limits.probe_timeout));
                continue;
            }
            Attempt::NotListening => {
                probe = None;
                if let Some(slot) = &last_peer {
                    handler.observe(slot, Observation::Refused).await;
                }
                RETRY_AFTER
            }
            Attempt::Myself => {
                while !handler.lacks_a_peer() {
                    sleep(DUPLICATE_RETRY_AFTER).await;
                }
                DUPLICATE_RETRY_AFTER
            }
            Attempt::Refused => REFUSED_RETRY_AFTER,
            Attempt::Failed if probe.is_some() => PROBE_RETRY_AFTER,
            Attempt::Failed => RETRY_AFTER,
        };
        sleep(pause).await;
    }
}

/// Sends one request on a new connection to the peer in `slot`. The caller limits the time.
pub(crate) async fn request_once<H: Handler>(
    address: &str,
    slot: &Slot,
    handler: &H,
    limits: &TransportOptions,
    request: &Request,
) -> io::Result<Response> {
    match attempt(address, handler, limits).await {
        Attempt::Connected { theirs, mut reading, mut writing, .. } if theirs.slot == *slot => {
            frame::write(&mut writing, &Frame::encode(Kind::Request, 1, request)?, limits.frame_bytes_max).await?;
            frame::read(&mut reading, limits.frame_bytes_max).await?.decode()
        }
        _ => Err(io::Error::other(format!("cannot connect to {address}"))),
    }
}

/// Whether the address accepts a TCP connection. Sends no data.
pub(crate) async fn accepts_connections(address: &str, within: Duration) -> bool {
    matches!(timeout(within, net::dial(address, within)).await, Ok(Ok(_)))
}

/// Connects with TLS if it is configured, and falls back to plaintext if that is allowed.
async fn attempt<H: Handler>(address: &str, handler: &H, limits: &TransportOptions) -> Attempt {
    let mut tls = limits.tls.as_deref();
    loop {
        let refusal = match connect(address, handler, tls, limits).await {
            Ok(attempt) => return attempt,
            Err(refusal) => refusal,
        };
        if !tls.is_some_and(PeerTls::allows_plaintext) {
            handler.refused(&refusal);
            return Attempt::Refused;
        }
        tracing::warn!(detail = refusal.detail, "peer_in_plaintext");
        tls = None;
    }
}

/// Connects and performs the handshake. Only a TLS failure is returned as an error.
async fn connect<H: Handler>(
    address: &str,
    handler: &H,
    tls: Option<&PeerTls>,
    limits: &TransportOptions,
) -> Result<Attempt, Refusal> {
    let (stream, resolved) = match net::dial(address, CONNECT_TIMEOUT).await {
        Ok(connected) => connected,
        Err(e) if e.kind() == io::ErrorKind::ConnectionRefused => return Ok(Attempt::NotListening),
        Err(_) => return Ok(Attempt::Failed),
    };
    let ours = handler.hello();
    let handshake = async {
        let net::Connection { reading, mut writing, names } = net::start_client(stream, tls).await?;
        let mut reading = BufReader::new(reading);
        let hello = Frame::encode(Kind::Hello, 0, &ours)?;
        frame::write(&mut writing, &hello, limits.frame_bytes_max).await?;
        let welcome = frame::read(&mut reading, limits.frame_bytes_max).await?.decode::<Welcome>()?;
        Ok::<_, io::Error>((reading, writing, names, welcome))
    };
    let (reading, writing, names, welcome) = match timeout(CONNECT_TIMEOUT, handshake).await {
        Ok(Ok(result)) => result,
        Ok(Err(error)) => return refusal_of(&error, address).map_or(Ok(Attempt::Failed), Err),
        Err(_) => return Ok(Attempt::Failed),
    };
    let refusal = match welcome {
        Welcome::Welcome { hello, .. } => {
            let wrong_slot = names.and_then(|names| wrong_slot(&names, &hello.slot)).map(Refusal::tls);
            match wrong_slot.map_or_else(|| handler.check(&hello), Err) {
                Ok(_) => return Ok(Attempt::Connected { theirs: Box::new(hello), reading, writing, resolved }),
                Err(refusal) => refusal,
            }
        }
        Welcome::Refused(refusal) if refusal.reason != RefusalReason::Myself => {
            handler.refused_by(&ours, &refusal);
            return Ok(Attempt::Refused);
        }
        Welcome::Refused(refusal) => refusal,
    };
    if refusal.reason == RefusalReason::Myself {
        return Ok(Attempt::Myself);
    }
    handler.refused(&refusal);
    Ok(Attempt::Refused)
}

/// Converts an IO error to a refusal if the cause is a TLS mismatch or a rejected certificate.
pub(super) fn refusal_of(error: &io::Error, address: &str) -> Option<Refusal> {
    if UnexpectedTls::caused(error) {
        let detail = format!(
            "the peer at {address} speaks TLS, and this node does not; set tls.peer_cert, tls.peer_key and tls.peer_ca here too"
        );
        return Some(Refusal::tls(detail));
    }
    handshake_failure(error, address).map(Refusal::tls)
}

/// Offers the connection as the link to its peer until it ends.
async fn run_connection<H: Handler>(
    address: &str,
    theirs: &Hello,
    reading: BufReader<net::ReadHalf>,
    writing: net::WriteHalf,
    handler: &Arc<H>,
    links: &Arc<Links>,
    limits: &TransportOptions,
) -> End {
    let (out, outgoing) = mpsc::channel(SEND_QUEUE_MAX);
    handler.spawn(write_all(outgoing, writing, limits.frame_bytes_max));
    let link = Arc::new(Link::new(theirs, out));
    links.add(link.clone());
    handler.observe(&theirs.slot, Observation::Connected { incarnation: link.incarnation }).await;
    let end = tokio::select! {
        biased;
        end = read_responses(&link, reading, limits) => end,
        never = recheck_address(address, &link, handler.as_ref(), limits) => match never {},
    };
    if !links.remove(&link) {
        return End::Replaced;
    }
    if end == End::Reset {
        handler.observe(&theirs.slot, Observation::Reset { incarnation: link.incarnation }).await;
    }
    end
}

/// Reads responses until the connection ends.
async fn read_responses(link: &Link, mut reading: BufReader<net::ReadHalf>, limits: &TransportOptions) -> End {
    loop {
        match timeout(limits.idle_max, frame::read(&mut reading, limits.frame_bytes_max)).await {
            Ok(Ok(frame)) => match frame.kind {
                Kind::Response | Kind::RaftResponse => link.complete(frame),
                Kind::Pong => link.round_trip.lock().acknowledged(std::time::Instant::now()),
                _ => {}
            },
            Ok(Err(e)) if e.kind() != io::ErrorKind::InvalidData => return End::Reset,
            Ok(Err(_)) | Err(_) => return End::Abandoned,
        }
    }
}

/// Checks where `address` leads whenever another address reaches the same peer while some peer is missing.
///
/// A stale DNS record can lead to a node that has inherited the IP address. Keeping that connection would leave the right node
/// unconnected forever. So the other dialer replaces the link, this connection times out, and `address` is dialed again.
async fn recheck_address<H: Handler>(address: &str, link: &Link, handler: &H, limits: &TransportOptions) -> Infallible {
    loop {
        link.duplicated.notified().await;
        if handler.lacks_a_peer()
            && matches!(attempt(address, handler, limits).await, Attempt::Connected { theirs, .. } if theirs.slot != link.slot)
        {
            link.is_misdirected.store(true, Ordering::Release);
        }
    }
}

/// Writes frames until the sender is gone or the connection breaks.
pub(super) async fn write_all(mut frames: mpsc::Receiver<Frame>, mut writing: net::WriteHalf, bytes_max: usize) {
    while let Some(frame) = frames.recv().await {
        if frame::write(&mut writing, &frame, bytes_max).await.is_err() {
            break;
        }
    }
    let _ = writing.shutdown().await;
}
