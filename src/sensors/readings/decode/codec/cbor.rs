//! Decodes CBOR, RFC 8949.

use std::borrow::Cow;

use ciborium_ll::{Header, simple, tag};
use num_bigint::{BigInt, Sign};

use super::cursor::Cursor;
use crate::decode::document::{Builder, DecodeError};
use crate::scalar::{DECIMAL_BYTES_MAX, Uuid};

const EPOCH_TIME: u64 = 1;
const DECIMAL_FRACTION: u64 = 4;
const UUID: u64 = 37;
const FLOAT32: u8 = 0xFA;
const BREAK: u8 = 0xFF;

pub(super) fn decode(payload: &[u8], out: &mut Builder) -> Result<(), DecodeError> {
    let mut input = Cursor(payload);
    value(&mut input, out)?;
    input.expect_end()
}

fn header(input: &mut Cursor<'_>) -> Result<Header, DecodeError> {
    ciborium_ll::Decoder::from(&mut input.0).pull().map_err(|error| match error {
        ciborium_ll::Error::Io(_) => DecodeError::Truncated,
        ciborium_ll::Error::Syntax(_) => DecodeError::BadMarker,
    })
}

fn value(input: &mut Cursor<'_>, out: &mut Builder) -> Result<(), DecodeError> {
    // Only the innermost tag matters.
    let mut tag = None;
    loop {
        let is_float32 = input.0.first() == Some(&FLOAT32);
        match (tag, header(input)?) {
            (_, first @ Header::Tag(tag::BIGPOS | tag::BIGNEG)) => out.number(integer(first, input)?),
            (_, Header::Tag(inner)) => {
                tag = Some(inner);
                continue;
            }
            (Some(EPOCH_TIME), Header::Positive(seconds)) => out.timestamp(seconds.try_into().unwrap_or(i64::MAX), 0),
            (Some(EPOCH_TIME), Header::Float(seconds)) if seconds.is_finite() => {
                out.instant((seconds * 1e6).round() as i64);
            }
            (Some(DECIMAL_FRACTION), Header::Array(Some(2))) => {
                let exponent = integer(header(input)?, input)?;
                out.number(format_args!("{}e{exponent}", integer(header(input)?, input)?));
            }
            (Some(UUID), Header::Bytes(Some(16))) => out.display(Uuid(input.array()?)),
            (_, Header::Positive(number)) => out.wide_integer(number.into()),
            (_, Header::Negative(number)) => out.wide_integer(!i128::from(number)),
            (_, Header::Float(number)) if is_float32 => out.float(number as f32),
            (_, Header::Float(number)) => out.double(number),
            (_, Header::Simple(flag @ (simple::FALSE | simple::TRUE))) => out.boolean(flag == simple::TRUE),
            (_, Header::Simple(simple::NULL | simple::UNDEFINED)) => out.null(),
            (_, Header::Simple(_) | Header::Break) => return Err(DecodeError::BadMarker),
            (_, Header::Bytes(length)) => out.bytes(&chunks(input, length)?),
            (_, Header::Text(length)) => out.string(&chunks(input, length)?)?,
            (_, Header::Array(length)) => items(input, length, false, out)?,
            (_, Header::Map(length)) => items(input, length, true, out)?,
        }
        return Ok(());
    }
}

fn items(input: &mut Cursor<'_>, length: Option<usize>, is_map: bool, out: &mut Builder) -> Result<(), DecodeError> {
    let container = out.open(is_map)?;
    for _ in 0..length.unwrap_or(usize::MAX) {
        if let (None, [BREAK, rest @ ..]) = (length, input.0) {
            input.0 = rest;
            break;
        }
        out.item(is_map, |out| value(input, out))?;
    }
    out.close(container);
    Ok(())
}

/// Reads the bytes of a string. A string without a length consists of chunks.
fn chunks<'a>(input: &mut Cursor<'a>, length: Option<usize>) -> Result<Cow<'a, [u8]>, DecodeError> {
    if let Some(length) = length {
        return input.take(length as u64).map(Cow::Borrowed);
    }
    let mut joined = Vec::new();
    loop {
        match header(input)? {
            Header::Bytes(Some(length)) | Header::Text(Some(length)) => joined.extend(input.take(length as u64)?),
            Header::Break => return Ok(Cow::Owned(joined)),
            _ => return Err(DecodeError::BadMarker),
        }
    }
}

/// Reads the integer or bignum that begins with the header `first`.
fn integer(first: Header, input: &mut Cursor<'_>) -> Result<BigInt, DecodeError> {
    let size = match first {
        Header::Positive(size) | Header::Negative(size) => BigInt::from(size),
        Header::Tag(tag::BIGPOS | tag::BIGNEG) => match header(input)? {
            Header::Bytes(Some(length @ ..=DECIMAL_BYTES_MAX)) => {
                BigInt::from_bytes_be(Sign::Plus, input.take(length as u64)?)
            }
            _ => return Err(DecodeError::LongDecimal),
        },
        _ => return Err(DecodeError::BadMarker),
    };
    Ok(if matches!(first, Header::Negative(_) | Header::Tag(tag::BIGNEG)) { !size } else { size })
}
