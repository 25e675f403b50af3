//! Streams bare payloads from a file: one per line, the elements of one JSON array, or concatenated JSON documents.

use std::io::{self, BufRead, Read, Seek, SeekFrom};

use serde::Deserializer as _;
use serde::de::{Error as _, IgnoredAny, SeqAccess, Visitor};
use serde_json::Deserializer;
use serde_json::value::RawValue;

/// The read limit for the first line. A longer line is too large to be a Kafka record.
const LINE_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Calls `each` for every payload until it fails, and returns a description of the file layout. If the file is one JSON
/// array, `is_one_record` decides from its length whether it is a single payload.
pub(super) fn read<E>(
    file: &mut (impl BufRead + Seek),
    is_one_record: impl Fn(usize) -> bool,
    mut each: impl FnMut(&[u8]) -> Result<(), E>,
) -> io::Result<Result<&'static str, E>> {
    let begin = file.stream_position()?;
    let first = first_line(file)?;
    file.seek(SeekFrom::Start(begin))?;
    // This scan of the whole file ends early if the file is not one JSON document.
    let is_array = first.trim_ascii_start().starts_with(b"[");
    let elements = if is_array { elements(file, |_| Ok(())).ok() } else { None };
    let is_document = elements.is_some() || !is_array && serde_json::from_reader::<_, IgnoredAny>(&mut *file).is_ok();
    file.seek(SeekFrom::Start(begin))?;
    if elements.is_some_and(|count| !is_one_record(count)) {
        let mut failed = None;
        let read = self::elements(file, |element| {
            failed = each(element.get().as_bytes()).err();
            if failed.is_some() { Err(io::ErrorKind::Interrupted.into()) } else { Ok(()) }
        });
        return match failed {
            Some(error) => Ok(Err(error)),
            None => read.map(|_| Ok("the elements of one JSON array")).map_err(io::Error::from),
        };
    }
    if is_document {
        let mut payload = Vec::new();
        file.read_to_end(&mut payload)?;
        return Ok(each(payload.trim_ascii()).map(|()| "one payload"));
    }
    // An incomplete first line suggests pretty-printed documents.
    if serde_json::from_slice::<IgnoredAny>(&first).is_err_and(|error| error.is_eof()) {
        let are_documents = Deserializer::from_reader(&mut *file).into_iter::<IgnoredAny>().all(|one| one.is_ok());
        file.seek(SeekFrom::Start(begin))?;
        if are_documents {
            for document in Deserializer::from_reader(&mut *file).into_iter::<Box<RawValue>>() {
                if let Err(error) = each(document.map_err(io::Error::from)?.get().as_bytes()) {
                    return Ok(Err(error));
                }
            }
            return Ok(Ok("JSON documents, one after another"));
        }
    }
    let mut line = Vec::new();
    while file.read_until(b'\n', &mut line)? > 0 {
        let payload = line.trim_ascii_end();
        if !payload.is_empty()
            && let Err(error) = each(payload)
        {
            return Ok(Err(error));
        }
        line.clear();
    }
    Ok(Ok("payloads, one per line"))
}

/// The first line that is not blank, or the beginning of a very long one.
pub(super) fn first_line(file: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    while line.trim_ascii().is_empty() {
        line.clear();
        if file.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line)? == 0 {
            break;
        }
    }
    Ok(line)
}

/// Visits each element of a file that is one JSON array, and returns their number.
fn elements(file: &mut impl Read, each: impl FnMut(Box<RawValue>) -> io::Result<()>) -> serde_json::Result<usize> {
    struct Each<F>(F);
    impl<'de, F: FnMut(Box<RawValue>) -> io::Result<()>> Visitor<'de> for Each<F> {
        type Value = usize;

        fn expecting(&self, text: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            text.write_str("an array")
        }

        fn visit_seq<A: SeqAccess<'de>>(mut self, mut elements: A) -> Result<usize, A::Error> {
            let mut count = 0;
            while let Some(element) = elements.next_element()? {
                (self.0)(element).map_err(A::Error::custom)?;
                count += 1;
            }
            Ok(count)
        }
    }
    let mut document = Deserializer::from_reader(file);
    let count = document.deserialize_seq(Each(each))?;
    document.end()?;
    Ok(count)
}
