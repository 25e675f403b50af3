//! `[schema_registry]` and `[delivery]`: the HTTP servers to which a node connects.

use std::path::PathBuf;

use hotspare_types::units::Timespan;

use super::section;

/// Declares a section with these keys, and with those for credentials and certificates.
macro_rules! endpoint_section {
    ($name:ident { $($own:tt)* }) => {
        section! {
            /// The connection to an HTTP server. Renewed files take effect without a restart.
            pub struct $name {
                $($own)*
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
            }
        }
    };
}

endpoint_section! {
    EndpointSection {
        /// The URL, such as `https://server:8081`. Separate the instances of a registry or of Alertmanager with commas.
        pub url: String = String::new(),
        /// Timeout for one request.
        pub timeout: Timespan = Timespan::from_secs(5),
    }
}

endpoint_section! {
    WebhookSection {
        /// The URL. Its path and query are never printed, because they can hold a key.
        pub url: String = String::new(),
        /// The file with the URL, instead of `url`.
        pub url_file: PathBuf = PathBuf::new(),
        /// Timeout for one request.
        pub timeout: Timespan = Timespan::from_secs(15),
    }
}

section! {
    /// `[delivery]`: sends alarms to Alertmanager, a webhook or both. Set it on all nodes.
    pub struct DeliverySection {
        /// Alertmanager. List all instances, not a load balancer.
        pub alertmanager: EndpointSection = EndpointSection::default(),
        /// A receiver of Standard Webhooks.
        pub webhook: WebhookSection = WebhookSection::default(),
        /// The file with the secrets that sign webhooks, one `whsec_…` on each line. Default: no signature.
        pub webhook_secret_file: PathBuf = PathBuf::new(),
        /// How often Alertmanager gets all open alarms again.
        pub resend_interval: Timespan = Timespan::from_secs(60),
        /// An alert fires in Alertmanager for at least this long, so that a short alarm is notified. Keep it above the routes'
        /// `group_wait` and `group_interval`. It delays the all-clear of short alarms; `0s` turns it off.
        pub firing_min: Timespan = Timespan::from_secs(320),
        /// The URL at which people open the status page. Alerts link to their device there. Default: the address of the node.
        pub page_url: String = String::new(),
    }
}

/// The host and the port of an HTTP or HTTPS URL.
#[must_use]
pub fn authority(url: &str) -> Option<String> {
    let uri: ureq::http::Uri = url.parse().ok()?;
    uri.authority().filter(|_| matches!(uri.scheme_str(), Some("http" | "https"))).map(ToString::to_string)
}

/// Returns the host and the port of a receiver's URL, or the rule that it breaks.
pub fn check_url(url: &str) -> Result<String, &'static str> {
    match authority(url) {
        None => Err("must be a URL that begins with http:// or https://"),
        Some(host) if host.contains('@') => Err("must not contain credentials; set username and password_file"),
        Some(host) => Ok(host),
    }
}

impl WebhookSection {
    #[must_use]
    pub fn has_url(&self) -> bool {
        !self.url.is_empty() || !self.url_file.as_os_str().is_empty()
    }

    #[must_use]
    pub fn endpoint(&self) -> EndpointSection {
        let Self {
            url,
            url_file: _,
            timeout,
            username,
            password_file,
            token_file,
            ca_file,
            certificate_file,
            key_file,
        } = self.clone();
        EndpointSection { url, timeout, username, password_file, token_file, ca_file, certificate_file, key_file }
    }

    pub(crate) fn redacted_url(&self) -> String {
        let Some((scheme, rest)) = self.url.split_once("://") else { return String::new() };
        match rest.split_once(['/', '?', '#']) {
            Some((host, secret)) if !secret.is_empty() => format!("{scheme}://{host}/<{} bytes>", secret.len()),
            _ => self.url.clone(),
        }
    }
}

impl EndpointSection {
    /// The URL of each instance, without a trailing slash.
    pub fn urls(&self) -> impl Iterator<Item = &str> {
        self.url.split(',').map(|url| url.trim().trim_end_matches('/')).filter(|url| !url.is_empty())
    }
}
