//! Devices that send in real time: meters with pauses, batches, history, repeats and wrong clocks, behind mirrors and bridges.

use rand::seq::SliceRandom as _;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::settings::pick;

/// The first letter of the devices that keep a ledger.
pub const METER: char = 'm';

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reading {
    pub device: String,
    pub partition: u32,
    /// The time by the device's clock. It is also the timestamp that the producer gives the record.
    pub time_ms: i64,
    pub value: i64,
}

impl Reading {
    pub fn json(&self) -> String {
        format!(r#"{{"device":"{}","ts":{},"value":{}}}"#, self.device, self.time_ms, self.value)
    }

    /// The record of an upload, which lists its readings in any order.
    pub fn batch_json(readings: &[Self]) -> String {
        let mut shuffled = Vec::from_iter(readings.iter().map(Self::json));
        shuffled.shuffle(&mut ChaCha8Rng::seed_from_u64(readings[0].time_ms.cast_unsigned()));
        if let [only] = &shuffled[..] { only.clone() } else { format!("[{}]", shuffled.join(",")) }
    }

    /// Splits what is due into records. Every second upload of a device is one record.
    pub fn records(due: &[Self]) -> impl Iterator<Item = &[Self]> {
        let uploads = due.chunk_by(|one, next| one.device == next.device && one.time_ms < next.time_ms);
        uploads.flat_map(|upload| upload.chunks(if upload[0].value % 2 == 0 { upload.len() } else { 1 }))
    }

    /// The readings of a device whose clock is wrong by `offset_ms`. It keeps no ledger, because it may harm its own windows.
    pub fn strays(partition: u32, now_ms: i64, offset_ms: i64, count: u32) -> impl Iterator<Item = Self> {
        (0..i64::from(count)).map(move |value| Self {
            device: format!("d{partition}"),
            partition,
            time_ms: now_ms + offset_ms + value,
            value,
        })
    }
}

#[derive(Debug, Default)]
struct Meter {
    name: String,
    partition: u32,
    period_ms: i64,
    /// A mirror that keeps the timestamps has the same effect as a clock that is behind.
    clock_behind_ms: i64,
    /// How much the clock loses with each reading.
    drift_ms: i64,
    /// When the clock is set right.
    corrected_ms: i64,
    /// The time between two uploads, or 0.
    batch_ms: i64,
    /// The chance of a pause after each reading.
    pause_chance: f64,
    next_ms: i64,
    /// Until this time the meter keeps its readings, and then it uploads them.
    offline_until_ms: i64,
    buffer: Vec<Reading>,
    /// The number of readings since the start, or since the clock was corrected.
    measured: u32,
    /// A reading that is sent late or again, and when.
    delayed: Option<(i64, Reading)>,
}

#[derive(Debug)]
pub struct Fleet {
    random: ChaCha8Rng,
    begin_ms: i64,
    meters: Vec<Meter>,
}

impl Fleet {
    /// One to three meters for each partition. The first meter of all never pauses, so there is always something to publish.
    pub fn new(seed: u64, partitions: u32, begin_ms: i64) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut meters = Vec::new();
        let mirror_lag_ms = pick(&mut random, &[0, 0, 0, 2_700, 4_500_000]);
        for partition in 0..partitions {
            for _ in 0..random.random_range(1..=3) {
                let mut meter = Meter {
                    name: format!("{METER}{}", meters.len()),
                    partition,
                    period_ms: pick(&mut random, &[150, 300]),
                    clock_behind_ms: mirror_lag_ms,
                    corrected_ms: i64::MAX,
                    next_ms: begin_ms,
                    ..Meter::default()
                };
                if !meters.is_empty() {
                    meter.period_ms = pick(&mut random, &[150, 300, 300, 700, 2_300]);
                    meter.clock_behind_ms += pick(&mut random, &[0, 0, 0, 0, 1_200, 3_300_000]);
                    meter.pause_chance = pick(&mut random, &[0.0, 0.05, 0.1]);
                    match random.random_range(0..8) {
                        0 => meter.drift_ms = meter.period_ms / 10,
                        1 => meter.corrected_ms = begin_ms + random.random_range(2_000..10_000),
                        2 => meter.batch_ms = pick(&mut random, &[800, 1_700, 3_000]),
                        3 => meter.remember_history(&mut random, begin_ms),
                        _ => {}
                    }
                }
                meters.push(meter);
            }
        }
        Self { random, begin_ms, meters }
    }

    /// No meter reaches Kafka before this time.
    pub fn cut_off(&mut self, until_ms: i64) {
        self.meters.iter_mut().for_each(|meter| meter.buffer_until(until_ms));
    }

    /// The last meter never measures again, unless it is the only one.
    pub fn scrap_one(&mut self) {
        if let [_, .., last] = self.meters.as_mut_slice() {
            last.next_ms = i64::MAX;
            last.delayed = None;
        }
    }

    /// The readings that the meters send now.
    pub fn due(&mut self, now_ms: i64) -> Vec<Reading> {
        let mut due = Vec::new();
        // All meters but the first are behind a bridge, which buffers their readings while it is down.
        if self.random.random_bool(0.002) {
            let until_ms = now_ms + self.random.random_range(400..4_000);
            self.meters[1..].iter_mut().for_each(|meter| meter.buffer_until(until_ms));
        }
        for meter in &mut self.meters {
            if meter.next_ms <= now_ms {
                meter.measure(&mut self.random, now_ms, now_ms - self.begin_ms);
            }
            if meter.offline_until_ms <= now_ms {
                due.append(&mut meter.buffer);
                due.extend(meter.delayed.take_if(|(at_ms, _)| *at_ms <= now_ms).map(|(_, reading)| reading));
                if meter.batch_ms > 0 {
                    meter.buffer_until(now_ms + meter.batch_ms);
                }
            }
        }
        due
    }
}

impl Meter {
    fn buffer_until(&mut self, until_ms: i64) {
        self.offline_until_ms = self.offline_until_ms.max(until_ms);
        self.delayed = None;
    }

    fn remember_history(&mut self, random: &mut ChaCha8Rng, begin_ms: i64) {
        self.buffer_until(begin_ms);
        for number in -30..0 {
            let age_ms = number * self.period_ms;
            self.measure(random, begin_ms + age_ms, age_ms);
        }
    }

    fn measure(&mut self, random: &mut ChaCha8Rng, now_ms: i64, age_ms: i64) {
        self.clock_behind_ms += self.drift_ms;
        if now_ms >= self.corrected_ms && std::mem::take(&mut self.clock_behind_ms) > 0 {
            self.delayed = None;
            self.measured = 0;
        }
        self.measured += 1;
        // The counter always rises and no time is on the edge of a window, so `increase` is a plain difference.
        let reading = Reading {
            device: self.name.clone(),
            partition: self.partition,
            time_ms: (now_ms - self.clock_behind_ms) | 1,
            value: 1_000_000 + age_ms / 20 + random.random_range(0..4),
        };
        // No reading is overtaken across a silence. Otherwise the moment of a timer would decide about single readings.
        // Nor is one overtaken by a leap, because the timestamps would decide whether it is late.
        let is_steady = self.measured > 2
            && self.period_ms <= 300
            && self.offline_until_ms <= now_ms
            && now_ms - self.next_ms < 100;
        self.next_ms = now_ms + self.period_ms;
        self.delayed.take_if(|_| !is_steady);
        match random.random_range(0..10) {
            0 if is_steady && self.delayed.is_none() => {
                self.delayed = Some((now_ms + random.random_range(200..2_500), reading));
            }
            1 if is_steady && self.delayed.is_none() => {
                self.delayed = Some((now_ms + random.random_range(0..1_000), reading.clone()));
                self.buffer.push(reading);
            }
            _ => self.buffer.push(reading),
        }
        if self.offline_until_ms <= now_ms && random.random_bool(self.pause_chance) {
            let end_ms = now_ms + random.random_range(400..4_000);
            self.delayed = None;
            *(if random.random_bool(0.5) { &mut self.next_ms } else { &mut self.offline_until_ms }) = end_ms;
        }
    }
}
