//! A window as one JSON object. SEMANTICS 8.

use hotspare_types::PartitionId;

use super::points::Bounds;
use super::spread::Spread;
use super::text::{write_double, write_integer, write_string};
use super::{Accumulator, formats};
use crate::settings::{OutputFormat, OutputRules, Variance};

/// A window with all that is shown of it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WindowView<'a> {
    pub(crate) device: &'a str,
    pub(crate) metric: &'a str,
    pub(crate) partition: PartitionId,
    /// The name of its definition.
    pub(crate) name: Option<&'a str>,
    pub(crate) start_ms: i64,
    pub(crate) end_ms: i64,
    pub(crate) aggregate: &'a Accumulator,
    pub(crate) rules: &'a OutputRules,
    pub(crate) is_final: bool,
}

/// Writes the output, with nothing in it but what the input log says.
pub(crate) fn write_output(text: &mut Vec<u8>, window: &WindowView<'_>) {
    match window.rules.format {
        OutputFormat::Json => write_object(text, window),
        format => {
            let mut object = Vec::new();
            write_object(&mut object, window);
            formats::write(text, format, &object, &window.rules.labels);
        }
    }
}

/// Writes it as JSON, whatever the format of the output topic.
pub(crate) fn write_object(text: &mut Vec<u8>, window: &WindowView<'_>) {
    let aggregate = window.aggregate;
    let (sum, mean) = (aggregate.sum.rounded(1), aggregate.sum.rounded(aggregate.count));
    text.extend_from_slice(b"{\"device\":");
    write_string(text, window.device);
    text.extend_from_slice(b",\"metric\":");
    write_string(text, window.metric);
    if let Some(name) = window.name {
        text.extend_from_slice(b",\"window\":");
        write_string(text, name);
    }
    integer(text, ",\"partition\":", window.partition.0);
    integer(text, ",\"window_start_ms\":", window.start_ms);
    integer(text, ",\"window_end_ms\":", window.end_ms);
    integer(text, ",\"count\":", aggregate.count);
    double(text, ",\"sum\":", sum);
    double(text, ",\"mean\":", mean);
    double(text, ",\"min\":", Some(aggregate.min));
    double(text, ",\"max\":", Some(aggregate.max));
    double(text, ",\"first\":", Some(aggregate.first));
    integer(text, ",\"first_ms\":", aggregate.first_ms);
    double(text, ",\"last\":", Some(aggregate.last));
    integer(text, ",\"last_ms\":", aggregate.last_ms);
    let mut is_beyond = sum.is_none() || mean.is_none();
    if aggregate.extra.is_some() {
        is_beyond |= write_extra(text, window);
    }
    if is_beyond {
        text.extend_from_slice(b",\"overflow\":true");
    }
    text.extend_from_slice(if window.is_final { &b",\"final\":true}"[..] } else { b",\"final\":false}" });
}

/// Writes what only some configurations ask for; gives whether something is beyond the doubles.
fn write_extra(text: &mut Vec<u8>, window: &WindowView<'_>) -> bool {
    let WindowView { aggregate, rules, .. } = *window;
    let Some(extra) = &aggregate.extra else { return false };
    let mut is_beyond = false;
    if rules.variance != Variance::None {
        let spread = aggregate.spread(rules.variance);
        is_beyond |= matches!(spread, Some(Spread { variance: None, .. } | Spread { stddev: None, .. }));
        double(text, ",\"variance\":", spread.and_then(|spread| spread.variance));
        double(text, ",\"stddev\":", spread.and_then(|spread| spread.stddev));
    }
    // An earlier reading can still change these while the window is open.
    if let (Some(points), Some(of), true) = (&extra.points, rules.points_of(window.metric), window.is_final) {
        let sums = points.whole(Bounds { start_ms: window.start_ms, end_ms: window.end_ms }, of);
        let mean = of.hold_ms.map(|_| ("time_weighted_mean", sums.weighted.rounded(sums.held_ms)));
        let increase = of.increase.map(|_| ("increase", sums.increase.rounded(1)));
        for (field, value) in mean.into_iter().chain(increase) {
            is_beyond |= value.is_none();
            named(text, field);
            double(text, "", value);
        }
    }
    if let Some(classes) = &extra.classes {
        for percentile in rules.percentiles_of(window.metric) {
            named(text, &percentile.field);
            double(text, "", Some(classes.percentile(percentile.percent).max(aggregate.min).min(aggregate.max)));
        }
    }
    if let Some(labels) = &extra.labels {
        for (name, label) in rules.labels.iter().zip(labels.split(|byte| *byte == 0xFF)) {
            named(text, name);
            match std::str::from_utf8(label) {
                Ok(label) if !label.is_empty() => write_string(text, label),
                _ => text.extend_from_slice(b"null"),
            }
        }
    }
    is_beyond
}

fn named(text: &mut Vec<u8>, field: &str) {
    text.push(b',');
    write_string(text, field);
    text.push(b':');
}

// Inline, so that the names are copied as what they are: a few known bytes.
#[inline(always)]
fn integer(text: &mut Vec<u8>, field: &str, number: impl itoa::Integer) {
    text.extend_from_slice(field.as_bytes());
    write_integer(text, number);
}

#[inline(always)]
fn double(text: &mut Vec<u8>, field: &str, value: Option<f64>) {
    text.extend_from_slice(field.as_bytes());
    match value {
        Some(value) => write_double(text, value),
        None => text.extend_from_slice(b"null"),
    }
}
