//! Input records and their dead letters.

use std::borrow::Cow;

use hotspare_types::Offset;
use serde::Deserialize;

/// One record of the input topic, borrowed from the Kafka client.
#[derive(Clone, Debug)]
pub struct InputRecord<'a> {
    pub offset: Offset,
    /// The Kafka timestamp in Unix milliseconds. Negative if the record has none.
    pub timestamp_ms: i64,
    pub key: Option<&'a [u8]>,
    /// `None` for a null value, which differs from an empty value.
    pub value: Option<&'a [u8]>,
    /// Names and values, in record order.
    pub headers: Vec<(Cow<'a, str>, Option<&'a [u8]>)>,
}

impl<'a> InputRecord<'a> {
    /// The value of the last header with this name.
    #[inline]
    pub fn header(&self, name: &str) -> Option<&'a [u8]> {
        self.headers.iter().rev().find(|(header, _)| header == name).and_then(|(_, value)| *value)
    }
}

/// The first of the headers that a dead letter adds to the original headers.
pub const TOPIC_HEADER: &str = "hotspare.topic";
pub const OFFSET_HEADER: &str = "hotspare.offset";
pub const REASONS_HEADER: &str = "hotspare.reasons";
pub const READINGS_HEADER: &str = "hotspare.readings";
/// The number of late readings that a longer `idle_close` would have kept, and that `idle_close` in milliseconds.
pub const IDLE_LOSS_HEADERS: [&str; 2] = ["hotspare.idle_closed", "hotspare.idle_close_ms"];

/// An entry of [`READINGS_HEADER`].
#[derive(Debug, Deserialize)]
pub struct ListedReading {
    /// The index of its body, if the record has several.
    pub body: Option<u32>,
    pub metric: Option<String>,
    pub reason: String,
}

impl ListedReading {
    /// Returns `None` if hotspare did not write the header.
    #[must_use]
    pub fn parse_all(header: &str) -> Option<Vec<Self>> {
        serde_json::from_str(header).ok()
    }
}

/// A record for the dead-letter topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    /// The record's offset in the input partition.
    pub offset: Offset,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    /// The original headers, followed by the `hotspare.*` headers.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
    /// The number of readings per outcome, such as `late=2,not_numeric=1`.
    pub reasons: String,
    /// A JSON array with `[index in the record, metric, reason]` for the first 100 readings that were not counted.
    pub readings: String,
}

impl DeadLetter {
    /// Returns a copy without the value, for a record that is too large for the broker. The header
    /// `hotspare.value_omitted` holds the value's length.
    #[must_use]
    pub fn without_value(&self) -> Self {
        let mut letter = Self { value: None, ..self.clone() };
        let length = self.value.as_ref().map_or(0, Vec::len);
        letter.headers.push(("hotspare.value_omitted".to_owned(), Some(length.to_string().into_bytes())));
        letter
    }

    /// Returns a copy that also omits the original key and headers. `hotspare.key_omitted` holds the key's length, and
    /// `hotspare.headers_omitted` the number of headers.
    #[must_use]
    pub fn without_record(&self) -> Self {
        let mut letter = self.without_value();
        let key = letter.key.take();
        // Select the added headers by position, because original headers may have the same names.
        let theirs = letter.headers.iter().rposition(|(name, _)| name == TOPIC_HEADER).unwrap_or(0);
        letter.headers.drain(..theirs);
        let omitted = [("hotspare.key_omitted", key.map_or(0, |key| key.len())), ("hotspare.headers_omitted", theirs)];
        for (name, count) in omitted {
            letter.headers.push((name.to_owned(), Some(count.to_string().into_bytes())));
        }
        letter
    }

    /// What is written instead if the broker refuses the size.
    #[must_use]
    pub fn shorter_forms(&self) -> [Self; 2] {
        [self.without_value(), self.without_record()]
    }

    /// The approximate size in a batch.
    pub fn bytes(&self) -> usize {
        let length = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
        let headers: usize = self.headers.iter().map(|(name, value)| name.len() + length(value)).sum();
        length(&self.key) + length(&self.value) + headers
    }
}
