//! Builds a [`Document`] from the values of a format other than JSON.

use std::fmt::{Display, Write as _};
use std::sync::Arc;

use base64::Engine as _;

use super::parser::{DEPTH_MAX, number_end};
use super::{BadJson, DecodeSettings, Document, KEPT_NODES_MAX, Kind, Node, Scratch};
use crate::scalar::{self, Decimal};
use crate::scan::short_text;

/// Avro nulls and Protobuf defaults take no bytes, so a short record can stand for any number of nodes. A document may
/// have `NODES_FREE` nodes and `NODES_PER_BYTE` more for each byte, up to `NODES_MAX`.
const NODES_FREE: usize = 1 << 14;
const NODES_PER_BYTE: usize = 64;
const NODES_MAX: usize = 1 << 21;

/// Why bytes are not valid in their format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecodeError {
    Truncated,
    TrailingBytes,
    TooDeep,
    TooManyValues,
    NotUtf8,
    LongDecimal,
    BadMarker,
    BadKey,
    SchemaMismatch,
    UnknownMessage,
    CellCount,
    AmbiguousNumber,
    LongColumnName,
    NoContainer,
    BadOwnSchema,
    UnknownCodec,
    BadBlock,
    TooLarge,
}

impl DecodeError {
    pub fn message(self) -> &'static str {
        match self {
            Self::Truncated => "the data ends in the middle of a field, or a length prefix is wrong",
            Self::TrailingBytes => "bytes remain after the last field",
            Self::TooDeep => "it is nested more than 127 levels deep",
            Self::TooManyValues => "the record decodes to more fields than the limit for its size",
            Self::NotUtf8 => "a string is not UTF-8",
            Self::LongDecimal => "a decimal has more than 64 bytes",
            Self::BadMarker => "a type marker is invalid",
            Self::BadKey => "a map key is not a string, number or timestamp",
            Self::SchemaMismatch => "a field does not match the schema",
            Self::UnknownMessage => "its message type is not in the schema, or input.schema.message must name it",
            Self::CellCount => "a line does not have one cell for each column",
            Self::AmbiguousNumber => "a cell such as 1.234 is ambiguous with decimal_comma; write 1234 or 1,234",
            Self::LongColumnName => "a column name has more than 256 bytes",
            Self::NoContainer => "it does not begin like an Avro container, which input.schema.framing expects",
            Self::BadOwnSchema => "the schema in the container is invalid, or has more than 64 KiB",
            Self::UnknownCodec => "the container is compressed with a codec other than deflate or snappy",
            Self::BadBlock => "a block of the container is corrupt",
            Self::TooLarge => "the container decompresses to more than input.limits.max_decompressed_bytes",
        }
    }
}

/// The field names and enum symbols of a schema. Documents refer to them instead of copying them.
#[derive(Debug, Default)]
pub(crate) struct Names(String);

/// A byte range in [`Names`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Name(u32, u32);

impl Names {
    pub(crate) fn add(&mut self, name: &str) -> Name {
        self.0.push(' '); // so that even an empty name has a start of its own
        let start = self.0.len() as u32;
        self.0.push_str(name);
        Name(start, self.0.len() as u32)
    }
}

/// Appends values in document order. In an object, a name or key precedes each value.
#[derive(Debug, Default)]
pub(crate) struct Builder {
    scratch: Scratch,
    text: String,
    names: Arc<Names>,
    nodes_max: usize,
    depth: u32,
    /// Identifies the record type, if the document is one record without nested values.
    flat_type: Option<u32>,
    /// The `flat_type` of the last finished document.
    last_flat_type: Option<u32>,
}

impl Builder {
    /// Starts the document of a payload with this many bytes.
    #[inline]
    pub(crate) fn begin(&mut self, bytes: usize) {
        if self.scratch.nodes.capacity() > KEPT_NODES_MAX {
            *self = Self::default();
        }
        self.nodes_max = (NODES_FREE + bytes * NODES_PER_BYTE).min(NODES_MAX);
        self.clear();
    }

    /// Starts a further document of the same payload. All of them share the limit on their size.
    pub(crate) fn begin_next(&mut self) -> Result<(), DecodeError> {
        self.nodes_max = self.nodes_max.checked_sub(self.scratch.nodes.len()).ok_or(DecodeError::TooManyValues)?;
        self.clear();
        Ok(())
    }

    pub(crate) fn clear(&mut self) {
        self.scratch.nodes.clear();
        self.text.clear();
        (self.depth, self.flat_type) = (0, None);
    }

    #[inline]
    pub(crate) fn use_names(&mut self, names: &Arc<Names>) {
        if !Arc::ptr_eq(&self.names, names) {
            (self.names, self.last_flat_type) = (Arc::clone(names), None);
            self.scratch.pattern.lookups.clear();
        }
    }

    #[inline]
    pub(crate) fn finish(&mut self, decode: Option<&DecodeSettings>) -> Result<Document<'_>, BadJson> {
        if self.flat_type.is_none() || self.flat_type != self.last_flat_type {
            self.scratch.pattern.learn_structure(&self.text, &self.scratch.nodes);
            self.last_flat_type = self.flat_type;
        }
        self.scratch.document(&self.text, Some(&self.names.0), decode)
    }

    #[inline]
    fn push(&mut self, kind: Kind, start: u32, end: u32) {
        let nodes = &mut self.scratch.nodes;
        nodes.push(Node { kind, start, end, next: nodes.len() as u32 + 1 });
    }

    #[inline]
    fn push_bits(&mut self, kind: Kind, bits: u64) {
        self.push(kind, bits as u32, (bits >> 32) as u32);
    }

    #[inline]
    fn push_text(&mut self, kind: Kind, write: impl FnOnce(&mut String)) {
        let start = self.text.len() as u32;
        write(&mut self.text);
        self.push(kind, start, self.text.len() as u32);
    }

    /// Fails if the document is too large. Call it in each loop whose length the payload decides.
    #[inline]
    pub(crate) fn check_size(&self) -> Result<(), DecodeError> {
        if self.scratch.nodes.len() > self.nodes_max { Err(DecodeError::TooManyValues) } else { Ok(()) }
    }

    /// Opens an object or an array, and returns the argument for [`Builder::close`].
    #[inline]
    pub(crate) fn open(&mut self, is_object: bool) -> Result<usize, DecodeError> {
        self.check_size()?;
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(DecodeError::TooDeep);
        }
        self.push(if is_object { Kind::Object } else { Kind::Array }, 0, 0);
        Ok(self.scratch.nodes.len() - 1)
    }

    #[inline]
    pub(crate) fn close(&mut self, container: usize) {
        self.depth -= 1;
        self.scratch.nodes[container].next = self.scratch.nodes.len() as u32;
    }

    /// Closes an object that has all fields of its type, in the order of the schema.
    #[inline]
    pub(crate) fn close_record(&mut self, object: usize, fields: usize) {
        self.close(object);
        if self.scratch.nodes.len() == 1 + 2 * fields {
            self.flat_type = self.scratch.nodes.get(1).map(|first_name| first_name.start);
        }
    }

    #[inline]
    pub(crate) fn name(&mut self, Name(start, end): Name) {
        self.push(Kind::Name, start, end);
    }

    pub(crate) fn symbol(&mut self, Name(start, end): Name) {
        self.push(Kind::Symbol, start, end);
    }

    /// The index of the next node, for [`Builder::make_key`].
    pub(crate) fn position(&self) -> usize {
        self.scratch.nodes.len()
    }

    /// Turns the last value, which began at `position`, into the name of an object member.
    pub(crate) fn make_key(&mut self, position: usize) -> Result<(), DecodeError> {
        let Some([node]) = self.scratch.nodes.get_mut(position..) else { return Err(DecodeError::BadKey) };
        let key = match node.kind {
            Kind::Text | Kind::Number => {
                node.kind = Kind::Key;
                return Ok(());
            }
            Kind::True | Kind::False => (node.kind == Kind::True).to_string(),
            _ => node.scalar().ok_or(DecodeError::BadKey)?.to_text(),
        };
        self.scratch.nodes.pop();
        self.key(&key);
        Ok(())
    }

    /// Appends an array element, or a key and its value, each of which `read` decodes.
    pub(crate) fn item(
        &mut self,
        has_key: bool,
        mut read: impl FnMut(&mut Self) -> Result<(), DecodeError>,
    ) -> Result<(), DecodeError> {
        self.check_size()?;
        if has_key {
            let position = self.position();
            read(self)?;
            self.make_key(position)?;
        }
        read(self)
    }

    pub(crate) fn key(&mut self, key: &str) {
        self.push_text(Kind::Key, |text| text.push_str(key));
    }

    /// Appends the key at `position` again, without another copy of its text.
    pub(crate) fn repeat_key(&mut self, position: usize) {
        let Node { start, end, .. } = self.scratch.nodes[position];
        self.push(Kind::Key, start, end);
    }

    #[inline]
    pub(crate) fn null(&mut self) {
        self.push(Kind::Null, 0, 0);
    }

    pub(crate) fn boolean(&mut self, value: bool) {
        self.push(if value { Kind::True } else { Kind::False }, 0, 0);
    }

    #[inline]
    pub(crate) fn integer(&mut self, value: i64) {
        self.push_bits(Kind::Integer, value.cast_unsigned());
    }

    pub(crate) fn wide_integer(&mut self, value: i128) {
        match i64::try_from(value) {
            Ok(value) => self.integer(value),
            Err(_) => self.number(value),
        }
    }

    /// Appends a number that only decimal text holds exactly.
    #[inline(never)]
    pub(crate) fn number(&mut self, number: impl Display) {
        self.push_text(Kind::Number, |text| write!(text, "{number}").unwrap_or_default());
    }

    #[inline]
    pub(crate) fn double(&mut self, value: f64) {
        self.push_bits(Kind::Double, value.to_bits());
    }

    #[inline]
    pub(crate) fn float(&mut self, value: f32) {
        self.push(Kind::Float, value.to_bits(), 0);
    }

    /// Appends `unscaled / 10^scale`. The bytes are big-endian two's complement.
    pub(crate) fn decimal(&mut self, unscaled: &[u8], scale: i64) -> Result<(), DecodeError> {
        match scalar::decimal(unscaled, scale).ok_or(DecodeError::LongDecimal)? {
            Decimal::Short(value) => self.double(value),
            Decimal::Long(text) => self.number(text),
        }
        Ok(())
    }

    #[inline]
    pub(crate) fn instant(&mut self, time_us: i64) {
        self.push_bits(Kind::Instant, time_us.cast_unsigned());
    }

    #[inline]
    pub(crate) fn timestamp(&mut self, seconds: i64, nanoseconds: i64) {
        self.instant(seconds.saturating_mul(1_000_000).saturating_add(nanoseconds.div_euclid(1000)));
    }

    #[inline]
    pub(crate) fn string(&mut self, bytes: &[u8]) -> Result<(), DecodeError> {
        let string = short_text(bytes).ok_or(DecodeError::NotUtf8)?;
        self.push_text(Kind::Text, |text| text.push_str(string));
        Ok(())
    }

    #[inline(never)]
    pub(crate) fn display(&mut self, value: impl Display) {
        self.push_text(Kind::Text, |text| write!(text, "{value}").unwrap_or_default());
    }

    /// Appends untyped text: null if it is empty, a number if JSON would accept it as one, and otherwise a string.
    pub(crate) fn cell(&mut self, cell: &str) {
        let kind = match cell {
            "" => Kind::Null,
            "true" => Kind::True,
            "false" => Kind::False,
            _ if number_end(cell.as_bytes(), 0) == Ok(cell.len()) => Kind::Number,
            _ => Kind::Text,
        };
        self.push_text(kind, |text| text.push_str(cell));
    }

    /// Appends binary data as a base64 string.
    #[inline(never)]
    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        self.push_text(Kind::Text, |text| base64::engine::general_purpose::STANDARD.encode_string(bytes, text));
    }
}
