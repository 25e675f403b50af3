//! `hotspare dead-letters`: shows and sums up the readings that did not count.

use std::io::{self, Write};

use clap::builder::PossibleValuesParser;
use hotspare_api::{Exit, time};
use hotspare_config::Config;
use hotspare_readings::{Outcome, Reason};
use hotspare_types::WallTime;
use hotspare_types::printable;
use hotspare_verify::dead_letters::{self, Letter, Query, ReasonSummary, Summary};

use crate::failure::{CommandResult, Failure};
use crate::table::Align::{Left, Right};
use crate::table::table;
use crate::verify::Format;

/// How much of each letter the text output shows.
const READINGS_SHOWN_MAX: usize = 3;
const CHARS_SHOWN_MAX: usize = 200;

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct DeadLettersArgs {
    /// Only letters written since then: a duration before now such as 1h, a date (UTC), or a time such as 2026-03-01T14:00:00Z.
    #[arg(long, value_name = "TIME", value_parser = time::parse)]
    since: Option<WallTime>,
    /// Only letters written before then.
    #[arg(long, value_name = "TIME", value_parser = time::parse)]
    until: Option<WallTime>,
    /// Only this reason. Can be repeated.
    #[arg(long, value_delimiter = ',', value_parser = reasons())]
    reason: Vec<String>,
    /// Only this device. A record that shows no device matches by its key. Can be repeated.
    #[arg(long)]
    device: Vec<String>,
    /// Number of letters to show, newest first. The sums always cover all letters.
    #[arg(short = 'n', long, value_name = "COUNT", default_value_t = 5)]
    limit: usize,
    /// Format of the result.
    #[arg(short, long, value_enum, default_value = "table")]
    output: Format,
}

fn reasons() -> PossibleValuesParser {
    let others = [Outcome::Late, Outcome::Missing, Outcome::Duplicate, Outcome::NullRecord];
    PossibleValuesParser::new(others.map(Outcome::label).into_iter().chain(Reason::ALL.map(Reason::name)))
}

pub(crate) fn run(args: DeadLettersArgs, config: &Config, out: &mut dyn Write) -> CommandResult {
    let DeadLettersArgs { since, until, reason: reasons, device: devices, limit: newest, output } = args;
    if let Some((since, until)) = since.zip(until).filter(|(since, until)| since >= until) {
        return Err(Failure::new(Exit::Usage, format!("--since ({since}) must be before --until ({until})")));
    }
    let topic = config.topics.dead_letters();
    let summary = dead_letters::read(config, &Query { since, until, reasons, devices, newest })?
        .ok_or_else(|| Failure::other(format!("topic \"{topic}\" does not exist yet; the first node creates it")))?;
    match output {
        Format::Json => writeln!(out, "{}", serde_json::to_string_pretty(&summary).map_err(Failure::other)?)?,
        Format::Table => show(&summary, topic, out)?,
    }
    Ok(Exit::Done)
}

fn show(summary: &Summary, topic: &str, out: &mut dyn Write) -> io::Result<()> {
    if summary.foreign_records > 0 {
        writeln!(out, "skipped records that hotspare did not write: {}", summary.foreign_records)?;
    }
    if let Some(error) = &summary.registry_error {
        writeln!(out, "some devices are unknown: {error}")?;
    }
    if summary.letters == 0 {
        return writeln!(out, "no dead letters found in topic \"{topic}\"");
    }
    let columns = [
        ("REASON", Left),
        ("READINGS", Right),
        ("LETTERS", Right),
        ("DEVICES", Right),
        ("FIRST", Left),
        ("LAST", Left),
    ];
    let row = |ReasonSummary { reason, readings, letters, devices, first, last, .. }: &ReasonSummary| {
        let devices = if *devices == 0 { "-".to_owned() } else { devices.to_string() };
        vec![reason.clone(), readings.to_string(), letters.to_string(), devices, first.to_string(), last.to_string()]
    };
    let total = vec!["total".to_owned(), summary.readings.to_string(), summary.letters.to_string()];
    write!(out, "{}", table(&columns, &summary.reasons.iter().map(row).chain([total]).collect::<Vec<_>>()))?;
    for ReasonSummary { reason, repair, top_devices, .. } in &summary.reasons {
        writeln!(out, "\n{reason}\n  Repair: {repair}")?;
        if reason == Outcome::Late.label() && !summary.idle_losses.is_empty() {
            writeln!(out, "  {}", summary.idle_losses)?;
        }
        let devices: Vec<_> =
            top_devices.iter().map(|top| format!("{} ({})", one_line(&top.device), top.readings)).collect();
        if !devices.is_empty() {
            writeln!(out, "  Top devices: {}", devices.join(", "))?;
        }
    }
    if !summary.newest.is_empty() {
        writeln!(out, "\nNewest {} of {} in topic \"{topic}\":", summary.newest.len(), summary.letters)?;
    }
    summary.newest.iter().try_for_each(|letter| show_letter(letter, out))
}

fn show_letter(letter: &Letter, out: &mut dyn Write) -> io::Result<()> {
    let part = |label, text: &Option<String>| {
        text.as_ref().map_or_else(String::new, |text| format!("{label}{}", one_line(text)))
    };
    let Letter { at, topic, partition, offset, key, value, readings, .. } = letter;
    let partition = topic.as_ref().map_or_else(|| partition.to_string(), |topic| format!("{topic}-{partition}"));
    writeln!(out, "{at}  partition {partition}  input offset {offset}{}{}", part("  key ", key), part("\n  ", value))?;
    for reading in readings.iter().take(READINGS_SHOWN_MAX) {
        let parts =
            [part(", device ", &reading.device), part(", metric ", &reading.metric), part(": ", &reading.detail)];
        writeln!(out, "  {}{}", reading.reason, parts.concat())?;
    }
    match readings.iter().skip(READINGS_SHOWN_MAX).map(|reading| reading.count).sum::<u64>() {
        0 => Ok(()),
        more => writeln!(out, "  and {more} more"),
    }
}

fn one_line(text: &str) -> String {
    let end = text.char_indices().nth(CHARS_SHOWN_MAX).map(|(end, _)| end);
    end.map_or_else(|| printable(text).into_owned(), |end| format!("{}…", printable(&text[..end])))
}
