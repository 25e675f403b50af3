//! Validates JSON text and splits it into nodes.

use super::marks::Marks;
use super::projection::Projection;
use super::{Kind, Node, is_high_surrogate, unescape};
use crate::scan::digits_end;

/// Deepest nesting of arrays and objects.
pub(super) const DEPTH_MAX: u32 = 127;

/// The byte offset after the parsed item, or the offset of a syntax error.
type Next = Result<usize, usize>;

/// Parses exactly one JSON value into `nodes`: all of it, or only what the projection includes. The error is the byte offset of the
/// syntax error.
pub(super) fn parse_text(
    text: &str,
    projection: Option<&Projection>,
    nodes: &mut Vec<Node>,
    marks: &mut Vec<[u8; 4]>,
) -> Result<(), usize> {
    if u32::try_from(text.len()).is_err() {
        return Err(0); // positions are 32 bits wide; Kafka's records are smaller
    }
    let (bytes, name_kind) = (text.as_bytes(), if projection.is_some() { Kind::Key } else { Kind::Name });
    let mut parser = Parser { bytes, marks: Marks::of(bytes, marks), nodes, name_kind };
    let end = match projection {
        Some(projection) => parser.projected_value(0, 0, projection)?,
        None => parser.value::<true>(0, 0)?,
    };
    let (end, _) = parser.token(end);
    if end == bytes.len() { Ok(()) } else { Err(end) }
}

/// The offset after the JSON value at `begin` and any trailing whitespace, or the offset of a syntax error.
pub(crate) fn document_end(bytes: &[u8], begin: usize) -> Result<usize, usize> {
    let parser = &mut Parser { bytes, marks: Marks::default(), nodes: &mut Vec::new(), name_kind: Kind::Name };
    let begin = if bytes[begin..].starts_with(b"\xef\xbb\xbf") { begin + 3 } else { begin };
    let end = parser.value::<false>(begin, 0)?;
    Ok(parser.token(end).0)
}

/// Each method parses one item that starts at a given byte offset. Without `KEEP`, it only validates the item.
struct Parser<'a> {
    bytes: &'a [u8],
    marks: Marks<'a>,
    nodes: &'a mut Vec<Node>,
    /// The kind of an object key without escapes.
    name_kind: Kind,
}

/// The byte range of a string, without its quotes.
#[derive(Clone, Copy)]
struct Text {
    start: usize,
    end: usize,
    is_escaped: bool,
}

impl Parser<'_> {
    /// The byte at an offset, or 0 after the end.
    #[inline(always)]
    fn byte(&self, at: usize) -> u8 {
        self.bytes.get(at).copied().unwrap_or(0)
    }

    /// Skips whitespace. Returns the offset after it, and the byte there.
    #[inline(always)]
    fn token(&self, at: usize) -> (usize, u8) {
        match self.byte(at) {
            byte @ b'!'.. => (at, byte),
            _ => self.token_after_whitespace(at),
        }
    }

    #[cold]
    fn token_after_whitespace(&self, mut at: usize) -> (usize, u8) {
        while matches!(self.byte(at), b' ' | b'\t' | b'\n' | b'\r') {
            at += 1;
        }
        (at, self.byte(at))
    }

    /// Skips whitespace and one byte, which must be the given one.
    #[inline(always)]
    fn expect(&self, at: usize, byte: u8) -> Next {
        if self.byte(at) == byte {
            return Ok(at + 1);
        }
        let (at, found) = self.token_after_whitespace(at);
        if found == byte { Ok(at + 1) } else { Err(at) }
    }

    #[allow(clippy::cast_possible_truncation, reason = "texts are shorter than 4 GiB, and nodes fewer than bytes")]
    #[inline(always)]
    fn push<const KEEP: bool>(&mut self, kind: Kind, start: usize, end: usize) {
        if KEEP {
            let next = self.nodes.len() as u32 + 1;
            self.nodes.push(Node { kind, start: start as u32, end: end as u32, next });
        }
    }

    #[inline(always)]
    fn push_name<const KEEP: bool>(&mut self, Text { start, end, is_escaped }: Text) {
        self.push::<KEEP>(if is_escaped { Kind::EscapedName } else { self.name_kind }, start, end);
    }

    #[inline(always)]
    fn value<const KEEP: bool>(&mut self, at: usize, depth: u32) -> Next {
        let (at, first) = self.token(at);
        if first == b'"' {
            let Text { start, end, is_escaped } = self.text(at + 1)?;
            self.push::<KEEP>(if is_escaped { Kind::EscapedText } else { Kind::Text }, start, end);
            Ok(end + 1)
        } else if first <= b'9' {
            let end = if first == b'-' || first >= b'0' { number_end(self.bytes, at)? } else { return Err(at) };
            self.push::<KEEP>(Kind::Number, at, end);
            Ok(end)
        } else if first == b'{' {
            self.object::<KEEP>(at, depth + 1)
        } else if first == b'[' {
            self.array::<KEEP>(at, depth + 1)
        } else {
            self.literal::<KEEP>(at)
        }
    }

    fn literal<const KEEP: bool>(&mut self, at: usize) -> Next {
        let (kind, length) = match self.bytes.get(at..).unwrap_or_default() {
            rest if rest.starts_with(b"true") => (Kind::True, 4),
            rest if rest.starts_with(b"false") => (Kind::False, 5),
            rest if rest.starts_with(b"null") => (Kind::Null, 4),
            _ => return Err(at),
        };
        self.push::<KEEP>(kind, at, at + length);
        Ok(at + length)
    }

    /// Parses an object or array. `item` parses one member or element.
    #[allow(clippy::cast_possible_truncation, reason = "there are fewer nodes than bytes")]
    #[inline(always)]
    fn container<const KEEP: bool>(
        &mut self,
        (kind, closing): (Kind, u8),
        (at, depth): (usize, u32),
        mut item: impl FnMut(&mut Self, usize) -> Next,
    ) -> Next {
        if depth > DEPTH_MAX {
            return Err(at);
        }
        let index = self.nodes.len();
        self.push::<KEEP>(kind, 0, 0);
        let (mut at, mut byte) = self.token(at + 1);
        if byte != closing {
            loop {
                at = item(self, at)?;
                (at, byte) = self.token(at);
                if byte != b',' {
                    break;
                }
                at += 1;
            }
        }
        if KEEP {
            self.nodes[index].next = self.nodes.len() as u32;
        }
        if byte == closing { Ok(at + 1) } else { Err(at) }
    }

    /// Parses the name of a member and the colon.
    #[inline(always)]
    fn name(&self, at: usize) -> Result<(Text, usize), usize> {
        let name = self.text(self.expect(at, b'"')?)?;
        Ok((name, self.expect(name.end + 1, b':')?))
    }

    #[inline(never)]
    fn object<const KEEP: bool>(&mut self, at: usize, depth: u32) -> Next {
        self.container::<KEEP>((Kind::Object, b'}'), (at, depth), |parser, at| {
            let (name, at) = parser.name(at)?;
            parser.push_name::<KEEP>(name);
            parser.value::<KEEP>(at, depth)
        })
    }

    #[inline(never)]
    fn array<const KEEP: bool>(&mut self, at: usize, depth: u32) -> Next {
        self.container::<KEEP>((Kind::Array, b']'), (at, depth), |parser, at| parser.value::<KEEP>(at, depth))
    }

    #[inline(always)]
    fn projected_value(&mut self, at: usize, depth: u32, projection: &Projection) -> Next {
        match self.token(at) {
            (at, b'{') if !projection.is_whole => self.projected_object(at, depth + 1, projection),
            _ => self.value::<true>(at, depth),
        }
    }

    #[inline(never)]
    fn projected_object(&mut self, at: usize, depth: u32, projection: &Projection) -> Next {
        self.container::<true>((Kind::Object, b'}'), (at, depth), |parser, at| {
            let (name, at) = parser.name(at)?;
            let written = &parser.bytes[name.start..name.end];
            let member = if name.is_escaped {
                projection.member(unescape(&String::from_utf8_lossy(written)).as_bytes())
            } else {
                projection.member(written)
            };
            let Some(member) = member else { return parser.value::<false>(at, depth) };
            parser.push_name::<true>(name);
            parser.projected_value(at, depth, member)
        })
    }

    /// Parses a string from after its opening quote.
    #[inline(always)]
    fn text(&self, start: usize) -> Result<Text, usize> {
        let end = self.marks.plain_end(self.bytes, start);
        if self.byte(end) == b'"' {
            return Ok(Text { start, end, is_escaped: false });
        }
        Ok(Text { start, end: self.escaped_end(end)?, is_escaped: true })
    }

    /// The offset of the closing quote, from the first character that is not plain.
    #[cold]
    fn escaped_end(&self, mut at: usize) -> Next {
        while self.byte(at) == b'\\' {
            at = self.marks.plain_end(self.bytes, self.escape(at)?);
        }
        if self.byte(at) == b'"' { Ok(at) } else { Err(at) }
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
