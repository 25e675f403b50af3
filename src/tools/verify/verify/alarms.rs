//! Compares the alarm topic with the events recomputed from the input.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;

use hotspare_types::PartitionId;
use hotspare_windows::alarms::AlarmEvent;
use xxhash_rust::xxh3::xxh3_64;

use super::findings::{Example, Findings, lossy_text};
use super::sorter::Sorter;

// The sources of a row.
/// Published outside the compared range. It need not be recomputed, and need not be published again.
const OUTSIDE: u64 = 0;
const PUBLISHED: u64 = 1;
const RECOMPUTED: u64 = 2;
/// Recomputed from input that the user excluded from the check.
const UNCHECKED: u64 = 3;
/// Stands for the state of an abandoned event, which any state may follow.
const ANY_STATE: u64 = 2;
/// This many recomputed events are kept for the examples of a report.
const TEXTS_MAX: usize = 1_000;

fn subject(event: &AlarmEvent) -> u64 {
    xxh3_64(serde_json::json!([event.alarm, event.device, event.metric]).to_string().as_bytes())
}

/// Collects the published and the recomputed events. They are compared by their bytes.
pub(super) struct AlarmCheck {
    partition: PartitionId,
    /// The columns are the hash of an event, its source, and its offset in the topic.
    rows: Sorter<3>,
    /// The columns are the hash of a rule with its subject, the offset of a published event, and whether it is `raised`.
    order: Sorter<3>,
    texts: BTreeMap<u64, String>,
    /// The identities of the events that lost commits have published.
    abandoned: BTreeSet<u128>,
    /// The offsets at which one of them was published again.
    repeated: Vec<u64>,
    /// The alarms that a restore has cleared, by id, with the offset of that event. The clean run must not have them.
    orphans: BTreeMap<String, u64>,
    wrongly_cleared: Vec<u64>,
}

impl AlarmCheck {
    pub(super) fn new(partition: PartitionId, folder: PathBuf) -> Self {
        Self {
            partition,
            rows: Sorter::new(folder.clone()),
            order: Sorter::new(folder),
            texts: BTreeMap::new(),
            abandoned: BTreeSet::new(),
            repeated: Vec::new(),
            orphans: BTreeMap::new(),
            wrongly_cleared: Vec::new(),
        }
    }

    /// Records an event from the topic. Unless it `is_compared`, it only proves that a recomputed event is not lost.
    pub(super) fn read(&mut self, offset: i64, value: &[u8], is_compared: bool) {
        let offset = offset.cast_unsigned();
        let mut event = AlarmEvent::parse(value).filter(|_| is_compared);
        if let Some(event) = event.take_if(|event| event.is_cleared_by_restore()) {
            // It is not recomputed, and its `raised` event is outside the alternation.
            return self.repeated.extend(self.orphans.insert(event.id, offset).map(|_| offset));
        }
        self.rows.push([xxh3_64(value), if is_compared { PUBLISHED } else { OUTSIDE }, offset]);
        if let Some(event) = event {
            self.order.push([subject(&event), offset, u64::from(event.is_raised())]);
            self.repeated.extend(self.abandoned.contains(&event.identity()).then_some(offset));
        }
    }

    /// Records an event of a lost commit. Its timers are not recomputed, so only its id and state can be compared.
    pub(super) fn read_abandoned(&mut self, offset: i64, value: &[u8]) {
        if let Some(event) = AlarmEvent::parse(value) {
            self.order.push([subject(&event), offset.cast_unsigned(), ANY_STATE]);
            self.abandoned.insert(event.identity());
        }
    }

    fn is_abandoned(&self, value: &[u8]) -> bool {
        !self.abandoned.is_empty()
            && AlarmEvent::parse(value).is_some_and(|event| self.abandoned.contains(&event.identity()))
    }

    /// Records a recomputed event. The topic must contain it if `is_checked`.
    pub(super) fn expect(&mut self, value: &[u8], is_checked: bool) {
        let hash = xxh3_64(value);
        self.rows.push([hash, if is_checked && !self.is_abandoned(value) { RECOMPUTED } else { UNCHECKED }, 0]);
        if !self.orphans.is_empty() {
            self.wrongly_cleared.extend(AlarmEvent::parse(value).and_then(|event| self.orphans.remove(&event.id)));
        }
        if self.texts.len() < TEXTS_MAX {
            self.texts.insert(hash, lossy_text(value));
        }
    }

    /// Reports all differences. An event that was not recomputed is wrong only if its offset is in `judged`.
    pub(super) fn finish(self, judged: std::ops::Range<i64>, findings: &mut Findings) -> io::Result<()> {
        let Self { partition, rows, order, texts, repeated, wrongly_cleared, .. } = self;
        let example = |offset: Option<u64>, expected: Option<&String>, note| {
            let (offset, expected) = (offset.map(u64::cast_signed), expected.cloned());
            Example { partition, what: "alarm", offset, expected, found: None, note }
        };
        let differences = findings.lost + findings.duplicated + findings.wrong;
        for offset in repeated {
            findings.duplicated(|| example(Some(offset), None, "the event is already in the topic"));
        }
        for offset in wrongly_cleared {
            findings
                .wrong(|| example(Some(offset), None, "the alarm is cleared as restored, but the clean run has it"));
        }
        rows.for_each(1, |rows| {
            let (Some(&[_, first, _]), Some(&[hash, last, _])) = (rows.first(), rows.last()) else { return };
            let mut published = rows.iter().filter(|row| row[1] == PUBLISHED).map(|row| row[2]);
            match published.next() {
                None if first == RECOMPUTED => {
                    findings.lost(|| example(None, texts.get(&hash), "the event is not in the topic"))
                }
                Some(offset) if last == PUBLISHED && judged.contains(&offset.cast_signed()) => {
                    findings.wrong(|| example(Some(offset), None, "the clean run has no such event"));
                }
                _ => {}
            }
            // A forgotten device that repeats its last reading raises the same event again.
            let recomputed = rows.iter().filter(|row| matches!(row[1], RECOMPUTED | UNCHECKED)).count();
            published.skip(recomputed.saturating_sub(1)).for_each(|offset| {
                findings.duplicated(|| example(Some(offset), None, "the event is already in the topic"))
            });
        })?;
        // A lost or repeated event also breaks the alternation, and is reported once.
        if findings.lost + findings.duplicated + findings.wrong > differences {
            return Ok(());
        }
        order.for_each(1, |rows| {
            let starts_open = rows.first().is_some_and(|row| row[2] == 0) && judged.start == 0;
            let repeated = rows
                .windows(2)
                .filter(|pair| pair[0][2] == pair[1][2] && pair[0][2] != ANY_STATE)
                .map(|pair| pair[1][1]);
            for offset in starts_open.then(|| rows[0][1]).into_iter().chain(repeated) {
                findings.wrong(|| example(Some(offset), None, "raised and cleared do not alternate"));
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_may_clear_an_alarm_once_and_only_if_the_clean_run_lacks_it() {
        let raised = br#"{"id":"1f","alarm":"offline","state":"raised","reason":"silence","device":"a","raised_ms":5}"#;
        let cleared = AlarmEvent::parse(raised).unwrap().cleared_by_restore(raised);
        for (copies, is_recomputed, wanted) in [(1, false, (0, 0)), (2, false, (1, 0)), (1, true, (0, 1))] {
            let mut check = AlarmCheck::new(PartitionId(0), std::env::temp_dir());
            check.read_abandoned(0, raised);
            (1..=copies).for_each(|offset| check.read(offset, &cleared, true));
            if is_recomputed {
                check.expect(raised, true);
            }
            let mut findings = Findings::default();
            check.finish(0..9, &mut findings).unwrap();
            assert_eq!((findings.duplicated, findings.wrong), wanted);
        }
    }
}
