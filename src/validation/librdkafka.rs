//! What all clients of librdkafka have in common.

use std::error::Error;

use hotspare_kafka::Properties;
use rdkafka::ClientContext;
use rdkafka::client::OAuthToken;
use rdkafka::config::{ClientConfig, RDKafkaLogLevel};
use rdkafka::consumer::ConsumerContext;
use rdkafka::error::KafkaError;

/// Hands librdkafka's log lines to `tracing`, below the level of our own, gives it tokens, and holds what a client needs besides.
#[derive(Debug, Default)]
pub(crate) struct Context<T = ()> {
    pub(crate) own: T,
    properties: Properties,
}

impl<T> Context<T> {
    /// Of a client with these properties.
    pub(crate) fn new(own: T, properties: &Properties) -> Self {
        Self { own, properties: properties.clone() }
    }
}

/// Our defaults lie below what the user says.
const DEFAULTS: [(&str, &str); 2] = [("reconnect.backoff.ms", "10"), ("reconnect.backoff.max.ms", "500")];
/// Beginnings of what only concerns tokens: we get them, for this build of librdkafka knows fewer ways.
const OF_TOKENS: [&str; 3] = ["sasl.oauthbearer.", "enable.sasl.oauthbearer.", "https."];

/// Settings of a client with these properties.
pub(crate) fn client_config(properties: &Properties) -> ClientConfig {
    let mut config: ClientConfig =
        DEFAULTS.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    let theirs = properties.iter().filter(|(name, _)| !OF_TOKENS.iter().any(|of| name.starts_with(of)));
    config.extend(theirs.map(|(name, value)| (name.clone(), value.clone())));
    config
}

impl<T: Send + Sync + 'static> ClientContext for Context<T> {
    const ENABLE_REFRESH_OAUTH_TOKEN: bool = true;

    fn log(&self, level: RDKafkaLogLevel, facility: &str, message: &str) {
        tracing::debug!(?level, facility, message, "librdkafka");
    }

    fn error(&self, error: KafkaError, reason: &str) {
        tracing::debug!(%error, reason, "librdkafka error");
    }

    fn generate_oauth_token(&self, _config: Option<&str>) -> Result<OAuthToken, Box<dyn Error>> {
        let token = hotspare_kafka::token(&self.properties)?;
        Ok(OAuthToken { token: token.value, principal_name: token.principal, lifetime_ms: token.expires_ms })
    }
}

impl ConsumerContext for Context {}
