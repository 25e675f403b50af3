//! HTTP requests to the registry, with TLS and authentication.

use hotspare_config::sections::EndpointSection;
use hotspare_config::{FileError, HttpClient};

const BODY_BYTES_MAX: u64 = 16 << 20;

/// The registry gave no answer about a schema. An unknown id is an answer, not an error.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RegistryError {
    #[error(
        "the records need a schema registry, but none is configured. Repair: set schema_registry.url, or name schema files in input.schema.ids"
    )]
    NotConfigured,
    #[error("cannot use schema_registry.{0}")]
    File(#[from] FileError),
    #[error(
        "the schema registry does not respond at {url}: {cause}. Repair: start the registry, or correct url and ca_file in [schema_registry]"
    )]
    Unreachable { url: String, cause: String },
    #[error(
        "the schema registry rejects the credentials at {url} with status {status}. Repair: check the credentials in \
         [schema_registry] and their permission to read schemas"
    )]
    Refused { url: String, status: u16 },
    #[error(
        "the schema registry returns status {status} and no schema at {url}. Repair: check the registry's log and the path in schema_registry.url"
    )]
    Unexpected { url: String, status: u16 },
}

pub(crate) struct Response {
    url: String,
    pub(crate) status: u16,
    pub(crate) body: String,
}

impl Response {
    pub(crate) fn unexpected(&self) -> RegistryError {
        RegistryError::Unexpected { url: self.url.clone(), status: self.status }
    }
}

/// A client for the requests of one lookup. Creating it reads the secrets and certificates, so renewals take effect.
pub(crate) struct Client(HttpClient);

impl Client {
    pub(crate) fn new(settings: &EndpointSection) -> Result<Self, RegistryError> {
        Ok(Self(HttpClient::new(settings)?))
    }

    pub(crate) fn get(&self, url: &str) -> Result<Response, RegistryError> {
        let unreachable =
            |error: ureq::Error| RegistryError::Unreachable { url: url.to_owned(), cause: error.to_string() };
        let mut response = self.0.get(url).call().map_err(unreachable)?;
        let status = response.status().as_u16();
        if matches!(status, 401 | 403) {
            return Err(RegistryError::Refused { url: url.to_owned(), status });
        }
        let body = response.body_mut().with_config().limit(BODY_BYTES_MAX).read_to_string().map_err(unreachable)?;
        Ok(Response { url: url.to_owned(), status, body })
    }
}
