//! Escapes control characters, so that device names, reasons and notes cannot control the terminal.

use std::io::{self, Write};

/// A writer that escapes control characters except newline and tab. The form `\u001b` is also valid in JSON strings.
#[derive(Debug)]
pub(crate) struct Printable<W>(pub W);

/// Returns the leading control character, if any, and its length in bytes.
fn leading_control(bytes: &[u8]) -> Option<(u8, usize)> {
    match *bytes {
        [b'\n' | b'\t', ..] => None,
        [byte @ (..0x20 | 0x7f), ..] => Some((byte, 1)),
        // The C1 controls U+0080 to U+009F in UTF-8.
        [0xc2, byte @ 0x80..0xa0, ..] => Some((byte, 2)),
        _ => None,
    }
}

impl<W: Write> Write for Printable<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut begin = 0;
        let mut at = 0;
        while at < bytes.len() {
            let Some((byte, length)) = leading_control(&bytes[at..]) else {
                at += 1;
                continue;
            };
            self.0.write_all(&bytes[begin..at])?;
            write!(self.0, "\\u{byte:04x}")?;
            at += length;
            begin = at;
        }
        self.0.write_all(&bytes[begin..])?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn printed(text: &str) -> String {
        let mut out = Printable(Vec::new());
        out.write_all(text.as_bytes()).unwrap();
        String::from_utf8(out.0).unwrap()
    }

    #[test]
    fn a_name_cannot_draw_a_false_status() {
        assert_eq!(printed("a\x1b[2J\u{9b}1mOK\r\x07"), "a\\u001b[2J\\u009b1mOK\\u000d\\u0007");
    }

    #[test]
    fn other_text_stays_as_it_is() {
        let text = "Küche\t21.5 °C 温度 🌡\n\u{a0}";
        assert_eq!(printed(text), text);
    }
}
