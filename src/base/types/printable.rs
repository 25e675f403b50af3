//! Keeps the names that devices send from controlling a terminal.

use std::borrow::Cow;

/// Escapes all that could end a line, move the cursor or reverse the text. The form `\u001b` is also valid in JSON and TOML strings.
#[must_use]
pub fn printable(text: &str) -> Cow<'_, str> {
    let is_unsafe = |it: char| it.is_control() || matches!(it, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    if !text.contains(is_unsafe) {
        return text.into();
    }
    text.chars().map(|it| if is_unsafe(it) { format!("\\u{:04x}", u32::from(it)) } else { it.to_string() }).collect()
}
