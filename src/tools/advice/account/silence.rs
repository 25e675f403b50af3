//! Compares a `silent` rule with how the devices of a sample send.

use std::collections::{BTreeMap, BTreeSet};

use hotspare_readings::checks::Advice;
use hotspare_types::units::age;
use hotspare_windows::alarms::{Kind, Rule, SignOfLife};

use crate::review::Review;

/// Fewer gaps do not show an interval.
const GAPS_MIN: usize = 4;

/// `raised` is the number of alarms that the rule has raised in the sample.
pub(super) fn advise(review: &Review, rule: &Rule, raised: u64, advice: &mut Advice) {
    if rule.kind != Kind::Silence || rule.sign_of_life == SignOfLife::AnyRecord {
        return;
    }
    let name = &rule.name;
    if rule.sign_of_life == SignOfLife::NewReading && review.repeats() > 0 {
        advice.notes.push(format!(
            "alarm.{name}: {} readings repeat an earlier one, and keep no device online. Repair: if they are heartbeats, set \
             sign_of_life = \"any_record\"",
            review.repeats()
        ));
    }
    let gaps = shortest_gaps_ms(review, rule);
    let slow: Vec<_> = gaps.iter().filter(|(_, gap_ms)| *gap_ms > rule.wait_ms).collect();
    let Some((device, gap_ms)) = slow.first() else { return };
    // With `only`, the slow devices may be those that the rule leaves out.
    if rule.has_filter() && raised < (slow.len() * GAPS_MIN) as u64 {
        return;
    }
    let list = if 2 * slow.len() > gaps.len() { &mut advice.warnings } else { &mut advice.notes };
    list.push(format!(
        "alarm.{name}.silent: {} of {} devices or series go offline after each reading, such as {device:?}, whose readings are at \
         least {} apart. Repair: set silent to twice the longest interval",
        slow.len(),
        gaps.len(),
        age(gap_ms.unsigned_abs())
    ));
}

/// The device of each subject of the rule, and the shortest time between two of its readings.
fn shortest_gaps_ms<'a>(review: &'a Review, rule: &Rule) -> Vec<(&'a str, i64)> {
    let mut subjects = BTreeMap::<_, BTreeSet<i64>>::new();
    for (device, metric, points) in review.series() {
        for metric in [None, Some(metric)].into_iter().filter(|metric| rule.watches(*metric)) {
            subjects.entry((device, metric)).or_default().extend(points.iter().map(|(time_ms, _)| time_ms));
        }
    }
    subjects.retain(|_, times_ms| times_ms.len() > GAPS_MIN);
    let shortest =
        |times_ms: &BTreeSet<i64>| times_ms.iter().zip(times_ms.iter().skip(1)).map(|(from, to)| to - from).min();
    subjects.iter().filter_map(|((device, _), times_ms)| Some((*device, shortest(times_ms)?))).collect()
}
