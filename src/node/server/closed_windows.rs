//! Reads a device's most recent closed windows from the output topic. Nodes do not keep closed windows.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use hotspare_kafka::{Event, LogError, Record, Topic, Topics};
use hotspare_types::{Offset, PartitionId};
use serde::Deserialize;
use serde_json::value::RawValue;

/// The search goes back from the end, first by this many outputs and then by twice as many each time, up to `STEP_MAX`.
const STEP_MIN: i64 = 20_000;
const STEP_MAX: i64 = 160_000;
/// The limits of one request.
const OUTPUTS_MAX: i64 = 2_000_000;
pub(crate) const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);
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

pub struct ClosedQuery {
    pub partition: PartitionId,
    pub device: String,
    pub metric: Option<String>,
    /// For each metric and window name.
    pub count: usize,
    pub deadline: Instant,
}

#[derive(Default)]
pub struct ClosedWindows {
    /// Oldest first within each series.
    pub windows: Vec<Box<RawValue>>,
    /// Whether each series has as many as were requested, or as the topic holds.
    pub is_whole: bool,
}

#[derive(Default)]
struct Found {
    series: BTreeMap<Series, BTreeMap<Offset, Box<RawValue>>>,
    /// Whether an output of the device is in line protocol, which the search cannot return.
    has_skipped: bool,
}

impl ClosedQuery {
    pub(crate) fn run(&self, log: &dyn Topics) -> Result<ClosedWindows, LogError> {
        let (start, end) = log.bounds(Topic::Output, self.partition)?;
        let mut found = Found::default();
        let mut searched_from = end;
        let mut step = STEP_MIN;
        let mut is_whole = start >= end;
        while !is_whole && !found.has_skipped && end.0 - searched_from.0 < OUTPUTS_MAX {
            let from = start.max(Offset(searched_from.0 - step));
            if !self.search(log, from..searched_from, &mut found)? {
                break;
            }
            searched_from = from;
            step = STEP_MAX.min(2 * step);
            is_whole = from == start || found.series.values().map(BTreeMap::len).min() == Some(self.count);
        }
        // The outputs of an unfinished step would leave a gap.
        let windows =
            found.series.into_values().flat_map(|mut outputs| outputs.split_off(&searched_from).into_values());
        Ok(ClosedWindows { windows: windows.collect(), is_whole: is_whole && !found.has_skipped })
    }

    /// Returns false if the deadline has passed first.
    fn search(&self, log: &dyn Topics, range: Range<Offset>, found: &mut Found) -> Result<bool, LogError> {
        let mut reader = log.reader(Topic::Output, "closed")?;
        reader.assign(self.partition, range.start)?;
        let mut is_done = Ok(false);
        while matches!(is_done, Ok(false)) && Instant::now() < self.deadline {
            reader.poll(POLL, &mut |event| match event {
                Event::Record(_, record) if record.offset < range.end => self.note(&record, found),
                Event::Record(..) | Event::End(..) | Event::Undecided(..) => is_done = Ok(true),
                Event::Error(_, error) => is_done = Err(error),
            });
        }
        is_done
    }

    fn note(&self, record: &Record<'_>, found: &mut Found) {
        if record.key != Some(self.device.as_bytes()) {
            return;
        }
        let value = record.value.unwrap_or_default();
        found.has_skipped |= !value.starts_with(b"{");
        if let Some((series, output)) = read(value)
            && self.metric.as_ref().is_none_or(|metric| *metric == series.0)
        {
            let outputs = found.series.entry(series).or_default();
            outputs.insert(record.offset, output);
            if outputs.len() > self.count {
                outputs.pop_first();
            }
        }
    }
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
    if !is_final {
        return None;
    }
    Some(((metric?, window), text.to_owned()))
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
