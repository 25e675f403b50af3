//! The chart of who was active, with the outages as gaps.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use hotspare_types::{PartitionId, WallTime};
use maud::Markup;

use super::chart::{COLOURS, Row, STEPS_MAX, Scale, bar, chart};
use crate::durations::duration;
use crate::period::Period;
use crate::period::filter::Filter;

const GAP: &str = "gap";
const MINUTE_S: i64 = 60;
const HOUR_S: i64 = 60 * MINUTE_S;
const DAY_S: i64 = 24 * HOUR_S;

fn share(span: &Range<WallTime>, at: WallTime) -> f64 {
    at.ms_since(span.start) as f64 / span.end.ms_since(span.start).max(1) as f64
}

/// Puts the ticks on round times of UTC.
fn scale(span: &Range<WallTime>) -> Scale {
    let length_ms = span.end.ms_since(span.start).max(1) as f64;
    let min_s = (length_ms / 1000.0 / STEPS_MAX).ceil() as i64;
    let short = [1, MINUTE_S].into_iter().flat_map(|unit_s| [1, 2, 5, 10, 15, 30].map(|count| count * unit_s));
    let mut round = short.chain([1, 2, 3, 6, 12].map(|count| count * HOUR_S));
    let step_s = round.find(|step_s| *step_s >= min_s).unwrap_or((min_s + DAY_S - 1) / DAY_S * DAY_S);
    let step_ms = step_s * 1000;
    let first = WallTime((span.start.0 + step_ms - 1).div_euclid(step_ms) * step_ms);
    let label = |ms: i64| {
        let format = match step_s {
            ..MINUTE_S => "%H:%M:%S",
            _ if ms % (DAY_S * 1000) == 0 => "%b %-d",
            _ => "%H:%M",
        };
        jiff::Timestamp::from_millisecond(ms).unwrap_or_default().strftime(format).to_string()
    };
    let labels = (first.0..=span.end.0).step_by(step_ms as usize).map(label).collect();
    Scale { first: share(span, first), step: step_ms as f64 / length_ms, labels }
}

pub(super) fn timeline(period: &Period, filter: Filter<'_>) -> Markup {
    let covered = &period.covered;
    let partitions = (0..period.history.partitions as u32).map(PartitionId).filter(|it| filter.has_partition(*it));
    let mut lanes = Vec::new();
    if !covered.is_empty() {
        lanes.extend(partitions.map(|partition| (partition, period.tenures(partition))));
    }
    let slots = BTreeSet::from_iter(lanes.iter().flat_map(|(_, tenures)| tenures).map(|(slot, _)| *slot));
    let colours = BTreeMap::from_iter(slots.into_iter().zip(COLOURS.into_iter().cycle()));
    let draw = |span: &Range<WallTime>, class, what: &str, label: &str| {
        let tooltip = format!("{what} from {} to {}", span.start, span.end);
        bar(share(covered, span.start)..share(covered, span.end), class, &tooltip, label)
    };
    let rows = lanes.iter().map(|(partition, tenures)| {
        let mut bars = Vec::from_iter(tenures.iter().map(|(slot, span)| draw(span, colours[slot], &slot.0, &slot.0)));
        for stop in period.stops(*partition) {
            bars.push(draw(&stop, GAP, &format!("outage of {}", duration(stop.end.ms_since(stop.start) as f64)), ""));
        }
        let note = if tenures.is_empty() { "no active is recorded" } else { "" };
        Row { name: format!("partition {partition}"), note: note.to_owned(), bars, value: Markup::default() }
    });
    let legend =
        Vec::from_iter(colours.iter().map(|(slot, colour)| (*colour, slot.0.as_str())).chain([(GAP, "outage")]));
    let note = format!("From {} to {}, in UTC. A short outage is drawn wider than it was.", covered.start, covered.end);
    chart("Who was active", &note, &legend, &scale(covered), &Vec::from_iter(rows))
}

#[cfg(test)]
mod tests {
    use hotspare_api::fixture::NOW;

    use super::*;

    #[test]
    fn ticks_are_on_round_times() {
        let labels = |length_s: u64| scale(&(NOW.after(1)..NOW.after(1 + 1000 * length_s))).labels.join(", ");
        assert_eq!(labels(100), "14:00:30, 14:01:00, 14:01:30");
        assert_eq!(labels(86_400), "18:00, Mar 2, 06:00, 12:00");
        assert_eq!(labels(3 * 86_400), "Mar 2, Mar 3, Mar 4");
    }
}
