//! Compares the output topic with the outputs recomputed from the input.
//!
//! Only about 50 bytes of hashes are kept for each output, so millions of outputs fit in memory.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use hotspare_types::PartitionId;
use hotspare_windows::settings::OutputFormat;
use hotspare_windows::window::OutputKey;
use xxhash_rust::xxh3::Xxh3;

use super::findings::{Example, Findings, lossy_text};

/// Identifies an output by its window, its reading count and whether it is final.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Identity {
    /// Hash of device, metric, partition, start and end.
    window: u128,
    count: u64,
    is_final: bool,
}

impl Identity {
    /// Orders the outputs of one window.
    fn rank(self) -> u64 {
        if self.is_final { u64::MAX } else { self.count }
    }

    /// Returns `None` if `value` is not an output in this format.
    fn of(format: OutputFormat, value: &[u8]) -> Option<Self> {
        let OutputKey { window: [names, time], count, is_final } = OutputKey::of(format, value)?;
        let mut window = Xxh3::new();
        window.update(names.as_bytes());
        window.update(time.as_bytes());
        Some(Self { window: window.digest128(), count, is_final })
    }
}

#[derive(Debug)]
struct ObservedOutput {
    hash: u64,
    offset: i64,
    is_expected: bool,
}

#[derive(Debug)]
pub(super) struct OutputCheck {
    partition: PartitionId,
    format: OutputFormat,
    finals: HashMap<u128, ObservedOutput>,
    changes: HashMap<(u128, u64), ObservedOutput>,
    /// The highest reading count published for each window.
    newest: HashMap<u128, u64>,
    /// The highest reading count published for each window before `hotspare state import` or `discard` replaced the state.
    /// `u64::MAX` marks a final output.
    earlier: HashMap<u128, u64>,
}

impl OutputCheck {
    pub(super) fn new(partition: PartitionId, format: OutputFormat) -> Self {
        Self {
            partition,
            format,
            finals: HashMap::new(),
            changes: HashMap::new(),
            newest: HashMap::new(),
            earlier: HashMap::new(),
        }
    }

    pub(super) fn take(&mut self) -> Self {
        let empty = Self::new(self.partition, self.format);
        std::mem::replace(self, empty)
    }

    /// Records an output from the topic. Call it in offset order.
    pub(super) fn read(&mut self, offset: i64, key: Option<&[u8]>, value: Option<&[u8]>, findings: &mut Findings) {
        let partition = self.partition;
        let found = value.unwrap_or_default();
        let example = |what, note| Example {
            partition,
            what,
            offset: Some(offset),
            expected: None,
            found: Some(lossy_text(found)),
            note,
        };
        let Some(identity) = Identity::of(self.format, found) else {
            return findings.wrong(|| example("final", "the record is not a hotspare output"));
        };
        let hash = hash(key, found);
        if identity.is_final {
            return match self.finals.entry(identity.window) {
                Entry::Vacant(entry) => {
                    entry.insert(ObservedOutput { hash, offset, is_expected: false });
                }
                Entry::Occupied(first) if first.get().hash == hash => {
                    findings.duplicated(|| example("final", "the window's final output was already published"));
                }
                Entry::Occupied(_) => {
                    findings.wrong(|| example("final", "the window already has a different final output"));
                }
            };
        }
        let newest = self.newest.entry(identity.window).or_default();
        let is_older = identity.count < *newest;
        *newest = identity.count.max(*newest);
        match self.changes.entry((identity.window, identity.count)) {
            Entry::Occupied(_) => {
                findings.duplicated(|| example("change", "this state of the window was already published"));
            }
            Entry::Vacant(entry) => {
                entry.insert(ObservedOutput { hash, offset, is_expected: false });
                if is_older {
                    findings.wrong(|| example("change", "a newer state of the window was published earlier"));
                } else if self.finals.contains_key(&identity.window) {
                    findings.wrong(|| example("change", "the window's final output was published earlier"));
                }
            }
        }
    }

    /// Records an output from before the state was imported or discarded. Such an output is not checked, and need not
    /// be published again.
    pub(super) fn read_earlier(&mut self, value: Option<&[u8]>) {
        let Some(identity) = Identity::of(self.format, value.unwrap_or_default()) else { return };
        let rank = self.earlier.entry(identity.window).or_default();
        *rank = identity.rank().max(*rank);
    }

    fn was_published_earlier(&self, identity: Identity) -> bool {
        self.earlier.get(&identity.window).is_some_and(|rank| *rank >= identity.rank())
    }

    /// Checks a recomputed output against the topic. A final output must be present. An intermediate output is optional, because
    /// commit boundaries decide which ones are published. Reports nothing unless `is_checked`.
    pub(super) fn expect(&mut self, key: &[u8], value: &[u8], is_checked: bool, findings: &mut Findings) {
        let Some(identity) = Identity::of(self.format, value) else { return };
        let what = if identity.is_final { "final" } else { "change" };
        let is_required = is_checked && identity.is_final && !self.was_published_earlier(identity);
        let seen = if identity.is_final {
            self.finals.get_mut(&identity.window)
        } else {
            self.changes.get_mut(&(identity.window, identity.count))
        };
        let partition = self.partition;
        let example = |offset, note| {
            let expected = Some(lossy_text(value));
            Example { partition, what, offset, expected, found: None, note }
        };
        match seen {
            None if is_required => {
                findings.lost(|| example(None, "the window's final output is not in the topic"));
            }
            None => {}
            Some(seen) => {
                seen.is_expected = true;
                if is_checked && seen.hash != hash(Some(key), value) {
                    let offset = Some(seen.offset);
                    findings.wrong(|| example(offset, "the output differs from the clean run's"));
                }
            }
        }
    }

    /// Checks that the topic has the latest state of a window that is still open after the recomputation.
    pub(super) fn expect_current(&self, value: &[u8], findings: &mut Findings) {
        let Some(identity) = Identity::of(self.format, value) else { return };
        if !self.changes.contains_key(&(identity.window, identity.count)) && !self.was_published_earlier(identity) {
            findings.lost(|| Example {
                partition: self.partition,
                what: "change",
                offset: None,
                expected: Some(lossy_text(value)),
                found: None,
                note: "the newest state of the open window is not in the topic",
            });
        }
    }

    /// Reports published outputs that the recomputation did not produce. Ignores outputs at or after `covered_end`, which may
    /// belong to a later commit. Also ignores outputs before both `judged_from` and the first expected one, which may belong to
    /// earlier commits.
    pub(super) fn finish(self, judged_from: Option<i64>, covered_end: i64, findings: &mut Findings) {
        let of = |what| move |seen: ObservedOutput| (seen.is_expected, seen.offset, what);
        let finals = self.finals.into_values().map(of("final"));
        let changes = self.changes.into_values().map(of("change"));
        let mut all: Vec<_> = finals.chain(changes).filter(|(_, offset, _)| *offset < covered_end).collect();
        all.sort_unstable_by_key(|(_, offset, _)| *offset);
        let first = all
            .iter()
            .position(|(is_expected, offset, _)| *is_expected || judged_from.is_some_and(|from| *offset >= from));
        let judged = all.into_iter().skip(first.unwrap_or(usize::MAX));
        let unexpected = judged.filter(|(is_expected, ..)| !is_expected);
        for (_, offset, what) in unexpected {
            findings.wrong(|| Example {
                partition: self.partition,
                what,
                offset: Some(offset),
                expected: None,
                found: None,
                note: "the clean run has no such output",
            });
        }
    }
}

fn hash(key: Option<&[u8]>, value: &[u8]) -> u64 {
    let mut hash = Xxh3::new();
    hash.update(&key.map_or(u64::MAX, |key| key.len() as u64).to_le_bytes());
    hash.update(key.unwrap_or_default());
    hash.update(value);
    hash.digest()
}
