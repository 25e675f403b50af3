//! A file of payloads, as devices send them: one a line, the elements of one JSON array, or JSON documents one after
//! another. The file may be larger than the memory.

use std::io::{self, BufRead, Read, Seek, SeekFrom};

use serde::Deserializer as _;
use serde::de::{Error as _, IgnoredAny, SeqAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Deserializer, Value};

/// A longer first line is no record with its payload: Kafka takes none of that size.
const LINE_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Calls `each` with every payload until that fails, and gives how the file was read, for people. `is_one_record` says of a file that is
/// one JSON array of so many elements whether that is one payload.
pub fn read<E>(
    file: &mut (impl BufRead + Seek),
    is_one_record: impl Fn(usize) -> bool,
    mut each: impl FnMut(&[u8]) -> Result<(), E>,
) -> io::Result<Result<&'static str, E>> {
    let begin = file.stream_position()?;
    let first = first_line(file)?;
    file.seek(SeekFrom::Start(begin))?;
    // A file that is no JSON shows it soon, so this look at the whole is short.
    let is_array = first.trim_ascii_start().starts_with(b"[");
    let elements = if is_array { elements(file, |_| Ok(())).ok() } else { None };
    let is_document = elements.is_some() || !is_array && serde_json::from_reader::<_, Value>(&mut *file).is_ok();
    file.seek(SeekFrom::Start(begin))?;
    if elements.is_some_and(|count| !is_one_record(count)) {
        let mut failed = None;
        let read = self::elements(file, |element| {
            failed = each(element.to_string().as_bytes()).err();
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
        return Ok(each(&payload).map(|()| "one payload"));
    }
    // The first line is only the beginning of a document.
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
    Ok(Ok("payloads, one a line"))
}

/// The first line that is not blank, or the beginning of a very long one.
pub fn first_line(file: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    while line.trim_ascii().is_empty() {
        line.clear();
        if file.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line)? == 0 {
            break;
        }
    }
    Ok(line)
}

/// Calls the function with each element of a file that is one JSON array; gives how many there are.
fn elements(file: &mut impl Read, each: impl FnMut(Value) -> io::Result<()>) -> serde_json::Result<usize> {
    struct Each<F>(F);
    impl<'de, F: FnMut(Value) -> io::Result<()>> Visitor<'de> for Each<F> {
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
