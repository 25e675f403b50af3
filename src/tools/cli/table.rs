//! Text output: tables, and short forms of counts and ages.

use std::fmt::Display;
use std::io::Write;

use hotspare_api::Exit;
use hotspare_api::client::{Format, Reply};
use hotspare_types::{PartitionId, printable};
use serde::de::DeserializeOwned;

use crate::failure::CommandResult;

pub(crate) const UNKNOWN: &str = "?";

/// Prints a response as raw JSON or as rendered text, depending on `--output`.
pub(crate) fn print_reply<T: DeserializeOwned>(
    reply: &Reply,
    format: Format,
    out: &mut dyn Write,
    render: impl FnOnce(&T) -> String,
) -> CommandResult {
    let document = reply.document()?;
    match format {
        Format::Json => writeln!(out, "{}", reply.body)?,
        Format::Table => out.write_all(render(&document).as_bytes())?,
    }
    Ok(Exit::Done)
}

/// Says that these partitions, if there are any, may not have their newest readings.
pub(crate) fn outdated(partitions: &[PartitionId]) -> Option<String> {
    let text = format!("this may be out of date: partition {} is not known to process its input", list(partitions));
    (!partitions.is_empty()).then_some(text)
}

/// The first line of a result that comes from the Raft log of a node without a quorum; otherwise nothing.
pub(crate) fn quorum_warning(has_quorum: Option<bool>) -> String {
    let text =
        "warning: this node knows of no quorum, so what follows may be out of date; `hotspare status` says more\n";
    if has_quorum == Some(false) { text.to_owned() } else { String::new() }
}

pub(crate) fn list(items: &[impl Display]) -> String {
    items.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// The name that an enum variant has in the JSON API.
pub(crate) fn json_name(variant: impl serde::Serialize) -> String {
    serde_json::json!(variant).as_str().unwrap_or(UNKNOWN).to_owned()
}

/// A count in at most five characters: `9999`, `912k`, `12M`.
pub(crate) fn count(count: u64) -> String {
    match count {
        0..10_000 => count.to_string(),
        10_000..10_000_000 => format!("{}k", count / 1000),
        10_000_000..10_000_000_000 => format!("{}M", count / 1_000_000),
        _ => format!("{}G", count / 1_000_000_000),
    }
}

pub(crate) fn or_unknown<T>(value: Option<T>, show: impl FnOnce(T) -> String) -> String {
    value.map_or_else(|| UNKNOWN.to_owned(), show)
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Align {
    Left,
    Right,
}

/// Renders a table with a header row and two spaces between columns.
pub(crate) fn table(columns: &[(&str, Align)], rows: &[Vec<String>]) -> String {
    let width = |index: usize, title: &str| {
        let cells = rows.iter().filter_map(|row| row.get(index)).map(|cell| printable(cell).chars().count());
        cells.chain([title.chars().count()]).max().unwrap_or(0)
    };
    let widths: Vec<usize> = columns.iter().enumerate().map(|(index, (title, _))| width(index, title)).collect();
    let line = |cells: &mut dyn Iterator<Item = &str>| {
        let mut line = String::new();
        for ((cell, width), (_, align)) in cells.map(printable).zip(&widths).zip(columns) {
            match align {
                Align::Left => line.push_str(&format!("{cell:<width$}  ")),
                Align::Right => line.push_str(&format!("{cell:>width$}  ")),
            }
        }
        line.truncate(line.trim_end().len());
        line.push('\n');
        line
    };
    let mut text = line(&mut columns.iter().map(|(title, _)| *title));
    for row in rows {
        text.push_str(&line(&mut row.iter().map(String::as_str)));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_short_and_never_blank() {
        for (value, shown) in [(0, "0"), (9999, "9999"), (10_000, "10k"), (912_345, "912k"), (12_000_000, "12M")] {
            assert_eq!(count(value), shown);
        }
        assert_eq!(count(u64::MAX), "18446744073G");
    }
}
