//! A decoded record as a flat, reusable list of nodes. A strict RFC 8259 parser fills it from JSON, and a [`Builder`] from
//! other formats.
//!
//! No maintained crate meets SEMANTICS 3.2 in one pass. serde_json checks neither depth nor lone surrogates in skipped
//! values, and keeps the original digits only with `arbitrary_precision`, which would affect the whole workspace.
//! sonic-rs and simd-json convert numbers, and in lazy mode take the first duplicate key and leave unvisited parts
//! unchecked. This parser validates every byte, borrows numbers and strings from the record, and allocates only when a
//! record is larger than earlier ones.

mod builder;
mod connect;
mod marks;
mod non_finite;
mod parser;
mod pattern;
mod projection;
mod projector;

use std::borrow::Cow;
use std::collections::HashSet;
use std::ops::Range;

pub(crate) use builder::{Builder, DecodeError, Name, Names};
pub use non_finite::quote_non_finite;
pub(crate) use parser::document_end;
use parser::parse_text;
pub(crate) use pattern::Lookups;
use pattern::Pattern;
pub(crate) use projection::{PROJECTED_BYTES_MIN, Projection};
pub(crate) use projector::Projector;

use crate::decode::value::{Content, trim};
use crate::pointer::{Pointer, Token};
use crate::scalar::{self, Scalar};
use crate::scan::short_text;

/// Below this length, `simdutf8` uses the scalar validation of the standard library.
const SIMD_BYTES_MIN: usize = 64;

/// A node buffer that has grown beyond this size (1 MiB) is freed before the next record.
const KEPT_NODES_MAX: usize = 65_536;

/// Which strings of a document are replaced by what they encode.
#[derive(Clone, Debug)]
pub(crate) enum DecodeSettings {
    /// The string at the pointer holds JSON.
    Embedded {
        pointer: Pointer,
        is_base64: bool,
        allows_nan: bool,
    },
    ConnectDecimals,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BadJson {
    /// The byte offset of the syntax error.
    pub at: usize,
    /// Whether the offset is in the embedded JSON at `input.decode` instead of in the record.
    pub is_inner: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Null,
    True,
    False,
    Number,
    Text,
    EscapedText,
    /// An object key.
    Name,
    EscapedName,
    Array,
    Object,
    /// A string that held embedded JSON. `start` is the index of the root node of that JSON.
    Decoded,
    /// An object key that is in the payload instead of in a schema or pattern.
    Key,
    /// An enum symbol. Like a `Name`, it is in the schema.
    Symbol,
    // For these, `start` and `end` hold the low and high bits of the value.
    Integer,
    Float,
    Double,
    Instant,
}

/// A value, or an object key directly before its value. The range of a string excludes the quotes.
#[derive(Clone, Copy, Debug)]
struct Node {
    kind: Kind,
    start: u32,
    end: u32,
    /// The index of the first node after this node and its children.
    next: u32,
}

impl Node {
    fn range(&self) -> Range<usize> {
        self.start as usize..self.end as usize
    }

    #[inline]
    fn scalar(&self) -> Option<Scalar> {
        let bits = u64::from(self.end) << 32 | u64::from(self.start);
        Some(match self.kind {
            Kind::Integer => Scalar::Integer(bits.cast_signed()),
            Kind::Float => Scalar::Double(scalar::widen(f32::from_bits(self.start))),
            Kind::Double => Scalar::Double(f64::from_bits(bits)),
            Kind::Instant => Scalar::Instant(bits.cast_signed()),
            _ => return None,
        })
    }
}

/// Buffers that are reused between records.
#[derive(Debug, Default)]
pub(crate) struct Scratch {
    pattern: Pattern,
    nodes: Vec<Node>,
    marks: Vec<[u8; 4]>,
    decoded: String,
    /// The lookups in a document that [`DecodeSettings`] changed. They are valid for one record.
    decoded_lookups: Lookups,
}

/// A parsed record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Document<'d> {
    text: &'d str,
    nodes: &'d [Node],
    decoded: &'d str,
    /// The index of the first node of the embedded JSON. From there on, byte ranges refer to `decoded`.
    decoded_at: usize,
    /// The text that holds the names: the pattern's for JSON, and otherwise the schema's.
    names: &'d str,
    lookups: &'d Lookups,
}

/// The index of a node in a document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NodeId(usize);

impl NodeId {
    pub(crate) const ROOT: NodeId = NodeId(0);
}

impl Scratch {
    /// Parses a record. If `decode` points to a string, the JSON in that string replaces it.
    #[inline(always)]
    pub(crate) fn parse<'d>(
        &'d mut self,
        bytes: &'d [u8],
        decode: Option<&DecodeSettings>,
    ) -> Result<Document<'d>, BadJson> {
        let text = self.fill_nodes(bytes)?;
        self.document(text, None, decode)
    }

    /// Returns the text that the nodes refer to. Returning the whole document from a call would cost a copy.
    #[inline(never)]
    fn fill_nodes<'d>(&mut self, bytes: &'d [u8]) -> Result<&'d str, BadJson> {
        let text = self.begin(bytes)?;
        if !self.pattern.try_match(text, &mut self.nodes) {
            self.nodes.clear();
            parse_text(text, None, &mut self.nodes, &mut self.marks).map_err(|at| BadJson { at, is_inner: false })?;
            self.pattern.learn(text, &self.nodes);
        }
        Ok(text)
    }

    /// Returns the text of a record, without a byte order mark.
    #[inline(always)]
    fn begin<'d>(&mut self, bytes: &'d [u8]) -> Result<&'d str, BadJson> {
        if self.nodes.capacity().max(self.marks.capacity()) > KEPT_NODES_MAX {
            *self = Self::default();
        }
        let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
        if let Some(text) = Some(bytes).filter(|bytes| bytes.len() < SIMD_BYTES_MIN).and_then(short_text) {
            return Ok(text);
        }
        simdutf8::compat::from_utf8(bytes).map_err(|error| BadJson { at: error.valid_up_to(), is_inner: false })
    }

    #[inline(always)]
    fn document<'d>(
        &'d mut self,
        text: &'d str,
        names: Option<&'d str>,
        decode: Option<&DecodeSettings>,
    ) -> Result<Document<'d>, BadJson> {
        let Some(settings) = decode else { return Ok(self.undecoded(text, names)) };
        let decoded_at = self.nodes.len();
        self.decode(text, names, settings)?;
        Ok(Document {
            decoded: &self.decoded,
            decoded_at,
            lookups: &self.decoded_lookups,
            ..self.undecoded(text, names)
        })
    }

    fn undecoded<'d>(&'d self, text: &'d str, names: Option<&'d str>) -> Document<'d> {
        let (nodes, names) = (&self.nodes, names.unwrap_or(self.pattern.text()));
        Document { text, nodes, decoded: "", decoded_at: nodes.len(), names, lookups: &self.pattern.lookups }
    }

    fn decode(&mut self, text: &str, names: Option<&str>, settings: &DecodeSettings) -> Result<(), BadJson> {
        self.decoded_lookups.clear();
        let (inner_at, document) = (self.nodes.len(), self.undecoded(text, names));
        let DecodeSettings::Embedded { pointer, is_base64, allows_nan } = settings else {
            for (NodeId(at), value) in document.connect_decimals() {
                let (start, end) = (value.to_bits() as u32, (value.to_bits() >> 32) as u32);
                self.nodes[at] = Node { kind: Kind::Double, start, end, ..self.nodes[at] };
            }
            return Ok(());
        };
        let Some(node_id) = document.resolve(NodeId::ROOT, pointer) else {
            return Ok(());
        };
        let Content::Text(inner) = document.content(node_id) else {
            return Ok(());
        };
        let bad_at = |at| BadJson { at, is_inner: true };
        self.decoded = if *is_base64 { from_base64(&inner).ok_or(bad_at(0))? } else { inner.into_owned() };
        if *allows_nan && let Some(quoted) = quote_non_finite(self.decoded.as_bytes()) {
            self.decoded = String::from_utf8(quoted).map_err(|_| bad_at(0))?;
        }
        parse_text(&self.decoded, None, &mut self.nodes, &mut self.marks).map_err(bad_at)?;
        let start = u32::try_from(inner_at).map_err(|_| bad_at(0))?;
        let node = self.nodes.get_mut(node_id.0).ok_or(bad_at(0))?;
        *node = Node { kind: Kind::Decoded, start, end: start, next: node.next };
        Ok(())
    }
}

impl<'d> Document<'d> {
    /// Resolves a pointer relative to the node `from`.
    #[inline(always)]
    pub(crate) fn resolve(&self, from: NodeId, pointer: &Pointer) -> Option<NodeId> {
        if from == NodeId::ROOT {
            self.lookups.resolve(pointer, || self.walk(from, pointer.tokens()))
        } else {
            self.walk(from, pointer.tokens())
        }
    }

    #[inline(never)]
    pub(crate) fn walk(&self, from: NodeId, tokens: &[Token]) -> Option<NodeId> {
        let mut at = self.follow(from.0)?;
        for token in tokens {
            at = match self.nodes.get(at)?.kind {
                Kind::Object => self.member(at, &token.name)?,
                Kind::Array => self.elements(NodeId(at)).nth(token.index?)?.0,
                _ => return None,
            };
            at = self.follow(at)?;
        }
        Some(NodeId(at))
    }

    /// The members of an object in order, including duplicate keys. Empty for any other node.
    pub(crate) fn members(&self, node_id: NodeId) -> impl Iterator<Item = (Cow<'d, str>, NodeId)> + use<'d> {
        let document = *self;
        let object = self.nodes.get(node_id.0).filter(|node| node.kind == Kind::Object);
        let (mut at, end) = object.map_or((0, 0), |node| (node_id.0 + 1, node.next as usize));
        std::iter::from_fn(move || {
            if at >= end {
                return None;
            }
            let name = document.nodes.get(at)?;
            let value = at + 1;
            let written = document.written(at, name);
            at = document.nodes.get(value)?.next as usize;
            let name =
                if name.kind == Kind::EscapedName { Cow::Owned(unescape(written)) } else { Cow::Borrowed(written) };
            Some((name, NodeId(value)))
        })
    }

    /// The members of an object in order. If a key repeats, the last member wins.
    pub(crate) fn unique_members<T>(&self, node_id: NodeId, read: impl Fn(NodeId) -> T) -> Vec<(Cow<'d, str>, T)> {
        /// Up to this many members, comparing all pairs is faster than hashing.
        const COMPARED_MAX: usize = 48;
        let members: Vec<_> = self.members(node_id).collect();
        let (mut unique, mut seen) = (Vec::with_capacity(members.len()), HashSet::new());
        for (index, (name, node_id)) in members.iter().enumerate().rev() {
            let is_last = match members.len() {
                ..=COMPARED_MAX => members[index + 1..].iter().all(|(later, _)| later != name),
                _ => seen.insert(name),
            };
            if is_last {
                unique.push((name.clone(), read(*node_id)));
            }
        }
        unique.reverse();
        unique
    }

    pub(crate) fn to_json(self, node_id: NodeId) -> serde_json::Value {
        let node_id = NodeId(self.follow(node_id.0).unwrap_or(node_id.0));
        if self.is_object(node_id) {
            self.members(node_id).map(|(name, member)| (name, self.to_json(member))).collect()
        } else if self.is_array(node_id) {
            self.elements(node_id).map(|element| self.to_json(element)).collect()
        } else {
            self.content(node_id).to_json()
        }
    }

    /// The length of a string or number as it is written in JSON.
    pub(crate) fn written_length(&self, node_id: NodeId) -> usize {
        self.nodes.get(node_id.0).map_or(0, |node| node.range().len())
    }

    pub(crate) fn is_object(&self, node_id: NodeId) -> bool {
        self.nodes.get(node_id.0).is_some_and(|node| node.kind == Kind::Object)
    }

    pub(crate) fn is_array(&self, node_id: NodeId) -> bool {
        self.nodes.get(node_id.0).is_some_and(|node| node.kind == Kind::Array)
    }

    /// The elements of an array in order. Empty for any other node.
    pub(crate) fn elements(&self, node_id: NodeId) -> impl Iterator<Item = NodeId> + use<'d> {
        let nodes = self.nodes;
        let array = nodes.get(node_id.0).filter(|node| node.kind == Kind::Array);
        let (mut at, end) = array.map_or((0, 0), |node| (node_id.0 + 1, node.next as usize));
        std::iter::from_fn(move || {
            let element = at;
            if element >= end {
                return None;
            }
            at = nodes.get(element)?.next as usize;
            Some(NodeId(element))
        })
    }

    #[inline(always)]
    pub(crate) fn content(&self, node_id: NodeId) -> Content<'d> {
        let at = self.follow(node_id.0).unwrap_or(node_id.0);
        let Some(node) = self.nodes.get(at) else {
            return Content::Null;
        };
        match node.kind {
            Kind::Null => Content::Null,
            Kind::True => Content::Bool(true),
            Kind::False => Content::Bool(false),
            Kind::Number => Content::Number(self.written(at, node)),
            Kind::Integer | Kind::Float | Kind::Double | Kind::Instant => {
                node.scalar().map_or(Content::Null, Content::Binary)
            }
            Kind::Text | Kind::Name | Kind::Key | Kind::Symbol => Content::Text(Cow::Borrowed(self.written(at, node))),
            Kind::EscapedText | Kind::EscapedName => Content::Text(Cow::Owned(unescape(self.written(at, node)))),
            Kind::Array | Kind::Object | Kind::Decoded => Content::Container,
        }
    }

    /// If node `at` is a string that was parsed as embedded JSON, returns the root of that JSON. Otherwise returns `at`.
    fn follow(&self, at: usize) -> Option<usize> {
        let node = self.nodes.get(at)?;
        Some(if node.kind == Kind::Decoded { node.start as usize } else { at })
    }

    /// Finds an object member. If a key repeats, the last member wins.
    #[inline(always)]
    fn member(&self, object: usize, name: &str) -> Option<usize> {
        let end = self.nodes.get(object)?.next as usize;
        let (mut at, mut found) = (object + 1, None);
        while let Some([node, value, ..]) = self.nodes.get(at..end) {
            let is_match = match node.kind {
                Kind::EscapedName => self.is_escaped_name(at, node, name),
                _ => {
                    node.range().len() == name.len()
                        && self.text_of(at, node).as_bytes().get(node.range()) == Some(name.as_bytes())
                }
            };
            if is_match {
                found = Some(at + 1);
            }
            at = value.next as usize;
        }
        found
    }

    #[cold]
    fn is_escaped_name(&self, at: usize, node: &Node, name: &str) -> bool {
        unescape(self.written(at, node)) == name
    }

    #[inline(always)]
    fn written(&self, at: usize, node: &Node) -> &'d str {
        self.text_of(at, node).get(node.range()).unwrap_or("")
    }

    /// The text into which the range of a node points.
    #[inline(always)]
    fn text_of(&self, at: usize, node: &Node) -> &'d str {
        match node.kind {
            _ if at >= self.decoded_at => self.decoded,
            Kind::Name | Kind::EscapedName | Kind::EscapedText | Kind::Symbol => self.names,
            _ => self.text,
        }
    }
}

/// A value such as `ON`: one line of text that does not begin like a JSON object, array or string.
pub fn bare_text(value: &[u8]) -> Option<&str> {
    let text = trim(str::from_utf8(value.strip_prefix(b"\xef\xbb\xbf").unwrap_or(value)).ok()?);
    let is_bare = !text.is_empty() && !text.starts_with(['{', '[', '"']) && text.bytes().all(|byte| byte >= b' ');
    is_bare.then_some(text)
}

/// Decodes base64 to a UTF-8 string.
pub fn from_base64(text: &str) -> Option<String> {
    let text = String::from_utf8(scalar::base64_bytes(text)?).ok()?;
    Some(text.strip_prefix('\u{feff}').map(str::to_owned).unwrap_or(text))
}

/// Unescapes a string that the parser has validated.
#[inline(never)]
fn unescape(written: &str) -> String {
    let mut text = String::with_capacity(written.len());
    let mut rest = written;
    while let Some(at) = rest.find('\\') {
        text.push_str(&rest[..at]);
        let escape = rest.as_bytes().get(at + 1).copied().unwrap_or(b'\\');
        let mut length = 2;
        match escape {
            b'b' => text.push('\u{8}'),
            b'f' => text.push('\u{c}'),
            b'n' => text.push('\n'),
            b'r' => text.push('\r'),
            b't' => text.push('\t'),
            b'u' => {
                let units = [hex(rest, at + 2), hex(rest, at + 8)];
                length = if is_high_surrogate(units[0]) { 12 } else { 6 };
                let units = units.into_iter().take(length / 6);
                text.extend(char::decode_utf16(units).map(|unit| unit.unwrap_or(char::REPLACEMENT_CHARACTER)));
            }
            other => text.push(char::from(other)),
        }
        rest = rest.get(at + length..).unwrap_or("");
    }
    text.push_str(rest);
    text
}

fn hex(text: &str, at: usize) -> u16 {
    text.get(at..at + 4).and_then(|digits| u16::from_str_radix(digits, 16).ok()).unwrap_or(0)
}

fn is_high_surrogate(unit: u16) -> bool {
    (0xD800..0xDC00).contains(&unit)
}

#[cfg(test)]
mod tests;
