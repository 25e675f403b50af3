//! Finds the header of a CSV file, and in it the key and the columns.

use std::cmp::Reverse;

use csv::StringRecord;
use hotspare_windows::devices::{Column, Schema, is_same_header, simplified_name};

/// The header must begin within this many bytes, and no line may be longer.
pub(crate) const LINE_BYTES_MAX: usize = 64 << 10;
/// Stands for each byte above ASCII in a file of unknown encoding. It is the control character "substitute".
pub(crate) const UNKNOWN: char = '\u{1a}';
const DELIMITERS: [u8; 4] = *b",;\t|";

pub(crate) struct Header<'a> {
    pub(crate) delimiter: u8,
    pub(crate) names: StringRecord,
    /// The positions of the header and of the first row.
    pub(crate) start: usize,
    pub(crate) end: usize,
    /// The index of the key.
    pub(crate) key: usize,
    pub(crate) columns: Vec<(usize, &'a Column)>,
}

pub(crate) fn reader(bytes: &[u8], delimiter: u8) -> csv::Reader<&[u8]> {
    csv::ReaderBuilder::new().delimiter(delimiter).has_headers(false).flexible(true).from_reader(bytes)
}

impl<'a> Header<'a> {
    /// Of the rows that name the key, takes the first with the most known columns. A title can name the key too.
    pub(crate) fn find(text: &str, schema: &'a Schema) -> Option<Self> {
        let head = &text[..text.floor_char_boundary(2 * LINE_BYTES_MAX)];
        let mut candidates = Vec::new();
        for delimiter in DELIMITERS {
            let mut reader = reader(head.as_bytes(), delimiter);
            let mut names = StringRecord::new();
            while reader.position().byte() < LINE_BYTES_MAX as u64 && reader.read_record(&mut names).unwrap_or(false) {
                let index_of = |name: &str| indexes_of(&names, name, schema).first().copied();
                let Some(key) = index_of(&schema.key) else { continue };
                let mut columns =
                    Vec::from_iter(schema.columns.iter().filter_map(|column| Some((index_of(&column.name)?, column))));
                columns.sort_unstable_by_key(|(index, _)| *index);
                let start = names.position().map_or(0, |position| position.byte() as usize);
                let end = reader.position().byte() as usize;
                candidates.push(Self { delimiter, names: names.clone(), start, end, key, columns });
            }
        }
        candidates
            .into_iter()
            .min_by_key(|header| (Reverse(header.columns.len()), header.end, Reverse(header.names.len())))
    }

    pub(crate) fn has(&self, column: &Column) -> bool {
        self.columns.iter().any(|(_, found)| *found == column)
    }

    /// The key or a column that the header has twice.
    pub(crate) fn repeated_name<'b>(&self, schema: &'b Schema) -> Option<&'b String> {
        let mut names = schema.columns.iter().map(|column| &column.name).chain([&schema.key]);
        names.find(|name| indexes_of(&self.names, name, schema).len() > 1)
    }

    /// A cell of unknown encoding that may stand for a column.
    pub(crate) fn ambiguous_name(&self, schema: &Schema) -> Option<&str> {
        let has_foreign_header = schema.headers.iter().any(|(name, header)| {
            let is_found = self
                .names
                .iter()
                .any(|cell| is_same_header(cell, header) || simplified_name(cell) == simplified_name(name));
            !header.is_ascii() && !is_found
        });
        let mut unknown = self.names.iter().filter(|cell| cell.contains(UNKNOWN));
        let resembles =
            |cell: &str, column: &Column| !self.has(column) && simplified_name(cell) == simplified_name(&column.name);
        unknown.find(|cell| has_foreign_header || schema.columns.iter().any(|column| resembles(cell, column)))
    }
}

/// The cells with the header that the settings give a column, or else those with its name, as in an export.
fn indexes_of(names: &StringRecord, name: &str, schema: &Schema) -> Vec<usize> {
    let select = |is_wanted: &dyn Fn(&str) -> bool| {
        let known = names.iter().enumerate().filter(|(_, cell)| !cell.contains(UNKNOWN));
        Vec::from_iter(known.filter(|(_, cell)| is_wanted(cell)).map(|(index, _)| index))
    };
    let declared =
        schema.headers.get(name).map(|header| select(&|cell| is_same_header(cell, header))).unwrap_or_default();
    if !declared.is_empty() {
        return declared;
    }
    let wanted = simplified_name(name);
    select(&|cell| {
        simplified_name(cell) == wanted && !schema.headers.values().any(|header| is_same_header(cell, header))
    })
}
