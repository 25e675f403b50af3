//! Decodes Protobuf messages.
//!
//! `protox` and `prost-reflect` parse the schemas. Their dynamic messages are not used, because they allocate for each
//! field. Fields may come in any order, so a message is first scanned, and then written in the order of its schema.

mod files;
mod plan;

use std::ops::Range;

pub(super) use plan::Plan;
use plan::{Cardinality, DELIMITED, FIXED32, FIXED64, Field, Form, GROUP_END, GROUP_START, Message, Type, VARINT};

use super::cursor::{Cursor, zigzag};
use crate::decode::document::{Builder, DecodeError};

const DEPTH_MAX: u32 = 127;
/// A larger stack of occurrences is freed before the next record.
const KEPT_OCCURRENCES_MAX: usize = 65_536;

/// One tag and its value in the payload. The default is the zero value of any type.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Occurrence {
    /// An index into [`Message::fields`].
    field: u32,
    is_delimited: bool,
    /// The bits of a number, or the length of delimited bytes.
    bits: u64,
    /// The offset after the value.
    end: usize,
}

/// Removes the reference to a message that follows a schema id, and returns the index of that message.
#[inline(always)]
pub(super) fn take_message(plan: &Plan, bytes: &mut &[u8]) -> Result<usize, DecodeError> {
    // Apicurio's serializer writes a delimited message whose first field is the name.
    if let [outer, 0x0A, length, rest @ ..] = *bytes
        && outer.checked_sub(2) == Some(*length)
        && let Some((name, rest)) = rest.split_at_checked(usize::from(*length))
        && let Some(message) = std::str::from_utf8(name).ok().and_then(|name| plan.find(name))
    {
        *bytes = rest;
        return Ok(message);
    }
    // Confluent's serializers write a path of indexes. The empty path means the first message.
    let mut input = Cursor(bytes);
    let (mut siblings, mut message) = (&plan.top_level, plan.top_level.first());
    for _ in 0..input.signed()?.cast_unsigned() {
        message = usize::try_from(input.signed()?).ok().and_then(|index| siblings.get(index));
        siblings = &plan.messages[*message.ok_or(DecodeError::UnknownMessage)?].nested;
    }
    *bytes = input.0;
    message.copied().ok_or(DecodeError::UnknownMessage)
}

pub(super) fn decode(
    plan: &Plan,
    message: usize,
    payload: &[u8],
    stack: &mut Vec<Occurrence>,
    out: &mut Builder,
) -> Result<(), DecodeError> {
    let message = plan.messages.get(message).filter(|message| !matches!(message.form, Form::MapEntry));
    out.use_names(&plan.names);
    if stack.capacity() > KEPT_OCCURRENCES_MAX {
        *stack = Vec::new();
    }
    let message = message.ok_or(DecodeError::UnknownMessage)?;
    let mut decoder = Decoder { plan, payload, stack, out, depth: 1 };
    if message.is_simple && decoder.ordered_object(&message.fields).is_ok() {
        return Ok(());
    }
    decoder.out.clear();
    decoder.depth = 0;
    decoder
        .delimited(message, Occurrence { field: 0, is_delimited: true, bits: payload.len() as u64, end: payload.len() })
}

/// Whether the bytes are well-formed fields, after a path of message indexes if `has_path` is set.
pub fn looks_like_protobuf(bytes: &[u8], has_path: bool) -> bool {
    let skip_all = |mut input: Cursor<'_>| {
        for _ in 0..if has_path { input.signed().ok()? } else { 0 } {
            input.signed().ok().filter(|index| *index >= 0)?;
        }
        while !input.0.is_empty() {
            let tag = input.varint().ok().filter(|tag| *tag >= 8)?;
            read(&mut input, tag as u8 & 7).ok()?;
        }
        Some(())
    };
    skip_all(Cursor(bytes)).is_some()
}

struct Decoder<'a> {
    plan: &'a Plan,
    payload: &'a [u8],
    /// The occurrences in the current message and in the messages around it.
    stack: &'a mut Vec<Occurrence>,
    out: &'a mut Builder,
    depth: u32,
}

impl<'a> Decoder<'a> {
    #[inline]
    fn bytes(&self, Occurrence { is_delimited, bits, end, .. }: Occurrence) -> &'a [u8] {
        if is_delimited { &self.payload[end - bits as usize..end] } else { &[] }
    }

    /// Reads the whole payload in one pass. Fails unless its fields are known, unique and in order, as serializers write them.
    #[inline]
    fn ordered_object(&mut self, fields: &[Field]) -> Result<(), DecodeError> {
        let (plan, object, mut input) = (self.plan, self.out.open(true)?, Cursor(self.payload));
        for field in fields {
            self.out.name(field.name);
            let (mut rest, mut found) = (input, Occurrence::default());
            if rest.varint() == Ok(field.number << 3 | u64::from(field.wire_type)) {
                found.bits = read(&mut rest, field.wire_type)?;
                (found.is_delimited, found.end) = (field.wire_type == DELIMITED, self.payload.len() - rest.0.len());
                input = rest;
            } else if field.cardinality == Cardinality::Optional {
                self.out.null();
                continue;
            }
            match &field.kind {
                Type::Message(index) => self.delimited(&plan.messages[*index], found)?,
                kind => self.value(kind, found, 0..0)?,
            }
        }
        self.out.close_record(object, fields.len());
        input.expect_end()
    }

    /// Reads a message that occurs once, outside any scanned message.
    fn delimited(&mut self, message: &Message, occurrence: Occurrence) -> Result<(), DecodeError> {
        self.stack.clear();
        self.stack.push(occurrence);
        self.message(message, 0..1)
    }

    /// Pushes the known fields in `stack[parts]`, sorted by field. A message that occurs several times is merged.
    #[inline]
    fn scan(&mut self, fields: &[Field], parts: Range<usize>) -> Result<(), DecodeError> {
        let (base, mut previous, mut is_sorted) = (self.stack.len(), 0, true);
        for part in parts {
            let part = self.stack[part];
            let mut input = Cursor(self.bytes(part));
            while !input.0.is_empty() {
                let tag = input.varint()?;
                let (number, wire_type) = (tag >> 3, tag as u8 & 7);
                let bits = read(&mut input, wire_type)?;
                // Most messages number their fields from 1 without gaps.
                let mut index = number.checked_sub(1).ok_or(DecodeError::BadMarker)? as usize;
                if fields.get(index).is_none_or(|field| field.number != number) {
                    let Ok(found) = fields.binary_search_by_key(&number, |field| field.number) else { continue };
                    index = found;
                }
                let (field, is_delimited) = (&fields[index], wire_type == DELIMITED);
                // Skipping a field of the wrong type, as generated code does, would invent a reading of 0.
                if wire_type != field.wire_type && !(is_delimited && field.cardinality == Cardinality::Repeated) {
                    return Err(DecodeError::SchemaMismatch);
                }
                (is_sorted, previous) = (is_sorted && previous <= index, index);
                self.stack.push(Occurrence { field: index as u32, is_delimited, bits, end: part.end - input.0.len() });
            }
        }
        if !is_sorted {
            self.stack[base..].sort_by_key(|occurrence| occurrence.field);
        }
        Ok(())
    }

    fn message(&mut self, message: &Message, parts: Range<usize>) -> Result<(), DecodeError> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(DecodeError::TooDeep);
        }
        let base = self.stack.len();
        self.scan(&message.fields, parts)?;
        let last = |field| self.stack[base..].iter().rfind(|it| it.field == field).copied().unwrap_or_default();
        match message.form {
            Form::Object => self.object(&message.fields, base)?,
            Form::Timestamp => {
                let (seconds, nanoseconds) = (last(0).bits.cast_signed(), last(1).bits as i32);
                self.out.timestamp(seconds, nanoseconds.into());
            }
            Form::Duration => {
                let time_ns = i128::from(last(0).bits.cast_signed()) * 1_000_000_000 + i128::from(last(1).bits as i32);
                self.out.decimal(&time_ns.to_be_bytes(), 9)?;
            }
            Form::Decimal => {
                let (unscaled, scale) = (self.bytes(last(0)), last(2).bits as i32);
                self.out.decimal(unscaled, scale.into())?;
            }
            Form::Wrapper | Form::Variant | Form::MapEntry => self.unwrapped(message, base)?,
        }
        self.stack.truncate(base);
        self.depth -= 1;
        Ok(())
    }

    #[inline]
    fn object(&mut self, fields: &[Field], base: usize) -> Result<(), DecodeError> {
        let (object, mut next) = (self.out.open(true)?, base);
        for (index, field) in (0..).zip(fields) {
            let mut own = self.run(next, index);
            next = own.end;
            let is_in_oneof = matches!(field.cardinality, Cardinality::OneOf(_));
            if is_in_oneof && !own.is_empty() {
                // Setting another member of a oneof clears this one.
                let is_rival =
                    |it: &&Occurrence| it.field != index && fields[it.field as usize].cardinality == field.cardinality;
                let cleared_at = self.stack[base..].iter().filter(is_rival).map(|it| it.end).max().unwrap_or(0);
                own.start += self.stack[own.clone()].partition_point(|it| it.end < cleared_at);
            }
            // The other members of a oneof are absent instead of null: they are not missing measurements.
            if !is_in_oneof || !own.is_empty() {
                self.out.name(field.name);
                self.field(field, own)?;
            }
        }
        self.out.close(object);
        Ok(())
    }

    /// Appends the fields of a message without an object around them.
    #[inline(never)]
    fn unwrapped(&mut self, Message { fields, form, .. }: &Message, base: usize) -> Result<(), DecodeError> {
        if let Form::Variant = form {
            match (base..self.stack.len()).max_by_key(|at| self.stack[*at].end) {
                Some(at) => self.field(&fields[self.stack[at].field as usize], at..at + 1)?,
                None => self.out.null(),
            }
            return Ok(());
        }
        let (position, first) = (self.out.position(), self.run(base, 0));
        self.field(&fields[0], first.clone())?;
        if let Form::MapEntry = form {
            self.out.make_key(position)?;
            self.field(&fields[1], self.run(first.end, 1))?;
        }
        Ok(())
    }

    /// The occurrences of a field, which begin at `start` if there are any.
    #[inline]
    fn run(&self, start: usize, field: u32) -> Range<usize> {
        let mut end = start;
        while self.stack.get(end).is_some_and(|it| it.field == field) {
            end += 1;
        }
        start..end
    }

    #[inline(always)]
    fn field(&mut self, field: &Field, own: Range<usize>) -> Result<(), DecodeError> {
        let last = match field.cardinality {
            Cardinality::Repeated | Cardinality::Map => return self.repeated(field, own),
            _ if !own.is_empty() => self.stack[own.end - 1],
            Cardinality::Implicit => Occurrence::default(),
            Cardinality::Optional | Cardinality::OneOf(_) => {
                self.out.null();
                return Ok(());
            }
        };
        self.value(&field.kind, last, own)
    }

    #[inline(never)]
    fn repeated(&mut self, field: &Field, own: Range<usize>) -> Result<(), DecodeError> {
        let container = self.out.open(field.cardinality == Cardinality::Map)?;
        for at in own {
            self.out.check_size()?;
            let occurrence = self.stack[at];
            if field.wire_type == DELIMITED || !occurrence.is_delimited {
                self.value(&field.kind, occurrence, at..at + 1)?;
                continue;
            }
            let mut packed = Cursor(self.bytes(occurrence));
            while !packed.0.is_empty() {
                self.out.check_size()?;
                let bits = read(&mut packed, field.wire_type)?;
                self.value(&field.kind, Occurrence { bits, ..Occurrence::default() }, 0..0)?;
            }
        }
        self.out.close(container);
        Ok(())
    }

    /// Appends a scalar from its `last` occurrence, or a message from `all`.
    #[inline(always)]
    fn value(&mut self, kind: &Type, last: Occurrence, all: Range<usize>) -> Result<(), DecodeError> {
        let (plan, bits) = (self.plan, last.bits);
        match kind {
            Type::Null => self.out.null(),
            Type::Bool => self.out.boolean(bits != 0),
            Type::Int32 => self.out.integer((bits as i32).into()),
            Type::Int64 => self.out.integer(bits.cast_signed()),
            Type::Unsigned => self.out.wide_integer(bits.into()),
            Type::Zigzag => self.out.integer(zigzag(bits)),
            Type::Float => self.out.float(f32::from_bits(bits as u32)),
            Type::Double => self.out.double(f64::from_bits(bits)),
            Type::String => self.out.string(self.bytes(last))?,
            Type::Bytes => self.out.bytes(self.bytes(last)),
            Type::Enum(symbols) => match symbols.get(&(bits as i32)) {
                Some(symbol) => self.out.symbol(*symbol),
                None => self.out.integer((bits as i32).into()),
            },
            Type::Message(index) => return self.message(&plan.messages[*index], all),
        }
        Ok(())
    }
}

/// Reads the value after a tag. Returns the bits of a number, or the length of delimited bytes.
#[inline(always)]
fn read(input: &mut Cursor<'_>, wire_type: u8) -> Result<u64, DecodeError> {
    match wire_type {
        VARINT => input.varint(),
        FIXED64 => input.array().map(u64::from_le_bytes),
        FIXED32 => input.array().map(|bytes| u32::from_le_bytes(bytes).into()),
        DELIMITED => input.varint().and_then(|length| input.take(length).map(|_| length)),
        GROUP_START => {
            *input = after_group(*input)?;
            Ok(0)
        }
        _ => Err(DecodeError::BadMarker),
    }
}

#[cold]
fn after_group(mut input: Cursor<'_>) -> Result<Cursor<'_>, DecodeError> {
    let mut depth = 1usize;
    while depth > 0 {
        match input.varint()? as u8 & 7 {
            GROUP_START => depth += 1,
            GROUP_END => depth -= 1,
            wire_type => _ = read(&mut input, wire_type)?,
        }
    }
    Ok(input)
}
