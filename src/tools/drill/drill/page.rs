//! Renders a drill report as a self-contained HTML page and as JUnit XML.

use maud::{Markup, html};

use super::report::{Baseline, Report, Sample, ScenarioReport};
use super::results::compared;
use super::scenario::{Measure, Scenario};
use crate::html::{BLUE, GREEN, RED, bar_row, chart, document, header_cells, history};
use crate::junit;

impl Report {
    /// Renders the HTML page. `baseline` adds a column with the times of an earlier drill.
    #[must_use]
    pub fn page(&self, baseline: Option<&Baseline>) -> String {
        let ended_at = self.after.as_ref().map_or_else(|| "?".to_owned(), |after| after.at.to_string());
        let body = html! {
            p { "Verdict: " strong class=(self.verdict.name()) { (self.verdict.name()) } }
            ul {
                @for (name, outcome) in self.outcomes() {
                    li { (name) ": " strong class=(outcome.verdict.name()) { (outcome.verdict.name()) } ": " (outcome.detail) }
                }
            }
            p { (self.drill) ", run by " (self.by.as_deref().unwrap_or("?")) ", " (self.before.at) " to " (ended_at) ". " (self.reason) }
            (self.scenario_table(baseline))
            (self.sample_chart())
            (self.conditions())
            (history::phases(self.samples().flat_map(|(_, sample)| &sample.events)))
            p { "To repeat this drill: " code { (self.command) } }
        };
        document(&format!("Failover drill of {}", self.cluster), body)
    }

    /// Renders JUnit XML with one test case for each scenario.
    #[must_use]
    pub fn junit(&self) -> String {
        let case = |result: &ScenarioReport| junit::Case {
            name: result.scenario.name(),
            verdict: result.verdict,
            message: if self.detail.ends_with(&result.detail) {
                result.detail.clone()
            } else {
                format!("{}. {}", result.detail, self.detail)
            },
            seconds: result.samples.iter().filter_map(|sample| sample.whole_ms).fold(0.0, |sum, ms| sum + ms / 1000.0),
        };
        let cases = Vec::from_iter(self.scenarios.iter().map(case));
        junit::suite(&format!("hotspare drill {}", self.cluster), self.before.at, &cases)
    }

    fn samples(&self) -> impl Iterator<Item = (&ScenarioReport, &Sample)> {
        self.scenarios.iter().flat_map(|result| result.samples.iter().map(move |sample| (result, sample)))
    }

    fn scenario_table(&self, baseline: Option<&Baseline>) -> Markup {
        let cell = |text: Option<String>| html! { td { (text.as_deref().unwrap_or("–")) } };
        html! {
            h2 { "Outages" }
            table {
                tr {
                    (header_cells(&["scenario", "N", "min", "median", "p95", "p99", "max", "promised", "verdict"]))
                    @if let Some(baseline) = baseline { th { "baseline of " (baseline.before.at) } }
                }
                @for result in &self.scenarios {
                    @let times = result.times.map_or([None; 5], |ms| [Some(ms.min), Some(ms.median), ms.p95, ms.p99, Some(ms.max)]);
                    tr {
                        td { (result.scenario.name()) }
                        td { (result.samples.len()) }
                        @for ms in times.into_iter().chain([result.objective_ms]) { (cell(ms.map(|ms| format!("{ms:.1} ms")))) }
                        td class=(result.verdict.name()) { (result.verdict.name()) }
                        @if let Some(baseline) = baseline { (cell(baseline_text(baseline, result.scenario))) }
                    }
                }
            }
            ul {
                @for result in &self.scenarios {
                    li { code { (result.scenario.name()) } ": " (result.scenario.description().unwrap_or_default()) "." }
                }
            }
            p {
                "An outage lasts from the fault to the first commit of the slowest partition, as in the history. A planned change "
                "costs its pause. The drill checks each time with a read_committed reader of its own. The time of "
                "stay-away is no outage: it lasts until all partitions have warm standbys again."
            }
        }
    }

    fn sample_chart(&self) -> Markup {
        let longest = self.samples().filter_map(|(_, sample)| sample.time_ms).fold(1.0, f64::max);
        let rows = self.samples().map(|(result, sample)| {
            let name = format!("{}, {} {}", result.scenario.name(), sample.slot, sample.detail);
            let Some(time_ms) = sample.time_ms else { return bar_row(&name, [], "not seen") };
            let colour = match result.measure {
                _ if result.objective_ms.is_some_and(|objective_ms| time_ms > objective_ms) => RED,
                Measure::Outage => BLUE,
                Measure::Silence | Measure::Protection => GREEN,
            };
            let recovery = sample.whole_ms.map_or("not recovered".to_owned(), |ms| format!("recovered in {ms:.0} ms"));
            let time = format!("{time_ms:.1} ms");
            bar_row(
                &name,
                [(
                    time_ms / longest,
                    colour,
                    format!("{}: {}, {recovery}", sample.at, sample.describe(result.measure)),
                )],
                &time,
            )
        });
        chart("Each sample", rows)
    }

    fn conditions(&self) -> Markup {
        let nodes: Vec<String> = self.nodes.iter().map(|(slot, version)| format!("{slot} {version}")).collect();
        let settings: Vec<String> = self.settings_ms.iter().map(|(key, ms)| format!("{key} {ms} ms")).collect();
        html! {
            h2 { "Before and after" }
            table {
                tr { (header_cells(&["", "cluster", "may fail", "input waiting"])) }
                @for (condition, name) in std::iter::once(&self.before).chain(&self.after).zip(["before", "after"]) {
                    tr {
                        td { (name) }
                        td { (condition.summary) }
                        td { @if let Some(nodes) = condition.tolerance { (nodes) (if nodes == 1 { " node" } else { " nodes" }) } @else { "?" } }
                        td { (condition.input_lag_records) " records" }
                    }
                }
            }
            p {
                @if let Some(verify) = &self.verify {
                    "Compared: " (compared(verify)) ". "
                }
                (self.partitions) " partitions on " (nodes.join(", ")) ". Settings: " (settings.join(", ")) "."
            }
        }
    }
}

fn baseline_text(baseline: &Baseline, scenario: Scenario) -> Option<String> {
    let result = baseline.scenarios.iter().find(|result| result.scenario == scenario)?;
    let times = result.times?;
    Some(format!(
        "N {}, median {:.1} ms, max {:.1} ms, {}",
        times.count,
        times.median,
        times.max,
        result.verdict.name()
    ))
}

#[cfg(test)]
mod tests {
    use crate::drill::report::Baseline;
    use crate::drill::report::tests::report;

    #[test]
    fn the_page_is_escaped_and_shows_the_baseline() {
        let report = report(0);
        let then: Baseline = serde_json::from_str(&serde_json::to_string(&report).unwrap()).unwrap();
        let html = report.page(Some(&then));
        for foreign in ["http://", "https://", "src=", "href=", "@import", "url("] {
            assert!(!html.contains(foreign), "{foreign}");
        }
        assert!(
            html.contains("Failover drill of plant &amp; &lt;b&gt;") && !html.contains("<b>") && !html.contains("<a>")
        );
        for (open, close) in [("<svg ", "</svg>"), ("<table>", "</table>"), ("<text ", "</text>")] {
            assert_eq!(html.matches(open).count(), html.matches(close).count(), "{open}");
        }
        assert!(html.contains("<td>N 1, median 40.0 ms, max 40.0 ms, pass</td>"), "{html}");
        assert!(html.contains("run by alice") && html.contains("like SIGKILL") && !html.contains("45.9 ms"));
        assert!(!html.contains("NaN"));
    }
}
