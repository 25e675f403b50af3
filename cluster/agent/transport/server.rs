//! The server side: validates handshakes, receives notices and serves requests.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::BufReader;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{sleep, timeout};

use super::dialer::{refusal_of, write_all};
use super::frame::{self, Frame, Kind, UnexpectedTls};
use super::handshake::{Hello, Refusal, RefusalReason, Welcome};
use super::message::{Notice, Request};
use super::{Handler, SEND_QUEUE_MAX, TransportOptions, net};
use crate::tls::wrong_slot;

const HELLO_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of incoming connections. Further clients wait.
const CONNECTIONS_MAX: usize = 256;
/// Longest handshake message.
const HELLO_BYTES_MAX: usize = 64 * 1024;
/// Pause after a failed accept (too many open files).
const ACCEPT_RETRY_AFTER: Duration = Duration::from_millis(20);

/// Accepts connections until the agent stops.
pub(crate) async fn serve_forever<H: Handler>(
    listener: net::Listener,
    handler: Arc<H>,
    limits: TransportOptions,
) -> Infallible {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let permit = permits.clone().acquire_owned().await;
        match net::accept(&listener).await {
            Ok((stream, from)) => {
                let handler = handler.clone();
                let limits = limits.clone();
                let spawner = handler.clone();
                spawner.spawn(async move {
                    let _permit = permit;
                    if let Err(e) = connection(stream, &from, handler, &limits).await {
                        tracing::debug!(error = %e, "peer_connection_ended");
                    }
                });
            }
            Err(e) => {
                tracing::warn!(error = %e, "peer_accept_failed");
                sleep(ACCEPT_RETRY_AFTER).await;
            }
        }
    }
}

async fn connection<H: Handler>(
    stream: net::Stream,
    from: &str,
    handler: Arc<H>,
    limits: &TransportOptions,
) -> io::Result<()> {
    let connection = timeout(HELLO_TIMEOUT, net::start_server(stream, limits.tls.as_deref())).await;
    let connection = connection.map_err(|_| io::ErrorKind::TimedOut)?;
    let net::Connection { reading, mut writing, names } =
        connection.inspect_err(|error| report_refusal(error, from, handler.as_ref()))?;
    let mut reading = BufReader::new(reading);
    let first = timeout(HELLO_TIMEOUT, frame::read(&mut reading, HELLO_BYTES_MAX)).await;
    let first = match first.map_err(|_| io::ErrorKind::TimedOut)? {
        Err(error) if UnexpectedTls::caused(&error) => {
            report_refusal(&error, from, handler.as_ref());
            // Reply in plaintext, so that the client learns that this node does not use TLS.
            let refusal = Refusal::tls(error.to_string());
            let refused = Frame::encode(Kind::Welcome, 0, &Welcome::Refused(refusal))?;
            frame::write(&mut writing, &refused, limits.frame_bytes_max).await?;
            net::close_gracefully(reading, writing).await;
            return Ok(());
        }
        first => first?,
    };
    let theirs: Hello = match (first.kind, first.decode()) {
        (Kind::Hello, Ok(hello)) => hello,
        _ => {
            let reason = RefusalReason::Magic;
            handler.refused(&Refusal::new(reason, "a client that is not a hotspare peer connected".into()));
            return Ok(());
        }
    };
    let named = theirs.probing_slot().unwrap_or_else(|| theirs.slot.clone());
    let wrong_slot = names.and_then(|names| wrong_slot(&names, &named)).map(Refusal::tls);
    let welcome = match wrong_slot.map_or_else(|| handler.check(&theirs), Err) {
        Ok(protocol) => Welcome::Welcome { protocol, hello: handler.hello() },
        Err(refusal) => Welcome::Refused(refusal),
    };
    frame::write(&mut writing, &Frame::encode(Kind::Welcome, 0, &welcome)?, limits.frame_bytes_max).await?;
    if let Welcome::Refused(refusal) = welcome {
        if refusal.reason != RefusalReason::Myself {
            handler.refused(&refusal);
        }
        return Ok(());
    }
    if theirs.probing_slot().is_some() {
        return Ok(());
    }
    let (out, outgoing) = mpsc::channel(SEND_QUEUE_MAX);
    handler.spawn(write_all(outgoing, writing, limits.frame_bytes_max));
    loop {
        let next = timeout(limits.idle_max * 4, frame::read(&mut reading, limits.frame_bytes_max)).await;
        let frame = next.map_err(|_| io::ErrorKind::TimedOut)??;
        handle_frame(frame, &theirs, &handler, &out).await?;
    }
}

fn report_refusal<H: Handler>(error: &io::Error, from: &str, handler: &H) {
    if let Some(refusal) = refusal_of(error, from) {
        handler.refused(&refusal);
    }
}

async fn handle_frame<H: Handler>(
    frame: Frame,
    theirs: &Hello,
    handler: &Arc<H>,
    out: &mpsc::Sender<Frame>,
) -> io::Result<()> {
    let id = frame.id;
    match frame.kind {
        Kind::Notice => {
            let notice: Notice = frame.decode()?;
            if let Notice::Heartbeat(heartbeat) = &notice
                && let Some(refusal) = handler.check_removed(theirs, heartbeat)
            {
                handler.refused(&refusal);
                return Err(io::Error::new(io::ErrorKind::ConnectionAborted, refusal.detail));
            }
            if notice.gets_pong() {
                let _ = out.try_send(Frame { kind: Kind::Pong, id: 0, body: Vec::new() });
            }
            handler.notice(theirs, notice).await;
        }
        Kind::Request => {
            let request: Request = frame.decode()?;
            let serving = handler.clone();
            let theirs = theirs.clone();
            let out = out.clone();
            handler.spawn(async move {
                let response = serving.serve(&theirs, request).await;
                if let Ok(frame) = Frame::encode(Kind::Response, id, &response) {
                    let _ = out.send(frame).await;
                }
            });
        }
        Kind::RaftRequest => {
            let serving = handler.clone();
            let out = out.clone();
            handler.spawn(async move {
                let body = serving.serve_raft(frame.body).await;
                let _ = out.send(Frame { kind: Kind::RaftResponse, id, body }).await;
            });
        }
        Kind::Hello | Kind::Welcome | Kind::Response | Kind::RaftResponse | Kind::Pong => {}
    }
    Ok(())
}
