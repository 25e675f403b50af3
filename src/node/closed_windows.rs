//! Reads a device's most recent closed windows from the output topic. Nodes do not keep closed windows.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use hotspare_kafka::{Event, LogError, Topic, Topics};
use hotspare_types::{Offset, PartitionId};
use serde::Deserialize;
use serde_json::value::RawValue;

/// How many of a partition's newest outputs are searched.
const LOOK_BACK: i64 = 20_000;
/// The time limit of a search.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(100);

/// A metric name and an optional window name.
type Series = (String, Option<String>);

/// The fields of an output record that the search needs.
#[derive(Deserialize)]
struct Output<'a> {
    #[serde(borrow)]
    payload: Option<&'a RawValue>,
    metric: Option<String>,
    window: Option<String>,
    #[serde(default, rename = "final")]
    is_final: bool,
}

/// Returns a device's newest final outputs, oldest first, at most `count` per metric and window name. Finds nothing
/// unless the output format is JSON.
pub(crate) fn closed_windows(
    log: &dyn Topics,
    partition: PartitionId,
    device: &str,
    metric: Option<&str>,
    count: usize,
) -> Result<Vec<Box<RawValue>>, LogError> {
    let (start, end) = log.bounds(Topic::Output, partition)?;
    let from = Offset(start.0.max(end.0.saturating_sub(LOOK_BACK)));
    let mut found = BTreeMap::<Series, VecDeque<Box<RawValue>>>::new();
    if from >= end || count == 0 {
        return Ok(Vec::new());
    }
    let mut reader = log.reader(Topic::Output, "closed")?;
    reader.assign(partition, from)?;
    let (begin, mut is_over, mut failed) = (Instant::now(), false, None);
    while !is_over && begin.elapsed() < SEARCH_TIMEOUT {
        reader.poll(POLL, &mut |event| match event {
            Event::Record(_, record) if record.key == Some(device.as_bytes()) => {
                let Some((series, output)) =
                    record.value.and_then(read).filter(|((of, _), _)| metric.is_none_or(|it| it == of))
                else {
                    return;
                };
                let last = found.entry(series).or_default();
                last.push_back(output);
                if last.len() > count {
                    last.pop_front();
                }
            }
            Event::Record(..) | Event::Undecided(..) => {}
            Event::End(..) => is_over = true,
            Event::Error(_, error) => {
                failed.get_or_insert(error);
                is_over = true;
            }
        });
    }
    failed.map_or_else(|| Ok(found.into_values().flatten().collect()), Err)
}

/// Parses an output record. Returns `None` unless the output is final.
fn read(value: &[u8]) -> Option<(Series, Box<RawValue>)> {
    let text: &RawValue = serde_json::from_slice(value).ok()?;
    let output: Output<'_> = serde_json::from_str(text.get()).ok()?;
    // Unwrap the Kafka Connect schema envelope, if present.
    let (output, text) = match output.payload {
        Some(payload) => (serde_json::from_str(payload.get()).ok()?, payload),
        None => (output, text),
    };
    let Output { metric, window, is_final, .. } = output;
    is_final.then_some(((metric?, window), text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::read;

    #[test]
    fn final_outputs_are_read_with_and_without_a_schema() {
        let plain = r#"{"device":"a","metric":"temp","count":2,"final":true}"#;
        let ((metric, window), text) = read(plain.as_bytes()).unwrap();
        assert_eq!((metric.as_str(), window, text.get()), ("temp", None, plain));
        let named = r#"{"metric":"temp","window":"hour","final":true}"#;
        let ((_, window), text) = read(format!("{{\"schema\":{{}},\"payload\":{named}}}").as_bytes()).unwrap();
        assert_eq!((window.as_deref(), text.get()), (Some("hour"), named));
        for other in [&plain.replace("true", "false"), "window,device=a count=2i 0", "[]", "{}"] {
            assert!(read(other.as_bytes()).is_none(), "{other}");
        }
    }
}
