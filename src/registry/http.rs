//! HTTP requests to the registry, with TLS and authentication.

use std::fmt::Display;
use std::path::Path;
use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hotspare_config::sections::SchemaRegistrySection;
use hotspare_system::tls::provider;
use hotspare_types::text_file;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use ureq::tls::{Certificate, ClientCert, PrivateKey, RootCerts, TlsConfig};

const BODY_BYTES_MAX: u64 = 16 << 20;

static SYSTEM_AUTHORITIES: LazyLock<Vec<CertificateDer<'static>>> =
    LazyLock::new(|| rustls_native_certs::load_native_certs().certs);

/// The registry gave no answer about a schema. An unknown id is an answer, not an error.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RegistryError {
    #[error(
        "the records need a schema registry, but none is configured. Repair: set schema_registry.url, or name schema files in input.schema.ids"
    )]
    NotConfigured,
    #[error("cannot use schema_registry.{key} \"{path}\": {cause}")]
    File { key: &'static str, path: String, cause: String },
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
pub(crate) struct Client {
    agent: ureq::Agent,
    authorization: Option<String>,
}

impl Client {
    pub(crate) fn new(settings: &SchemaRegistrySection) -> Result<Self, RegistryError> {
        let config = ureq::Agent::config_builder()
            .timeout_global(Some(settings.timeout.get()))
            .http_status_as_error(false)
            .max_redirects(0)
            .tls_config(tls(settings)?)
            .user_agent(concat!("hotspare/", env!("CARGO_PKG_VERSION")));
        let authorization = match read("token_file", &settings.token_file)? {
            Some(token) => Some(format!("Bearer {}", token.trim())),
            None => read("password_file", &settings.password_file)?.map(|password| {
                let login = format!("{}:{}", settings.username, password.trim_end_matches(['\r', '\n']));
                format!("Basic {}", STANDARD.encode(login))
            }),
        };
        Ok(Self { agent: config.build().new_agent(), authorization })
    }

    pub(crate) fn get(&self, url: &str) -> Result<Response, RegistryError> {
        let unreachable =
            |error: ureq::Error| RegistryError::Unreachable { url: url.to_owned(), cause: error.to_string() };
        let mut request = self.agent.get(url);
        if let Some(authorization) = &self.authorization {
            request = request.header("authorization", authorization);
        }
        let mut response = request.call().map_err(unreachable)?;
        let status = response.status().as_u16();
        if matches!(status, 401 | 403) {
            return Err(RegistryError::Refused { url: url.to_owned(), status });
        }
        let body = response.body_mut().with_config().limit(BODY_BYTES_MAX).read_to_string().map_err(unreachable)?;
        Ok(Response { url: url.to_owned(), status, body })
    }
}

fn file_error(key: &'static str, path: &Path, cause: impl Display) -> RegistryError {
    RegistryError::File { key, path: path.display().to_string(), cause: cause.to_string() }
}

/// Returns `None` if the setting is empty.
fn read(key: &'static str, path: &Path) -> Result<Option<String>, RegistryError> {
    let is_set = !path.as_os_str().is_empty();
    is_set.then(|| text_file::read(path).map_err(|error| file_error(key, path, error))).transpose()
}

fn certificates(key: &'static str, path: &Path) -> Result<Option<Vec<CertificateDer<'static>>>, RegistryError> {
    let Some(pem) = read(key, path)? else { return Ok(None) };
    match CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>() {
        Ok(found) if !found.is_empty() => Ok(Some(found)),
        _ => Err(file_error(key, path, "it must hold certificates in PEM format")),
    }
}

fn tls(settings: &SchemaRegistrySection) -> Result<TlsConfig, RegistryError> {
    let convert =
        |all: &[CertificateDer<'_>]| Vec::from_iter(all.iter().map(|it| Certificate::from_der(it).to_owned()));
    let mut tls = TlsConfig::builder().unversioned_rustls_crypto_provider(provider());
    let trusted = certificates("ca_file", &settings.ca_file)?.unwrap_or_else(|| SYSTEM_AUTHORITIES.clone());
    let chain = certificates("certificate_file", &settings.certificate_file)?;
    if let Some((chain, pem)) = chain.zip(read("key_file", &settings.key_file)?) {
        let invalid = |cause: &dyn Display| file_error("key_file", &settings.key_file, cause);
        // ureq panics on a key that does not match the certificate, so check it first.
        let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|error| invalid(&error))?;
        CertifiedKey::from_der(chain.clone(), key, &provider()).map_err(|error| invalid(&error))?;
        let key = PrivateKey::from_pem(pem.as_bytes()).map_err(|error| invalid(&error))?;
        tls = tls.client_cert(Some(ClientCert::new_with_certs(&convert(&chain), key)));
    }
    Ok(tls.root_certs(RootCerts::new_with_certs(&convert(&trusted))).build())
}
