//! Loads the trusted CA certificates.

use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use crate::properties::{Properties, SettingError, read_file, text, unreadable};

/// The system trust store. Loading takes milliseconds, so it happens only once in a process.
static SYSTEM: LazyLock<Vec<CertificateDer<'static>>> =
    LazyLock::new(|| rustls_native_certs::load_native_certs().certs);

#[derive(Clone, Copy)]
pub(crate) struct CaProperties {
    location: &'static str,
    pem: &'static str,
}

pub(super) const BROKERS: CaProperties = CaProperties { location: "ssl.ca.location", pem: "ssl.ca.pem" };
/// The properties that configure the trusted CAs for OAuth token endpoints.
pub(crate) const HTTPS: CaProperties = CaProperties { location: "https.ca.location", pem: "https.ca.pem" };

/// The configured CA certificates, or else those of the system.
pub(crate) fn authorities(
    properties: &Properties,
    names: CaProperties,
) -> Result<Vec<CertificateDer<'static>>, SettingError> {
    let location = text(properties, names.location).filter(|location| *location != "probe");
    let mut found = Vec::new();
    if let Some(location) = location {
        found = load_path(names.location, Path::new(location))?;
        if found.is_empty() {
            return Err(no_certificate_error(names.location).with_value(location));
        }
    }
    if let Some(pem) = text(properties, names.pem) {
        let more = certificates(names.pem, pem.as_bytes())?;
        if more.is_empty() {
            return Err(no_certificate_error(names.pem));
        }
        found.extend(more);
    }
    if !found.is_empty() {
        return Ok(found);
    }
    if SYSTEM.is_empty() {
        return Err(SettingError::new(
            names.location,
            "it is not set, and this system has no CA certificates",
            "set it to a file with the CA certificate, or install the package ca-certificates",
        ));
    }
    Ok(SYSTEM.clone())
}

/// Loads a file or a directory. Like OpenSSL, skips files in a directory that are not certificates.
fn load_path(property: &'static str, path: &Path) -> Result<Vec<CertificateDer<'static>>, SettingError> {
    if !path.is_dir() {
        return certificates(property, &read_file(property, path)?)
            .map_err(|error| error.with_value(&path.to_string_lossy()));
    }
    let entries = fs::read_dir(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let mut files: Vec<_> =
        entries.map_err(|error| unreadable(property, path, &error))?.iter().map(fs::DirEntry::path).collect();
    files.sort();
    let contents = files.iter().filter_map(|file| fs::read(file).ok());
    let mut found: Vec<_> = contents.filter_map(|bytes| certificates(property, &bytes).ok()).flatten().collect();
    // A hashed directory lists each certificate twice: as a file and as a symlink.
    found.sort_by(|one, other| one.as_ref().cmp(other.as_ref()));
    found.dedup();
    Ok(found)
}

/// Parses all certificates in PEM data, in order.
pub(super) fn certificates(property: &'static str, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, SettingError> {
    CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>().map_err(|error| {
        SettingError::new(property, format!("it is not in PEM form: {error}"), "export the certificates in PEM format")
    })
}

pub(super) fn no_certificate_error(property: &'static str) -> SettingError {
    SettingError::new(
        property,
        "it contains no certificate in PEM format",
        "use certificates that begin with -----BEGIN CERTIFICATE-----; keytool -exportcert -rfc and openssl x509 \
         -inform der write them",
    )
}
