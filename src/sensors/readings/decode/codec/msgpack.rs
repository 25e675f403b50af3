//! Decodes MessagePack.

use rmp::Marker;

use super::cursor::Cursor;
use crate::decode::document::{Builder, DecodeError};

/// The extension type -1.
const TIMESTAMP: u8 = 0xFF;

pub(super) fn decode(payload: &[u8], out: &mut Builder) -> Result<(), DecodeError> {
    let mut input = Cursor(payload);
    value(&mut input, out)?;
    input.expect_end()
}

fn value(input: &mut Cursor<'_>, out: &mut Builder) -> Result<(), DecodeError> {
    use Marker::*;
    let [byte] = input.array()?;
    let marker = Marker::from_u8(byte);
    // The bits of a number, or a length.
    let argument = match marker {
        FixPos(short) | FixMap(short) | FixArray(short) | FixStr(short) => short.into(),
        U8 | I8 | Str8 | Bin8 | Ext8 => input.unsigned(1)?,
        U16 | I16 | Str16 | Bin16 | Ext16 | Array16 | Map16 => input.unsigned(2)?,
        U32 | I32 | F32 | Str32 | Bin32 | Ext32 | Array32 | Map32 => input.unsigned(4)?,
        U64 | I64 | F64 => input.unsigned(8)?,
        FixExt1 | FixExt2 | FixExt4 | FixExt8 | FixExt16 => 1 << (byte - FixExt1.to_u8()),
        FixNeg(_) | Null | Reserved | False | True => byte.into(),
    };
    match marker {
        Reserved => return Err(DecodeError::BadMarker),
        Null => out.null(),
        False | True => out.boolean(marker == True),
        FixPos(_) | U8 | U16 | U32 | U64 => out.wide_integer(argument.into()),
        FixNeg(_) | I8 => out.integer((argument as i8).into()),
        I16 => out.integer((argument as i16).into()),
        I32 => out.integer((argument as i32).into()),
        I64 => out.integer(argument.cast_signed()),
        F32 => out.float(f32::from_bits(argument as u32)),
        F64 => out.double(f64::from_bits(argument)),
        FixStr(_) | Str8 | Str16 | Str32 => out.string(input.take(argument)?)?,
        Bin8 | Bin16 | Bin32 => out.bytes(input.take(argument)?),
        FixExt1 | FixExt2 | FixExt4 | FixExt8 | FixExt16 | Ext8 | Ext16 | Ext32 => extension(input, argument, out)?,
        FixArray(_) | Array16 | Array32 | FixMap(_) | Map16 | Map32 => {
            let is_map = matches!(marker, FixMap(_) | Map16 | Map32);
            let container = out.open(is_map)?;
            (0..argument).try_for_each(|_| out.item(is_map, |out| value(input, out)))?;
            out.close(container);
        }
    }
    Ok(())
}

fn extension(input: &mut Cursor<'_>, length: u64, out: &mut Builder) -> Result<(), DecodeError> {
    let (nanoseconds, seconds) = match (input.array()?, length) {
        ([TIMESTAMP], 4 | 8) => input.unsigned(length).map(|bits| (bits >> 34, bits & ((1 << 34) - 1)))?,
        ([TIMESTAMP], 12) => (input.unsigned(4)?, input.unsigned(8)?),
        _ => return input.take(length).map(|bytes| out.bytes(bytes)),
    };
    out.timestamp(seconds.cast_signed(), nanoseconds.cast_signed());
    Ok(())
}
