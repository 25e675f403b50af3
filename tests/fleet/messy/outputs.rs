//! Random windows and outputs.

use rand::Rng;
use serde_json::json;

use super::Messy;
use super::config::ZONES;

const KINDS: [&str; 4] = ["tumbling", "hopping", "session", "calendar"];
const NAMES: [&str; 4] = ["hour", "1 h", "a=b,\\", "é"];
const VARIANCES: [&str; 3] = ["none", "sample", "population"];
const OUTCOMES: [&str; 5] = ["late", "rejected", "missing", "duplicate", "null_record"];
const METRICS: [&str; 4] = ["[\"value\"]", "[\"value\", \"t\", \"m.f\"]", "[\"é\", \"good\", \"m.f\"]", "[]"];

impl Messy {
    /// The kinds of one window or of several.
    pub(super) fn kinds(&mut self) -> Vec<&'static str> {
        // Derive the first kind from the seed, so that a few seeds cover all kinds.
        let first = usize::try_from(self.seed).expect("small");
        let count = if self.chance(40) { self.random.random_range(2..=NAMES.len()) } else { 1 };
        (0..count)
            .map(|index| KINDS[(first + index * self.random.random_range(0..KINDS.len())) % KINDS.len()])
            .collect()
    }

    pub(super) fn windows(&mut self, text: &mut String, kinds: &[&str]) {
        let is_silence_judged = self.chance(40);
        let mut retention = String::new();
        if is_silence_judged {
            self.option(&mut retention, 70, "retention", &["\"1h\"", "\"2h\"", "\"1d\""]);
        }
        let is_named = kinds.len() > 1 || self.chance(20);
        for (kind, name) in kinds.iter().zip(NAMES) {
            *text += if kinds.len() > 1 { "[[window]]\n" } else { "[window]\n" };
            if is_named {
                *text += &format!("name = {}\n", json!(name));
            }
            self.window(text, kind);
            if is_silence_judged && self.chance(80) {
                self.option(text, 100, "idle_close", &["\"1m\"", "\"10m\"", "\"1h\""]);
                if *kind == "session" || text.contains("\"1s\"") || self.chance(40) {
                    self.option(text, 60, "idle_close_early", &["true"]);
                } else {
                    self.option(text, 90, "fill", &["\"20m\"", "\"2h\""]);
                }
            }
            *text += &retention;
        }
    }

    fn window(&mut self, text: &mut String, kind: &str) {
        *text += &format!("kind = \"{kind}\"\n");
        match kind {
            "hopping" => {
                let sizes = [
                    "size = \"10m\"\nadvance = \"3m\"\n",
                    "size = \"1h\"\nadvance = \"10m\"\n",
                    "size = \"7m\"\nadvance = \"7m\"\n",
                ];
                *text += &self.pick(&sizes);
            }
            "session" => self.option(text, 100, "gap", &["\"1ms\"", "\"30s\"", "\"5m\"", "\"1h\""]),
            "calendar" => {
                self.option(text, 100, "unit", &["\"hour\"", "\"day\"", "\"week\"", "\"month\""]);
                if text.ends_with("\"day\"\n") {
                    self.option(text, 80, "starts_at", &["[\"06:00\"]", "[\"22:00\", \"01:30\", \"14:00\"]"]);
                } else if !text.ends_with("\"hour\"\n") {
                    self.option(text, 50, "starts_at", &["[\"01:30\"]"]);
                }
                self.option(text, 70, "zone", &ZONES.map(|zone| json!(zone).to_string()));
            }
            _ => self.option(text, 60, "size", &["\"1s\"", "\"7m\"", "\"10m\"", "\"1d\"", "\"365d\""]),
        }
        if matches!(kind, "tumbling" | "hopping") {
            self.option(text, 30, "offset", &["\"5m\"", "\"6h\""]);
        }
        self.option(text, 60, "grace", &["\"30m\"", "\"2h\"", "\"3650d\""]);
    }

    /// Each optional aggregate is there with a chance of `percent`.
    pub(super) fn outputs(&mut self, text: &mut String, percent: u32) {
        *text += "[output]\n";
        let format = ["\"json\"", "\"connect\"", "\"influx\""][usize::try_from(self.seed % 3).expect("small")];
        self.option(text, 60, "format", &[format]);
        if !text.contains("session") {
            self.option(text, 35, "emit", &["\"on_time\""]);
        }
        self.option(text, 60, "variance", &VARIANCES.map(|name| json!(name).to_string()));
        if self.chance(60) {
            let kept: Vec<_> = OUTCOMES.iter().filter(|_| self.random.random_range(0..2) == 0).collect();
            *text += &format!("dead_letter = {}\n", json!(kept));
        }
        if self.chance(percent) {
            *text += "[output.time_weighted_mean]\n";
            self.option(text, 100, "hold", &["\"1ms\"", "\"30s\"", "\"10m\"", "\"1d\""]);
            self.option(text, 50, "missing_ends_hold", &["true"]);
            self.option(text, 50, "covered", &["true"]);
            self.option(text, 50, "integral", &["\"1h\"", "\"1s\""]);
            self.option(text, 30, "metrics", &METRICS);
        }
        if self.chance(percent) {
            *text += "[output.increase]\n";
            self.option(text, 50, "max_step", &["0.5", "50", "1e300"]);
            self.option(text, 30, "max_rate", &["40", "2\nmax_rate_per = \"1m\""]);
            self.option(text, 35, "wrap_at", &["128", "10000"]);
            self.option(text, 25, "both_ways", &["true"]);
            // By the seed, so that the other random choices stay as they are.
            let is_tiled = !text.contains("session") && !text.contains("hopping");
            match self.seed % 7 {
                _ if text.contains("both_ways") => {}
                0..3 => *text += "falls_back = true\n",
                3..6 if is_tiled => *text += "restarts_each = \"window\"\n",
                _ => {}
            }
            self.option(text, 60, "restarts", &["true"]);
            let before = text.len();
            self.option(text, 30, "metrics", &METRICS);
            let has_value = text.len() == before || text[before..].contains("\"value\"");
            let counts_falls = ["wrap_at", "both_ways", "falls_back"].iter().any(|key| text.contains(key));
            match self.seed % 5 {
                0 if has_value => *text += "restarts_on_fall = [\"value\"]\n",
                1..4 if has_value && !counts_falls => *text += "never_restarts = [\"value\"]\n",
                _ => {}
            }
        }
        if self.chance(percent) {
            *text += "[output.circular_mean]\n";
            self.option(text, 50, "unit", &["\"radians\""]);
            self.option(text, 30, "metrics", &METRICS);
        }
        if self.chance(percent) {
            *text += "[output.percentiles]\n";
            self.option(text, 100, "of", &["[50]", "[0.1, 50, 99.9, 100]", "[95, 1e-7, 33.3]"]);
            self.option(text, 30, "metrics", &METRICS);
        }
    }
}
