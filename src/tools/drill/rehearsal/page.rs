//! Renders the report of a rehearsal as a self-contained HTML page and as JUnit XML.

use maud::html;

use super::Report;
use crate::html::document;
use crate::junit;

impl Report {
    #[must_use]
    pub fn page(&self) -> String {
        let body = html! {
            p { "Verdict: " strong class=(self.verdict.name()) { (self.verdict.name()) } ", at " (self.at) }
            ul {
                @for check in &self.checks {
                    li { strong class=(check.verdict.name()) { (check.verdict.name()) } ": " (check.detail) }
                }
            }
            @if !self.plan.is_empty() {
                h2 { "What the import would do" }
                ul { @for line in &self.plan { li { (line) } } }
            }
        };
        document(&format!("Rehearsal of an import into {}", self.cluster), body)
    }

    /// Has one test case for each check.
    #[must_use]
    pub fn junit(&self) -> String {
        let case = |it: &super::Check| junit::Case {
            name: it.name,
            verdict: it.verdict,
            message: it.detail.clone(),
            seconds: 0.0,
        };
        junit::suite(
            &format!("hotspare rehearsal {}", self.cluster),
            self.at,
            &Vec::from_iter(self.checks.iter().map(case)),
        )
    }
}
