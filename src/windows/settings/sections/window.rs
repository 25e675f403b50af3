//! `[window]` and `[[window]]` as they are written.

use std::fmt;

use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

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

/// `[window]`: the windows of event time. Several tables `[[window]]` give windows of several kinds. Equal on all nodes.
/// `docs/SEMANTICS.md` has the rules.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct WindowSection {
    /// Name of these windows in the outputs, as the field `window`. Required if there are several tables `[[window]]`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// `tumbling`: one after the other, all of one size. `hopping`: of one size, and they overlap. `session`: as long
    /// as readings follow each other. `calendar`: local hours, days, weeks or months.
    pub kind: WindowKind,
    /// tumbling and hopping: length of a window. If absent: `1h`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<String>,
    /// hopping: time between the starts of two windows. Required there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advance: Option<String>,
    /// session: a silence of this length ends the session. Required there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gap: Option<String>,
    /// calendar: `hour`, `day`, `week` or `month`. Required there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unit: Option<CalendarUnit>,
    /// calendar: time zone, such as `Europe/Berlin`. If absent: `UTC`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// How late a reading may be and still count. A window is published when its series has reached the end of the
    /// window and this time more.
    pub grace: String,
    /// A window of a series that is silent for this time is published without waiting for the next reading: a
    /// duration, or `off`.
    pub idle_close: String,
    /// A series that is silent for this time is forgotten: a duration, or `off`. Set it where devices come and go.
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
            grace: "0s".to_owned(),
            idle_close: "off".to_owned(),
            retention: "off".to_owned(),
        }
    }
}

/// The kinds of windows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum WindowKind {
    /// One after the other, all of one length.
    Tumbling,
    /// Of one length, each beginning a fixed time after the one before.
    Hopping,
    /// As long as readings follow one another closely enough.
    Session,
    /// Hours, days, weeks or months of a time zone.
    Calendar,
}

/// The units of calendar windows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum CalendarUnit {
    /// Whole hours of the local clock.
    Hour,
    /// Local dates.
    Day,
    /// From Monday.
    Week,
    /// From the first.
    Month,
}
