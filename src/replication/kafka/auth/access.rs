//! Connection settings: addresses, TLS and SASL. They are read again for each connection, so that rotated secrets and
//! certificates take effect.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_os::sync::Mutex;
use kafka_protocol::error::ResponseError;
use rustls::ClientConfig;
use tokio::sync::Notify;

use super::sasl::Login;
use super::tls;
use super::tls::TlsSettings;
use crate::error::RequestError;
use crate::properties::{ClientKind, Properties, PropertySource, text};

/// How long the node's status keeps reporting that a broker has throttled this client.
const THROTTLE_REPORTED_FOR: Duration = Duration::from_secs(10);

/// The value of the first of these properties that is set.
pub(crate) fn first_set<'a>(properties: &'a Properties, names: &[&str]) -> Option<&'a str> {
    names.iter().find_map(|name| text(properties, name))
}

/// The state that all connections of a client share.
pub(crate) struct Access {
    clients: PropertySource,
    kind: ClientKind,
    tls: TlsSettings,
    /// The time and length of the last throttle, by broker address.
    throttled: Mutex<BTreeMap<String, (Instant, Duration)>>,
    /// The addresses to which a connection has succeeded.
    connected: Mutex<BTreeSet<String>>,
    /// When any connection last got a response.
    pub(crate) responded_at: Mutex<Option<Instant>>,
    /// Notified when a connection is closed because its broker stayed silent.
    pub(crate) silence: Notify,
}

/// A snapshot of the client properties.
#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) properties: Arc<Properties>,
    access: Arc<Access>,
}

impl Access {
    pub(crate) fn new(clients: PropertySource, kind: ClientKind) -> Arc<Self> {
        Arc::new(Self {
            clients,
            kind,
            tls: TlsSettings::default(),
            throttled: Mutex::default(),
            connected: Mutex::default(),
            responded_at: Mutex::default(),
            silence: Notify::new(),
        })
    }

    pub(crate) fn settings(self: &Arc<Self>) -> Result<Settings, RequestError> {
        let properties = (self.clients)(self.kind).map_err(RequestError::Access)?;
        Ok(Settings { properties: Arc::new(properties), access: Arc::clone(self) })
    }

    /// The recent throttle times, by broker address.
    pub(crate) fn throttled(&self) -> BTreeMap<String, Duration> {
        let mut throttled = self.throttled.lock();
        throttled.retain(|_, (at, _)| at.elapsed() < THROTTLE_REPORTED_FOR);
        throttled.iter().map(|(address, (_, pause))| (address.clone(), *pause)).collect()
    }
}

impl Settings {
    pub(crate) fn record_response(&self) {
        *self.access.responded_at.lock() = Some(Instant::now());
    }

    /// The bootstrap servers as `host:port`.
    pub(crate) fn bootstrap(&self) -> Result<Vec<String>, RequestError> {
        let servers = first_set(&self.properties, &["bootstrap.servers", "metadata.broker.list"]).unwrap_or_default();
        let found: Vec<_> =
            servers.split(',').map(str::trim).filter(|server| !server.is_empty()).map(with_port).collect();
        if found.is_empty() {
            let text =
                "kafka.properties \"bootstrap.servers\" is not set. Repair: \"bootstrap.servers\" = \"HOST:9092\"";
            return Err(RequestError::Access(text.to_owned()));
        }
        Ok(found)
    }

    /// Validates the properties and the files that they name, without connecting.
    pub(crate) fn check(&self) -> Result<(), RequestError> {
        self.bootstrap()?;
        const PROTOCOLS: [&str; 4] = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];
        if !PROTOCOLS.contains(&self.protocol().as_str()) {
            let text = format!(
                "kafka.properties \"security.protocol\" is \"{}\". Repair: one of {}",
                self.protocol(),
                PROTOCOLS.join(", ")
            );
            return Err(RequestError::Access(text));
        }
        self.tls()?;
        Ok(())
    }

    fn protocol(&self) -> String {
        text(&self.properties, "security.protocol").unwrap_or("PLAINTEXT").to_uppercase()
    }

    fn has_tls(&self) -> bool {
        self.protocol().ends_with("SSL")
    }

    pub(crate) fn has_login(&self) -> bool {
        self.protocol().starts_with("SASL")
    }

    /// The TLS configuration for a new connection; `None` if the listener does not use TLS.
    pub(crate) fn tls(&self) -> Result<Option<Arc<ClientConfig>>, RequestError> {
        if !self.has_tls() {
            return Ok(None);
        }
        let config = self.access.tls.client(&self.properties);
        config.map(Some).map_err(|error| RequestError::Access(error.to_string()))
    }

    /// Starts the SASL exchange for a new connection. Blocks if it needs a token and has none.
    pub(crate) fn login(&self) -> Result<Login, RequestError> {
        Login::begin(&self.properties).map_err(|error| RequestError::Access(error.to_string()))
    }

    /// Reads the properties again, to pick up rotated secrets.
    pub(crate) fn reload(&self) -> Result<Self, RequestError> {
        self.access.settings()
    }

    /// Whether `broker.address.family` allows the address.
    pub(crate) fn allows(&self, address: &SocketAddr) -> bool {
        match first_set(&self.properties, &["broker.address.family"]) {
            Some("v4") => address.is_ipv4(),
            Some("v6") => address.is_ipv6(),
            _ => true,
        }
    }

    pub(crate) fn record_throttle(&self, address: &str, pause: Duration) {
        let mut throttled = self.access.throttled.lock();
        throttled.insert(address.to_owned(), (Instant::now(), pause));
    }

    pub(crate) fn record_silence(&self) {
        self.access.silence.notify_one();
    }

    pub(crate) fn record_connection(&self, address: &str) {
        self.access.connected.lock().insert(address.to_owned());
    }

    /// A port that has worked does not need another protocol. A proxy without a backend also closes connections at once.
    fn has_worked(&self, address: &str) -> bool {
        self.access.connected.lock().contains(address)
    }

    /// A plaintext connection that fails before its first response has probably reached a TLS listener.
    pub(crate) fn explain_first_response_error(&self, address: &str, error: RequestError) -> RequestError {
        let is_ended = matches!(&error, RequestError::Broken { source, .. } if is_closed_by_peer(source));
        let suggests_tls = is_ended || matches!(error, RequestError::Protocol { .. });
        if self.has_tls() || self.has_worked(address) || !suggests_tls {
            return error;
        }
        if is_ended {
            let what = "closes the connection without a response; a proxy may have no broker behind it, or the port may require TLS";
            return self.wrong_protocol(address, what);
        }
        self.wrong_protocol(address, "does not speak the Kafka protocol in plaintext; the port may require TLS")
    }

    /// A connection without a login that is closed right after `ApiVersions` has probably reached a SASL listener.
    pub(crate) fn explain_early_close(&self, address: &str, error: RequestError) -> RequestError {
        let is_ended = matches!(&error, RequestError::Broken { source, .. } if is_closed_by_peer(source));
        if !is_ended || self.has_worked(address) {
            return error;
        }
        self.wrong_protocol(
            address,
            "closes the connection at the first request; the port may require SASL authentication",
        )
    }

    pub(crate) fn explain_handshake_error(&self, address: &str, host: &str, error: &io::Error) -> RequestError {
        let why = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
        if let Some(why) = why {
            // A plaintext listener responds with bytes that are not a TLS record.
            if matches!(why, rustls::Error::InvalidMessage(_)) {
                return self.wrong_protocol(address, "does not speak TLS there");
            }
            let text = tls::explain(why, host).unwrap_or_else(|| {
                format!("{why}. Repair: check the broker's TLS listener, and the network path to it")
            });
            return RequestError::Access(format!("TLS with the broker {address}: {text}"));
        }
        if is_closed_by_peer(error) && !self.has_worked(address) {
            return self
                .wrong_protocol(address, "ends the connection at the TLS handshake; the port may speak plaintext");
        }
        let source = Arc::new(io::Error::new(error.kind(), error.to_string()));
        RequestError::Broken { address: address.to_owned(), source }
    }

    fn wrong_protocol(&self, address: &str, what: &str) -> RequestError {
        RequestError::Access(format!(
            "the broker {address} {what}. kafka.properties \"security.protocol\" is {}. Repair: use another \
             listener's port, or set this listener's protocol (PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL)",
            self.protocol()
        ))
    }

    /// Checks the error code of a `SaslHandshake` response.
    pub(crate) fn check_mechanism(
        &self,
        address: &str,
        wanted: &str,
        code: i16,
        offered: &[&str],
    ) -> Result<(), RequestError> {
        match ResponseError::try_from_code(code) {
            None => Ok(()),
            Some(ResponseError::UnsupportedSaslMechanism) => Err(RequestError::Access(format!(
                "the broker {address} does not offer the SASL mechanism {wanted}, only {}. Repair: set \
                 kafka.properties \"sasl.mechanism\"",
                offered.join(", ")
            ))),
            Some(ResponseError::IllegalSaslState) => {
                Err(self.wrong_protocol(address, "does not use SASL on this port"))
            }
            Some(error) => Err(RequestError::Access(format!(
                "the broker {address} refuses the SASL mechanism {wanted}: {error}. Repair: check the broker's SASL listener"
            ))),
        }
    }

    pub(crate) fn login_error(&self, address: &str, why: &str) -> RequestError {
        let why = why.trim_end_matches('.');
        RequestError::Access(match text(&self.properties, "sasl.username") {
            Some(user) => format!(
                "the broker {address} refuses to authenticate \"{user}\": {why}. Repair: check kafka.properties \
                 \"sasl.username\" and \"sasl.password\", or the user's credentials in Kafka"
            ),
            None => format!(
                "the broker {address} refuses the token: {why}. Repair: check the token source in kafka.properties \
                 \"sasl.oauthbearer.\"…, and the broker's token validation settings"
            ),
        })
    }
}

fn is_closed_by_peer(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof)
}

/// Normalizes a bootstrap server: strips the protocol prefix and adds the default port.
fn with_port(server: &str) -> String {
    const PORT: u16 = 9092;
    let server = server.split_once("://").map_or(server, |(_, rest)| rest);
    let has_port = match server.rsplit_once(']') {
        Some((_, rest)) => rest.starts_with(':'),
        // An IPv6 address without brackets has more than one colon, and no port.
        None => server.matches(':').count() == 1,
    };
    if has_port {
        server.to_owned()
    } else if server.contains(':') && !server.starts_with('[') {
        format!("[{server}]:{PORT}")
    } else {
        format!("{server}:{PORT}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_without_a_port_gets_the_default_port() {
        for (given, wanted) in [
            ("kafka", "kafka:9092"),
            ("kafka:19092", "kafka:19092"),
            ("SASL_SSL://kafka:9093", "kafka:9093"),
            ("10.0.0.1", "10.0.0.1:9092"),
            ("[::1]", "[::1]:9092"),
            ("[::1]:9094", "[::1]:9094"),
            ("fe80::2", "[fe80::2]:9092"),
        ] {
            assert_eq!(with_port(given), wanted);
        }
    }
}
