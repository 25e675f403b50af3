//! Certificates and keys: read from files, checked, and read again when the files change.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::PathBuf;
use std::sync::Arc;

use hotspare_system::tls::provider;
use rustls::RootCertStore;
use rustls::pki_types::pem::{Error as PemError, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::sign::CertifiedKey;
use webpki::{EndEntityCert, KeyUsage};

mod peer;
#[cfg(test)]
mod tests;

pub use peer::{PeerFiles, PeerTls};
pub(crate) use peer::{tls_refusal, wrong_slot};

/// A file, with the key of the configuration that names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedFile {
    /// Such as `tls.peer_cert`.
    pub key: &'static str,
    /// The file.
    pub path: PathBuf,
}

/// Why certificates or keys cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key} \"{}\": {why}. Repair: {repair}", path.display())]
pub struct TlsError {
    /// The key of the configuration.
    pub key: &'static str,
    /// The file.
    pub path: PathBuf,
    /// What is wrong.
    pub why: String,
    /// What to do.
    pub repair: String,
}

impl NamedFile {
    /// What is wrong with this file.
    pub(crate) fn wrong(&self, why: impl Into<String>, repair: impl Into<String>) -> TlsError {
        TlsError { key: self.key, path: self.path.clone(), why: why.into(), repair: repair.into() }
    }

    /// Its bytes.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn read(&self) -> Result<Vec<u8>, TlsError> {
        std::fs::read(&self.path).map_err(|error| {
            self.wrong(format!("it cannot be read: {error}"), "name a file that this user may read, in PEM form")
        })
    }
}

/// Certificates of a file, the own one first.
///
/// # Errors
/// There is none, or one that cannot be read.
pub fn certificates(file: &NamedFile, bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(bytes).collect();
    let found = found.map_err(|error| not_pem(file, "certificate", &error))?;
    if found.is_empty() {
        return Err(not_pem(file, "certificate", &PemError::NoItemsFound));
    }
    Ok(found)
}

/// The certificates that others are checked against.
///
/// # Errors
/// There is none, or one that cannot be read.
pub fn authorities(file: &NamedFile, bytes: &[u8]) -> Result<Arc<RootCertStore>, TlsError> {
    let mut store = RootCertStore::empty();
    for certificate in certificates(file, bytes)? {
        store.add(certificate).map_err(|error| {
            let why = format!("certificate {} in it cannot be an authority: {error}", store.len() + 1);
            file.wrong(why, "give the certificates of authorities in PEM form, as openssl x509 writes them")
        })?;
    }
    Ok(Arc::new(store))
}

/// A certificate with its key.
///
/// # Errors
/// One of them cannot be read, or they do not belong together.
pub fn certified_key(
    (cert_file, cert): (&NamedFile, &[u8]),
    (key_file, key): (&NamedFile, &[u8]),
) -> Result<Arc<CertifiedKey>, TlsError> {
    let chain = certificates(cert_file, cert)?;
    let key = PrivateKeyDer::from_pem_slice(key).map_err(|error| not_pem(key_file, "private key", &error))?;
    match CertifiedKey::from_der(chain, key, &provider()) {
        Ok(certified) => Ok(Arc::new(certified)),
        Err(rustls::Error::InconsistentKeys(_)) => Err(key_file.wrong(
            format!("it is not the key of the certificate in {} \"{}\"", cert_file.key, cert_file.path.display()),
            "put certificate and key of the same request there, both at once",
        )),
        Err(rustls::Error::InvalidCertificate(error)) => {
            Err(cert_file.wrong(format!("its first certificate cannot be read: {error:?}"), "write it anew"))
        }
        Err(error) => Err(key_file.wrong(
            format!("it cannot be used: {error}"),
            "use a key of ECDSA P-256 or P-384, Ed25519, or RSA from 2048 bits",
        )),
    }
}

/// The DNS names of a certificate.
#[must_use]
pub fn dns_names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Ok(parsed) = EndEntityCert::try_from(certificate) else { return Vec::new() };
    parsed.valid_dns_names().map(str::to_owned).collect()
}

/// Whether a certificate would be taken now by somebody who knows these authorities.
pub(crate) fn check_chain(
    chain: &[CertificateDer<'_>],
    authorities: &RootCertStore,
    usage: KeyUsage,
) -> Result<(), webpki::Error> {
    let [own, others @ ..] = chain else { return Err(webpki::Error::UnknownIssuer) };
    let algorithms = provider().signature_verification_algorithms.all;
    let parsed = EndEntityCert::try_from(own)?;
    parsed.verify_for_usage(algorithms, &authorities.roots, others, UnixTime::now(), usage, None, None).map(|_| ())
}

/// Tells contents from others, within one process.
#[must_use]
pub fn digest(contents: &[&[u8]]) -> u64 {
    let mut hasher = DefaultHasher::new();
    contents.hash(&mut hasher);
    hasher.finish()
}

fn not_pem(file: &NamedFile, what: &str, error: &PemError) -> TlsError {
    let why = match error {
        PemError::NoItemsFound => format!("there is no {what} in PEM form in it"),
        error => format!("it is not in PEM form: {error}"),
    };
    file.wrong(why, format!("put a {what} there that begins with -----BEGIN"))
}
