//! Converts the settings of an endpoint into an HTTP client with TLS and authentication.

use std::fmt::Display;
use std::path::Path;
use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hotspare_os::tls::provider;
use hotspare_types::text_file;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use ureq::RequestBuilder;
use ureq::tls::{Certificate, ClientCert, PrivateKey, RootCerts, TlsConfig};
use ureq::typestate::{WithBody, WithoutBody};

use crate::sections::{EndpointSection, authority};

static SYSTEM_AUTHORITIES: LazyLock<Vec<CertificateDer<'static>>> =
    LazyLock::new(|| rustls_native_certs::load_native_certs().certs);

/// A file that a setting names is unusable. The key lacks its table.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{key} \"{path}\": {cause}")]
pub struct FileError {
    key: &'static str,
    path: String,
    cause: String,
}

/// Follows no redirect, and takes no status for an error.
pub struct HttpClient {
    agent: ureq::Agent,
    authorization: Option<String>,
}

impl HttpClient {
    /// This many connections are kept open.
    pub const CONNECTIONS_MAX: usize = 16;

    /// Reads the secrets and certificates.
    pub fn new(settings: &EndpointSection) -> Result<Self, FileError> {
        // A proxy from the environment could not reach this machine's loopback address.
        let is_local = |host: String| ["127.0.0.1:", "localhost:", "[::1]:"].iter().any(|it| host.starts_with(it));
        let config = ureq::Agent::config_builder()
            .proxy(ureq::Proxy::try_from_env().filter(|_| !settings.urls().filter_map(authority).all(is_local)))
            .timeout_global(Some(settings.timeout.get()))
            .http_status_as_error(false)
            .max_redirects(0)
            .max_idle_connections(Self::CONNECTIONS_MAX)
            .max_idle_connections_per_host(Self::CONNECTIONS_MAX)
            .tls_config(tls(settings)?)
            .user_agent(concat!("hotspare/", env!("CARGO_PKG_VERSION")));
        let authorization = match read_setting_file("token_file", &settings.token_file)? {
            Some(token) => Some(format!("Bearer {}", token.trim())),
            None => read_setting_file("password_file", &settings.password_file)?.map(|password| {
                let login = format!("{}:{}", settings.username, password.trim_end_matches(['\r', '\n']));
                format!("Basic {}", STANDARD.encode(login))
            }),
        };
        Ok(Self { agent: config.build().new_agent(), authorization })
    }

    pub fn get(&self, url: &str) -> RequestBuilder<WithoutBody> {
        self.authorize(self.agent.get(url))
    }

    pub fn post(&self, url: &str) -> RequestBuilder<WithBody> {
        self.authorize(self.agent.post(url))
    }

    fn authorize<B>(&self, request: RequestBuilder<B>) -> RequestBuilder<B> {
        match &self.authorization {
            Some(authorization) => request.header("authorization", authorization),
            None => request,
        }
    }
}

fn file_error(key: &'static str, path: &Path, cause: impl Display) -> FileError {
    FileError { key, path: path.display().to_string(), cause: cause.to_string() }
}

/// Returns `None` if the setting is empty.
pub fn read_setting_file(key: &'static str, path: &Path) -> Result<Option<String>, FileError> {
    let is_set = !path.as_os_str().is_empty();
    is_set.then(|| text_file::read(path).map_err(|error| file_error(key, path, error))).transpose()
}

fn certificates(key: &'static str, path: &Path) -> Result<Option<Vec<CertificateDer<'static>>>, FileError> {
    let Some(pem) = read_setting_file(key, path)? else { return Ok(None) };
    match CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>() {
        Ok(found) if !found.is_empty() => Ok(Some(found)),
        _ => Err(file_error(key, path, "it must hold certificates in PEM format")),
    }
}

fn tls(settings: &EndpointSection) -> Result<TlsConfig, FileError> {
    let convert =
        |all: &[CertificateDer<'_>]| Vec::from_iter(all.iter().map(|it| Certificate::from_der(it).to_owned()));
    let mut tls = TlsConfig::builder().unversioned_rustls_crypto_provider(provider());
    let trusted = certificates("ca_file", &settings.ca_file)?.unwrap_or_else(|| SYSTEM_AUTHORITIES.clone());
    let chain = certificates("certificate_file", &settings.certificate_file)?;
    if let Some((chain, pem)) = chain.zip(read_setting_file("key_file", &settings.key_file)?) {
        let invalid = |cause: &dyn Display| file_error("key_file", &settings.key_file, cause);
        // ureq panics on a key that does not match the certificate, so check it first.
        let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|error| invalid(&error))?;
        CertifiedKey::from_der(chain.clone(), key, &provider()).map_err(|error| invalid(&error))?;
        let key = PrivateKey::from_pem(pem.as_bytes()).map_err(|error| invalid(&error))?;
        tls = tls.client_cert(Some(ClientCert::new_with_certs(&convert(&chain), key)));
    }
    Ok(tls.root_certs(RootCerts::new_with_certs(&convert(&trusted))).build())
}
