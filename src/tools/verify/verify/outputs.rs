//! Compares the output topic with the outputs recomputed from the input.
//!
//! Each published and each recomputed output becomes a row of hashes. The rows are sorted by window on disk, and then compared.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use hotspare_types::PartitionId;
use hotspare_windows::window::{OutputKey, without_label, without_provisional};
use xxhash_rust::xxh3::Xxh3;

use super::findings::{Example, Findings, lossy_text};
use super::sorter::Sorter;

/// The size of the filter of published outputs. The filter only saves space and selects examples; it decides no verdict.
const FILTER_BITS: u64 = 1 << 25;
/// How many recomputed outputs are kept as text for the examples.
const TEXTS_MAX: usize = 1000;

/// The rank of a final output. Other outputs have their reading count as their rank.
const FINAL: u64 = u64::MAX;

// The sources of a row, in the order in which they are compared.
/// Published before `hotspare state import` or `discard` replaced the state.
const EARLIER: u64 = 0;
const PUBLISHED: u64 = 1;
const RECOMPUTED: u64 = 2;
/// Recomputed from input that the user excluded from the check.
const UNCHECKED: u64 = 3;
/// The state of a window that is still open after the recomputation.
const CURRENT: u64 = 4;

#[derive(Clone, Copy, Debug)]
struct Row {
    /// Hash of device, metric, partition, start and end.
    window: [u64; 2],
    rank: u64,
    source: u64,
    /// The offset of a published output, or the sequence number of a recomputed one.
    position: u64,
    hash: u64,
}

impl Row {
    /// The columns with window and rank.
    const KEY_COLUMNS: usize = 3;

    /// Returns `None` if `value` is not an output.
    fn of(source: u64, position: u64, key: Option<&[u8]>, value: &[u8]) -> Option<Self> {
        let OutputKey { window: [names, time], count, is_final } = OutputKey::of(value)?;
        let mut hash = Xxh3::new();
        hash.update(names.as_bytes());
        hash.update(time.as_bytes());
        let window = hash.digest128();
        hash.update(&key.map_or(u64::MAX, |key| key.len() as u64).to_le_bytes());
        hash.update(key.unwrap_or_default());
        hash.update(without_provisional(value).as_deref().unwrap_or(value));
        #[allow(clippy::cast_possible_truncation, reason = "the two halves")]
        let window = [(window >> 64) as u64, window as u64];
        Some(Self { window, rank: if is_final { FINAL } else { count }, source, position, hash: hash.digest() })
    }

    /// The rank is inverted, so that the newest state of a window comes first.
    fn encode(self) -> [u64; 6] {
        [self.window[0], self.window[1], !self.rank, self.source, self.position, self.hash]
    }

    fn decode(&[high, low, rank, source, position, hash]: &[u64; 6]) -> Self {
        Self { window: [high, low], rank: !rank, source, position, hash }
    }

    fn state_hash(self) -> u64 {
        self.window[0].wrapping_add(self.rank)
    }

    fn what(self) -> &'static str {
        if self.rank == FINAL { "final" } else { "change" }
    }
}

/// A Bloom filter with one hash function.
#[derive(Debug)]
struct Filter(Vec<u8>);

impl Filter {
    fn insert(&mut self, hash: u64) {
        self.0[(hash % FILTER_BITS / 8) as usize] |= 1 << (hash % 8);
    }

    fn may_contain(&self, hash: u64) -> bool {
        self.0[(hash % FILTER_BITS / 8) as usize] & (1 << (hash % 8)) != 0
    }
}

/// Collects first all published outputs, and then the recomputed ones.
#[derive(Debug)]
pub(super) struct OutputCheck {
    rows: Sorter<6>,
    published: Filter,
    recomputed: u64,
    comparison: Comparison,
    ignored_labels: Vec<String>,
}

impl OutputCheck {
    /// With `may_repeat`, a window can have the same rank several times, so only the recomputation can tell a duplicate.
    /// Outputs before the offset `own_from` belong to an earlier check, which has reported their repetitions and their order.
    pub(super) fn new(partition: PartitionId, may_repeat: bool, own_from: u64, folder: PathBuf) -> Self {
        let rows = Sorter::new(folder);
        let comparison = Comparison {
            partition,
            may_repeat,
            own_from,
            texts: BTreeMap::new(),
            window: WindowHistory::default(),
            unmatched: rows.sibling(),
            first_later: u64::MAX,
            ahead_until: 0,
        };
        Self {
            rows,
            published: Filter(vec![0; (FILTER_BITS / 8) as usize]),
            recomputed: 0,
            comparison,
            ignored_labels: Vec::new(),
        }
    }

    pub(super) fn allow_repeats(&mut self) {
        self.comparison.may_repeat = true;
    }

    /// Leaves these labels out of the comparison. Call it before any output is recorded.
    pub(super) fn ignore_labels<'a>(&mut self, names: impl Iterator<Item = &'a str>) {
        self.ignored_labels.extend(names.map(str::to_owned));
    }

    fn row(&self, source: u64, position: u64, key: Option<&[u8]>, value: &[u8]) -> Option<Row> {
        let mut value = Cow::Borrowed(value);
        for name in &self.ignored_labels {
            if let Some(shorter) = without_label(&value, name) {
                value = Cow::Owned(shorter);
            }
        }
        Row::of(source, position, key, &value)
    }

    /// Records an output from the topic.
    pub(super) fn read(&mut self, offset: i64, key: Option<&[u8]>, value: Option<&[u8]>, findings: &mut Findings) {
        let offset = offset.cast_unsigned();
        match self.row(PUBLISHED, offset, key, value.unwrap_or_default()) {
            Some(row) => self.add_published(row),
            None if offset < self.comparison.own_from => {}
            None => findings
                .wrong(|| example(self.comparison.partition, "final", offset, "the record is not a hotspare output")),
        }
    }

    /// Records an output that is not checked and need not be published: one from before the state was imported or discarded, or
    /// one of an overdue timer.
    pub(super) fn read_earlier(&mut self, key: Option<&[u8]>, value: Option<&[u8]>) {
        if let Some(row) = self.row(EARLIER, 0, key, value.unwrap_or_default()) {
            self.add_published(row);
        }
    }

    /// Notes that lost commits have published the outputs below this offset, and that the start state has replayed only some
    /// of them. A replay can close windows in another order, so any of them can precede the start.
    pub(super) fn set_ahead_until(&mut self, offset: i64) {
        self.comparison.ahead_until = offset.cast_unsigned();
    }

    /// Notes that the output at this offset is newer than the start of the recomputation.
    pub(super) fn judge_from(&mut self, offset: i64) {
        let offset = offset.cast_unsigned().max(self.comparison.own_from);
        self.comparison.first_later = self.comparison.first_later.min(offset);
    }

    fn add_published(&mut self, row: Row) {
        self.published.insert(row.state_hash());
        self.published.insert(row.hash);
        self.rows.push(row.encode());
    }

    /// Records a recomputed output. A final output must be in the topic. An intermediate output is optional, because commit
    /// boundaries decide which ones are published. Nothing is reported about it unless `is_checked`.
    pub(super) fn expect(&mut self, key: &[u8], value: &[u8], is_checked: bool) {
        self.add_recomputed(if is_checked { RECOMPUTED } else { UNCHECKED }, Some(key), value);
    }

    /// Demands that the topic has the latest state of a window that is still open after the recomputation.
    pub(super) fn expect_current(&mut self, value: &[u8]) {
        self.add_recomputed(CURRENT, None, value);
    }

    fn add_recomputed(&mut self, source: u64, key: Option<&[u8]>, value: &[u8]) {
        self.recomputed += 1;
        let Some(row) = self.row(source, self.recomputed, key, value) else { return };
        let is_absent = !self.published.may_contain(row.state_hash());
        if is_absent && row.rank != FINAL && source != CURRENT {
            return;
        }
        let differs = source == RECOMPUTED && !self.published.may_contain(row.hash);
        let texts = &mut self.comparison.texts;
        // Leave half of the space to the outputs that must be published.
        let limit = if row.rank == FINAL || source == CURRENT { TEXTS_MAX } else { TEXTS_MAX / 2 };
        if source != UNCHECKED && (is_absent || differs) && texts.len() < limit {
            texts.insert(row.position, lossy_text(value));
        }
        self.rows.push(row.encode());
    }

    /// Reports all differences. A published output that the recomputation did not produce is ignored at or after `covered_end`,
    /// where it may belong to a later commit. It is also ignored before both `judged_from` and the first expected output, where it
    /// may belong to an earlier commit.
    pub(super) fn finish(self, judged_from: Option<i64>, covered_end: i64, findings: &mut Findings) -> io::Result<()> {
        let mut comparison = self.comparison;
        self.rows
            .for_each(Row::KEY_COLUMNS, |rows| comparison.compare(rows.iter().map(Row::decode).collect(), findings))?;
        let Comparison { partition, unmatched, first_later, .. } = comparison;
        let judged = first_later.min(judged_from.map_or(u64::MAX, i64::cast_unsigned))..covered_end.cast_unsigned();
        unmatched.for_each(1, |rows| {
            for &[offset, rank, is_copy] in rows.iter().filter(|[offset, ..]| judged.contains(offset)) {
                let what = if rank == FINAL { "final" } else { "change" };
                match is_copy {
                    0 => findings.wrong(|| example(partition, what, offset, "the clean run has no such output")),
                    _ => findings.duplicated(|| example(partition, what, offset, "the output was already published")),
                }
            }
        })
    }
}

/// What the higher ranks of the current window have shown.
#[derive(Debug, Default)]
struct WindowHistory {
    window: [u64; 2],
    was_published_earlier: bool,
    /// The published output with the lowest offset, and the sequence number of its recomputed counterpart.
    first: Option<(Row, Option<u64>)>,
}

#[derive(Debug)]
struct Comparison {
    partition: PartitionId,
    may_repeat: bool,
    own_from: u64,
    /// Recomputed outputs that seem to be missing from the topic, by sequence number.
    texts: BTreeMap<u64, String>,
    window: WindowHistory,
    /// Published outputs without a counterpart: offset, rank, and whether it is one copy too many.
    unmatched: Sorter<3>,
    /// The lowest offset of an output that provably follows the start of the recomputation.
    first_later: u64,
    /// Lost commits have published the outputs below this offset. If one of them is recomputed, later ones can still precede
    /// the start of the recomputation.
    ahead_until: u64,
}

impl Comparison {
    /// Compares the rows of one window and rank.
    fn compare(&mut self, rows: Vec<Row>, findings: &mut Findings) {
        let Some(first) = rows.first() else { return };
        if first.window != self.window.window {
            self.window = WindowHistory { window: first.window, ..WindowHistory::default() };
        }
        self.window.was_published_earlier |= first.source == EARLIER;
        let (published, mut recomputed): (Vec<_>, Vec<_>) =
            rows.into_iter().filter(|row| row.source != EARLIER).partition(|row| row.source == PUBLISHED);
        let current = recomputed.pop_if(|row| row.source == CURRENT).filter(|_| published.is_empty());
        for (index, row) in published.iter().enumerate() {
            let copies = |rows: &[Row]| rows.iter().filter(|other| other.hash == row.hash).count();
            // After a reset or a revision, the earlier of two equal outputs may precede the start of the recomputation.
            let is_surplus = self.may_repeat && (1..=copies(&published[index + 1..])).contains(&copies(&recomputed));
            let equal = recomputed.iter().position(|other| other.hash == row.hash).filter(|_| !is_surplus);
            let is_copy = is_surplus || copies(&published[..index]) > 0;
            if !self.may_repeat && index > 0 && equal.is_none() {
                self.report_repetition(*row, is_copy, findings);
                continue;
            }
            let found = equal.or((!self.may_repeat && !recomputed.is_empty()).then_some(0));
            let counterpart = found.map(|index| recomputed.remove(index));
            self.check_order(*row, counterpart.map(|other| other.position), findings);
            let Some(counterpart) = counterpart else {
                self.unmatched.push([row.position, row.rank, is_copy.into()]);
                continue;
            };
            // A repeated state of an open window may have been published before the start.
            if (!self.may_repeat || row.rank == FINAL) && row.position >= self.ahead_until {
                self.first_later = self.first_later.min(row.position);
            }
            if equal.is_none() && counterpart.source == RECOMPUTED {
                let expected = self.texts.remove(&counterpart.position);
                findings
                    .wrong(|| Example { expected, ..self.example(*row, "the output differs from the clean run's") });
            }
        }
        let required =
            recomputed.into_iter().filter(|row| row.rank == FINAL && row.source == RECOMPUTED).chain(current);
        for row in required.filter(|_| !self.window.was_published_earlier) {
            let note = match row.source {
                CURRENT => "the newest state of the open window is not in the topic",
                _ => "the window's final output is not in the topic",
            };
            let expected = self.texts.get(&row.position).cloned();
            if expected.is_some() {
                findings.examples.lost.retain(|example| example.expected.is_some());
            }
            findings.lost(|| Example { offset: None, expected, ..self.example(row, note) });
        }
    }

    fn report_repetition(&self, row: Row, is_copy: bool, findings: &mut Findings) {
        match (row.rank, is_copy) {
            _ if row.position < self.own_from => {}
            (FINAL, true) => {
                findings.duplicated(|| self.example(row, "the window's final output was already published"))
            }
            (FINAL, false) => findings.wrong(|| self.example(row, "the window already has a different final output")),
            _ => findings.duplicated(|| self.example(row, "this state of the window was already published")),
        }
    }

    fn check_order(&mut self, row: Row, sequence: Option<u64>, findings: &mut Findings) {
        match self.window.first {
            Some((first, first_sequence)) if first.position < row.position => {
                let is_older = sequence.zip(first_sequence).map_or(!self.may_repeat, |(own, first)| own < first);
                let note = match first.rank {
                    FINAL => "the window's final output was published earlier",
                    _ => "a newer state of the window was published earlier",
                };
                if is_older && first.rank != row.rank && row.position >= self.own_from {
                    findings.wrong(|| self.example(row, note));
                }
            }
            _ => self.window.first = Some((row, sequence)),
        }
    }

    fn example(&self, row: Row, note: &'static str) -> Example {
        example(self.partition, row.what(), row.position, note)
    }
}

fn example(partition: PartitionId, what: &'static str, offset: u64, note: &'static str) -> Example {
    Example { partition, what, offset: Some(offset.cast_signed()), expected: None, found: None, note }
}
