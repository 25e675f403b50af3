//! The `[window]` and `[[window]]` tables of the configuration file.

use std::fmt;

use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::window::CalendarUnit;

/// One table `[window]`, or several tables `[[window]]` over the same readings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WindowsSection(pub Vec<WindowSection>);

impl Default for WindowsSection {
    fn default() -> Self {
        Self(vec![WindowSection::default()])
    }
}

impl Serialize for WindowsSection {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0.as_slice() {
            [only] => only.serialize(serializer),
            all => all.serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for WindowsSection {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct OneOrMany;
        impl<'de> Visitor<'de> for OneOrMany {
            type Value = WindowsSection;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a table [window] or tables [[window]]")
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<WindowsSection, A::Error> {
                Ok(WindowsSection(vec![WindowSection::deserialize(MapAccessDeserializer::new(map))?]))
            }

            fn visit_seq<A: SeqAccess<'de>>(self, seq: A) -> Result<WindowsSection, A::Error> {
                Vec::deserialize(SeqAccessDeserializer::new(seq)).map(WindowsSection)
            }
        }
        deserializer.deserialize_any(OneOrMany)
    }
}

#[cfg(feature = "schema")]
impl schemars::JsonSchema for WindowsSection {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "WindowsSection".into()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        let window = generator.subschema_for::<WindowSection>();
        schemars::json_schema!({ "anyOf": [window, { "type": "array", "minItems": 1, "items": window }] })
    }
}

/// `[window]`: the event-time windows. Use several `[[window]]` tables for several kinds of windows. Must be the same
/// on all nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct WindowSection {
    /// The value of the `window` field in outputs. Required if there are several `[[window]]` tables.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// `tumbling`: fixed size, no overlap. `hopping`: fixed size, overlapping. `session`: ends after a gap in the
    /// readings. `calendar`: local hours, days, weeks or months.
    pub kind: WindowKind,
    /// The length of a tumbling or hopping window. If absent: `1h`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<String>,
    /// The time between the starts of two windows. Required for hopping windows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advance: Option<String>,
    /// Moves the starts of tumbling or hopping windows by this duration: with `size = "1d"`, `6h` is 06:00 UTC.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offset: Option<String>,
    /// A session ends after this long without a reading. Required for session windows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gap: Option<String>,
    /// `hour`, `day`, `week` or `month`. Required for calendar windows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unit: Option<CalendarUnit>,
    /// The time zone of calendar windows, such as `Europe/Berlin`. If absent: `UTC`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The local time at which a calendar day, week or month begins, such as `["06:00"]`. Several times divide a day into
    /// shifts: `["06:00", "14:00", "22:00"]`. If absent: midnight.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub starts_at: Option<Vec<String>>,
    /// How late a reading may be and still count. A window is published when the event time of its series reaches the
    /// window's end plus the grace. If absent: `5m`, but at most five times `size` or `advance`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grace: Option<String>,
    /// Publishes the open windows of a series after this long without a reading: a duration, or `off`.
    /// A window stays open at least until its end plus the grace. If absent: `35d`, or `off` beside a `retention`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idle_close: Option<String>,
    /// Lets `idle_close` close a window before its end plus the grace. Further readings for that window are then late.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub idle_close_early: bool,
    /// Also publishes windows without a reading, with `count` 0, for this long after a reading: a duration. Needs
    /// `idle_close`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fill: Option<String>,
    /// Removes a series after this long without a reading: a duration, or `off`. Set it if devices come and go.
    pub retention: String,
}

impl Default for WindowSection {
    fn default() -> Self {
        Self {
            name: None,
            kind: WindowKind::Tumbling,
            size: None,
            advance: None,
            gap: None,
            unit: None,
            zone: None,
            offset: None,
            starts_at: None,
            idle_close_early: false,
            fill: None,
            grace: None,
            idle_close: None,
            retention: "off".to_owned(),
        }
    }
}

impl WindowSection {
    /// Call it after the defaults are filled in.
    pub(super) fn idle_close(&self) -> &str {
        self.idle_close.as_deref().unwrap_or("off")
    }
}

/// The kinds of windows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum WindowKind {
    /// Fixed-size windows that do not overlap.
    Tumbling,
    /// Fixed-size windows that start at a fixed interval.
    Hopping,
    /// Windows that end after a gap in the readings.
    Session,
    /// Hours, days, weeks or months of a time zone.
    Calendar,
}
