//! Tables. Each cell repeats the name of its column, which a narrow screen shows instead of the header.

use std::fmt::Display;

use hotspare_cluster_core::drill::Verdict;
use hotspare_types::printable;
use maud::{Markup, html};

use crate::durations::Unit;

pub(crate) struct Cell {
    class: &'static str,
    text: String,
    verdict: Option<Verdict>,
    notes: Vec<String>,
}

impl Cell {
    fn new(class: &'static str, text: impl Display) -> Self {
        Self { class, text: text.to_string(), verdict: None, notes: Vec::new() }
    }

    /// May wrap anywhere.
    pub(crate) fn text(text: impl Display) -> Self {
        Self::new("text", text)
    }

    /// Never wraps, so it is not for a user's text.
    pub(crate) fn word(text: impl Display) -> Self {
        Self::new("word", text)
    }

    pub(crate) fn number(number: impl Display) -> Self {
        Self::new("number", number)
    }

    pub(crate) fn time(unit: Unit, ms: Option<f64>) -> Self {
        Self::number(ms.map_or_else(|| "–".to_owned(), |ms| unit.show(ms)))
    }

    pub(crate) fn judged(self, verdict: Option<Verdict>) -> Self {
        Self { verdict, ..self }
    }

    /// Adds lines in small print.
    pub(crate) fn with_notes(self, notes: impl IntoIterator<Item = impl Display>) -> Self {
        Self { notes: notes.into_iter().map(|note| note.to_string()).collect(), ..self }
    }

    fn render(&self, column: &str) -> Markup {
        html! {
            td class=(self.class) data-label=(column) {
                @if let Some(verdict) = self.verdict {
                    strong class=(verdict.name()) { (printable(&self.text)) }
                } @else {
                    (printable(&self.text))
                }
                @for note in &self.notes { small { (printable(note)) } }
            }
        }
    }
}

/// Renders nothing without rows.
pub(crate) fn table(title: &str, columns: &[&str], rows: impl IntoIterator<Item = Vec<Cell>>) -> Markup {
    let rows = Vec::from_iter(rows);
    let Some(first) = rows.first() else { return Markup::default() };
    html! {
        table {
            caption { (title) }
            thead { tr { @for (column, cell) in columns.iter().zip(first) { th class=(cell.class) { (column) } } } }
            tbody { @for row in &rows { tr { @for (column, cell) in columns.iter().zip(row) { (cell.render(column)) } } } }
        }
    }
}
