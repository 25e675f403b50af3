//! Random settings whose results the ledger can predict.

use std::fmt::Write as _;

use rand::Rng;
use rand::seq::IndexedRandom as _;

/// How long a value holds in `time_weighted_mean`.
pub const HOLD_MS: i64 = 1_500;
/// The value of `dedup.keep`.
pub const KEEP_MS: i64 = 4_000;

/// One `[[window]]`.
#[derive(Debug, Clone, Copy)]
pub struct Definition {
    pub name: &'static str,
    pub size_ms: i64,
    pub advance_ms: i64,
    pub grace_ms: i64,
    pub idle_close_ms: Option<i64>,
    pub idle_close_early: bool,
    pub fill_ms: Option<i64>,
}

#[derive(Debug, Clone)]
pub struct DrawnSettings {
    pub windows: Vec<Definition>,
    pub retention_ms: Option<i64>,
    pub outage_max_ms: Option<i64>,
    pub emit: &'static str,
    pub dedup: bool,
    pub increase: bool,
    pub time_weighted_mean: bool,
    pub variance: bool,
}

pub fn pick<T: Copy>(random: &mut impl Rng, items: &[T]) -> T {
    *items.choose(random).expect("something to pick from")
}

impl Definition {
    fn default_grace_ms(self) -> i64 {
        (5 * self.advance_ms).min(300_000)
    }

    /// The default `idle_close` never passes in a test. Windows without a grace write `off` instead.
    fn has_default_idle_close(self) -> bool {
        self.idle_close_ms.is_none() && self.grace_ms > 0
    }

    fn draw(random: &mut impl Rng, name: &'static str) -> Self {
        let (size_ms, advance_ms) = pick(random, &[(500, 500), (1_000, 1_000), (2_000, 2_000), (1_500, 500)]);
        let grace_ms = pick(random, &[0, 400, 1_000]);
        let plain =
            Self { name, size_ms, advance_ms, grace_ms, idle_close_ms: None, idle_close_early: false, fill_ms: None };
        plain.with_silence_rules(random)
    }

    fn with_silence_rules(self, random: &mut impl Rng) -> Self {
        let idle_close_ms = pick(random, &[None, Some(1_000), Some(1_000), Some(2_000)]);
        let fill_ms = idle_close_ms.and(pick(random, &[None, Some(1_000), Some(2_000)]));
        let idle_close_early = idle_close_ms.is_some() && fill_ms.is_none() && random.random_bool(0.5);
        Self { idle_close_ms, idle_close_early, fill_ms, ..self }
    }
}

impl DrawnSettings {
    pub fn draw(random: &mut impl Rng) -> Self {
        let names = pick::<&[_]>(random, &[&["first"], &["first"], &["first", "second"]]);
        let drawn = Self {
            windows: names.iter().map(|name| Definition::draw(random, name)).collect(),
            retention_ms: pick(random, &[None, None, Some(2_500)]),
            emit: pick(random, &["final", "changes", "on_time", "on_time"]),
            dedup: random.random_bool(0.4),
            increase: random.random_bool(0.3),
            time_weighted_mean: random.random_bool(0.3),
            variance: random.random_bool(0.3),
            outage_max_ms: pick(random, &[None, None, Some(4_000)]),
        };
        // One draw in twelve has no optional setting at all.
        let first = drawn.windows[0];
        if first.grace_ms == 400 && first.idle_close_ms.is_none() { Self::defaults(first.size_ms) } else { drawn }
    }

    /// Tumbling windows with nothing but a size.
    pub fn defaults(size_ms: i64) -> Self {
        let mut window = Definition {
            name: "first",
            size_ms,
            advance_ms: size_ms,
            grace_ms: 0,
            idle_close_ms: None,
            idle_close_early: false,
            fill_ms: None,
        };
        window.grace_ms = window.default_grace_ms();
        Self {
            windows: vec![window],
            retention_ms: None,
            outage_max_ms: None,
            emit: "final",
            dedup: false,
            increase: false,
            time_weighted_mean: false,
            variance: false,
        }
    }

    /// Settings to which a running cluster can change.
    pub fn changed(&self, random: &mut impl Rng) -> Self {
        let mut changed = self.clone();
        let first = self.windows[0];
        match random.random_range(0..5) {
            // With an aggregate in order of time, the place of the change would decide which single readings are late.
            0 if !self.is_in_order() => changed.windows[0].grace_ms = (first.grace_ms + 600) % 1_200,
            0 | 1 => changed.windows[0] = first.with_silence_rules(random),
            2 => changed.retention_ms = self.retention_ms.xor(Some(2_500)),
            3 => changed.emit = if self.emit == "on_time" { "final" } else { "on_time" },
            _ if self.windows.iter().any(|window| window.name == "added") => {}
            _ => changed.windows.push(Definition::draw(random, "added")),
        }
        changed
    }

    /// Whether an aggregate needs the readings in order of time.
    pub fn is_in_order(&self) -> bool {
        self.increase || self.time_weighted_mean
    }

    /// Whether log time is in use, but no wait shortens its steps.
    pub fn has_long_steps(&self) -> bool {
        let has_wait = self.retention_ms.is_some() || self.windows.iter().any(|window| window.idle_close_ms.is_some());
        let has_default = self.windows.iter().any(|window| window.has_default_idle_close());
        (self.emit == "on_time" || has_default) && !has_wait && !self.dedup
    }

    /// Like [`Self::toml`], for records that are one reading or an array of them.
    pub fn toml_for_batches(&self) -> String {
        format!("records = \"\"\nrecords_object = true\n{}", self.toml())
    }

    /// The configuration, to follow the topic in `[input]`.
    pub fn toml(&self) -> String {
        let time = |key: &str, ms: Option<i64>| ms.map(|ms| format!("{key} = \"{ms}ms\"\n")).unwrap_or_default();
        let only = |is_set: bool, text: &str| if is_set { text.to_owned() } else { String::new() };
        let mut text = time("max_outage", self.outage_max_ms) + "[input.device]\npointer = \"/device\"\n";
        text += &only(self.dedup, &format!("[input.dedup]\nby = \"reading\"\nkeep = \"{KEEP_MS}ms\"\n"));
        for window in &self.windows {
            let is_hopping = window.advance_ms < window.size_ms;
            let keys = [
                only(is_hopping, "kind = \"hopping\"\n"),
                time("size", Some(window.size_ms)),
                time("advance", is_hopping.then_some(window.advance_ms)),
                time("grace", Some(window.grace_ms).filter(|ms| *ms != window.default_grace_ms())),
                time("idle_close", window.idle_close_ms),
                only(window.idle_close_ms.is_none() && !window.has_default_idle_close(), "idle_close = \"off\"\n"),
                only(window.idle_close_early, "idle_close_early = true\n"),
                time("fill", window.fill_ms),
                time("retention", self.retention_ms),
            ];
            write!(text, "[[window]]\nname = \"{}\"\n{}", window.name, keys.concat()).expect("a string grows");
        }
        let output = [
            format!("[output]\nemit = \"{}\"\n", self.emit),
            only(self.variance, "variance = \"population\"\n"),
            only(self.increase, "[output.increase]\n"),
            only(self.time_weighted_mean, &format!("[output.time_weighted_mean]\nhold = \"{HOLD_MS}ms\"\n")),
        ];
        text + &output.concat()
    }
}
