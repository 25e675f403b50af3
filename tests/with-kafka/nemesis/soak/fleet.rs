//! The devices of the soak, and the record of what they have measured.

use hotspare_fleet::ledger::fleet::Reading;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::{HOUR_MS, MINUTE_MS, PARTITIONS};

pub const FREEZERS: &str = "freezers";
/// This topic comes through a mirror.
pub const METERS: &str = "meters";

/// The temperature while a door is open.
pub const WARM: i64 = -10;
/// The value with which a probe raises its alarm.
pub const PROBING: i64 = -30;
const LAG_MAX_MS: i64 = 3 * HOUR_MS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Freezer,
    /// A freezer that is too warm only by the changed rule.
    Mild,
    /// A freezer that is too warm only by its changed row in the device table.
    Delicate,
    Meter,
    /// Raises or clears an alarm with each reading, which shows when its partition works.
    Probe,
}

/// What one device has sent to one partition.
#[derive(Clone)]
pub struct Series {
    pub topic: &'static str,
    pub kind: Kind,
    pub readings: Vec<Reading>,
    pub clock_ahead_ms: i64,
    /// How often the device has stopped sending.
    pub failures: usize,
    pub has_moved: bool,
    /// Since when the device has a row in the table.
    pub listed_ms: Option<i64>,
}

impl Series {
    pub fn device(&self) -> &str {
        &self.readings[0].device
    }
}

pub fn site(device: &str) -> String {
    format!("site of {device}")
}

struct Device {
    series: Series,
    /// The next reading, without its value.
    next: Reading,
    /// The number of readings in an upload.
    batch: usize,
    uploaded: usize,
    /// Advances with each reading, and decides when the door is open.
    phase: i64,
    is_on: bool,
    is_probing: bool,
    moves_to: Option<u32>,
}

impl Device {
    fn period_ms(&self) -> i64 {
        match self.series.kind {
            Kind::Freezer | Kind::Mild | Kind::Delicate => 5 * MINUTE_MS,
            Kind::Meter => 15 * MINUTE_MS,
            Kind::Probe => 2 * MINUTE_MS,
        }
    }

    fn measure(&mut self, random: &mut ChaCha8Rng) {
        let value = match self.series.kind {
            Kind::Freezer if self.phase % 37 < 4 => WARM,
            Kind::Freezer => random.random_range(-22..=-18),
            Kind::Mild => -16,
            Kind::Delicate => -17,
            Kind::Meter => self.series.readings.last().map_or(1_000, |last| last.value + random.random_range(0..50)),
            Kind::Probe if self.is_probing && self.phase % 2 == 0 => PROBING,
            Kind::Probe => -20,
        };
        if self.is_on {
            self.series.readings.push(Reading { value, ..self.next.clone() });
            self.phase += 1;
        }
        self.next.time_ms += self.period_ms();
    }

    fn upload(&mut self) -> &[Reading] {
        let buffered = &self.series.readings[self.uploaded..];
        // A repaired device reports at once. After a silence of `idle_close`, a reading that waits for longer than the grace is late.
        let from_last_upload = &self.series.readings[self.uploaded.saturating_sub(1)..];
        let is_back = matches!(from_last_upload, [a, b, ..] if b.time_ms - a.time_ms > self.period_ms());
        if self.is_on && !is_back && buffered.len() < self.batch {
            return &[];
        }
        self.uploaded += buffered.len();
        buffered
    }

    fn fail(&mut self) {
        self.is_on = false;
        self.series.failures += 1;
    }

    /// Returns the series that the device leaves behind, if it moves now.
    fn try_move(&mut self) -> Option<Series> {
        // If the door has only just opened, a race decides whether the old partition still raises the alarm.
        let has_just_opened = matches!(&self.series.readings[..], [.., a, b] if a.value != WARM && b.value == WARM);
        let can_move = self.uploaded == self.series.readings.len() && !has_just_opened;
        self.next.partition = self.moves_to.take_if(|_| can_move)?;
        self.uploaded = 0;
        Some(Series {
            readings: std::mem::take(&mut self.series.readings),
            failures: std::mem::take(&mut self.series.failures),
            has_moved: true,
            ..self.series
        })
    }
}

pub struct Fleet {
    random: ChaCha8Rng,
    devices: Vec<Device>,
    left_behind: Vec<Series>,
    lags_since_ms: Option<i64>,
    /// The device that fails next. They fail in turn, from the first on.
    failing: usize,
}

impl Fleet {
    pub fn new(seed: u64, now_ms: i64) -> Self {
        let random = ChaCha8Rng::seed_from_u64(seed);
        let mut fleet = Self { random, devices: Vec::new(), left_behind: Vec::new(), lags_since_ms: None, failing: 0 };
        for batch in [1, 1, 4].repeat(10) {
            fleet.add_to_each_partition(FREEZERS, Kind::Freezer, now_ms).for_each(|device| device.batch = batch);
        }
        let others = [(FREEZERS, Kind::Mild), (FREEZERS, Kind::Probe), (METERS, Kind::Probe)];
        for (topic, kind) in [(METERS, Kind::Meter); 30].into_iter().chain(others) {
            (0..PARTITIONS.unsigned_abs()).for_each(|partition| fleet.add(topic, partition, kind, now_ms));
        }
        fleet
    }

    fn add(&mut self, topic: &'static str, partition: u32, kind: Kind, clock_ms: i64) {
        let device = format!("{kind:?}-{}", self.devices.len()).to_lowercase();
        // An odd time is never the bound of a window, where the ledger cannot predict `increase`.
        let time_ms = (clock_ms + self.random.random_range(0..5 * MINUTE_MS)) | 1;
        self.devices.push(Device {
            series: Series {
                topic,
                listed_ms: None,
                kind,
                readings: Vec::new(),
                clock_ahead_ms: 0,
                failures: 0,
                has_moved: false,
            },
            next: Reading { device, partition, time_ms, value: 0 },
            batch: 1,
            uploaded: 0,
            phase: self.random.random_range(4..37),
            is_on: true,
            is_probing: true,
            moves_to: None,
        });
    }

    fn add_to_each_partition(
        &mut self,
        topic: &'static str,
        kind: Kind,
        clock_ms: i64,
    ) -> impl Iterator<Item = &mut Device> {
        let first = self.devices.len();
        (0..PARTITIONS.unsigned_abs()).for_each(|partition| self.add(topic, partition, kind, clock_ms));
        self.devices[first..].iter_mut()
    }

    /// The mirror begins to fall behind, and freezers with wrong clocks are installed.
    pub fn add_late_data(&mut self, now_ms: i64) {
        self.lags_since_ms = Some(now_ms);
        for ahead_ms in [-24 * HOUR_MS, -HOUR_MS, 55 * MINUTE_MS] {
            let added = self.add_to_each_partition(FREEZERS, Kind::Freezer, now_ms + ahead_ms);
            added.for_each(|device| device.series.clock_ahead_ms = ahead_ms);
        }
    }

    pub fn add_delicate_freezers(&mut self, now_ms: i64) {
        (0..PARTITIONS.unsigned_abs()).for_each(|partition| self.add(FREEZERS, partition, Kind::Delicate, now_ms));
    }

    /// The device table, as a spreadsheet saves it.
    pub fn table(&self, delicate_margin: &str) -> String {
        let mut rows = vec!["Serial;Site;Margin".to_owned()];
        for Device { series, next, .. } in &self.devices {
            let margin = if series.kind == Kind::Delicate { delicate_margin } else { "" };
            rows.push(format!("{};{};{margin}", next.device, site(&next.device)));
        }
        rows.join("\r\n")
    }

    pub fn note_listed(&mut self, now_ms: i64) {
        self.devices.iter_mut().for_each(|device| device.series.listed_ms = Some(now_ms));
    }

    pub fn fall_asleep(&mut self) {
        self.devices.iter_mut().filter(|device| device.is_on).for_each(Device::fail);
    }

    /// The unplugged freezer stays off.
    pub fn wake_up(&mut self) {
        for (index, device) in self.devices.iter_mut().enumerate() {
            device.is_on = index != self.failing;
        }
    }

    /// The readings that reach the topic now.
    pub fn due(&mut self, topic: &str, now_ms: i64) -> Vec<Reading> {
        let lags_since_ms = self.lags_since_ms.filter(|_| topic == METERS);
        let lag_ms = lags_since_ms.map_or(0, |since_ms| LAG_MAX_MS.min((now_ms - since_ms) / 3));
        let mut due = Vec::new();
        for device in self.devices.iter_mut().filter(|device| device.series.topic == topic) {
            self.left_behind.extend(device.try_move());
            while device.next.time_ms <= now_ms + device.series.clock_ahead_ms - lag_ms {
                device.measure(&mut self.random);
            }
            due.extend_from_slice(device.upload());
        }
        due
    }

    /// Some freezers move to a new partition of their topic, and some between the old ones. Those that are unplugged in turn stay.
    pub fn spread(&mut self, now_ms: i64) {
        let added = PARTITIONS.unsigned_abs();
        for device in self.devices.iter_mut().filter(|device| device.series.kind == Kind::Freezer).skip(20) {
            device.moves_to = Some(self.random.random_range(0..=added)).filter(|to| *to != device.next.partition);
        }
        self.add(FREEZERS, added, Kind::Probe, now_ms);
    }

    /// Returns the name of the freezer.
    pub fn unplug(&mut self) -> String {
        self.devices[self.failing].fail();
        self.devices[self.failing].next.device.clone()
    }

    pub fn plug_in(&mut self) {
        self.devices[self.failing].is_on = true;
        self.failing += 1;
    }

    /// The probes go on, because the silence of a whole topic would hold the timeouts.
    pub fn stop(&mut self) {
        self.devices.iter_mut().filter(|device| device.series.kind != Kind::Probe).for_each(Device::fail);
    }

    /// The probes raise no further alarm.
    pub fn calm_probes(&mut self) {
        self.devices.iter_mut().for_each(|device| device.is_probing = false);
    }

    pub fn stop_probes(&mut self) {
        self.devices.iter_mut().for_each(|device| device.is_on = false);
    }

    pub fn series(&self) -> Vec<Series> {
        self.devices.iter().map(|device| &device.series).chain(&self.left_behind).cloned().collect()
    }
}
