//! Renders a drill report as a self-contained HTML page and as JUnit XML.

use std::collections::BTreeMap;

use hotspare_cluster_core::history::Outage;
use hotspare_types::printable;
use maud::{Markup, html};

use super::report::{Baseline, Report, Sample, ScenarioReport};
use super::results::compared;
use super::scenario::{Measure, Scenario};
use crate::durations::{Unit, duration};
use crate::html::chart::{self, Measured};
use crate::html::phases::phases;
use crate::html::table::{Cell, table};
use crate::html::{answer, document};
use crate::junit;

impl Report {
    /// Renders the HTML page. `baseline` adds a column with the times of an earlier drill.
    #[must_use]
    pub fn page(&self, baseline: Option<&Baseline>) -> String {
        let ended_at = self.after.as_ref().map_or_else(|| "?".to_owned(), |after| after.at.to_string());
        let unit = self.unit(baseline);
        let body = html! {
            p {
                "From " (self.before.at) " to " (ended_at) ". " (self.drill) " was run by " (printable(self.by.as_deref().unwrap_or("?"))) "."
                @if !self.reason.is_empty() { " Reason: " (printable(&self.reason)) }
            }
            p { "Verdict: " strong class=(self.verdict.name()) { (self.verdict.name()) } }
            @for (name, outcome) in self.outcomes() {
                (answer(Some(outcome.verdict), &format!("{name}: {}", outcome.verdict.name()), &outcome.detail))
            }
            (self.worst_outage())
            (self.scenario_table(baseline, unit))
            (self.sample_chart(unit))
            (self.phase_chart(unit))
            (self.conditions())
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

    fn unit(&self, baseline: Option<&Baseline>) -> Unit {
        let samples = self.samples().flat_map(|(_, sample)| [sample.time_ms, sample.whole_ms]);
        let objectives = self.scenarios.iter().map(|result| result.objective_ms);
        let earlier = baseline.iter().flat_map(|it| &it.scenarios).map(|result| result.times.map(|times| times.max));
        Unit::for_all(samples.chain(objectives).chain(earlier).flatten())
    }

    fn worst_outage(&self) -> Markup {
        let outages = self.samples().filter(|(result, _)| result.measure != Measure::Protection);
        let (seen, unseen): (Vec<_>, Vec<_>) = outages.partition(|(_, sample)| sample.time_ms.is_some());
        let timed = seen.into_iter().filter_map(|(result, sample)| Some((sample.time_ms?, result, sample)));
        let Some((time_ms, result, sample)) = timed.max_by(|a, b| a.0.total_cmp(&b.0)) else {
            return answer(None, "No outage was measured", "");
        };
        let scope = if unseen.is_empty() { "" } else { "measured " };
        let detail = format!("{}, at {}.", sample_name(result, sample), sample.at);
        answer(None, &format!("Worst {scope}outage: {}", duration(time_ms)), &detail)
    }

    fn scenario_table(&self, baseline: Option<&Baseline>, unit: Unit) -> Markup {
        let baseline_name = baseline.map(|baseline| format!("baseline of {}", baseline.before.at));
        let mut columns = vec!["scenario", "N", "min", "median", "p95", "p99", "max", "objective", "verdict"];
        columns.extend(baseline_name.as_deref());
        let rows = self.scenarios.iter().map(|result| {
            let times =
                result.times.map_or([None; 5], |ms| [Some(ms.min), Some(ms.median), ms.p95, ms.p99, Some(ms.max)]);
            let mut cells = vec![Cell::word(result.scenario.name()), Cell::number(result.samples.len())];
            cells.extend(times.into_iter().chain([result.objective_ms]).map(|ms| Cell::time(unit, ms)));
            cells.push(Cell::word(result.verdict.name()).judged(Some(result.verdict)));
            let earlier = baseline.map(|baseline| baseline_text(baseline, result.scenario, unit));
            cells.extend(earlier.map(|text| Cell::text(text.as_deref().unwrap_or("–"))));
            cells
        });
        html! {
            (table("Times by scenario", &columns, rows))
            ul.note {
                @for result in &self.scenarios {
                    li { code { (result.scenario.name()) } ": " (result.scenario.description().unwrap_or_default()) "." }
                }
            }
            p.note {
                "An outage lasts from the fault to the first commit of the slowest partition, as in the history. A planned change "
                "costs its pause. The drill checks each time with a read_committed reader of its own."
                @if self.scenarios.iter().any(|result| result.measure == Measure::Protection) {
                    " The time of stay-away is no outage: it lasts until all partitions have warm standbys again."
                }
            }
        }
    }

    fn sample_chart(&self, unit: Unit) -> Markup {
        let samples = self.samples().map(|(result, sample)| Measured {
            name: sample_name(result, sample),
            note: sample.whole_ms.map_or("not recovered".to_owned(), |ms| format!("recovered in {}", unit.show(ms))),
            group: usize::from(result.measure == Measure::Protection),
            ms: sample.time_ms,
            objective_ms: result.objective_ms,
        });
        chart::durations("Each sample", "", unit, &["outage", "time until protection"], &Vec::from_iter(samples))
    }

    fn phase_chart(&self, unit: Unit) -> Markup {
        let events = self.samples().flat_map(|(_, sample)| &sample.events);
        let events = BTreeMap::from_iter(events.map(|event| (event.seq, event)));
        let outages = Outage::all(events.values().copied(), &[]);
        phases(outages.iter(), |seq| events.get(&seq).copied(), unit)
    }

    fn conditions(&self) -> Markup {
        let nodes: Vec<String> = self.nodes.iter().map(|(slot, version)| format!("{slot} {version}")).collect();
        let settings: Vec<String> =
            self.settings_ms.iter().map(|(key, ms)| format!("{key} {}", duration(*ms))).collect();
        let conditions = std::iter::once(&self.before).chain(&self.after).zip(["before", "after"]);
        let rows = conditions.map(|(condition, name)| {
            let tolerance = condition.tolerance.map_or("?".to_owned(), |nodes| nodes.to_string());
            let lag = condition.input_lag_records;
            vec![Cell::word(name), Cell::text(&condition.summary), Cell::number(tolerance), Cell::number(lag)]
        });
        html! {
            h2 { "The cluster" }
            (table("Before and after the drill", &["when", "health", "nodes that may fail", "records waiting"], rows))
            p {
                @if let Some(verify) = &self.verify {
                    "Compared: " (compared(verify)) ". "
                }
                (self.partitions) " partitions on " (nodes.join(", ")) ". Settings: " (settings.join(", ")) "."
            }
        }
    }
}

fn sample_name(result: &ScenarioReport, sample: &Sample) -> String {
    format!("{}: {} {}", result.scenario.name(), sample.slot, sample.detail).trim_end().to_owned()
}

fn baseline_text(baseline: &Baseline, scenario: Scenario, unit: Unit) -> Option<String> {
    let result = baseline.scenarios.iter().find(|result| result.scenario == scenario)?;
    let times = result.times?;
    let [median, max] = [times.median, times.max].map(|ms| unit.show(ms));
    Some(format!("N {}, median {median}, max {max}, {}", times.count, result.verdict.name()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::drill::report::tests::{report, sample};

    #[test]
    fn the_page_names_the_worst_outage_and_marks_a_missed_objective_in_one_unit() {
        let scenario = |scenario, objective_ms: Option<u64>, time_ms| {
            ScenarioReport::of(scenario, objective_ms.map(Duration::from_millis), 1, vec![sample(Some(time_ms))])
        };
        let mut report = report(0);
        report.scenarios = vec![
            scenario(Scenario::Kill, Some(250), 275.0),
            scenario(Scenario::KillSuccessor, None, 12_600.0),
            scenario(Scenario::StayAway, Some(30_000), 20_000.0),
        ];
        report.judge(false);
        let html = report.page(None);
        for part in [
            "<strong>in time: fail</strong>",
            "<strong>Worst outage: 13 s</strong> <span>kill-successor: &lt;a&gt;, at ",
            "over the objective of 0.250 s",
            r#"<strong class="fail">0.275 s</strong>"#,
        ] {
            assert!(html.contains(part), "{part} in {html}");
        }
    }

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
        assert!(html.contains(">N 1, median 40 ms, max 40 ms, pass</td>"), "{html}");
        assert!(html.contains("run by alice") && html.contains("like SIGKILL"));
        assert!(!html.contains("NaN"));
    }
}
