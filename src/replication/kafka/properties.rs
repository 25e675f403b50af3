//! Reads and validates Kafka client properties.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

/// Client properties under librdkafka's names. Values may be secrets.
pub type Properties = BTreeMap<String, String>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientKind {
    Consumer,
    Producer,
    Admin,
}

/// Returns the current properties of a client. It is called for each connection, so that rotated secrets take effect.
pub type PropertySource = Arc<dyn Fn(ClientKind) -> Result<Properties, String> + Send + Sync>;

/// The properties that this client supports.
const SUPPORTED: [&str; 43] = [
    "bootstrap.servers",
    "broker.address.family",
    "client.id",
    "client.rack",
    "compression.codec",
    "compression.type",
    "enable.sasl.oauthbearer.unsecure.jwt",
    "enable.ssl.certificate.verification",
    "fetch.max.bytes",
    "fetch.message.max.bytes",
    "fetch.wait.max.ms",
    "https.ca.location",
    "https.ca.pem",
    "max.partition.fetch.bytes",
    "metadata.broker.list",
    "queued.max.messages.kbytes",
    "sasl.mechanism",
    "sasl.mechanisms",
    "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.credentials.client.secret",
    "sasl.oauthbearer.client.id",
    "sasl.oauthbearer.client.secret",
    "sasl.oauthbearer.config",
    "sasl.oauthbearer.extensions",
    "sasl.oauthbearer.grant.type",
    "sasl.oauthbearer.metadata.authentication.type",
    "sasl.oauthbearer.method",
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.token.endpoint.url",
    "sasl.password",
    "sasl.username",
    "security.protocol",
    "ssl.ca.location",
    "ssl.ca.pem",
    "ssl.certificate.location",
    "ssl.certificate.pem",
    "ssl.crl.location",
    "ssl.endpoint.identification.algorithm",
    "ssl.key.location",
    "ssl.key.password",
    "ssl.key.pem",
    "ssl.keystore.location",
    "ssl.keystore.password",
];

/// The configured properties that this client ignores. They still apply to commands that use librdkafka.
pub(crate) fn ignored_properties(properties: &Properties) -> Vec<&str> {
    properties.keys().map(String::as_str).filter(|name| !SUPPORTED.contains(name)).collect()
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("kafka property {property:?}{}: {why}. Repair: {repair}", shown(value.as_ref()))]
pub struct SettingError {
    property: &'static str,
    /// The offending value, unless it may be a secret.
    value: Option<String>,
    why: String,
    repair: String,
}

fn shown(value: Option<&String>) -> String {
    value.map(|value| format!(" {value:?}")).unwrap_or_default()
}

impl SettingError {
    /// Creates an error that omits the property's value.
    pub(crate) fn new(property: &'static str, why: impl Into<String>, repair: impl Into<String>) -> Self {
        Self { property, value: None, why: why.into(), repair: repair.into() }
    }

    /// Adds the value to the message. Never call this with a secret.
    pub(crate) fn with_value(mut self, value: &str) -> Self {
        self.value = Some(value.to_owned());
        self
    }
}

/// The value of a property. As in librdkafka, an empty string counts as unset.
pub(crate) fn text<'a>(properties: &'a Properties, name: &str) -> Option<&'a str> {
    debug_assert!(SUPPORTED.contains(&name), "{name} is used but not listed as supported");
    properties.get(name).map(String::as_str).filter(|text| !text.is_empty())
}

pub(crate) fn required<'a>(
    properties: &'a Properties,
    name: &'static str,
    wanted_by: &str,
) -> Result<&'a str, SettingError> {
    text(properties, name).ok_or_else(|| {
        SettingError::new(name, format!("it is not set, but {wanted_by} needs it"), "set it in [kafka.properties]")
    })
}

/// Parses a boolean property as librdkafka does.
pub(crate) fn flag(properties: &Properties, name: &'static str, default: bool) -> Result<bool, SettingError> {
    match text(properties, name).map(str::to_ascii_lowercase).as_deref() {
        None => Ok(default),
        Some("true" | "t" | "1") => Ok(true),
        Some("false" | "f" | "0") => Ok(false),
        Some(other) => {
            Err(SettingError::new(name, "it is neither true nor false", "write true or false").with_value(other))
        }
    }
}

pub(crate) fn read_file(property: &'static str, path: &Path) -> Result<Vec<u8>, SettingError> {
    fs::read(path).map_err(|error| unreadable(property, path, &error))
}

pub(crate) fn unreadable(property: &'static str, path: &Path, error: &io::Error) -> SettingError {
    SettingError::new(property, format!("it cannot be read: {error}"), "use an existing file that this user can read")
        .with_value(&path.to_string_lossy())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_supported_property_is_documented() {
        let manual = include_str!("../../../docs/operate/kafka.md");
        let is_named = |name: &str| ['`', '"'].iter().any(|quote| manual.contains(&format!("{quote}{name}{quote}")));
        let missing: Vec<_> = SUPPORTED.iter().filter(|name| !is_named(name)).collect();
        assert!(missing.is_empty(), "docs/operate/kafka.md does not name {missing:?}");
    }
}
