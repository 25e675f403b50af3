//! Loads the client certificate and key. OpenSSL parses them, so that every file that librdkafka accepts also works
//! here.

use std::path::Path;

use openssl::pkcs12::Pkcs12;
use openssl::pkey::{PKey, Private};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use super::authorities::{certificates, no_certificate_error};
use crate::properties::{Properties, SettingError, read_file, text};

/// A certificate chain, leaf first, and its private key.
pub(super) struct ClientIdentity {
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) key: PrivateKeyDer<'static>,
    /// The property that supplied the key, for error messages.
    pub(super) property: &'static str,
}

/// PEM data and its source, for error messages.
struct Pem<'a> {
    property: &'static str,
    path: Option<&'a str>,
    bytes: Vec<u8>,
}

impl ClientIdentity {
    /// As in librdkafka, a keystore takes precedence over PEM data, and inline PEM over a file.
    pub(super) fn read(properties: &Properties) -> Result<Option<ClientIdentity>, SettingError> {
        if let Some(path) = text(properties, "ssl.keystore.location") {
            return keystore(path, text(properties, "ssl.keystore.password")).map(Some);
        }
        let certificate = Pem::read(properties, "ssl.certificate.pem", "ssl.certificate.location")?;
        let key = Pem::read(properties, "ssl.key.pem", "ssl.key.location")?;
        let (certificate, key) = match (certificate, key) {
            (Some(certificate), Some(key)) => (certificate, key),
            (None, Some(key)) => {
                let repair = "set ssl.certificate.location to the certificate of this key";
                return Err(key.error("there is no certificate for this key", repair));
            }
            // Without a key, send no certificate, as OpenSSL does.
            (_, None) => return Ok(None),
        };
        let chain = certificates(certificate.property, &certificate.bytes).map_err(|error| certificate.name(error))?;
        if chain.is_empty() {
            return Err(certificate.name(no_certificate_error(certificate.property)));
        }
        let property = key.property;
        let key = key.private_key(text(properties, "ssl.key.password"))?;
        Ok(Some(ClientIdentity { chain, key: pkcs8(property, &key)?, property }))
    }
}

impl<'a> Pem<'a> {
    fn read(
        properties: &'a Properties,
        pem: &'static str,
        location: &'static str,
    ) -> Result<Option<Pem<'a>>, SettingError> {
        if let Some(text) = text(properties, pem) {
            return Ok(Some(Pem { property: pem, path: None, bytes: text.as_bytes().to_vec() }));
        }
        let Some(path) = text(properties, location) else { return Ok(None) };
        Ok(Some(Pem { property: location, path: Some(path), bytes: read_file(location, Path::new(path))? }))
    }

    fn name(&self, error: SettingError) -> SettingError {
        match self.path {
            Some(path) => error.with_value(path),
            None => error,
        }
    }

    fn error(&self, why: &str, repair: &str) -> SettingError {
        self.name(SettingError::new(self.property, why, repair))
    }

    fn private_key(&self, password: Option<&str>) -> Result<PKey<Private>, SettingError> {
        let mut requested = false;
        // Without a passphrase callback, OpenSSL would prompt on the terminal.
        let key = PKey::private_key_from_pem_callback(&self.bytes, |buffer| {
            requested = true;
            let password = password.unwrap_or_default().as_bytes();
            let length = password.len().min(buffer.len());
            buffer[..length].copy_from_slice(&password[..length]);
            Ok(length)
        });
        key.map_err(|_| match (requested, password) {
            (true, None) => self.error("the key is encrypted", "set ssl.key.password"),
            (true, Some(_)) => self.error("ssl.key.password does not decrypt the key", "set the password of this key"),
            (false, _) => self.error(
                "it contains no private key in PEM format",
                "use a key that begins with -----BEGIN PRIVATE KEY----- or -----BEGIN ENCRYPTED PRIVATE KEY-----",
            ),
        })
    }
}

fn keystore(path: &str, password: Option<&str>) -> Result<ClientIdentity, SettingError> {
    const PROPERTY: &str = "ssl.keystore.location";
    let invalid = |why: &str, repair: &str| SettingError::new(PROPERTY, why, repair).with_value(path);
    let bytes = read_file(PROPERTY, Path::new(path))?;
    let store = Pkcs12::from_der(&bytes).map_err(|_| {
        let repair = "convert a Java keystore with keytool -importkeystore -deststoretype PKCS12";
        invalid("the file is not a PKCS#12 keystore", repair)
    })?;
    // The `openssl` crate panics on a NUL byte, which no valid keystore password contains.
    let password = password.unwrap_or_default().split('\0').next().unwrap_or_default();
    let parsed = store.parse2(password).map_err(|error| {
        if error.errors().iter().any(|error| error.reason().is_some_and(|reason| reason.contains("unsupported"))) {
            let repair = "recreate it with a newer keytool or openssl pkcs12 -export, which use AES";
            return invalid("the keystore uses a cipher that OpenSSL no longer supports", repair);
        }
        invalid("ssl.keystore.password does not open it", "set the password of this keystore")
    })?;
    let (Some(key), Some(certificate)) = (parsed.pkey, parsed.cert) else {
        return Err(invalid("it contains no private key with a certificate", "export both into one keystore"));
    };
    let others = parsed.ca.iter().flatten().map(|other| other.to_der());
    let chain: Result<Vec<_>, _> = std::iter::once(certificate.to_der()).chain(others).collect();
    let chain = chain.map_err(|_| invalid("its certificates cannot be read", "recreate the keystore"))?;
    Ok(ClientIdentity {
        chain: chain.into_iter().map(CertificateDer::from).collect(),
        key: pkcs8(PROPERTY, &key)?,
        property: PROPERTY,
    })
}

fn pkcs8(property: &'static str, key: &PKey<Private>) -> Result<PrivateKeyDer<'static>, SettingError> {
    key.private_key_to_pkcs8().map(|der| PrivatePkcs8KeyDer::from(der).into()).map_err(|error| {
        SettingError::new(property, format!("the key cannot be used: {error}"), "use an RSA or ECDSA key")
    })
}
