//! Writes verdicts as JUnit XML, which CI systems display.

use hotspare_cluster_core::drill::Verdict;
use hotspare_types::WallTime;
use maud::{PreEscaped, html};

pub(crate) struct Case {
    pub(crate) name: &'static str,
    pub(crate) verdict: Verdict,
    /// Shown unless the case has passed.
    pub(crate) message: String,
    pub(crate) seconds: f64,
}

pub(crate) fn suite(name: &str, at: WallTime, cases: &[Case]) -> String {
    let count = |verdict| cases.iter().filter(|case| case.verdict == verdict).count();
    let xml = html! {
        (PreEscaped("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n"))
        testsuite name=(name) tests=(cases.len()) failures=(count(Verdict::Fail)) errors=(count(Verdict::Unknown)) timestamp=(at) {
            @for case in cases {
                "\n  "
                testcase name=(case.name) time=(format!("{:.1}", case.seconds)) {
                    @if case.verdict == Verdict::Fail { failure message=(case.message) {} }
                    @if case.verdict == Verdict::Unknown { error message=(case.message) {} }
                }
            }
            "\n"
        }
        "\n"
    };
    xml.into_string()
}
