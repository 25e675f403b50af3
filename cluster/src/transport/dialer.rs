//! The dialling side: connects to one address for ever, holds the connection, tells what happens to it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use hotspare_types::Slot;
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use super::frame::{self, Frame, Kind, SpeaksTls};
use super::hello::{Hello, Refusal, Welcome};
use super::{Handler, Limits, Link, Links, OUT_MAX, net};
use crate::detector::Seen;
use crate::tls::{PeerTls, tls_refusal, wrong_slot};

/// For connecting and handshake together, where no reset came before.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// Between attempts while a peer is away.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// Between attempts while a peer refuses us.
const REFUSED_RETRY_AFTER: Duration = Duration::from_secs(1);
/// Between attempts where the peer is connected already, by another address.
const DUPLICATE_RETRY_AFTER: Duration = Duration::from_secs(1);
/// Between attempts within the probe after a reset.
const PROBE_RETRY_AFTER: Duration = Duration::from_millis(1);

enum Attempt {
    Connected(Box<Hello>, BufReader<net::Reading>, net::Writing),
    /// Nobody listens.
    NobodyThere,
    /// We are refused, or it is not whom we seek.
    Refused,
    Myself,
    Failed,
}

/// Connects to `address` until the agent stops. Ends if this node itself is there.
pub(crate) async fn dial_forever<H: Handler>(address: String, handler: Arc<H>, links: Arc<Links>, limits: Limits) {
    // Whose connection was reset here and is not yet back: only then a refusal says something of it.
    let mut lost: Option<Slot> = None;
    let mut probe_until: Option<Instant> = None;
    loop {
        let probing = probe_until.is_some_and(|until| Instant::now() < until);
        let pause = match attempt(&address, handler.as_ref(), &limits).await {
            Attempt::Connected(theirs, ..) if links.holds(&theirs) => DUPLICATE_RETRY_AFTER,
            Attempt::Connected(theirs, reading, writing) => {
                let reset = hold(&theirs, reading, writing, &handler, &links, &limits).await;
                lost = reset.then(|| theirs.slot.clone());
                probe_until = reset.then(|| Instant::now() + limits.probe_timeout);
                continue;
            }
            Attempt::NobodyThere => {
                probe_until = None;
                if let Some(slot) = &lost {
                    handler.seen(slot, Seen::Refused).await;
                }
                RETRY_AFTER
            }
            Attempt::Myself => return,
            Attempt::Refused => REFUSED_RETRY_AFTER,
            Attempt::Failed if probing => PROBE_RETRY_AFTER,
            Attempt::Failed => RETRY_AFTER,
        };
        sleep(pause).await;
    }
}

/// Whether the host at an address takes a connection in. Nothing is said on it.
pub(crate) async fn accepts_connections(address: &str, within: Duration) -> bool {
    net::dial(address, within).await.is_ok()
}

/// With TLS if this node has it. Where the two do not come to speak it, in plaintext, as long as that is allowed.
async fn attempt<H: Handler>(address: &str, handler: &H, limits: &Limits) -> Attempt {
    let mut tls = limits.tls.as_deref();
    loop {
        let refusal = match speak(address, handler, tls, limits).await {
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

/// The error: they do not come to speak, for TLS.
async fn speak<H: Handler>(
    address: &str,
    handler: &H,
    tls: Option<&PeerTls>,
    limits: &Limits,
) -> Result<Attempt, Refusal> {
    let stream = match net::dial(address, CONNECT_TIMEOUT).await {
        Ok(stream) => stream,
        Err(e) if e.kind() == io::ErrorKind::ConnectionRefused => return Ok(Attempt::NobodyThere),
        Err(_) => return Ok(Attempt::Failed),
    };
    let ours = handler.hello();
    let shake = async {
        let net::Conversation { reading, mut writing, names } = net::speak(stream, tls).await?;
        let mut reading = BufReader::new(reading);
        let hello = Frame::of(Kind::Hello, 0, &ours)?;
        frame::write(&mut writing, &hello, limits.frame_bytes_max).await?;
        let welcome = frame::read(&mut reading, limits.frame_bytes_max).await?.message::<Welcome>()?;
        Ok::<_, io::Error>((reading, writing, names, welcome))
    };
    let (reading, writing, names, welcome) = match timeout(CONNECT_TIMEOUT, shake).await {
        Ok(Ok(shaken)) => shaken,
        Ok(Err(error)) => return refusal_of(&error, address).map_or(Ok(Attempt::Failed), Err),
        Err(_) => return Ok(Attempt::Failed),
    };
    let refusal = match welcome {
        Welcome::Welcome { hello, .. } => {
            let wrong_slot = names.and_then(|names| wrong_slot(&names, &hello.slot));
            match wrong_slot.map_or_else(|| handler.check(&hello), Err) {
                Ok(_) => return Ok(Attempt::Connected(Box::new(hello), reading, writing)),
                Err(refusal) => refusal,
            }
        }
        Welcome::Refused(refusal) if refusal.reason != "myself" => {
            handler.refused_by(&ours, &refusal);
            return Ok(Attempt::Refused);
        }
        Welcome::Refused(refusal) => refusal,
    };
    if refusal.reason == "myself" {
        return Ok(Attempt::Myself);
    }
    handler.refused(&refusal);
    Ok(Attempt::Refused)
}

/// Why the two do not come to speak, if one of them does not speak TLS or refuses the other's certificate.
pub(super) fn refusal_of(error: &io::Error, address: &str) -> Option<Refusal> {
    if SpeaksTls::is_in(error) {
        let detail = format!(
            "the peer at {address} speaks TLS, and this node does not; set tls.peer_cert, tls.peer_key and tls.peer_ca here too"
        );
        return Some(Refusal::new("tls", detail));
    }
    tls_refusal(error, address)
}

/// Holds the connection until it breaks; tells whether the other side broke it.
async fn hold<H: Handler>(
    theirs: &Hello,
    mut reading: BufReader<net::Reading>,
    writing: net::Writing,
    handler: &Arc<H>,
    links: &Arc<Links>,
    limits: &Limits,
) -> bool {
    let (out, outgoing) = mpsc::channel(OUT_MAX);
    handler.spawn(write_all(outgoing, writing, limits.frame_bytes_max));
    let link = Arc::new(Link::new(theirs, out));
    links.add(link.clone());
    handler.seen(&theirs.slot, Seen::Connected { incarnation: link.incarnation }).await;
    let reset = loop {
        match timeout(limits.idle_max, frame::read(&mut reading, limits.frame_bytes_max)).await {
            Ok(Ok(frame)) => {
                if matches!(frame.kind, Kind::Response | Kind::RaftResponse) {
                    link.answered(frame);
                }
            }
            // Broken by what it says, not by its death.
            Ok(Err(e)) if e.kind() == io::ErrorKind::InvalidData => break false,
            Ok(Err(_)) => break true,
            Err(_) => break false,
        }
    };
    links.remove(&link);
    if reset {
        handler.seen(&theirs.slot, Seen::Reset { incarnation: link.incarnation }).await;
    }
    reset
}

/// Writes frames until the sender is gone or the connection breaks.
pub(super) async fn write_all(mut frames: mpsc::Receiver<Frame>, mut writing: net::Writing, bytes_max: usize) {
    while let Some(frame) = frames.recv().await {
        if frame::write(&mut writing, &frame, bytes_max).await.is_err() {
            break;
        }
    }
    let _ = writing.shutdown().await;
}
