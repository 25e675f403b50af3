//! The setting `input.start`.

use std::fmt;
use std::str::FromStr;

use jiff::Timestamp;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// Where a new cluster begins to read the input.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum InputStart {
    /// At the oldest record in the topic.
    #[default]
    Earliest,
    /// At the next record that is produced.
    Latest,
    /// At the first record with this timestamp or a later one.
    At(Timestamp),
}

impl fmt::Display for InputStart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Earliest => f.write_str("earliest"),
            Self::Latest => f.write_str("latest"),
            Self::At(time) => time.fmt(f),
        }
    }
}

impl FromStr for InputStart {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "earliest" => Ok(Self::Earliest),
            "latest" => Ok(Self::Latest),
            _ => text.parse().map(Self::At).map_err(|_| {
                format!("\"{text}\" is invalid: write earliest, latest, or a time with an offset such as 2026-03-01T00:00:00Z")
            }),
        }
    }
}

impl Serialize for InputStart {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for InputStart {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}

#[cfg(feature = "schema")]
impl schemars::JsonSchema for InputStart {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "InputStart".into()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        String::json_schema(generator)
    }
}

#[cfg(test)]
mod tests {
    use super::InputStart;

    #[test]
    fn a_start_is_a_word_or_a_time_with_its_zone() {
        for text in ["earliest", "latest", "2026-03-01T00:00:00Z"] {
            assert_eq!(text.parse::<InputStart>().map(|start| start.to_string()), Ok(text.to_owned()));
        }
        let shown = |text: &str| text.parse::<InputStart>().map(|start| start.to_string());
        assert_eq!(shown("2026-03-01T01:00:00+01:00").as_deref(), Ok("2026-03-01T00:00:00Z"));
        for text in ["", "first", "2026-03-01", "2026-03-01T00:00:00"] {
            assert!(shown(text).is_err_and(|error| error.contains("write earliest")), "{text}");
        }
    }
}
