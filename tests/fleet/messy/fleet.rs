//! Valid readings of a few meters, often exactly on the edge of a window, with every fault that the rules know.

use jiff::Timestamp;
use rand::Rng;
use serde_json::json;

use super::Messy;

/// Three hours before clocks in London go back.
const START_MS: i64 = 1_729_980_000_000;
const TICK_MS: i64 = 300_000;

impl Messy {
    /// A random configuration, and records for it.
    pub fn fleet(&mut self) -> (String, String) {
        let mut config = "[input]\ntopic = \"t\"\n[input.time]\nzone = \"Europe/London\"\n\
            [[input.label]]\nname = \"site\"\npointer = \"/site\"\n"
            .to_owned();
        let kinds = self.kinds();
        self.windows(&mut config, &kinds);
        self.outputs(&mut config, 75);
        let (mut now_ms, mut totals, mut records) = (START_MS, [0.0, 90.0, 7000.0], String::new());
        for offset in 0..150 {
            now_ms += TICK_MS * if self.chance(3) { 40 } else { self.random.random_range(0..2) };
            let delay_ms = if self.chance(20) { TICK_MS * self.random.random_range(0..9) } else { 0 };
            let time = Timestamp::from_millisecond(now_ms - delay_ms).and_then(|time| time.in_tz("Europe/London"));
            let device = self.random.random_range(0..totals.len());
            let (ts, value) = (time.expect("a time").datetime().to_string(), self.shown(&mut totals[device]));
            let value = json!({ "device_id": device, "ts": ts, "value": value, "site": offset / 20 }).to_string();
            records +=
                &format!("{}\n", json!({ "partition": 0, "offset": offset, "timestamp": now_ms, "value": value }));
        }
        (config, format!("{records}{}\n", json!({ "partition": 0, "log_time": now_ms + 30 * TICK_MS })))
    }

    fn shown(&mut self, total: &mut f64) -> Option<f64> {
        match self.random.random_range(0..40) {
            0..3 => return None,
            3..7 => return Some(0.0),
            7..9 => return Some(65535.0),
            9..11 => return Some(*total - 0.01),
            11 => *total = 0.0,
            12 => *total *= 0.92,
            13 => *total += 3000.0,
            14..17 => *total = (*total + 50.0) % 128.0,
            17..20 => {}
            _ => *total += self.random.random_range(0.0..9.0),
        }
        Some(*total)
    }
}
