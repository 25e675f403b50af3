//! The report of a drill as one HTML file without external parts.

use std::fmt::Write as _;

use hotspare_cluster::{HistoryEvent, Verdict};

use crate::drill::report::Baseline;
use crate::drill::{Measure, Report};
pub(super) use crate::history_report::escaped;
use crate::history_report::{END, LEFT, WIDTH, bar, head, label, open, pictures, place};

fn colour(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Pass => "#188038",
        Verdict::Fail => "#c5221f",
        Verdict::Unknown => "#b06000",
    }
}

impl Report {
    /// The page; `baseline` is an earlier report to compare with.
    #[must_use]
    pub fn page(&self, baseline: Option<&Baseline>) -> String {
        let mut html = head(&format!("Failover drill of {}", self.cluster));
        let Self { verdict, detail, drill, reason, command, .. } = self;
        writeln!(
            html,
            "<p><strong style=\"color:{}\">{}</strong>: {}</p>\n<p>{drill}, {} to {}. {}</p>",
            colour(*verdict),
            verdict.name(),
            escaped(detail),
            self.before.at,
            self.after.as_ref().map_or_else(|| "?".to_owned(), |after| after.at.to_string()),
            escaped(reason)
        )
        .ok();
        self.table(&mut html, baseline);
        self.samples(&mut html);
        self.conditions(&mut html);
        let events: Vec<HistoryEvent> = self.events().cloned().collect();
        pictures(&mut html, &events);
        writeln!(html, "<p>Again: <code>{}</code></p>", escaped(command)).ok();
        html + END
    }

    fn events(&self) -> impl Iterator<Item = &HistoryEvent> {
        self.scenarios.iter().flat_map(|one| &one.samples).flat_map(|sample| &sample.events)
    }

    fn table(&self, html: &mut String, baseline: Option<&Baseline>) {
        html.push_str(
            "<h2>Time without outputs</h2>\n<table><tr><th>scenario</th><th>N</th><th>min</th><th>median</th><th>p95</th>\
             <th>p99</th><th>max</th><th>promised</th><th>verdict</th>",
        );
        if let Some(baseline) = baseline {
            write!(html, "<th>{}: N, median, max</th>", baseline.before.at).ok();
        }
        html.push_str("</tr>\n");
        let shown = |ms: Option<f64>| ms.map_or_else(|| "–".to_owned(), |ms| format!("{ms:.1} ms"));
        for one in &self.scenarios {
            let times = one.times.as_ref();
            write!(
                html,
                "<tr><td>{}</td><td>{}</td><td>{}</td><td>{}</td><td>{}</td><td>{}</td><td>{}</td><td>{}</td><td style=\"color:{}\">{}</td>",
                one.scenario.name(),
                one.samples.len(),
                shown(times.map(|times| times.min)),
                shown(times.map(|times| times.median)),
                shown(times.and_then(|times| times.p95)),
                shown(times.and_then(|times| times.p99)),
                shown(times.map(|times| times.max)),
                shown(one.objective_ms),
                colour(one.verdict),
                one.verdict.name()
            )
            .ok();
            if let Some(baseline) = baseline {
                let then = baseline.scenarios.iter().find(|then| then.scenario == one.scenario);
                let text = match then.map(|then| (then.times, then.verdict)) {
                    Some((Some(then), verdict)) => {
                        format!("{}, {:.1} ms, {:.1} ms, {}", then.count, then.median, then.max, verdict.name())
                    }
                    _ => "–".to_owned(),
                };
                write!(html, "<td>{text}</td>").ok();
            }
            html.push_str("</tr>\n");
        }
        html.push_str(
            "</table>\n<p>After a failure: from the failure to the first output of the next active, at a read_committed reader. \
             Of planned changes: the longest time without an output.</p>\n",
        );
    }

    fn samples(&self, html: &mut String) {
        let all: Vec<_> =
            self.scenarios.iter().flat_map(|one| one.samples.iter().map(move |sample| (one, sample))).collect();
        let longest = all.iter().filter_map(|(_, sample)| sample.time_ms).fold(1.0, f64::max);
        open(html, "Each sample", all.len());
        for (row, (one, sample)) in all.iter().enumerate() {
            let name = format!("{}, {} {}", one.scenario.name(), sample.slot, sample.detail);
            label(html, 0.0, place(row), &escaped(name.trim_end()));
            let Some(time_ms) = sample.time_ms else {
                label(html, LEFT, place(row), "not seen");
                continue;
            };
            let width = (WIDTH - LEFT - 70.0) * time_ms / longest;
            let is_over = one.objective_ms.is_some_and(|objective_ms| time_ms > objective_ms);
            let shade = match (is_over, one.measure) {
                (true, _) => "#f28b82",
                (false, Measure::Outage) => "#8ab4f8",
                (false, Measure::Silence) => "#81c995",
            };
            let whole = sample
                .whole_ms
                .map_or_else(|| "not whole again".to_owned(), |ms| format!("whole again after {ms:.0} ms"));
            let tip = format!("{}: {time_ms:.1} ms, {whole}", sample.at);
            bar(html, (LEFT, place(row), width), shade, &tip);
            label(html, LEFT + width + 6.0, place(row), &format!("{time_ms:.1} ms"));
        }
        html.push_str("</svg>\n");
    }

    fn conditions(&self, html: &mut String) {
        html.push_str("<h2>Before and after</h2>\n<table><tr><th></th><th>cluster</th><th>may fail</th><th>input waiting</th></tr>\n");
        for (name, condition) in [("before", Some(&self.before)), ("after", self.after.as_ref())] {
            let Some(condition) = condition else { continue };
            let tolerance = condition.tolerance.map_or_else(|| "?".to_owned(), |nodes| format!("{nodes} nodes"));
            writeln!(
                html,
                "<tr><td>{name}</td><td>{}</td><td>{tolerance}</td><td>{} records</td></tr>",
                escaped(&condition.summary),
                condition.input_lag_records
            )
            .ok();
        }
        html.push_str("</table>\n<p>");
        if let Some(verify) = &self.verify {
            let records: u64 = verify.partitions.iter().map(|part| part.records).sum();
            let (lost, duplicated, wrong) = (verify.lost, verify.duplicated, verify.wrong);
            write!(
                html,
                "All outputs of {records} input records were computed again: {lost} lost, {duplicated} duplicated, {wrong} wrong. "
            )
            .ok();
        }
        let nodes: Vec<String> = self.nodes.iter().map(|(slot, version)| format!("{slot} {version}")).collect();
        let settings: Vec<String> = self.settings_ms.iter().map(|(key, ms)| format!("{key} {ms} ms")).collect();
        writeln!(
            html,
            "{} partitions on {}. Settings: {}.</p>",
            self.partitions,
            escaped(&nodes.join(", ")),
            settings.join(", ")
        )
        .ok();
    }
}

#[cfg(test)]
mod tests {
    use crate::drill::report::Baseline;
    use crate::drill::report::tests::report;

    #[test]
    fn the_page_is_whole_and_shows_an_earlier_report_beside() {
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
        assert!(html.contains("<td>1, 40.0 ms, 40.0 ms, pass</td>"), "{html}");
        assert!(!html.contains("NaN"));
    }
}
