//! Reads a part of a configuration, for commands that run before there is a cluster.

use std::path::Path;

use hotspare_windows::settings::{Settings, SettingsError};

use crate::error::{ConfigError, ConfigErrors};
use crate::sections::Sections;
use crate::source::Sources;
use crate::{read, validation};

/// [`Settings::from_toml`], compiled once for all commands.
pub fn parse_settings(text: &str) -> Result<Settings, Vec<SettingsError>> {
    Settings::from_toml(text)
}

/// [`Settings::from_toml_file`], compiled once for all commands.
pub fn parse_settings_file(text: &str, file: &Path) -> Result<Settings, Vec<SettingsError>> {
    Settings::from_toml_file(text, file)
}

/// Like [`load`](crate::load) for the text of a file, but requires no setting and reports errors only in these tables.
pub fn parse_tables(
    path: Option<&Path>,
    text: &str,
    env: impl Iterator<Item = (String, String)>,
    sets: &[String],
    tables: &[&str],
) -> Result<Sections, ConfigErrors> {
    let (env, mut errors) = (Vec::from_iter(env), Vec::new());
    let parsed = path.map(|path| Sources::parse(path, text)).transpose();
    let mut sources = parsed.map_err(|errors| ConfigErrors { errors })?.unwrap_or_default();
    crate::set_from_env(&mut sources, &env);
    crate::set_from_flags(&mut sources, sets, &mut errors);
    let (sections, invalid_values) = read::read(&sources.table);
    for read::InvalidValue { key, span, message } in invalid_values {
        errors.push(ConfigError { origin: sources.origin(&span), key, message });
    }
    for validation::Violation { key, message, .. } in validation::check_endpoints(&sections) {
        errors.push(ConfigError { origin: sources.origin_of(&key), key, message });
    }
    errors.retain(|error| tables.iter().any(|table| error.key.starts_with(table)));
    if errors.is_empty() { Ok(sections) } else { Err(ConfigErrors { errors }) }
}
