//! `[schema_registry]`: the connection to a schema registry.

use std::path::PathBuf;

use hotspare_types::units::Timespan;

use super::section;

section! {
    /// `[schema_registry]`: the registry for Avro and Protobuf input. Its files are read again for each request.
    pub struct SchemaRegistrySection {
        /// The URL of a registry with Confluent's API, such as `https://registry:8081`. Separate the URLs of several
        /// instances with commas.
        pub url: String = String::new(),
        /// The user name or API key for basic authentication.
        pub username: String = String::new(),
        /// The file with the password or API secret for basic authentication.
        pub password_file: PathBuf = PathBuf::new(),
        /// The file with a token for bearer authentication.
        pub token_file: PathBuf = PathBuf::new(),
        /// The PEM file of the CA that signed the registry's certificate. Default: the CAs of the system.
        pub ca_file: PathBuf = PathBuf::new(),
        /// The PEM file of a client certificate. Set it together with `key_file`.
        pub certificate_file: PathBuf = PathBuf::new(),
        /// The PEM file of the client certificate's private key.
        pub key_file: PathBuf = PathBuf::new(),
        /// Timeout for one request.
        pub timeout: Timespan = Timespan::from_secs(5),
    }
}

impl SchemaRegistrySection {
    /// The URL of each instance, without a trailing slash.
    pub fn urls(&self) -> impl Iterator<Item = &str> {
        self.url.split(',').map(|url| url.trim().trim_end_matches('/')).filter(|url| !url.is_empty())
    }
}
