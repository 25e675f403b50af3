//! Prints the report of a verification.

use std::io::{self, Write};

use super::{Example, Report};

/// Prints the report as a table.
pub fn show(report: &Report, out: &mut dyn Write) -> io::Result<()> {
    writeln!(
        out,
        "{:>3} {:>6} {:>9} {:>10} {:>10} {:>9} {:>9} {:>8} {:>6} {:>6} {:>6}",
        "P", "EPOCH", "COMMIT", "RECORDS", "COUNTED", "FINAL", "OUTPUTS", "LETTERS", "LOST", "TWICE", "WRONG"
    )?;
    for part in &report.partitions {
        writeln!(
            out,
            "{:>3} {:>6} {:>9} {:>10} {:>10} {:>9} {:>9} {:>8} {:>6} {:>6} {:>6}",
            part.partition,
            part.epoch,
            part.commit,
            part.records,
            part.counted,
            part.windows_final,
            part.outputs,
            part.dead_letters,
            part.lost,
            part.duplicated,
            part.wrong
        )?;
    }
    for part in &report.partitions {
        if let Some(since) = &part.since {
            let (partition, offset) = (part.partition, part.first_input_offset);
            writeln!(out, "partition {partition}: checked since {since}, from input offset {offset} on")?;
        }
        if let Some(from) = part.unchecked_from {
            let (partition, last) = (part.partition, part.first_input_offset.0 - 1);
            writeln!(
                out,
                "partition {partition}: the saved state cannot be continued, so the input offsets {from} to {last} are not checked"
            )?;
        }
        if let Some(offset) = part.migrated_at {
            let partition = part.partition;
            writeln!(
                out,
                "partition {partition}: an older release has computed the results before input offset {offset}, so they are not checked"
            )?;
        }
        if let Some(commit) = part.input_restarted_at {
            let (partition, lost) = (part.partition, part.input_lost);
            let lost = if lost == 0 { String::new() } else { format!("; {lost} input records were deleted unread") };
            writeln!(
                out,
                "partition {partition}: commit {commit} set the input offset, so only later commits are checked{lost}"
            )?;
        }
        if part.passed_over > 0 {
            let (partition, records) = (part.partition, part.passed_over);
            writeln!(
                out,
                "partition {partition}: {records} records were read when log time was more than 10 s past their arrival"
            )?;
        }
        if let Some(commit) = part.reseeded_at {
            writeln!(out, "partition {}: commit {commit} reseeded the changelog", part.partition)?;
        }
        if part.saving_postponed {
            writeln!(
                out,
                "partition {}: no state is saved, because some results cannot be checked yet",
                part.partition
            )?;
        }
    }
    let alarm_events: u64 = report.partitions.iter().map(|part| part.alarm_events).sum();
    if alarm_events > 0 {
        writeln!(out, "alarm events: {alarm_events}")?;
    }
    let examples = &report.examples;
    for (name, examples) in [("lost", &examples.lost), ("twice", &examples.duplicated), ("wrong", &examples.wrong)] {
        for example in examples {
            show_example(name, example, out)?;
        }
    }
    for part in report.partitions.iter().filter(|part| part.unread > 0) {
        writeln!(
            out,
            "partition {}: {} records from offset {} on were not read yet; hotspare status shows why",
            part.partition, part.unread, part.next_input_offset
        )?;
    }
    let Report { verdict, lost, duplicated, wrong, .. } = report;
    writeln!(out, "verdict: {verdict} ({lost} lost, {duplicated} duplicated, {wrong} wrong)")
}

fn show_example(name: &str, example: &Example, out: &mut dyn Write) -> io::Result<()> {
    let position = example.offset.map_or(String::new(), |offset| format!(" at offset {offset}"));
    writeln!(out, "{name}: {} of partition {}{position}: {}", example.what, example.partition, example.note)?;
    for (what, text) in [("expected", &example.expected), ("found", &example.found)] {
        if let Some(text) = text {
            writeln!(out, "  {what}: {text}")?;
        }
    }
    Ok(())
}
