//! The only lines that touch sockets; hotspare-system replaces them in a simulation.

use std::io::{self, Cursor};
use std::time::Duration;

use rustls::CommonState;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, join};
use tokio::time::timeout;

use super::frame;
use crate::tls::{PeerTls, dns_names};

/// Bytes that are read and thrown away so that the last words sent arrive: with unread ones the system would drop both.
const LAST_WORDS_BYTES: u64 = 64 * 1024;
/// Longest wait for them.
const LAST_WORDS_TIME: Duration = Duration::from_millis(200);

/// A connection, before anything is said.
pub(crate) type Stream = hotspare_system::net::TcpStream;
/// The reading half of a connection.
pub(crate) type Reading = Box<dyn AsyncRead + Send + Unpin>;
/// Its writing half.
pub(crate) type Writing = Box<dyn AsyncWrite + Send + Unpin>;
/// Where connections come in.
pub(crate) type Listener = hotspare_system::net::TcpListener;

/// Listens at `host:port`.
pub(crate) async fn listen(address: &str) -> io::Result<Listener> {
    Listener::bind(address).await
}

/// Takes the next connection in, ready for small messages; and where it comes from.
pub(crate) async fn accept(listener: &Listener) -> io::Result<(Stream, String)> {
    let (stream, from) = listener.accept().await?;
    stream.set_nodelay(true)?;
    Ok((stream, format!("{from:?}")))
}

/// Connects to `host:port`.
pub(crate) async fn dial(address: &str, within: Duration) -> io::Result<Stream> {
    let stream = timeout(within, Stream::connect(address)).await.map_err(|_| io::ErrorKind::TimedOut)??;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// A connection over which peers speak.
pub(crate) struct Conversation {
    pub(crate) reading: Reading,
    pub(crate) writing: Writing,
    /// DNS names of the other side's certificate; none where TLS is not spoken.
    pub(crate) names: Option<Vec<String>>,
}

/// Begins to speak on a connection that was dialled.
pub(crate) async fn speak(stream: Stream, tls: Option<&PeerTls>) -> io::Result<Conversation> {
    let Some(tls) = tls else { return Ok(plain(stream)) };
    let nobody = ServerName::try_from("hotspare-peer").map_err(io::Error::other)?;
    let stream = tls.connector().connect(nobody, stream).await?;
    let names = names(stream.get_ref().1);
    Ok(secured(stream, names))
}

/// Begins to listen on a connection that came in.
pub(crate) async fn listen_to(stream: Stream, tls: Option<&PeerTls>) -> io::Result<Conversation> {
    let Some(tls) = tls else { return Ok(plain(stream)) };
    let (mut reading, writing) = stream.into_split();
    let first = reading.read_u8().await?;
    let reading = Cursor::new([first]).chain(reading);
    if tls.allows_plaintext() && !frame::begins_tls(first) {
        return Ok(Conversation { reading: Box::new(reading), writing: Box::new(writing), names: None });
    }
    match tls.acceptor().accept(join(reading, writing)).into_fallible().await {
        Ok(stream) => {
            let names = names(stream.get_ref().1);
            Ok(secured(stream, names))
        }
        Err((error, stream)) => {
            // Why it is refused was sent just now.
            let (reading, writing) = stream.into_inner();
            last_words(reading, writing).await;
            Err(error)
        }
    }
}

/// Ends a connection so that what was sent last arrives.
pub(crate) async fn last_words(reading: impl AsyncRead + Unpin, mut writing: impl AsyncWrite + Unpin) {
    let end = async {
        writing.shutdown().await?;
        tokio::io::copy(&mut reading.take(LAST_WORDS_BYTES), &mut tokio::io::sink()).await
    };
    let _ = timeout(LAST_WORDS_TIME, end).await;
}

fn plain(stream: Stream) -> Conversation {
    let (reading, writing) = stream.into_split();
    Conversation { reading: Box::new(reading), writing: Box::new(writing), names: None }
}

fn secured(stream: impl AsyncRead + AsyncWrite + Send + 'static, names: Vec<String>) -> Conversation {
    let (reading, writing) = tokio::io::split(stream);
    Conversation { reading: Box::new(reading), writing: Box::new(writing), names: Some(names) }
}

fn names(session: &CommonState) -> Vec<String> {
    session.peer_certificates().and_then(|chain| chain.first()).map(dns_names).unwrap_or_default()
}
