//! The ledger: what the devices have sent, and whether the published windows and alarms agree with it. The simulation and the nemesis share
//! this module. It uses no code of hotspare, so it also finds wrong decisions that a replay would repeat.

pub mod alarms;
mod expected;
pub mod fleet;
pub mod settings;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use expected::{Expected, Rules, Window, aggregates};
use fleet::{METER, Reading};
use serde_json::Value;
use settings::{DrawnSettings, KEEP_MS};

/// The longest step between two facts. An arrival fact keeps series active for its step, also across a change of the settings.
const LONG_STEP_MS: i64 = 30_000;

/// A reading that Kafka has stored.
#[derive(Debug, Clone)]
pub struct Sent {
    pub reading: Reading,
    /// The true time at which the broker appended the record lies in this range.
    pub arrival_ms: RangeInclusive<i64>,
    pub offset: i64,
    /// The total length of the outages so far that must have stopped the timeouts.
    pub outages_ms: i64,
}

/// How far the cluster has got in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// It has committed the input before this offset.
    Before(i64),
    /// It has committed all input, and the devices have been silent for so long that all timers have fired.
    Silent,
}

#[derive(Debug, Clone)]
pub struct Ledger {
    /// The first settings, and all to which an operator may have changed.
    settings: Vec<DrawnSettings>,
    rules: BTreeMap<&'static str, Rules>,
    sent: BTreeMap<String, Vec<Sent>>,
    /// The latest output, by device and definition, and then by the start of the window.
    outputs: BTreeMap<(String, String), BTreeMap<i64, Value>>,
    /// `None` unless all settings have the [`alarms::RULES`].
    pub alarms: Option<alarms::Events>,
    /// Whether the broker sets the timestamps. A copy that a blocked producer holds back for `dedup.keep` must then count.
    pub is_append_time: bool,
}

impl Ledger {
    pub fn new(settings: Vec<DrawnSettings>) -> Self {
        let names = settings.iter().flat_map(|settings| &settings.windows).map(|window| window.name);
        let rules = names.filter_map(|name| Some((name, Rules::of(name, &settings)?))).collect();
        Self { settings, rules, sent: BTreeMap::new(), outputs: BTreeMap::new(), alarms: None, is_append_time: false }
    }

    /// A ledger that checks only the [`alarms::RULES`].
    pub fn for_alarms() -> Self {
        Self { alarms: Some(alarms::Events::default()), ..Self::new(Vec::new()) }
    }

    pub fn record(&mut self, sent: Sent) {
        let earlier = self.sent.entry(sent.reading.device.clone()).or_default();
        let is_kept = |first: &Sent| !self.is_append_time || sent.arrival_ms.start() - first.arrival_ms.end() < KEEP_MS;
        let is_copy = || earlier.iter().rev().any(|first| first.reading == sent.reading && is_kept(first));
        if !(self.settings.iter().any(|settings| settings.dedup) && is_copy()) {
            earlier.push(sent);
        }
    }

    /// Takes the next committed output. Fails if its window is already final.
    pub fn publish(&mut self, output: &[u8]) -> Result<(), String> {
        let output: Value = serde_json::from_slice(output).map_err(|error| format!("an output is no JSON: {error}"))?;
        let text = |field: &str| output[field].as_str().unwrap_or_default().to_owned();
        if !text("device").starts_with(METER) {
            return Ok(());
        }
        let start_ms = output["window_start_ms"].as_i64().unwrap_or_default();
        let windows = self.outputs.entry((text("device"), text("window"))).or_default();
        match windows.insert(start_ms, output) {
            Some(before) if before["final"] == true => Err(format!("a final window is published again: {before}")),
            _ => Ok(()),
        }
    }

    /// Takes the next committed event of an alarm.
    pub fn publish_alarm(&mut self, event: &[u8]) -> Result<(), String> {
        self.alarms.as_mut().ok_or("an event without a rule")?.publish(event)
    }

    /// The longest time after the last reading at which a timer can be due.
    pub fn silence_max_ms(&self) -> i64 {
        let waits = self.settings.iter().flat_map(|settings| {
            settings.windows.iter().map(|window| {
                let wait_ms = window.grace_ms.max(window.idle_close_ms.max(settings.retention_ms).unwrap_or(0));
                window.size_ms + window.fill_ms.unwrap_or(0) + wait_ms
            })
        });
        let step_ms = self.settings.iter().any(DrawnSettings::has_long_steps).then_some(LONG_STEP_MS);
        let hold_ms = self.settings.iter().filter_map(|settings| settings.outage_max_ms).max();
        let wait_ms = waits.chain(self.alarms.is_some().then_some(alarms::SILENT_MS)).max();
        [wait_ms, step_ms, hold_ms].into_iter().flatten().sum()
    }

    /// The readings that arrive in this period may seem to be ahead of the real time, and then do not move the watermark.
    pub fn allow_ahead(&mut self, arrivals_ms: RangeInclusive<i64>) {
        for rules in self.rules.values_mut() {
            rules.ahead_ms = Some(arrivals_ms.clone());
        }
    }

    /// Fails unless each device is offline whose silence had reached its deadline at `time_ms`, not counting outages.
    pub fn check_offline(&self, time_ms: i64, outages_ms: i64) -> Result<(), String> {
        let is_due = |last: &&Sent| last.arrival_ms.end() + alarms::SILENT_MS + outages_ms - last.outages_ms <= time_ms;
        let mut due = self.sent.values().filter_map(|sent| sent.last()).filter(is_due);
        due.try_for_each(|last| self.alarms.iter().try_for_each(|events| events.check_offline(&last.reading.device)))
    }

    /// Compares the outputs of a partition with the readings that the cluster has consumed.
    pub fn check(&self, partition: u32, stage: Stage) -> Result<(), String> {
        let is_consumed = |sent: &&Sent| !matches!(stage, Stage::Before(offset) if sent.offset >= offset);
        let begin_ms = self.sent.values().map(|sent| *sent[0].arrival_ms.start()).min().unwrap_or(0);
        let no_outputs = BTreeMap::new();
        for (device, sent) in self.sent.iter().filter(|(_, sent)| sent[0].reading.partition == partition) {
            let readings: Vec<_> = sent.iter().take_while(is_consumed).collect();
            self.alarms.iter().try_for_each(|events| events.check(device, &readings, stage))?;
            let mut is_counted = vec![false; readings.len()];
            let (added, original): (Vec<_>, Vec<_>) = self.rules.iter().partition(|(_, rules)| rules.is_added);
            for (name, rules) in original.into_iter().chain(added) {
                let expected = Expected::new(rules, &readings, &mut is_counted, begin_ms);
                let outputs = self.outputs.get(&(device.clone(), (*name).to_owned())).unwrap_or(&no_outputs);
                if let Some((_, output)) = outputs.iter().find(|(start_ms, _)| !expected.windows.contains_key(start_ms))
                {
                    return Err(format!("no reading explains the output {output}"));
                }
                let first_ms = if rules.is_added { outputs.keys().next().copied().unwrap_or(i64::MAX) } else { 0 };
                for (start_ms, window) in expected.windows.range(first_ms..) {
                    let result = match outputs.get(start_ms) {
                        Some(output) => self.check_values(output, window, &expected),
                        None => Ok(()),
                    };
                    let end_ms = start_ms + rules.strictest.size_ms;
                    let due = self.due(rules, window, expected.watermark_ms - end_ms, stage);
                    result
                        .and_then(|()| due.check(outputs.get(start_ms)))
                        .map_err(|error| format!("window \"{name}\" of {device} at {start_ms} {error}"))?;
                }
            }
        }
        Ok(())
    }

    fn always_emits(&self, emit: &str) -> bool {
        self.settings.iter().all(|settings| settings.emit == emit)
    }

    /// The output that a window must have when the watermark is `past_end_ms` beyond its end.
    fn due(&self, rules: &Rules, window: &Window<'_>, past_end_ms: i64, stage: Stage) -> Due {
        let is_silent = stage == Stage::Silent;
        let is_shown =
            self.always_emits("changes") || (self.always_emits("on_time") && (is_silent || past_end_ms >= 0));
        if !window.is_required {
            Due::Nothing
        } else if past_end_ms >= rules.grace_max_ms || (is_silent && rules.closes_silent) {
            Due::Final
        } else if is_shown && window.in_time > 0 {
            Due::Any
        } else {
            Due::Nothing
        }
    }

    fn check_values(&self, output: &Value, window: &Window<'_>, expected: &Expected<'_>) -> Result<(), String> {
        let settings = &self.settings[0];
        let is_final = output["final"] == true;
        // An output that is not final stays behind if `emit` changes.
        let is_current = is_final || self.always_emits(settings.emit);
        let count = output["count"].as_u64().and_then(|count| usize::try_from(count).ok()).unwrap_or(usize::MAX);
        let (in_time, sent) = (window.in_time, window.readings.len());
        if count > sent || (is_current && count < in_time) {
            return Err(format!("counts {count} readings, but {in_time} of {sent} were sent in time: {output}"));
        }
        let mut fields = aggregates(&window.readings[..count], settings.variance);
        let time = |field: &str| output[field].as_i64().unwrap_or_default();
        if (is_final || self.always_emits("on_time"))
            && in_time == sent
            && let Some([increase, mean]) = expected.in_order(time("window_start_ms"), time("window_end_ms"))
        {
            fields.extend(settings.increase.then_some(("increase", increase)));
            fields.extend(settings.time_weighted_mean.then_some(("time_weighted_mean", mean)));
        }
        // The JSON parser may be off by the last bit.
        let is_equal = |value: f64, found: f64| (value - found).abs() <= value.abs() * 1e-15;
        let is_right = |(field, value): &(&str, Option<f64>)| match value {
            Some(value) => output[field].as_f64().is_some_and(|found| is_equal(*value, found)),
            None => output[field].is_null(),
        };
        match fields.into_iter().find(|field| !is_right(field)) {
            Some((field, value)) => Err(format!("must have {field} {value:?}: {output}")),
            None => Ok(()),
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum Due {
    Nothing,
    /// An output, final or not.
    Any,
    Final,
}

impl Due {
    fn check(self, output: Option<&Value>) -> Result<(), String> {
        match (self, output) {
            (Self::Any | Self::Final, None) => Err("has no output".to_owned()),
            (Self::Final, Some(output)) if output["final"] != true => Err(format!("is not closed: {output}")),
            _ => Ok(()),
        }
    }
}
