//! Charts of horizontal bars. They are HTML instead of SVG, so that names wrap and text keeps its size on a phone.

use std::ops::Range;

use hotspare_types::printable;
use maud::{Markup, html};

use crate::durations::Unit;

/// More labels would touch each other on a phone.
pub(super) const STEPS_MAX: f64 = 4.0;
/// The classes of `style.css`. Red is kept for what went wrong.
pub(crate) const COLOURS: [&str; 8] =
    ["colour-0", "colour-1", "colour-2", "colour-3", "colour-4", "colour-5", "colour-6", "colour-7"];
const MISSED: &str = "missed";
const LIMIT: &str = "limit";

/// An axis with evenly spaced ticks. Positions are shares of its length.
pub(super) struct Scale {
    pub(super) first: f64,
    pub(super) step: f64,
    pub(super) labels: Vec<String>,
}

impl Scale {
    /// Returns a scale from 0 in round steps, and its length in milliseconds.
    fn of_durations(unit: Unit, longest_ms: f64) -> (Self, f64) {
        let longest_ms = longest_ms.max(STEPS_MAX);
        let power = 10_f64.powf((longest_ms / STEPS_MAX).log10().floor());
        let factor = [1.0, 2.0, 5.0].into_iter().find(|factor| factor * power * STEPS_MAX >= longest_ms);
        let step_ms = factor.unwrap_or(10.0) * power;
        let steps = (longest_ms / step_ms).ceil();
        let labels = (0..=steps as u32).map(|index| unit.tick(f64::from(index) * step_ms)).collect();
        (Self { first: 0.0, step: 1.0 / steps, labels }, steps * step_ms)
    }
}

pub(super) struct Row {
    pub(super) name: String,
    pub(super) note: String,
    pub(super) bars: Vec<Markup>,
    pub(super) value: Markup,
}

fn percent(share: f64) -> String {
    format!("{:.3}%", 100.0 * share)
}

pub(super) fn bar(span: Range<f64>, class: &str, tooltip: &str, label: &str) -> Markup {
    let style = format!("left:{};width:{}", percent(span.start), percent(span.end - span.start));
    html! { span class={ "bar " (class) } style=(style) title=(printable(tooltip)) { (printable(label)) } }
}

/// `legend` pairs a class with its meaning. Renders nothing without rows.
pub(super) fn chart(title: &str, note: &str, legend: &[(&str, &str)], scale: &Scale, rows: &[Row]) -> Markup {
    if rows.is_empty() {
        return Markup::default();
    }
    html! {
        h2 { (title) }
        @if !note.is_empty() { p.note { (note) } }
        ul.legend { @for (class, meaning) in legend { li { i class=(class) {} (printable(meaning)) } } }
        div.chart style={ "--first:" (percent(scale.first)) ";--step:" (percent(scale.step)) } {
            div.row {
                span {}
                div.track {
                    @for (index, label) in scale.labels.iter().enumerate() {
                        span.tick style={ "left:" (percent(scale.first + scale.step * index as f64)) } { (label) }
                    }
                }
            }
            @for row in rows {
                div.row {
                    span.name { (printable(&row.name)) small { (printable(&row.note)) } }
                    div.track.grid { @for bar in &row.bars { (bar) } }
                    span.value { (row.value) }
                }
            }
        }
    }
}

/// A row of [`durations`].
pub(crate) struct Measured {
    pub(crate) name: String,
    pub(crate) note: String,
    /// An index into the chart's groups.
    pub(crate) group: usize,
    /// `None` if it was not seen.
    pub(crate) ms: Option<f64>,
    pub(crate) objective_ms: Option<f64>,
}

impl Measured {
    fn is_missed(&self) -> bool {
        self.ms.zip(self.objective_ms).is_some_and(|(ms, objective_ms)| ms > objective_ms)
    }

    fn colour(&self) -> &'static str {
        if self.is_missed() { MISSED } else { COLOURS[self.group] }
    }

    fn row(&self, unit: Unit, length_ms: f64) -> Row {
        let value = self.ms.map_or_else(|| "not seen".to_owned(), |ms| unit.show(ms));
        let mut bars = Vec::from_iter(self.ms.map(|ms| bar(0.0..ms / length_ms, self.colour(), &value, "")));
        let mut note = self.note.clone();
        if let Some(objective_ms) = self.objective_ms {
            let relation = if self.is_missed() { "over the objective of" } else { "objective" };
            note += &format!(", {relation} {}", unit.show(objective_ms));
            if objective_ms <= length_ms {
                bars.push(html! { span class=(LIMIT) style={ "left:" (percent(objective_ms / length_ms)) } {} });
            }
        }
        let value = html! { @if self.is_missed() { strong.fail { (value) } } @else { (value) } };
        Row { name: self.name.clone(), note, bars, value }
    }
}

/// Compares durations with each other and with their objectives. Each of the `groups` has a colour.
pub(crate) fn durations(title: &str, note: &str, unit: Unit, groups: &[&str], all: &[Measured]) -> Markup {
    let longest_ms = all.iter().filter_map(|it| it.ms).fold(0.0, f64::max);
    // A far objective would shrink all bars to nothing.
    let near = all.iter().filter_map(|it| it.objective_ms).filter(|ms| *ms <= 20.0 * longest_ms);
    let (scale, length_ms) = Scale::of_durations(unit, near.fold(longest_ms, f64::max));
    let colours = COLOURS.into_iter().zip(groups.iter().copied()).chain([(MISSED, "over the objective")]);
    let mut legend = Vec::from_iter(colours.filter(|(colour, _)| all.iter().any(|it| it.colour() == *colour)));
    if all.iter().filter_map(|it| it.objective_ms).any(|ms| ms <= length_ms) {
        legend.push((LIMIT, "objective"));
    }
    chart(title, note, &legend, &scale, &Vec::from_iter(all.iter().map(|it| it.row(unit, length_ms))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scale_has_few_round_steps_and_holds_the_longest_bar() {
        let labels = |ms| Scale::of_durations(Unit::for_all([ms]), ms).0.labels.join(", ");
        assert_eq!(labels(0.0), "0 ms, 1 ms, 2 ms, 3 ms, 4 ms");
        assert_eq!(labels(275.0), "0 ms, 100 ms, 200 ms, 300 ms");
        assert_eq!(labels(8_956.0), "0 ms, 5000 ms, 10000 ms");
        assert_eq!(labels(30_100.0), "0 s, 10 s, 20 s, 30 s, 40 s");
    }
}
