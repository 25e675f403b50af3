//! Reads and writes settings as TOML.
//!
//! The deserializers are a third of this crate's code, and no reading passes through them. `#[inline]` leaves their compilation to
//! the caller. The program reads through `hotspare-config`, which needs the same deserializers for its own sections.

use std::path::Path;

use hotspare_types::text_file::quotes_hint;
use serde::Deserialize;
use toml::de::{DeTable, DeValue, Deserializer};

use super::tables::Tables;
use super::{AlarmSection, DevicesSection, InputSection, OutputSection, Settings, SettingsError, WindowsSection};

/// Unlike [`Tables`], it ignores the other tables of a configuration.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Sections {
    input: InputSection,
    window: WindowsSection,
    output: OutputSection,
    alarm: Vec<AlarmSection>,
    devices: DevicesSection,
}

impl Sections {
    fn compile(self) -> Result<Settings, Vec<SettingsError>> {
        let Self { input, window, output, alarm, devices } = self;
        Tables { input, window, output, alarm, devices, source: None }.compile()
    }
}

impl Settings {
    /// Compiles the tables of a TOML text that determine results, and ignores other tables. A syntax
    /// error or an unknown setting yields one error with an empty key.
    #[inline]
    pub fn from_toml(text: &str) -> Result<Self, Vec<SettingsError>> {
        toml::from_str::<Sections>(text).map_err(|error| syntax_error(text, &error))?.compile()
    }

    /// Like [`Settings::from_toml`], but also reads the schema files that the text of this file names, and takes times without quotes.
    #[inline]
    pub fn from_toml_file(text: &str, file: &Path) -> Result<Self, Vec<SettingsError>> {
        let parsed = DeTable::parse(text).and_then(|mut table| {
            table.get_mut().iter_mut().for_each(|(_, value)| quote_times(value.get_mut()));
            Sections::deserialize(Deserializer::from(table))
        });
        // `from_toml` reports the error with its position.
        let Ok(mut sections) = parsed else { return Self::from_toml(text) };
        sections.input.load_schemas(Some(file))?;
        sections.compile()
    }

    /// The settings, in the form that [`Settings::from_toml`] accepts.
    #[inline]
    pub fn to_toml(&self) -> Result<String, toml::ser::Error> {
        toml::to_string(&Tables { source: None, ..self.tables() })
    }
}

fn syntax_error(text: &str, error: &toml::de::Error) -> Vec<SettingsError> {
    let hint = error.span().map_or("", |span| quotes_hint(text, span.start));
    vec![SettingsError { key: String::new(), message: format!("{}{hint}", error.to_string().trim_end()) }]
}

fn quote_times(value: &mut DeValue<'_>) {
    match value {
        DeValue::Datetime(time) => *value = DeValue::String(time.to_string().into()),
        DeValue::Array(items) => items.iter_mut().for_each(|item| quote_times(item.get_mut())),
        DeValue::Table(table) => table.iter_mut().for_each(|(_, inner)| quote_times(inner.get_mut())),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_in_a_file_needs_no_quotes() {
        let text = |time| format!("[input]\ntopic = 't'\nlimits.min_time = {time}\n[http]\nlisten = 1");
        let bare = Settings::from_toml_file(&text("2020-01-01T00:00:00Z"), Path::new("h.toml")).unwrap();
        assert_eq!(bare.hash(), Settings::from_toml(&text("'2020-01-01T00:00:00Z'")).unwrap().hash());
    }
}
