//! Compares the dead-letter topic with the dead letters recomputed from the input.

use std::borrow::Cow;
use std::io;
use std::ops::Range;
use std::path::PathBuf;

use hotspare_machine::record::OFFSET_HEADER;
use hotspare_types::PartitionId;
use hotspare_windows::store::DeadLetter;
use xxhash_rust::xxh3::Xxh3;

use super::findings::{Example, Findings};
use super::sorter::Sorter;

type Headers<'a> = [(Cow<'a, str>, Option<&'a [u8]>)];

// The sources of a row.
/// Published before the input offset was reset.
const EARLIER: u64 = 0;
const PUBLISHED: u64 = 1;
const RECOMPUTED: u64 = 2;
/// Recomputed from input that the user excluded from the check.
const UNCHECKED: u64 = 3;

/// Collects the published and the recomputed dead letters, and compares them by input offset.
pub(super) struct DeadLetterCheck {
    partition: PartitionId,
    /// The columns are the input offset, the source, the offset in the topic or an index into `reasons`, and three hashes.
    rows: Sorter<6>,
    /// The distinct lists of reasons.
    reasons: Vec<String>,
}

impl DeadLetterCheck {
    pub(super) fn new(partition: PartitionId, folder: PathBuf) -> Self {
        Self { partition, rows: Sorter::new(folder), reasons: Vec::new() }
    }

    /// Records a dead letter from the topic.
    pub(super) fn read(
        &mut self,
        offset: i64,
        record: (Option<&[u8]>, Option<&[u8]>),
        headers: &Headers<'_>,
        findings: &mut Findings,
    ) {
        if self.add(PUBLISHED, offset, record, headers).is_none() {
            findings.wrong(|| Example {
                partition: self.partition,
                what: "dead_letter",
                offset: Some(offset),
                expected: None,
                found: Some(show(headers)),
                note: "the dead letter has no hotspare.offset header",
            });
        }
    }

    /// Records a dead letter that was published before the input offset was reset. It is not checked, and need not be published
    /// again.
    pub(super) fn read_earlier(&mut self, record: (Option<&[u8]>, Option<&[u8]>), headers: &Headers<'_>) {
        self.add(EARLIER, 0, record, headers);
    }

    fn add(
        &mut self,
        source: u64,
        offset: i64,
        (key, value): (Option<&[u8]>, Option<&[u8]>),
        headers: &Headers<'_>,
    ) -> Option<()> {
        // Use the last header with this name, because the original record may have had one too.
        let (_, text) = headers.iter().rev().find(|(name, _)| name == OFFSET_HEADER)?;
        let input_offset = std::str::from_utf8((*text)?).ok()?.parse().ok()?;
        let hash = hash(key, value, headers.iter().map(|(name, value)| (name.as_ref(), *value)));
        self.rows.push([input_offset, source, offset.cast_unsigned(), hash, 0, 0]);
        Some(())
    }

    /// Records a recomputed dead letter. The topic must contain it if `is_checked`.
    pub(super) fn expect(&mut self, letter: &DeadLetter, is_checked: bool) {
        let reasons = self.reasons.iter().position(|known| *known == letter.reasons).unwrap_or_else(|| {
            self.reasons.push(letter.reasons.clone());
            self.reasons.len() - 1
        });
        // The active publishes a shortened letter if the broker rejects the full one as too large.
        let [whole, shorter, shortest] = [letter, &letter.without_value(), &letter.without_record()].map(hash_of);
        let source = if is_checked { RECOMPUTED } else { UNCHECKED };
        self.rows.push([letter.offset.0.cast_unsigned(), source, reasons as u64, whole, shorter, shortest]);
    }

    /// Reports all differences. Ignores unexpected dead letters of input offsets outside `read`.
    pub(super) fn finish(self, read: Range<i64>, findings: &mut Findings) -> io::Result<()> {
        let Self { partition, rows, reasons } = self;
        rows.for_each(1, |rows| {
            let Some(&[input_offset, last_source, index, ref hashes @ ..]) = rows.last() else { return };
            let reasons = usize::try_from(index).ok().and_then(|index| reasons.get(index));
            let example = |offset: Option<u64>, note| Example {
                partition,
                what: "dead_letter",
                offset: offset.map(u64::cast_signed),
                expected: reasons
                    .filter(|_| last_source == RECOMPUTED)
                    .map(|it| format!("input offset {input_offset}: {it}")),
                found: offset.map(|_| format!("input offset {input_offset}")),
                note,
            };
            let of = |source| {
                rows.iter().filter(move |row| row[1] == source).map(|&[_, _, offset, hash, ..]| (offset, hash))
            };
            match (of(PUBLISHED).next(), last_source) {
                (None, RECOMPUTED) if !of(EARLIER).any(|(_, hash)| hashes.contains(&hash)) => {
                    findings.lost(|| example(None, "the dead letter is not in the topic"));
                }
                (Some((offset, hash)), RECOMPUTED) if !hashes.contains(&hash) => {
                    findings.wrong(|| example(Some(offset), "the dead letter differs from the clean run's"));
                }
                (Some((offset, _)), PUBLISHED) if read.contains(&input_offset.cast_signed()) => {
                    findings.wrong(|| example(Some(offset), "the clean run gives no dead letter for this record"));
                }
                _ => {}
            }
            for (offset, _) in of(PUBLISHED).skip(1) {
                findings.duplicated(|| example(Some(offset), "the record already has a dead letter"));
            }
        })
    }
}

fn hash_of(letter: &DeadLetter) -> u64 {
    let headers = letter.headers.iter().map(|(name, value)| (name.as_str(), value.as_deref()));
    hash(letter.key.as_deref(), letter.value.as_deref(), headers)
}

fn hash<'a>(
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    headers: impl Iterator<Item = (&'a str, Option<&'a [u8]>)>,
) -> u64 {
    let mut hash = Xxh3::new();
    let mut add = |bytes: Option<&[u8]>| {
        hash.update(&bytes.map_or(u64::MAX, |bytes| bytes.len() as u64).to_le_bytes());
        hash.update(bytes.unwrap_or_default());
    };
    add(key);
    add(value);
    for (name, value) in headers {
        add(Some(name.as_bytes()));
        add(value);
    }
    hash.digest()
}

fn show(headers: &Headers<'_>) -> String {
    let shown = headers.iter().filter(|(name, _)| name.starts_with("hotspare."));
    let shown = shown.map(|(name, value)| format!("{name}={}", String::from_utf8_lossy(value.unwrap_or_default())));
    shown.collect::<Vec<_>>().join(" ")
}
