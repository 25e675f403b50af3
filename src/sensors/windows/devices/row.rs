//! The cells of one device.
//!
//! A row lists its filled cells in the order of their tags: three bytes of tag, one of length, and the value. The tag is a hash of the
//! column's name and type, so a row means the same under all settings.

use std::fmt;

use hotspare_readings::Literal;
use hotspare_readings::text::{as_string, write_double};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

pub const CELL_BYTES_MAX: usize = u8::MAX as usize;

type Tag = [u8; 3];

#[derive(Clone, Copy, Debug, PartialEq, serde::Serialize)]
#[serde(untagged)]
pub enum Cell<'a> {
    /// At most [`CELL_BYTES_MAX`] bytes.
    Text(&'a str),
    Number(f64),
    Flag(bool),
}

impl Cell<'_> {
    #[inline]
    pub(super) fn write_text(self, out: &mut Vec<u8>) {
        match self {
            Self::Text(text) => out.extend_from_slice(text.as_bytes()),
            Self::Number(number) => write_double(out, number),
            Self::Flag(flag) => out.extend_from_slice(if flag { b"true" } else { b"false" }),
        }
    }
}

impl fmt::Display for Cell<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&as_string(|text| self.write_text(text)))
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Column {
    pub name: String,
    default: Literal,
    pub(super) tag: Tag,
}

impl Column {
    pub(super) fn new(name: &str, default: &Literal) -> Self {
        let seed = match default {
            Literal::Text(_) => 0,
            Literal::Number(_) => 1,
            Literal::Flag(_) => 2,
        };
        let [a, b, c, ..] = xxh3_64_with_seed(name.as_bytes(), seed).to_be_bytes();
        Self { name: name.to_owned(), default: default.clone(), tag: [a, b, c] }
    }

    /// Also gives the type of the column.
    #[inline]
    #[must_use]
    pub fn default_cell(&self) -> Cell<'_> {
        match &self.default {
            Literal::Text(text) => Cell::Text(text),
            Literal::Number(number) => Cell::Number(number + 0.0),
            Literal::Flag(flag) => Cell::Flag(*flag),
        }
    }
}

/// The default is the row of an unlisted device.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Row<'a>(pub(super) Option<&'a [u8]>);

impl<'a> Row<'a> {
    #[must_use]
    pub fn is_listed(self) -> bool {
        self.0.is_some()
    }

    /// 0 for an unlisted device.
    pub(crate) fn hash(self) -> u64 {
        self.0.map_or(0, xxh3_64)
    }

    #[inline]
    fn encoded_cells(self) -> impl Iterator<Item = (Tag, &'a [u8])> {
        let mut rest = self.0.unwrap_or_default();
        std::iter::from_fn(move || {
            let (&[a, b, c, length], tail) = rest.split_first_chunk()?;
            let (value, tail) = tail.split_at_checked(length.into())?;
            rest = tail;
            Some(([a, b, c], value))
        })
    }

    /// `None` for an empty cell.
    #[inline]
    #[must_use]
    pub fn cell(self, column: &Column) -> Option<Cell<'a>> {
        let (_, value) = self.encoded_cells().find(|(tag, _)| *tag == column.tag)?;
        Some(match column.default {
            Literal::Text(_) => Cell::Text(hotspare_readings::scan::short_text(value)?),
            Literal::Number(_) => Cell::Number(f64::from_be_bytes(value.try_into().ok()?)),
            Literal::Flag(_) => Cell::Flag(value == [1]),
        })
    }

    /// The cell, or else the column's default.
    #[inline]
    #[must_use]
    pub fn value(self, column: &'a Column) -> Cell<'a> {
        self.cell(column).unwrap_or_else(|| column.default_cell())
    }

    /// A listed row with these cells replaced, each column at most once. `None` empties a cell.
    pub fn with<'b>(self, cells: &mut [(&Column, Option<Cell<'_>>)], buffer: &'b mut Vec<u8>) -> Row<'b> {
        buffer.clear();
        cells.sort_unstable_by_key(|(column, _)| column.tag);
        let mut old = self.encoded_cells().peekable();
        for (column, cell) in cells {
            while let Some((tag, value)) = old.next_if(|(tag, _)| *tag <= column.tag) {
                if tag != column.tag {
                    write_cell(buffer, tag, value);
                }
            }
            match *cell {
                Some(Cell::Text(text)) => write_cell(buffer, column.tag, text.as_bytes()),
                Some(Cell::Number(number)) => write_cell(buffer, column.tag, &(number + 0.0).to_be_bytes()),
                Some(Cell::Flag(flag)) => write_cell(buffer, column.tag, &[flag.into()]),
                None => {}
            }
        }
        old.for_each(|(tag, value)| write_cell(buffer, tag, value));
        Row(Some(buffer))
    }
}

fn write_cell(out: &mut Vec<u8>, tag: Tag, value: &[u8]) {
    out.extend_from_slice(&tag);
    out.push(value.len().try_into().expect("a cell is checked before it is stored"));
    out.extend_from_slice(value);
}
