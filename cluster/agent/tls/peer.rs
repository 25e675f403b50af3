//! Mutual TLS between peers. A peer needs a certificate that a trusted CA issued for its slot.

use std::sync::Arc;
use std::{fmt, io};

use hotspare_os::sync::Mutex;
use hotspare_os::tls::provider;
use hotspare_types::Slot;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, ServerConfig, SignatureScheme,
};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use webpki::KeyUsage;

use super::{NamedFile, TlsError, authorities, certified_key, check_chain, digest, dns_names};

/// The files of mutual TLS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerFiles {
    /// This node's certificate, followed by any intermediate certificates.
    pub cert: NamedFile,
    pub key: NamedFile,
    /// The CAs that issue peer certificates.
    pub ca: NamedFile,
}

/// The reloadable TLS configuration for peer connections.
pub struct PeerTls {
    files: PeerFiles,
    slot: Slot,
    plaintext: bool,
    current: Mutex<LoadedConfig>,
}

#[derive(Clone)]
struct LoadedConfig {
    digest: u64,
    chain: Vec<CertificateDer<'static>>,
    acceptor: TlsAcceptor,
    connector: TlsConnector,
}

impl fmt::Debug for PeerTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerTls").field("files", &self.files).field("slot", &self.slot).finish_non_exhaustive()
    }
}

impl PeerTls {
    /// Loads and validates the files. Fails if peers would reject the certificate because it names another slot, has
    /// expired or has an unknown issuer.
    pub fn load(files: PeerFiles, slot: Slot) -> Result<Self, TlsError> {
        let contents = PemFiles::read(&files)?;
        let current = Mutex::new(contents.build(&files, &slot)?);
        Ok(Self { files, slot, plaintext: false, current })
    }

    /// Allows a fallback to plaintext when the TLS handshake fails, so that TLS can be enabled or the CA replaced one
    /// node at a time.
    #[must_use]
    pub fn with_plaintext(self, plaintext: bool) -> Self {
        Self { plaintext, ..self }
    }

    pub(crate) fn allows_plaintext(&self) -> bool {
        self.plaintext
    }

    /// Reloads the files and returns whether they changed. Existing connections are not affected. On error, the old
    /// configuration stays in use.
    pub fn reload(&self) -> Result<bool, TlsError> {
        let contents = PemFiles::read(&self.files)?;
        if contents.digest() == self.current().digest {
            return Ok(false);
        }
        let current = contents.build(&self.files, &self.slot)?;
        *self.current.lock() = current;
        Ok(true)
    }

    /// The certificates that this node presents.
    #[must_use]
    pub fn chain(&self) -> Vec<CertificateDer<'static>> {
        self.current().chain
    }

    fn current(&self) -> LoadedConfig {
        self.current.lock().clone()
    }

    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        self.current().acceptor
    }

    pub(crate) fn connector(&self) -> TlsConnector {
        self.current().connector
    }
}

struct PemFiles {
    cert: Vec<u8>,
    key: Vec<u8>,
    ca: Vec<u8>,
}

impl PemFiles {
    fn read(files: &PeerFiles) -> Result<Self, TlsError> {
        Ok(Self { cert: files.cert.read()?, key: files.key.read()?, ca: files.ca.read()? })
    }

    fn digest(&self) -> u64 {
        digest(&[&self.cert, &self.key, &self.ca])
    }

    fn build(&self, files: &PeerFiles, slot: &Slot) -> Result<LoadedConfig, TlsError> {
        let own = certified_key((&files.cert, &self.cert), (&files.key, &self.key))?;
        let roots = authorities(&files.ca, &self.ca)?;
        check_own_certificate(files, slot, &own, &roots)?;
        let server = server_config(&own, &roots).map_err(|error| unusable(files, &error))?;
        let chain = own.cert.clone();
        let client = client_config(own, roots).map_err(|error| unusable(files, &error))?;
        Ok(LoadedConfig {
            digest: self.digest(),
            chain,
            acceptor: TlsAcceptor::from(Arc::new(server)),
            connector: TlsConnector::from(Arc::new(client)),
        })
    }
}

fn unusable(files: &PeerFiles, error: &dyn fmt::Display) -> TlsError {
    files.cert.error(format!("it cannot be used: {error}"), "issue a new certificate and key")
}

/// Checks that peers would accept this node's certificate.
fn check_own_certificate(
    files: &PeerFiles,
    slot: &Slot,
    own: &CertifiedKey,
    roots: &RootCertStore,
) -> Result<(), TlsError> {
    let names = own.cert.first().map(dns_names).unwrap_or_default();
    if !names_slot(&names, slot) {
        let why = format!("it names {}, but this node is {slot}", listed(&names));
        let repair = format!("issue a certificate with the DNS name {slot} or {slot}.…, or correct node.slot");
        return Err(files.cert.error(why, repair));
    }
    for (usage, name) in [(KeyUsage::server_auth(), "server"), (KeyUsage::client_auth(), "client")] {
        check_chain(&own.cert, roots, usage).map_err(|error| match error {
            // An invalid signature means that the issuer is a different CA with the same name.
            webpki::Error::UnknownIssuer | webpki::Error::InvalidSignatureForPublicKey => {
                let ca = files.ca.path.display();
                let why = format!("it was not issued by a CA in {} \"{ca}\", so peers would reject it", files.ca.key);
                files.cert.error(
                    why,
                    "add the issuing CA to the CA file, or append the intermediate certificates to this file",
                )
            }
            error => {
                let why = match error {
                    webpki::Error::CertExpired { .. } => "it has expired".to_owned(),
                    webpki::Error::CertNotValidYet { .. } => "it is not valid yet, by this machine's clock".to_owned(),
                    error => format!("peers would reject it as a {name} certificate: {error}"),
                };
                files.cert.error(why, "issue a currently valid certificate for both server and client authentication")
            }
        })?;
    }
    Ok(())
}

/// Disables session resumption, so every handshake is fully verified. Connections last for days, so the cost is small.
fn server_config(
    own: &Arc<CertifiedKey>,
    roots: &Arc<RootCertStore>,
) -> Result<ServerConfig, Box<dyn std::error::Error>> {
    let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider()).build()?;
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(clients)
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(own.clone())));
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

fn client_config(own: Arc<CertifiedKey>, roots: Arc<RootCertStore>) -> Result<ClientConfig, Error> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(CaOnlyVerifier(roots)))
        .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
    config.resumption = Resumption::disabled();
    config.enable_sni = false;
    Ok(config)
}

/// Verifies the server's certificate chain but not its name. The client knows only an address, so [`wrong_slot`] checks
/// the name after the peer has announced its slot.
#[derive(Debug)]
struct CaOnlyVerifier(Arc<RootCertStore>);

impl ServerCertVerifier for CaOnlyVerifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(own)?;
        let algorithms = provider().signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.0, others, now, algorithms)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, cert, signed, &provider().signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, signed, &provider().signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}

/// Whether a DNS name equals the slot or starts with the slot and a dot. Wildcards never match.
fn names_slot(names: &[String], slot: &Slot) -> bool {
    names.iter().any(|name| {
        let (head, rest) = name.split_at_checked(slot.0.len()).unwrap_or_default();
        !slot.0.is_empty() && head.eq_ignore_ascii_case(&slot.0) && (rest.is_empty() || rest.starts_with('.'))
    })
}

fn listed(names: &[String]) -> String {
    if names.is_empty() { "no DNS name".to_owned() } else { names.join(", ") }
}

/// Explains the mismatch if a peer's certificate does not name the slot that the peer announced.
pub(crate) fn wrong_slot(names: &[String], slot: &Slot) -> Option<String> {
    if names_slot(names, slot) {
        return None;
    }
    Some(format!(
        "a peer says it is {slot}, but its certificate names {}; give it one with the DNS name {slot} or {slot}.… \
         (tls.peer_cert), or correct its node.slot",
        listed(names)
    ))
}

/// Explains a failed handshake if the cause is TLS rather than the network.
pub(crate) fn handshake_failure(error: &io::Error, address: &str) -> Option<String> {
    let why = match error.get_ref()?.downcast_ref::<Error>()? {
        Error::InvalidMessage(_) => "does not speak TLS, and this node does; set tls.peer_cert, tls.peer_key and \
                                     tls.peer_ca there too"
            .to_owned(),
        Error::AlertReceived(alert) => {
            format!(
                "refuses the certificate of this node ({alert:?}); compare its tls.peer_ca with this node's tls.peer_cert"
            )
        }
        Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "has a certificate that was not issued by a CA in tls.peer_ca; compare its tls.peer_cert with this node's tls.peer_ca"
                .to_owned()
        }
        Error::InvalidCertificate(error) => {
            format!("has a certificate that is refused: {error}; renew its tls.peer_cert")
        }
        Error::NoCertificatesPresented => "shows no certificate; set tls.peer_cert and tls.peer_key there".to_owned(),
        error => format!("failed the TLS handshake: {error}"),
    };
    Some(format!("the peer at {address} {why}"))
}
