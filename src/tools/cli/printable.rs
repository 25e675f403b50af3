//! Escapes control characters, so that device names, reasons and notes cannot control the terminal.

use std::io::{self, IsTerminal as _, Write};

use hotspare_types::printable;

/// A writer that makes all but newlines and tabs [`printable`]. A name within a line needs that function as well.
#[derive(Debug)]
pub(crate) struct Printable<W>(pub W);

impl<W: Write> Write for Printable<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        for chunk in bytes.utf8_chunks() {
            for part in chunk.valid().split_inclusive(['\n', '\t']) {
                let (text, end) = part.split_at(part.trim_end_matches(['\n', '\t']).len());
                self.0.write_all(printable(text).as_bytes())?;
                self.0.write_all(end.as_bytes())?;
            }
            self.0.write_all(chunk.invalid())?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Standard output for results. A pipe or a file gets their exact bytes.
pub(crate) fn results() -> Box<dyn Write> {
    let out = io::stdout().lock();
    if out.is_terminal() { Box::new(io::LineWriter::new(Printable(out))) } else { Box::new(out) }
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
