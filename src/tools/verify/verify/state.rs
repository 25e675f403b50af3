//! Compares the state in the changelog with the state recomputed from the input.

use std::collections::BTreeMap;

use hotspare_types::invariants::{Commit, CommitGap};
use hotspare_types::{PartitionId, invariants};
use hotspare_windows::changelog::{Counters, EntryKey, Progress};
use hotspare_windows::store::Store;
use xxhash_rust::xxh3::xxh3_128;

use super::findings::{Example, Findings};

/// Compares entries, counters, log time and digests.
pub(super) fn compare(partition: PartitionId, changelog: &Store, clean: &Store, findings: &mut Findings) {
    let differs = |what, expected: String, found: String, note| {
        move || Example { partition, what, offset: None, expected: Some(expected), found: Some(found), note }
    };
    let (stored, recomputed) = (changelog.recompute_digest(), clean.recompute_digest());
    if (stored != recomputed || changelog.entries() != clean.entries())
        && digest_without_facts(changelog) != digest_without_facts(clean)
    {
        compare_entries(partition, changelog, clean, findings);
    }
    if let Some(progress) = changelog.progress()
        && (progress.digest != stored || progress.entries != changelog.entries())
    {
        let show = |digest: u128, entries: u64| format!("{digest:032x} of {entries} entries");
        let (expected, found) = (show(stored, changelog.entries()), show(progress.digest, progress.entries));
        findings.wrong(differs("digest", expected, found, "the progress record's digest does not match the entries"));
    }
    // Compare all counters. Even the count of lost input records must be equal in the changelog and the recomputed state.
    if changelog.counters() != clean.counters() {
        let (expected, found) = (format_counters(clean.counters()), format_counters(changelog.counters()));
        findings.wrong(differs(
            "counters",
            expected,
            found,
            "the progress record's counters differ from the clean run's",
        ));
    }
    if changelog.log_time_ms() != clean.log_time_ms() {
        let (expected, found) = (clean.log_time_ms().to_string(), changelog.log_time_ms().to_string());
        findings.wrong(differs(
            "counters",
            expected,
            found,
            "the progress record's log time differs from the clean run's",
        ));
    }
}

/// The state digest without the notes of a restore and the facts about time.
/// Facts are an input of the recomputation, not a result, and once input offsets have
/// been reused, their expiry depends on commit boundaries.
fn digest_without_facts(store: &Store) -> u128 {
    let mut digest = 0u128;
    store.for_each_entry(|key, value| {
        if !matches!(EntryKey::decode(key), Some(EntryKey::Fact(_) | EntryKey::Note(_))) {
            digest = digest.wrapping_add(xxh3_128(&[key, value].concat()));
        }
    });
    digest
}

/// Compares a progress record with the one before it in the changelog.
pub(super) fn check_succession(
    partition: PartitionId,
    offset: i64,
    before: Option<&Commit>,
    progress: &Progress,
    findings: &mut Findings,
) {
    let after = progress.as_commit();
    if let Some(before) = before
        && let Err(violation) = invariants::succession(before, &after, CommitGap::Compacted)
    {
        findings.wrong(|| Example {
            partition,
            what: "progress",
            offset: Some(offset),
            expected: None,
            found: Some(violation.to_string()),
            note: "the progress record is inconsistent with the previous one",
        });
    }
}

fn compare_entries(partition: PartitionId, changelog: &Store, clean: &Store, findings: &mut Findings) {
    let (stored, recomputed) = (rendered_windows(changelog), rendered_windows(clean));
    let example = |expected: Option<&String>, found: Option<&String>, note| {
        let (expected, found) = (expected.cloned(), found.cloned());
        move || Example { partition, what: "entry", offset: None, expected, found, note }
    };
    for (window, expected) in &recomputed {
        match stored.get(window) {
            None => findings.lost(example(Some(expected), None, "the open window is not in the changelog")),
            Some(found) if found != expected => {
                findings.wrong(example(Some(expected), Some(found), "the open window differs from the clean run's"));
            }
            Some(_) => {}
        }
    }
    for (window, found) in &stored {
        if !recomputed.contains_key(window) {
            findings.wrong(example(None, Some(found), "the clean run has no such open window"));
        }
    }
    if stored == recomputed {
        // The rendered windows are equal but the stored bytes differ: rendering rounds, while entries are exact.
        findings.wrong(example(None, None, "the stored entries differ, although their rendered windows are equal"));
    }
}

/// Renders the open windows, keyed by series and window bounds.
fn rendered_windows(store: &Store) -> BTreeMap<String, String> {
    let name = |text: String| (text.split(",\"count\":").next().unwrap_or_default().to_owned(), text);
    store.open_windows().into_iter().map(name).collect()
}

fn format_counters(counters: &Counters) -> String {
    let rejected = counters.rejected.by_name().into_iter().filter(|(_, count)| *count > 0);
    let rejected: Vec<_> = rejected.map(|(reason, count)| format!("{}={count}", reason.name())).collect();
    format!(
        "records={} counted={} late={} missing={} duplicate={} null_record={} windows_final={} dead_letters={} {}",
        counters.records,
        counters.counted,
        counters.late,
        counters.missing,
        counters.duplicate,
        counters.null_record,
        counters.windows_final,
        counters.dead_letters,
        rejected.join(" ")
    )
}
