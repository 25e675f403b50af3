//! Generates random `[input]` configurations.

use rand::Rng;
use rand::seq::IndexedRandom;
use serde_json::json;

use super::Messy;

pub(super) const ZONES: [&str; 5] = ["UTC", "America/New_York", "Asia/Kolkata", "Europe/London", "Australia/Lord_Howe"];
const JSON_POINTERS: [&str; 8] = ["/value", "/w/0", "/p/value", "/w", "/p", "", "/ts", "/r/0/value"];
const INFLUX_POINTERS: [&str; 9] =
    ["/fields/f", "/fields/g", "/fields/h i", "/tags/site", "/timestamp", "/name", "", "/fields", "/fields/f/0"];
const JSON_PLACES: [&str; 7] = ["/q", "/q", "/q", "/device_id", "/value", "/r/0/q", "/p"];
const INFLUX_PLACES: [&str; 6] = ["/tags/device_id", "/tags/site", "/fields/f", "/fields/h i", "/name", "/timestamp"];
const SENML_PLACES: [&str; 4] = ["/n", "/v", "/vb", "/bn"];
const EQUALS: [&str; 4] =
    ["[\"good\", 192, true, \"a\", \"t\"]", "[\"m\", \"hum\", 1]", "[21.5, false, \"\"]", "[2.5, -200, \"b\", \"x\"]"];

impl Messy {
    pub fn config(&mut self) -> String {
        let mut text = format!("[input]\ntopic = \"t\"\nformat = \"{}\"\n", self.format);
        let kinds = self.kinds();
        let names_are_short = self.seed % 5 == 2;
        // Alternate, so that each window kind gets both mostly valid and mostly invalid input.
        self.is_sound = self.seed / 4 % 2 == 1 && !names_are_short;
        if self.is_sound {
            self.forms(&mut text);
        } else {
            self.places_and_limits(&mut text, kinds.contains(&"calendar"), names_are_short);
        }
        self.dedup(&mut text);
        if !names_are_short {
            self.values(&mut text);
        }
        self.choices(&mut text);
        self.windows(&mut text, &kinds);
        self.outputs(&mut text, 35);
        self.suit(&text);
        text
    }

    /// Chooses payload options that keep valid records valid.
    fn forms(&mut self, text: &mut String) {
        if self.format == "json" {
            self.option(text, 30, "documents", &["\"many\""]);
            if self.chance(30) {
                *text += "records = \"/r\"\nrecords_object = true\n";
            }
            if self.chance(40) {
                *text += "decode = \"/p\"\n";
                self.option(text, 60, "decode_base64", &["true"]);
            }
        }
        *text += "[input.device]\n";
        if self.chance(40) {
            *text += "from = \"key\"\n";
            self.option(text, 80, "encoding", &["\"json\"", "\"amqp\""]);
        } else if self.format == "json" {
            self.option(text, 30, "pointers", &["[\"/q\", \"/device_id\"]", "[\"/device_id\"]"]);
        }
        *text += "[input.time]\n";
        if self.format != "senml" {
            self.option(text, 25, "from", &["\"header:t\""]);
            self.option(text, 40, "on_absent", &["\"record_time\""]);
            self.option(text, 50, "zone", &ZONES.map(|zone| json!(zone).to_string()));
        }
    }

    /// Chooses field locations, encodings and plausibility limits.
    fn places_and_limits(&mut self, text: &mut String, has_calendar: bool, names_are_short: bool) {
        if self.format == "json" {
            self.documents(text);
        }
        self.numbers(text);
        self.device_source(text);
        self.time_source(text);
        if self.format == "senml" && self.chance(50) {
            *text += "[input.senml]\n";
            self.option(text, 100, "split", &["\"base\"", "\":\"", "\"::\"", "\"/\"", "\"é\"", "\"a\""]);
        }
        *text += "[input.limits]\n";
        self.option(text, 30, "max_future", &["\"off\"", "\"0s\"", "\"1h\"", "\"30d\""]);
        self.option(text, 30, "max_past", &["\"off\"", "\"1d\"", "\"30m\""]);
        let times = ["\"2023-12-31T20:00Z\"", "\"1960-01-01T00:00Z\"", "\"0001-01-01T00:00:00Z\""];
        // Calendar windows avoid old dates, whose time zone rules are uncertain.
        self.option(text, 30, "min_time", if has_calendar { &times[..1] } else { &times });
        self.option(text, if names_are_short { 100 } else { 15 }, "max_device_id", &["1", "2", "2", "4"]);
        self.option(text, 20, "max_readings_per_record", &["1", "2", "3", "5"]);
        self.option(text, 15, "max_series", &["1", "3", "6"]);
    }

    fn documents(&mut self, text: &mut String) {
        self.option(text, 25, "documents", &["\"many\""]);
        if self.chance(35) {
            self.option(text, 100, "records", &["\"/r\"", "\"\"", "\"/w\""]);
            self.option(text, 40, "records_object", &["true"]);
        }
        if self.chance(35) {
            self.option(text, 100, "decode", &["\"/p\"", "\"\"", "\"/r/0\"", "\"/value\""]);
            self.option(text, 50, "decode_base64", &["true"]);
        }
    }

    /// Chooses filters and labels.
    fn choices(&mut self, text: &mut String) {
        if self.chance(10) {
            *text += &format!("[[input.keep]]\npointer = \"{}\"\nequals = {}\n", self.places()[0], EQUALS[0]);
        }
        if self.chance(20) {
            *text += "[[input.drop]]\n";
            self.place(text);
            self.option(text, 100, "equals", &EQUALS);
        }
        for name in ["site", "a b=c,\\", "é\"\n"] {
            if self.chance(20) {
                *text += &format!("[[input.label]]\nname = {}\n", json!(name));
                self.place(text);
            }
        }
    }

    fn places(&self) -> &'static [&'static str] {
        match self.format {
            "json" => &JSON_PLACES,
            "influx" => &INFLUX_PLACES,
            _ => &SENML_PLACES,
        }
    }

    /// Chooses the source of a field.
    fn place(&mut self, text: &mut String) {
        if self.chance(25) {
            *text += &format!("from = \"{}\"\n", self.pick(&["key", "header:d", "header:x"]));
        } else {
            if self.format == "json" {
                self.option(text, 25, "from", &["\"document\""]);
            }
            *text += &format!("pointer = \"{}\"\n", self.pick(self.places()));
        }
    }

    fn dedup(&mut self, text: &mut String) {
        if self.chance(40) {
            let id = match self.format {
                "json" => "id:/value",
                "senml" => "id:/n",
                _ => "id:/tags/site",
            };
            *text += &format!("[input.dedup]\nby = \"{}\"\n", self.pick(&["reading", "reading", "header:d", id]));
            self.option(text, 70, "keep", &["\"1m\"", "\"20m\"", "\"2h\"", "\"3650d\""]);
        }
    }

    /// Writes `key = value` with a probability of `percent`.
    pub(super) fn option(&mut self, text: &mut String, percent: u32, key: &str, values: &[impl AsRef<str>]) {
        if self.chance(percent) {
            *text += &format!("{key} = {}\n", self.pick(values));
        }
    }

    fn numbers(&mut self, text: &mut String) {
        self.option(text, 30, "missing", &["[0]", "[-200, 999.9, 1]", "[21.5, 2]", "[]"]);
        self.option(text, 30, "missing_text", &["[\"NA\"]", "[\"nan\", \"21.5\"]", "[\"NA\", \"x\", \"inf\"]"]);
        self.option(text, 40, "booleans", &["true", "false"]);
        self.option(text, 30, "numeric_strings", &["false", "true"]);
    }

    fn device_source(&mut self, text: &mut String) {
        *text += "[input.device]\n";
        if self.chance(30) {
            *text += &format!("from = \"{}\"\n", self.pick(&["key", "key", "key", "key", "header:d", "header:none"]));
            self.option(text, 60, "encoding", &["\"json\"", "\"amqp\""]);
        } else if self.format == "json" {
            self.option(text, 25, "from", &["\"document\""]);
            if self.chance(20) {
                self.option(
                    text,
                    100,
                    "pointers",
                    &["[\"/q\", \"/device_id\"]", "[\"/device_id\"]", "[\"/w/1\", \"/q\", \"/q\"]"],
                );
            } else {
                self.option(text, 25, "pointer", &["\"/w/0\"", "\"/r/0/device_id\"", "\"/p\""]);
            }
        } else if self.format == "influx" && self.chance(20) {
            self.option(
                text,
                100,
                "pointers",
                &["[\"/name\", \"/tags/device_id\"]", "[\"/tags/device_id\", \"/fields/f\"]"],
            );
        } else if self.format == "influx" {
            self.option(
                text,
                40,
                "pointer",
                &["\"/tags/site\"", "\"/name\"", "\"/fields/f\"", "\"/timestamp\"", "\"/tags\""],
            );
        }
        self.option(text, 30, "segment", &["0", "0", "0", "1", "2"]);
    }

    fn time_source(&mut self, text: &mut String) {
        *text += "[input.time]\n";
        self.option(text, 30, "on_implausible", &["\"record_time\"", "\"reject\""]);
        if self.format != "senml" {
            self.option(text, 30, "on_absent", &["\"record_time\"", "\"record_time\"", "\"reject\""]);
        }
        if self.chance(20) {
            *text += "from = \"record\"\n";
        } else if self.format != "senml" && self.chance(30) {
            *text += &format!("from = \"{}\"\n", self.pick(&["key", "header:t"]));
        } else if self.format == "json" {
            self.option(text, 25, "from", &["\"document\""]);
            self.option(text, 15, "pointer", &["\"/r/0/ts\"", "\"/value\""]);
        } else if self.format == "influx" {
            self.option(text, 25, "pointer", &["\"/fields/t\"", "\"/tags/site\"", "\"/timestamp\""]);
        }
        if self.format != "senml" {
            let percent = if self.format == "json" { 40 } else { 15 };
            self.option(text, percent, "unit", &["\"auto\"", "\"auto\"", "\"s\"", "\"ms\"", "\"us\"", "\"ns\""]);
            if self.chance(40) {
                let zone = ZONES.choose(&mut self.random).expect("a zone");
                *text += &format!("zone = \"{zone}\"\n");
            }
        }
    }

    fn values(&mut self, text: &mut String) {
        let names = ["value", "v\\\"\\n", "é", "t"];
        let count = if self.chance(40) { 0 } else { self.random.random_range(1..=names.len()) };
        for name in names.iter().take(count) {
            *text += "[[input.value]]\n";
            if self.format == "json" && self.chance(20) {
                *text += "members = true\n";
                self.option(text, 100, "pointer", &["\"\"", "\"\"", "\"/p\"", "\"/r/0\"", "\"/w\""]);
            } else {
                self.named_value(text, name);
            }
            self.option(text, 20, "scale", &["0.1", "10", "-1", "1e300", "0.0254"]);
            self.option(text, 20, "offset", &["0.5", "-40", "273.15", "1e-3"]);
            if self.chance(30) {
                self.numbers(text);
            }
        }
    }

    fn named_value(&mut self, text: &mut String, name: &str) {
        *text += &format!("name = \"{name}\"\n");
        match self.format {
            "json" => {
                *text += &format!(
                    "pointer = \"{}\"\n",
                    self.pick(if self.is_sound { &JSON_POINTERS[..3] } else { &JSON_POINTERS })
                );
                self.option(text, 25, "name_pointer", &["\"/q\"", "\"/q\"", "\"/device_id\""]);
            }
            "influx" => {
                *text += &format!(
                    "pointer = \"{}\"\n",
                    self.pick(if self.is_sound { &INFLUX_POINTERS[..3] } else { &INFLUX_POINTERS })
                )
            }
            _ => self.option(text, 70, "metric", &["\"t\"", "\"hum\"", "\"value\"", "\"a::t\"", "\"é\""]),
        }
    }
}
