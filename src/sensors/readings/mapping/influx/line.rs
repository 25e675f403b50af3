//! Parses one line of line protocol.

use std::ops::Range;

use super::{Kind, LineNode, NAMES, Pair, STRINGS, Span, unescaped, written};
use crate::number;

/// Above this many tags or fields, duplicate keys are found by sorting instead of by pairwise comparison.
const COMPARED_MAX: usize = 16;

/// A parser for one line. On a syntax error, its methods return `None` and set `expected`.
pub(super) struct Parser<'a> {
    text: &'a str,
    bytes: &'a [u8],
    /// The current byte offset.
    pub(super) at: usize,
    pairs: &'a mut Vec<Pair>,
    /// What the parser expected at the syntax error.
    pub(super) expected: &'static str,
}

impl<'a> Parser<'a> {
    /// A parser for the line `text[range]`. The range must end within the first 4 GiB, on a character boundary.
    pub(super) fn new(text: &'a str, range: Range<usize>, pairs: &'a mut Vec<Pair>) -> Self {
        let bytes = text.as_bytes().get(..range.end).unwrap_or(&[]);
        Self { text, bytes, at: range.start, pairs, expected: "" }
    }

    /// Appends the tags and fields of the line to `pairs`. A failed parse may leave some appended.
    pub(super) fn parse(&mut self) -> Option<LineNode> {
        let tags = self.next_pair();
        let name = self.name(b", ", "expected a measurement")?;
        while self.eat(b',') {
            let key = self.key("expected the name of a tag")?;
            let value = self.name(b",= ", "expected the value of a tag")?;
            self.pairs.push(Pair { key, value, kind: Kind::Tag });
        }
        self.check_unique(tags)?;
        let fields = self.next_pair();
        self.spaces()?;
        loop {
            let key = self.key("expected the name of a field")?;
            let (value, kind) = self.field_value()?;
            self.pairs.push(Pair { key, value, kind });
            if !self.eat(b',') {
                break;
            }
        }
        self.check_unique(fields)?;
        let timestamp = self.timestamp()?;
        Some(LineNode { bad: None, name, tags, fields, end: self.next_pair(), timestamp })
    }

    #[allow(clippy::cast_possible_truncation, reason = "there are fewer pairs than bytes")]
    fn next_pair(&self) -> u32 {
        self.pairs.len() as u32
    }

    fn fail<T>(&mut self, expected: &'static str) -> Option<T> {
        self.expected = expected;
        None
    }

    fn peek(&self) -> Option<u8> {
        self.bytes.get(self.at).copied()
    }

    fn eat(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        self.at += usize::from(is_next);
        is_next
    }

    fn spaces(&mut self) -> Option<()> {
        if !self.eat(b' ') {
            return self.fail("expected a comma or a space, then a field");
        }
        while self.eat(b' ') {}
        Some(())
    }

    fn key(&mut self, what: &'static str) -> Option<Span> {
        let key = self.name(b"=, ", what)?;
        if self.eat(b'=') { Some(key) } else { self.fail("expected \"=\" after a name") }
    }

    /// Reads a non-empty name up to the first unescaped byte in `ends`.
    fn name(&mut self, ends: &[u8], what: &'static str) -> Option<Span> {
        let start = self.at;
        let is_escaped = self.skip(ends, NAMES);
        if self.at == start { self.fail(what) } else { Some(self.span(start, is_escaped)) }
    }

    /// Advances to the first unescaped byte in `ends`. Returns whether it passed an escape.
    fn skip(&mut self, ends: &[u8], escapable: &[u8]) -> bool {
        let mut is_escaped = false;
        while let Some(byte) = self.peek().filter(|byte| !ends.contains(byte)) {
            let escapes = byte == b'\\' && self.bytes.get(self.at + 1).is_some_and(|next| escapable.contains(next));
            is_escaped |= escapes;
            self.at += 1 + usize::from(escapes);
        }
        is_escaped
    }

    #[allow(clippy::cast_possible_truncation, reason = "texts are shorter than 4 GiB")]
    fn span(&self, start: usize, is_escaped: bool) -> Span {
        Span { start: start as u32, end: self.at as u32, is_escaped }
    }

    fn field_value(&mut self) -> Option<(Span, Kind)> {
        if self.eat(b'"') {
            let start = self.at;
            let is_escaped = self.skip(b"\"", STRINGS);
            let span = self.span(start, is_escaped);
            return if self.eat(b'"') {
                Some((span, Kind::Text))
            } else {
                self.fail("expected the closing quote of a string")
            };
        }
        let start = self.at;
        let mut span = self.name(b", ", "expected the value of a field")?;
        let kind = match written(self.text, span) {
            "t" | "T" | "true" | "True" | "TRUE" => Kind::True,
            "f" | "F" | "false" | "False" | "FALSE" => Kind::False,
            text if number::is_number_text(text) => Kind::Number,
            text if number::is_non_finite_text(text) => Kind::NonFinite,
            text if is_integer(text) => {
                span.end -= 1; // without its i or u
                Kind::Number
            }
            _ => {
                self.at = start;
                return self.fail("expected a number, an integer with i or u, true or false, or a quoted string");
            }
        };
        Some((span, kind))
    }

    fn timestamp(&mut self) -> Option<Option<Span>> {
        if self.at < self.bytes.len() && self.peek() != Some(b' ') {
            return self.fail("expected a comma or a space after a field");
        }
        while self.eat(b' ') {}
        let start = self.at;
        self.eat(b'-');
        let digits = self.at;
        while matches!(self.peek(), Some(b'0'..=b'9')) {
            self.at += 1;
        }
        let span = self.span(start, false);
        let has_digits = self.at > digits;
        while self.eat(b' ') {}
        if self.at < self.bytes.len() || (!has_digits && start < digits) {
            return self.fail("expected an integer timestamp or the end of the line");
        }
        Some(has_digits.then_some(span))
    }

    /// Checks that `pairs[from..]` has no duplicate keys.
    fn check_unique(&mut self, from: u32) -> Option<()> {
        let pairs = self.pairs.get(from as usize..).unwrap_or(&[]);
        let key = |pair: &Pair| unescaped(self.text, pair.key, NAMES);
        let is_unique = if pairs.len() <= COMPARED_MAX {
            (0..).zip(pairs).all(|(index, pair)| pairs.iter().take(index).all(|other| key(other) != key(pair)))
        } else {
            let mut keys: Vec<_> = pairs.iter().map(key).collect();
            keys.sort_unstable();
            keys.windows(2).all(|two| two.first() != two.last())
        };
        if is_unique { Some(()) } else { self.fail("expected unique tag and field names") }
    }
}

/// Digits with an optional `-` and `i`, or digits and `u`, in the range of 64 bits.
fn is_integer(text: &str) -> bool {
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if let Some(number) = text.strip_suffix('i') {
        return is_digits(number.strip_prefix('-').unwrap_or(number)) && number.parse::<i64>().is_ok();
    }
    text.strip_suffix('u').is_some_and(|number| is_digits(number) && number.parse::<u64>().is_ok())
}
