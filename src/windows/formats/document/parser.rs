//! Validates JSON text and splits it into nodes.

use super::{Kind, Node, is_high_surrogate};
use crate::scan::{digits_end, plain_end};

/// Deepest nesting of arrays and objects.
pub(super) const DEPTH_MAX: u32 = 127;

/// The byte offset after the parsed item, or the offset of a syntax error.
type Next = Result<usize, usize>;

/// Parses exactly one JSON value into `nodes`. The error is the byte offset of the syntax error.
pub(super) fn parse_text(text: &str, nodes: &mut Vec<Node>) -> Result<(), usize> {
    if u32::try_from(text.len()).is_err() {
        return Err(0); // positions are 32 bits wide; Kafka's records are smaller
    }
    let mut parser = Parser { bytes: text.as_bytes(), nodes };
    let value = parser.skip_whitespace(0);
    let end = parser.value(value, 0)?;
    let end = parser.skip_whitespace(end);
    if end == text.len() { Ok(()) } else { Err(end) }
}

/// The offset after the JSON value at `begin` and any trailing whitespace, or the offset of a syntax error.
pub(crate) fn document_end(bytes: &[u8], begin: usize) -> Result<usize, usize> {
    let parser = &mut Parser { bytes, nodes: &mut Vec::new() };
    let begin = if bytes[begin..].starts_with(b"\xef\xbb\xbf") { begin + 3 } else { begin };
    let end = parser.value(parser.skip_whitespace(begin), 0)?;
    Ok(parser.skip_whitespace(end))
}

/// Each method parses one item that starts at a given byte offset.
struct Parser<'a> {
    bytes: &'a [u8],
    nodes: &'a mut Vec<Node>,
}

impl Parser<'_> {
    fn is(&self, at: usize, byte: u8) -> bool {
        self.bytes.get(at) == Some(&byte)
    }

    fn expect(&self, at: usize, byte: u8) -> Next {
        if self.is(at, byte) { Ok(at + 1) } else { Err(at) }
    }

    fn skip_whitespace(&self, mut at: usize) -> usize {
        while matches!(self.bytes.get(at), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            at += 1;
        }
        at
    }

    #[allow(clippy::cast_possible_truncation, reason = "texts are shorter than 4 GiB, and nodes fewer than bytes")]
    fn push(&mut self, kind: Kind, start: usize, end: usize) {
        let next = self.nodes.len() as u32 + 1;
        self.nodes.push(Node { kind, start: start as u32, end: end as u32, next });
    }

    #[allow(clippy::cast_possible_truncation, reason = "there are fewer nodes than bytes")]
    fn close(&mut self, container: usize) {
        let next = self.nodes.len() as u32;
        if let Some(node) = self.nodes.get_mut(container) {
            node.next = next;
        }
    }

    fn value(&mut self, at: usize, depth: u32) -> Next {
        match self.bytes.get(at) {
            Some(b'"') => self.text(at, [Kind::Text, Kind::EscapedText]),
            Some(b'{') => self.object(at, depth + 1),
            Some(b'[') => self.array(at, depth + 1),
            Some(b'-' | b'0'..=b'9') => self.number(at),
            Some(b'n') => self.literal(at, b"null", Kind::Null),
            Some(b't') => self.literal(at, b"true", Kind::True),
            Some(b'f') => self.literal(at, b"false", Kind::False),
            _ => Err(at),
        }
    }

    fn literal(&mut self, at: usize, word: &[u8], kind: Kind) -> Next {
        let end = at + word.len();
        if self.bytes.get(at..end) != Some(word) {
            return Err(at);
        }
        self.push(kind, at, end);
        Ok(end)
    }

    fn object(&mut self, at: usize, depth: u32) -> Next {
        let object = self.nodes.len();
        let mut at = self.open(at, Kind::Object, depth)?;
        if self.is(at, b'}') {
            return Ok(at + 1);
        }
        loop {
            if !self.is(at, b'"') {
                return Err(at);
            }
            at = self.text(at, [Kind::Name, Kind::EscapedName])?;
            at = self.expect(self.skip_whitespace(at), b':')?;
            at = self.value(self.skip_whitespace(at), depth)?;
            at = self.skip_whitespace(at);
            if self.is(at, b'}') {
                self.close(object);
                return Ok(at + 1);
            }
            at = self.skip_whitespace(self.expect(at, b',')?);
        }
    }

    fn array(&mut self, at: usize, depth: u32) -> Next {
        let array = self.nodes.len();
        let mut at = self.open(at, Kind::Array, depth)?;
        if self.is(at, b']') {
            return Ok(at + 1);
        }
        loop {
            at = self.value(at, depth)?;
            at = self.skip_whitespace(at);
            if self.is(at, b']') {
                self.close(array);
                return Ok(at + 1);
            }
            at = self.skip_whitespace(self.expect(at, b',')?);
        }
    }

    fn open(&mut self, at: usize, kind: Kind, depth: u32) -> Next {
        if depth > DEPTH_MAX {
            return Err(at);
        }
        self.push(kind, at, at);
        Ok(self.skip_whitespace(at + 1))
    }

    fn number(&mut self, start: usize) -> Next {
        let end = number_end(self.bytes, start)?;
        self.push(Kind::Number, start, end);
        Ok(end)
    }

    /// Parses a string. Its node gets the kind `escaped` if the string has escapes, and `plain` otherwise.
    fn text(&mut self, at: usize, [plain, escaped]: [Kind; 2]) -> Next {
        let start = at + 1;
        let (mut at, mut kind) = (plain_end(self.bytes, start), plain);
        while !self.is(at, b'"') {
            if !self.is(at, b'\\') {
                return Err(at);
            }
            kind = escaped;
            at = plain_end(self.bytes, self.escape(at)?);
        }
        self.push(kind, start, at);
        Ok(at + 1)
    }

    fn escape(&self, at: usize) -> Next {
        match self.bytes.get(at + 1) {
            Some(b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't') => Ok(at + 2),
            Some(b'u') => {
                let (unit, end) = (self.unit(at)?, at + 6);
                if is_low_surrogate(unit) {
                    Err(end)
                } else if !is_high_surrogate(unit) {
                    Ok(end)
                } else if is_low_surrogate(self.unit(end)?) {
                    Ok(end + 6)
                } else {
                    Err(end + 6)
                }
            }
            _ => Err(at),
        }
    }

    /// Parses `\uXXXX` to a UTF-16 code unit.
    fn unit(&self, at: usize) -> Result<u16, usize> {
        let digits = self.bytes.get(at..at + 6).and_then(|escape| escape.strip_prefix(b"\\u")).ok_or(at)?;
        digits.iter().try_fold(0, |unit, digit| {
            let digit = char::from(*digit).to_digit(16).and_then(|digit| u16::try_from(digit).ok()).ok_or(at)?;
            Ok(unit << 4 | digit)
        })
    }
}

/// The offset after the number at `start`.
#[inline(always)]
pub(super) fn number_end(bytes: &[u8], start: usize) -> Next {
    let byte = |at: usize| bytes.get(at).copied();
    let mut at = start + usize::from(byte(start) == Some(b'-'));
    at = if byte(at) == Some(b'0') { at + 1 } else { digits_end(bytes, at)? };
    if byte(at) == Some(b'.') {
        at = digits_end(bytes, at + 1)?;
    }
    if matches!(byte(at), Some(b'e' | b'E')) {
        at += 1;
        at = digits_end(bytes, at + usize::from(matches!(byte(at), Some(b'+' | b'-'))))?;
    }
    Ok(at)
}

fn is_low_surrogate(unit: u16) -> bool {
    (0xDC00..0xE000).contains(&unit)
}
