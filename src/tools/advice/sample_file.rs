//! The reader of sample files for `try`, `config init` and `generate --replay`.
//!
//! A file holds Kafka records as JSON Lines, bare payloads, or a CSV table.

mod cells;
mod column;
mod lines;
mod payloads;
mod records;
mod rows;
mod table;
mod target;
mod template;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read as _, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use hotspare_types::{Offset, PartitionId, text_file};
use hotspare_windows::settings::Format;
use indicatif::ProgressBar;

use crate::infer::SampleRecord;
pub use records::Entry;
pub use records::content_to_json;
use table::Sheet;
pub use target::Target;

/// Without settings, a file that is one JSON array of at most this length is one record.
const ARRAY_OF_ONE_RECORD_MAX: usize = 100;
/// How much of a file is examined to recognize a table.
const HEAD_BYTES: u64 = 64 << 10;

/// The [`Layout::name`] of a table.
pub(crate) const TABLE: &str = "the rows of a CSV table";

#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error("cannot read {}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("{} line {line}: {message}", path.display())]
    Line { path: PathBuf, line: u64, message: String },
}

/// How a file was read.
#[derive(Debug)]
pub struct Layout {
    pub name: &'static str,
    /// Whether the file has timestamps, keys and headers.
    pub has_metadata: bool,
    /// Sentences about what was assumed, converted or skipped.
    pub notes: Vec<String>,
}

pub struct SampleFile<'a, R> {
    pub path: &'a Path,
    pub content: R,
    /// The timestamp of records that have none in the file.
    pub timestamp_ms: i64,
}

/// Opens a file. Bare payloads get its modification time.
pub fn open(path: &Path) -> Result<SampleFile<'_, BufReader<File>>, FileError> {
    let opened = text_file::open(path).and_then(|content| Ok((content, path.metadata()?.modified()?)));
    let (content, modified) = opened.map_err(|source| FileError::Read { path: path.to_owned(), source })?;
    let since = modified.duration_since(UNIX_EPOCH).unwrap_or_default();
    Ok(SampleFile { path, content, timestamp_ms: i64::try_from(since.as_millis()).unwrap_or(i64::MAX) })
}

impl<'a> SampleFile<'a, BufReader<File>> {
    /// Lets the progress line follow the position in the file. The second buffer spares it a call for each byte.
    pub(crate) fn with_progress(self, progress: &ProgressBar) -> SampleFile<'a, impl BufRead + Seek> {
        let Self { path, content, timestamp_ms } = self;
        progress.set_length(content.get_ref().metadata().map_or(0, |file| file.len()));
        SampleFile { path, content: BufReader::new(progress.wrap_read(content)), timestamp_ms }
    }
}

impl<R: BufRead + Seek> SampleFile<'_, R> {
    /// Calls `each` with every entry. The rows of a table are converted to the format of the target, if there is one.
    pub fn read<E: From<FileError>>(
        self,
        target: Option<Target<'_>>,
        mut each: impl FnMut(Entry) -> Result<(), E>,
    ) -> Result<Layout, E> {
        let Self { path, mut content, timestamp_ms } = self;
        let unreadable = |source| FileError::Read { path: path.to_owned(), source };
        let invalid = |(line, message)| FileError::Line { path: path.to_owned(), line, message };
        let (first, head) = peek(&mut content).map_err(unreadable)?;
        if records::is_envelope(&first) {
            for (line, text) in (1..).zip(content.split(b'\n')) {
                let entry = Entry::parse(line, &text.map_err(unreadable)?).map_err(|error| invalid((line, error)))?;
                entry.map(&mut each).transpose()?;
            }
            return Ok(Layout { name: "records, as hotspare try reads them", has_metadata: true, notes: Vec::new() });
        }
        let mut offset = -1;
        let mut emit = |key, value| {
            offset += 1;
            let record = SampleRecord { timestamp_ms, key, value: Some(value), headers: Vec::new() };
            each(Entry::Record(PartitionId(0), Offset(offset), record))
        };
        let input = target.map(|target| target.input);
        let is_json = matches!(first.trim_ascii_start(), [b'{' | b'[', ..]);
        if !is_json && input.is_none_or(|input| matches!(input.format, Format::Json | Format::Csv)) {
            let is_time = &|cell: &str| cells::is_time(cell) || target.is_some_and(|target| target.may_read_time(cell));
            if let Some(delimiter) = table::delimiter_of(&head, is_time) {
                let mut table = Sheet::read(content, delimiter, is_time).map_err(invalid)?;
                let stem = path.file_stem().unwrap_or_default().to_string_lossy();
                let rows::Records { records, notes } = rows::convert(&mut table, target, &stem).map_err(invalid)?;
                for record in records {
                    let (key, value) = record.map_err(invalid)?;
                    emit(key.map(String::into_bytes), value)?;
                }
                return Ok(Layout { name: TABLE, has_metadata: false, notes });
            }
            let is_named_csv = path.extension().is_some_and(|it| it.eq_ignore_ascii_case("csv"));
            if is_named_csv && input.is_some_and(|input| input.time.from != "record") {
                return Err(invalid(table::without_times(&head)).into());
            }
        }
        let is_one_record = |length| target.map_or(length <= ARRAY_OF_ONE_RECORD_MAX, |it| it.settings.takes_arrays());
        let name = payloads::read(&mut content, is_one_record, |payload| emit(None, payload.to_vec()));
        Ok(Layout { name: name.map_err(unreadable)??, has_metadata: false, notes: Vec::new() })
    }
}

/// Returns the first line and the first bytes without consuming them.
fn peek(content: &mut (impl BufRead + Seek)) -> io::Result<(Vec<u8>, Vec<u8>)> {
    let (begin, mut head) = (SeekFrom::Start(content.stream_position()?), Vec::new());
    let first = payloads::first_line(content)?;
    content.seek(begin)?;
    (&mut *content).take(HEAD_BYTES).read_to_end(&mut head)?;
    content.seek(begin)?;
    Ok((first, head))
}
