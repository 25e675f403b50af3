//! The frame of the self-contained HTML reports. All text passes through `maud`, which escapes it.

pub(crate) mod chart;
pub mod history;
pub(crate) mod phases;
pub(crate) mod table;
mod timeline;

use hotspare_cluster_core::drill::Verdict;
use hotspare_types::printable;
use maud::{DOCTYPE, Markup, PreEscaped, html};

const STYLE: &str = include_str!("html/style.css");

pub(crate) fn document(title: &str, body: Markup) -> String {
    let title = printable(title);
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) }
                style { (PreEscaped(STYLE)) }
            }
            body { main { h1 { (title) } (body) } }
        }
    };
    page.into_string()
}

/// One of the answers with which a report begins. A plain fact has no verdict.
pub(crate) fn answer(verdict: Option<Verdict>, headline: &str, detail: &str) -> Markup {
    html! {
        p class={ "answer " (verdict.map_or("fact", Verdict::name)) } { strong { (printable(headline)) } " " span { (printable(detail)) } }
    }
}
