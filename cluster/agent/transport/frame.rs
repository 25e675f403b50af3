//! The wire frame: length, kind, request id and body.

use std::io;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The format version, which is the first byte of a message body.
const FORMAT: u8 = 1;

/// The size of the kind and the request id.
const HEAD_BYTES: usize = 9;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Kind {
    /// The client's handshake.
    Hello = 1,
    /// The server's handshake response.
    Welcome = 2,
    /// A one-way message, such as a heartbeat or an assignment.
    Notice = 3,
    Request = 4,
    Response = 5,
    RaftRequest = 6,
    RaftResponse = 7,
    /// Acknowledges a heartbeat, so that the client can detect a dead connection.
    Pong = 8,
}

impl Kind {
    fn from_byte(byte: u8) -> Option<Self> {
        Some(match byte {
            1 => Self::Hello,
            2 => Self::Welcome,
            3 => Self::Notice,
            4 => Self::Request,
            5 => Self::Response,
            6 => Self::RaftRequest,
            7 => Self::RaftResponse,
            8 => Self::Pong,
            _ => return None,
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Frame {
    pub(crate) kind: Kind,
    /// The request id, or 0 if no response is expected.
    pub(crate) id: u64,
    pub(crate) body: Vec<u8>,
}

impl Frame {
    pub(crate) fn encode<T: Serialize>(kind: Kind, id: u64, message: &T) -> io::Result<Self> {
        let mut body = vec![FORMAT];
        serde_json::to_writer(&mut body, message).map_err(io::Error::other)?;
        Ok(Self { kind, id, body })
    }

    pub(crate) fn decode<T: for<'de> Deserialize<'de>>(&self) -> io::Result<T> {
        let bad = |why: String| io::Error::new(io::ErrorKind::InvalidData, why);
        match self.body.split_first() {
            Some((&FORMAT, json)) => serde_json::from_slice(json).map_err(|e| bad(e.to_string())),
            Some((other, _)) => Err(bad(format!("message of format {other}, but this version reads {FORMAT}"))),
            None => Err(bad("empty message".into())),
        }
    }
}

/// TLS data arrived on a plaintext connection.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the other side speaks TLS, and this one does not")]
pub(crate) struct UnexpectedTls;

impl UnexpectedTls {
    /// Whether `error` wraps an `UnexpectedTls`.
    pub(crate) fn caused(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|inner| inner.is::<Self>())
    }
}

/// Whether a byte starts a TLS handshake or alert. A frame that started with it would exceed 300 MiB.
pub(super) fn begins_tls(first: u8) -> bool {
    matches!(first, 0x15 | 0x16)
}

fn is_tls(length: u32) -> bool {
    matches!(length.to_be_bytes(), [first, 3, 0..=4, _] if begins_tls(first))
}

/// Writes a frame; one longer than `bytes_max` is refused before anything is sent.
pub(crate) async fn write<W: AsyncWrite + Unpin>(to: &mut W, frame: &Frame, bytes_max: usize) -> io::Result<()> {
    let length = HEAD_BYTES + frame.body.len();
    if length > bytes_max {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("a message of {length} bytes is longer than peers.frame_bytes_max, {bytes_max}"),
        ));
    }
    let mut bytes = Vec::with_capacity(4 + length);
    bytes.extend_from_slice(&u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
    bytes.push(frame.kind as u8);
    bytes.extend_from_slice(&frame.id.to_be_bytes());
    bytes.extend_from_slice(&frame.body);
    to.write_all(&bytes).await?;
    to.flush().await
}

/// Reads the next frame. Fails if it exceeds `bytes_max` or has an unknown kind.
pub(crate) async fn read<R: AsyncRead + Unpin>(from: &mut R, bytes_max: usize) -> io::Result<Frame> {
    let bad = |why: String| io::Error::new(io::ErrorKind::InvalidData, why);
    let length = from.read_u32().await?;
    if is_tls(length) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, UnexpectedTls));
    }
    let length = length as usize;
    if length < HEAD_BYTES || length > bytes_max {
        return Err(bad(format!("a message has {length} bytes; the allowed range is {HEAD_BYTES} to {bytes_max}")));
    }
    let kind = from.read_u8().await?;
    let kind = Kind::from_byte(kind).ok_or_else(|| bad(format!("unknown message kind {kind}")))?;
    let id = from.read_u64().await?;
    let mut body = vec![0; length - HEAD_BYTES];
    from.read_exact(&mut body).await?;
    Ok(Frame { kind, id, body })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn frames_round_trip() {
        let frame = Frame::encode(Kind::Request, 7, &"question").unwrap();
        let mut bytes = Vec::new();
        write(&mut bytes, &frame, 100).await.unwrap();
        let back = read(&mut bytes.as_slice(), 100).await.unwrap();
        assert_eq!(back, frame);
        assert_eq!(back.decode::<String>().unwrap(), "question");
    }

    #[tokio::test]
    async fn malformed_and_oversized_frames_are_rejected() {
        for bytes in [
            &[][..],
            &[0, 0, 0, 1, 3],
            &[0xff; 32],
            &[0, 0, 0, 9, 99, 0, 0, 0, 0, 0, 0, 0, 0],
            b"GET / HTTP/1.1\r\n\r\n",
        ] {
            assert!(read(&mut &bytes[..], 1024).await.is_err());
        }
        for bytes in [[0x16, 3, 1, 2, 0, 1], [0x15, 3, 3, 0, 2, 2]] {
            assert!(UnexpectedTls::caused(&read(&mut &bytes[..], usize::MAX).await.unwrap_err()));
        }
        let long = Frame { kind: Kind::Notice, id: 0, body: vec![0; 2000] };
        assert!(write(&mut Vec::new(), &long, 1024).await.is_err());
    }
}
