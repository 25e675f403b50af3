//! Wall-clock timestamps in the history and in HTTP responses.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A moment of wall-clock time, in milliseconds since 1970 (UTC); shown in RFC 3339 with milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, JsonSchema)]
#[schemars(with = "String")]
pub struct WallTime(pub i64);

impl WallTime {
    #[must_use]
    pub fn after(self, ms: u64) -> Self {
        Self(self.0.saturating_add_unsigned(ms))
    }

    #[must_use]
    pub fn before(self, ms: u64) -> Self {
        Self(self.0.saturating_sub_unsigned(ms))
    }

    /// The milliseconds since `earlier`, or 0 if `earlier` is later.
    #[must_use]
    pub fn ms_since(self, earlier: Self) -> u64 {
        u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(0)
    }
}

impl fmt::Display for WallTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = jiff::Timestamp::from_millisecond(self.0).unwrap_or(jiff::Timestamp::UNIX_EPOCH);
        write!(f, "{shown:.3}")
    }
}

impl FromStr for WallTime {
    type Err = &'static str;

    /// Accepts RFC 3339, or milliseconds since 1970 as in the outputs.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let time = text.parse().map_or_else(|_| text.parse(), jiff::Timestamp::from_millisecond);
        let time =
            time.map_err(|_| "write a time with an offset such as 2026-03-01T00:00:00Z, or milliseconds since 1970")?;
        Ok(Self(time.as_millisecond()))
    }
}

impl Serialize for WallTime {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for WallTime {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let time: jiff::Timestamp = text.parse().map_err(serde::de::Error::custom)?;
        Ok(Self(time.as_millisecond()))
    }
}
