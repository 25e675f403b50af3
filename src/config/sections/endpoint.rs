//! `[schema_registry]` and `[delivery]`: the HTTP servers to which a node connects.

use std::path::PathBuf;

use hotspare_types::units::Timespan;

use super::section;

section! {
    /// The connection to an HTTP server. Renewed files take effect without a restart.
    pub struct EndpointSection {
        /// The URL, such as `https://server:8081`. Separate the instances of a registry or of Alertmanager with commas.
        pub url: String = String::new(),
        /// The user name or API key for basic authentication.
        pub username: String = String::new(),
        /// The file with the password or API secret for basic authentication.
        pub password_file: PathBuf = PathBuf::new(),
        /// The file with a token for bearer authentication.
        pub token_file: PathBuf = PathBuf::new(),
        /// The PEM file of the CA that signed the server's certificate. Default: the CAs of the system.
        pub ca_file: PathBuf = PathBuf::new(),
        /// The PEM file of a client certificate. Set it together with `key_file`.
        pub certificate_file: PathBuf = PathBuf::new(),
        /// The PEM file of the client certificate's private key.
        pub key_file: PathBuf = PathBuf::new(),
        /// Timeout for one request.
        pub timeout: Timespan = Timespan::from_secs(5),
    }
}

section! {
    /// `[delivery]`: sends alarms to Alertmanager, a webhook or both. Set it on all nodes.
    pub struct DeliverySection {
        /// Alertmanager. List all instances, not a load balancer.
        pub alertmanager: EndpointSection = EndpointSection::default(),
        /// A receiver of Standard Webhooks.
        pub webhook: EndpointSection = EndpointSection::default(),
        /// The file with the secrets that sign webhooks, one `whsec_…` on each line. Default: no signature.
        pub webhook_secret_file: PathBuf = PathBuf::new(),
        /// How often Alertmanager gets all open alarms again.
        pub resend_interval: Timespan = Timespan::from_secs(60),
    }
}

/// The host and the port of an HTTP or HTTPS URL.
#[must_use]
pub fn authority(url: &str) -> Option<String> {
    let uri: ureq::http::Uri = url.parse().ok()?;
    uri.authority().filter(|_| matches!(uri.scheme_str(), Some("http" | "https"))).map(ToString::to_string)
}

impl EndpointSection {
    /// The URL of each instance, without a trailing slash.
    pub fn urls(&self) -> impl Iterator<Item = &str> {
        self.url.split(',').map(|url| url.trim().trim_end_matches('/')).filter(|url| !url.is_empty())
    }
}
