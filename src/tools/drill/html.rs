//! The template of the self-contained HTML reports. All text passes through `maud`, which escapes it.

pub mod history;

use maud::{DOCTYPE, Markup, PreEscaped, html};

const CHART_WIDTH: f64 = 960.0;
/// The width of the row labels on the left of a chart.
const LABEL_WIDTH: f64 = 170.0;
/// The length of the longest bar. It leaves space for a value on the right.
const BAR_WIDTH_MAX: f64 = CHART_WIDTH - LABEL_WIDTH - 70.0;
const ROW_HEIGHT: usize = 18;
pub(crate) const BLUE: &str = "#8ab4f8";
pub(crate) const GREEN: &str = "#81c995";
pub(crate) const RED: &str = "#f28b82";
const STYLE: &str = "body{font:14px/1.5 system-ui,sans-serif;max-width:1000px;margin:2em auto;padding:0 1em;color:#202124}\
    table{border-collapse:collapse;margin:1em 0}td,th{padding:.2em .8em;border-bottom:1px solid #dadce0;text-align:right}\
    td:first-child,th:first-child{text-align:left}svg text{font:11px system-ui,sans-serif;fill:#3c4043}\
    .pass{color:#188038}.fail{color:#c5221f}.unknown{color:#b06000}";

pub(crate) fn document(title: &str, body: Markup) -> String {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head { meta charset="utf-8"; title { (title) } style { (PreEscaped(STYLE)) } }
            body { h1 { (title) } (body) }
        }
    };
    page.into_string()
}

pub(crate) fn header_cells(names: &[&str]) -> Markup {
    html! { @for name in names { th { (name) } } }
}

/// An SVG chart that stacks `rows`, which consist of bars and labels.
pub(crate) fn chart(title: &str, rows: impl Iterator<Item = Markup>) -> Markup {
    let rows: Vec<_> = rows.collect();
    html! {
        h2 { (title) }
        svg viewBox={ "0 0 " (CHART_WIDTH) " " (ROW_HEIGHT * rows.len() + 6) } width="100%" role="img" {
            @for (index, row) in rows.iter().enumerate() { g transform={ "translate(0 " (ROW_HEIGHT * index) ")" } { (row) } }
        }
    }
}

fn bar(x: f64, width: f64, colour: &str, tooltip: &str) -> Markup {
    let (x, width) = (format!("{x:.1}"), format!("{:.1}", width.max(0.5)));
    html! { rect x=(x) width=(width) height=(ROW_HEIGHT - 4) fill=(colour) { title { (tooltip) } } }
}

fn label(x: f64, content: &str) -> Markup {
    html! { text x=(format!("{x:.1}")) y=(ROW_HEIGHT - 7) { (content) } }
}

/// A chart row with a name, a stacked bar and a value. Each segment has a share of the full width, a colour and a tooltip.
pub(crate) fn bar_row(
    name: &str,
    segments: impl IntoIterator<Item = (f64, &'static str, String)>,
    value: &str,
) -> Markup {
    let (mut x, mut bars) = (LABEL_WIDTH, Vec::new());
    for (share, colour, tooltip) in segments {
        bars.push(bar(x, BAR_WIDTH_MAX * share, colour, &tooltip));
        x += BAR_WIDTH_MAX * share;
    }
    html! { @for bar in bars { (bar) } (label(0.0, name)) (label(x + 6.0, value)) }
}
