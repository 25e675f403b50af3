//! Configuration and callbacks shared by all librdkafka clients.

use std::error::Error;
use std::path::Path;

use hotspare_config::{Config, ConfigErrors, Property};
use hotspare_kafka::Properties;
use hotspare_os::sync::Mutex;
use rdkafka::client::OAuthToken;
use rdkafka::config::{ClientConfig, RDKafkaLogLevel};
use rdkafka::consumer::ConsumerContext;
use rdkafka::error::KafkaError;
use rdkafka::{ClientContext, Statistics};

/// Forwards librdkafka's log to `tracing` at debug level, supplies OAuth tokens, and carries client-specific state.
#[derive(Debug, Default)]
pub(crate) struct Context<T = ()> {
    pub(crate) state: T,
    properties: Properties,
    statistics: Mutex<Option<Statistics>>,
}

impl<T> Context<T> {
    pub(crate) fn new(own: T, properties: &Properties) -> Self {
        Self { state: own, properties: properties.clone(), statistics: Mutex::default() }
    }

    /// The newest statistics that were polled since the last call.
    pub(crate) fn take_statistics(&self) -> Option<Statistics> {
        self.statistics.lock().take()
    }
}

/// User properties override these defaults.
const DEFAULTS: [(&str, &str); 2] = [("reconnect.backoff.ms", "10"), ("reconnect.backoff.max.ms", "500")];
/// Properties with these prefixes are not passed on. hotspare fetches OAuth tokens itself, because this librdkafka
/// build supports fewer methods.
const OAUTH_PREFIXES: [&str; 3] = ["sasl.oauthbearer.", "enable.sasl.oauthbearer.", "https."];

pub(crate) fn client_config(properties: &Properties) -> ClientConfig {
    let mut config: ClientConfig =
        DEFAULTS.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    let theirs = properties.iter().filter(|(name, _)| !OAUTH_PREFIXES.iter().any(|of| name.starts_with(of)));
    config.extend(theirs.map(|(name, value)| (name.clone(), value.clone())));
    config
}

/// Loads a user's configuration with the process environment, and has librdkafka validate its Kafka properties.
pub fn load_config(path: &Path, sets: &[String]) -> Result<Config, ConfigErrors> {
    let config = hotspare_config::load_with_validator(Some(path), std::env::vars(), sets, validate_property)?;
    // A user name from a file may be a secret.
    let user = match config.kafka.properties.get("sasl.username") {
        Some(Property::Text(user)) => Some(user.clone()),
        _ => None,
    };
    hotspare_kafka::LOGIN.get_or_init(|| (config.kafka.servers(), user));
    Ok(config)
}

/// librdkafka quotes invalid values, but never secrets: it accepts any string for those.
fn validate_property(name: &str, value: &str) -> Result<(), String> {
    let message = match client_config(&Properties::from([(name.to_owned(), value.to_owned())])).create_native_config() {
        Ok(_) => return Ok(()),
        Err(KafkaError::ClientConfig(_, description, _, _)) => description,
        Err(other) => other.to_string(),
    };
    Err(format!("the Kafka client library refuses it: {message}"))
}

impl<T: Send + Sync + 'static> ClientContext for Context<T> {
    const ENABLE_REFRESH_OAUTH_TOKEN: bool = true;

    fn log(&self, level: RDKafkaLogLevel, facility: &str, message: &str) {
        tracing::debug!(?level, facility, message, "librdkafka");
    }

    fn error(&self, error: KafkaError, reason: &str) {
        tracing::debug!(%error, reason, "librdkafka error");
    }

    fn stats(&self, statistics: Statistics) {
        *self.statistics.lock() = Some(statistics);
    }

    fn generate_oauth_token(&self, _config: Option<&str>) -> Result<OAuthToken, Box<dyn Error>> {
        let token = hotspare_kafka::token(&self.properties)?;
        Ok(OAuthToken { token: token.value, principal_name: token.principal, lifetime_ms: token.expires_ms })
    }
}

impl ConsumerContext for Context {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_properties_are_reported_with_the_other_errors() {
        let sets =
            ["no.such=1", "linger.ms=soon", "sasl.oauthbearer.ours=1"].map(|set| format!("kafka.producer.{set}"));
        let errors = load_config(Path::new("/dev/null"), &sets).unwrap_err().to_string();
        for expected in ["No such configuration property", "linger.ms: the Kafka client library", "cluster.name"] {
            assert!(errors.contains(expected), "{errors}");
        }
        assert!(!errors.contains("oauthbearer"), "{errors}");
    }
}
