//! Builds the rustls configuration from librdkafka's TLS properties.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;
use std::sync::Arc;

use hotspare_os::sync::Mutex;
use hotspare_os::tls::provider;
use identity::ClientIdentity;
use rustls::client::WebPkiServerVerifier;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore};
use verifier::{Verifier, public_key};

use crate::properties::{ClientKind, Properties, PropertySource, SettingError, flag, read_file, text};

pub(crate) mod authorities;
mod explain;
mod identity;
#[cfg(test)]
mod tests;
mod verifier;

pub(crate) use explain::explain;

/// Caches the TLS configuration until a property or a file changes.
#[derive(Debug, Default)]
pub(crate) struct TlsSettings {
    /// The configuration and the digest of its inputs.
    cached: Mutex<Option<(u64, Arc<ClientConfig>)>>,
}

impl TlsSettings {
    /// The configuration for a new connection. Sharing it enables TLS session resumption.
    pub(crate) fn client(&self, properties: &Properties) -> Result<Arc<ClientConfig>, SettingError> {
        let now = digest(properties);
        let mut made = self.cached.lock();
        if let Some((then, config)) = &*made
            && *then == now
        {
            return Ok(config.clone());
        }
        let config = Arc::new(config(properties)?);
        *made = Some((now, config.clone()));
        Ok(config)
    }
}

/// Hashes the properties and the files that they name. Read errors are reported later, when the file is loaded.
fn digest(properties: &Properties) -> u64 {
    let mut hasher = DefaultHasher::new();
    for (name, value) in properties.iter().filter(|(name, _)| name.contains("ssl.")) {
        (name, value).hash(&mut hasher);
        if name.ends_with(".location") {
            fs::read(value).ok().hash(&mut hasher);
            for file in fs::read_dir(value).into_iter().flatten().flatten() {
                fs::read(file.path()).ok().hash(&mut hasher);
            }
        }
    }
    hasher.finish()
}

fn config(properties: &Properties) -> Result<ClientConfig, SettingError> {
    let builder =
        ClientConfig::builder_with_provider(provider()).with_protocol_versions(rustls::ALL_VERSIONS).map_err(
            |error| SettingError::new("security.protocol", error.to_string(), "use plaintext or sasl_plaintext"),
        )?;
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier(properties)?));
    let Some(own) = ClientIdentity::read(properties)? else { return Ok(builder.with_no_client_auth()) };
    let unusable = |error: rustls::Error| {
        SettingError::new(
            own.property,
            format!("the key or its certificate cannot be used: {error}"),
            "use an ECDSA P-256, P-384 or P-521 key, an Ed25519 key, or an RSA key of at least 2048 bits",
        )
    };
    let key = provider().key_provider.load_private_key(own.key).map_err(unusable)?;
    let certified = public_key(&own.chain[0]).map_err(unusable)?;
    if key.public_key().is_some_and(|public| public != certified) {
        return Err(SettingError::new(
            own.property,
            "the key does not match the certificate",
            "use a matching certificate and key, and replace both together",
        ));
    }
    // The default resolver of rustls rejects X.509 v1 certificates, which brokers accept.
    let own = SingleCertAndKey::from(CertifiedKey::new(own.chain, key));
    Ok(builder.with_client_cert_resolver(Arc::new(own)))
}

fn verifier(properties: &Properties) -> Result<Verifier, SettingError> {
    if !flag(properties, "enable.ssl.certificate.verification", true)? {
        return Ok(Verifier::disabled());
    }
    const ALGORITHM: &str = "ssl.endpoint.identification.algorithm";
    let checks_name = match text(properties, ALGORITHM).map(str::to_ascii_lowercase).as_deref() {
        None | Some("https") => true,
        Some("none") => false,
        Some(other) => {
            return Err(
                SettingError::new(ALGORITHM, "there is no such algorithm", "write https or none").with_value(other)
            );
        }
    };
    let trusted = authorities::authorities(properties, authorities::BROKERS)?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted.iter().cloned());
    let mut builder = WebPkiServerVerifier::builder_with_provider(roots.into(), provider());
    let revoked = text(properties, "ssl.crl.location").map(revocations).transpose()?;
    let lists = revoked.is_some();
    if let Some(revoked) = revoked {
        // Like librdkafka, check only the broker's own certificate, and reject an expired CRL.
        builder = builder.with_crls(revoked).only_check_end_entity_revocation().enforce_revocation_expiration();
    }
    let webpki = builder.build().map_err(|error| match error {
        rustls::client::VerifierBuilderError::NoRootAnchors => SettingError::new(
            "ssl.ca.location",
            "none of the certificates is a valid CA certificate",
            "provide CA certificates in PEM format",
        ),
        error => SettingError::new("ssl.crl.location", error.to_string(), "recreate the list with openssl ca -gencrl"),
    })?;
    Ok(Verifier::new(webpki, if lists { Vec::new() } else { trusted }, checks_name))
}

fn revocations(path: &str) -> Result<Vec<CertificateRevocationListDer<'static>>, SettingError> {
    const PROPERTY: &str = "ssl.crl.location";
    let bytes = read_file(PROPERTY, Path::new(path))?;
    match CertificateRevocationListDer::pem_slice_iter(&bytes).collect::<Result<Vec<_>, _>>() {
        Ok(lists) if !lists.is_empty() => Ok(lists),
        _ => {
            let repair = "use a CRL that begins with -----BEGIN X509 CRL-----";
            Err(SettingError::new(PROPERTY, "it contains no certificate revocation list in PEM format", repair)
                .with_value(path))
        }
    }
}

/// The certificates with which the writing client logs in. Empty if it has none, or if they cannot be read.
#[must_use]
pub fn client_certificates(source: &PropertySource) -> Vec<CertificateDer<'static>> {
    let identity = source(ClientKind::Producer).ok().and_then(|properties| ClientIdentity::read(&properties).ok()?);
    identity.map(|identity| identity.chain).unwrap_or_default()
}
