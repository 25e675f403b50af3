//! `input.allow_nan`: the bare `nan` and `inf` that C's `printf` and Python's `json` write.

use crate::number;

/// Puts quotes around each bare `nan`, `inf` and `infinity` outside strings. `None` if there is none.
#[cold]
pub fn quote_non_finite(mut rest: &[u8]) -> Option<Vec<u8>> {
    let is_in_word = |byte: &&u8| byte.is_ascii_alphanumeric() || b"+-.".contains(byte);
    let (mut quoted, length) = (Vec::new(), rest.len());
    while let Some(first) = rest.first() {
        let token = match first {
            b'"' => string_length(rest),
            _ => rest.iter().take_while(is_in_word).count().max(1),
        };
        let token = rest.split_off(..token)?;
        let quote: &[u8] = if std::str::from_utf8(token).is_ok_and(number::is_non_finite_text) { b"\"" } else { b"" };
        quoted.extend([quote, token, quote].into_iter().flatten());
    }
    (quoted.len() > length).then_some(quoted)
}

/// The length of the string at the start of the bytes, with its quotes.
fn string_length(bytes: &[u8]) -> usize {
    let mut at = 1;
    while at < bytes.len() && bytes[at] != b'"' {
        at += if bytes[at] == b'\\' { 2 } else { 1 };
    }
    bytes.len().min(at + 1)
}
