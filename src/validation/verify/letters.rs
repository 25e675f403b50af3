//! Compares the dead-letter topic with the dead letters recomputed from the input.

use std::borrow::Cow;
use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::ops::Range;

use hotspare_types::PartitionId;
use hotspare_windows::store::DeadLetter;
use xxhash_rust::xxh3::Xxh3;

use super::findings::{Example, Findings};

type Headers<'a> = [(Cow<'a, str>, Option<&'a [u8]>)];

struct ObservedLetter {
    hash: u64,
    offset: i64,
    is_expected: bool,
}

/// The content of the dead-letter topic, keyed by input offset.
pub(super) struct DeadLetterCheck {
    partition: PartitionId,
    seen: HashMap<i64, ObservedLetter>,
    /// Hashes of the dead letters that were published before the input offset was reset.
    earlier: HashSet<u64>,
}

impl DeadLetterCheck {
    pub(super) fn new(partition: PartitionId) -> Self {
        Self { partition, seen: HashMap::new(), earlier: HashSet::new() }
    }

    /// Records a dead letter from the topic.
    pub(super) fn read(
        &mut self,
        offset: i64,
        (key, value): (Option<&[u8]>, Option<&[u8]>),
        headers: &Headers<'_>,
        findings: &mut Findings,
    ) {
        let partition = self.partition;
        let example = |note| Example {
            partition,
            what: "dead_letter",
            offset: Some(offset),
            expected: None,
            found: Some(show(headers)),
            note,
        };
        // Use the last header with this name, because the original record may have had one too.
        let header = |wanted: &str| headers.iter().rev().find(|(name, _)| name == wanted).and_then(|(_, value)| *value);
        let input_offset =
            header("hotspare.offset").and_then(|value| std::str::from_utf8(value).ok()?.parse::<i64>().ok());
        let Some(input_offset) = input_offset else {
            return findings.wrong(|| example("the dead letter has no hotspare.offset header"));
        };
        let hash = hash(key, value, headers.iter().map(|(name, value)| (name.as_ref(), *value)));
        match self.seen.entry(input_offset) {
            Entry::Vacant(entry) => {
                entry.insert(ObservedLetter { hash, offset, is_expected: false });
            }
            Entry::Occupied(_) => findings.duplicated(|| example("the record already has a dead letter")),
        }
    }

    /// Records a dead letter that was published before the input offset was reset. It is not checked, and need not be published
    /// again.
    pub(super) fn read_earlier(&mut self, (key, value): (Option<&[u8]>, Option<&[u8]>), headers: &Headers<'_>) {
        self.earlier.insert(hash(key, value, headers.iter().map(|(name, value)| (name.as_ref(), *value))));
    }

    /// Checks that the topic contains this recomputed dead letter.
    pub(super) fn expect(&mut self, letter: &DeadLetter, is_checked: bool, findings: &mut Findings) {
        let partition = self.partition;
        let example = |offset, note| {
            let expected = Some(format!("input offset {}: {}", letter.offset, letter.reasons));
            Example { partition, what: "dead_letter", offset, expected, found: None, note }
        };
        // The active publishes a shortened letter if the broker rejects the full one as too large.
        let hashes = [letter, &letter.without_value(), &letter.without_record()].map(hash_of);
        match self.seen.get_mut(&letter.offset.0) {
            None if hashes.iter().any(|hash| self.earlier.contains(hash)) => {}
            None if is_checked => findings.lost(|| example(None, "the dead letter is not in the topic")),
            None => {}
            Some(seen) => {
                seen.is_expected = true;
                if is_checked && !hashes.contains(&seen.hash) {
                    let offset = Some(seen.offset);
                    findings.wrong(|| example(offset, "the dead letter differs from the clean run's"));
                }
            }
        }
    }

    /// Reports published dead letters for input offsets in `read` that the recomputation did not produce.
    pub(super) fn finish(self, read: Range<i64>, findings: &mut Findings) {
        let mut unexpected: Vec<_> = self
            .seen
            .into_iter()
            .filter(|(input_offset, seen)| !seen.is_expected && read.contains(input_offset))
            .map(|(input_offset, seen)| (seen.offset, input_offset))
            .collect();
        unexpected.sort_unstable();
        for (offset, input_offset) in unexpected {
            findings.wrong(|| Example {
                partition: self.partition,
                what: "dead_letter",
                offset: Some(offset),
                expected: None,
                found: Some(format!("input offset {input_offset}")),
                note: "the clean run gives no dead letter for this record",
            });
        }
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
