//! Explains TLS errors to operators.

use jiff::Timestamp;
use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, Error};

/// Describes the cause of a TLS error and how to fix it. Returns `None` if the rustls message is enough.
pub(crate) fn explain(error: &Error, host: &str) -> Option<String> {
    let (why, repair) = match error {
        Error::InvalidCertificate(error) => {
            let (why, repair) = certificate(error, host)?;
            (format!("the certificate of broker {host:?} {why}"), repair)
        }
        Error::AlertReceived(alert) => explain_alert(*alert, host)?,
        Error::InvalidMessage(_) => (
            format!("broker {host:?} does not speak TLS at this port"),
            "use the port of its TLS listener in bootstrap.servers, or set security.protocol to match this port",
        ),
        Error::PeerIncompatible(_) => (
            format!("broker {host:?} and hotspare have no TLS version or cipher suite in common: {error}"),
            "allow TLS 1.2 with ECDHE and AES-GCM, or TLS 1.3, in the broker's ssl.enabled.protocols and ssl.cipher.suites",
        ),
        _ => return None,
    };
    Some(format!("{why}. Repair: {repair}"))
}

fn certificate(error: &CertificateError, host: &str) -> Option<(String, &'static str)> {
    Some(match error {
        // A CA with the expected name but another key causes `BadSignature`.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            ("is signed by an untrusted CA".to_owned(), "add that CA's certificate to the ssl.ca.location file")
        }
        CertificateError::ExpiredContext { not_after, .. } => (
            format!("has expired on {}", date(*not_after)),
            "renew the certificate; if that date is in the future, set this machine's clock",
        ),
        CertificateError::NotValidYetContext { not_before, .. } => (
            format!("is not valid yet, only from {}", date(*not_before)),
            "set this machine's clock; if it is right, reissue the certificate",
        ),
        CertificateError::NotValidForNameContext { presented, .. } => {
            let names: Vec<&str> = presented.iter().map(|name| plain(name)).collect();
            let names = if names.is_empty() { "no name".to_owned() } else { names.join(", ") };
            (
                format!("is not for {host:?} but for {names}"),
                "use the certificate's host name in bootstrap.servers and advertised.listeners, or issue a \
                 certificate with this name as subjectAltName; ssl.endpoint.identification.algorithm=none disables \
                 the check",
            )
        }
        CertificateError::Revoked => ("is revoked".to_owned(), "issue a new certificate for the broker"),
        CertificateError::UnknownRevocationStatus => (
            "was issued by a CA whose revocation list is missing".to_owned(),
            "add that CA's CRL to the ssl.crl.location file",
        ),
        CertificateError::ExpiredRevocationListContext { next_update, .. } => (
            format!("cannot be checked: the revocation list expired on {}", date(*next_update)),
            "put a current CRL in the ssl.crl.location file",
        ),
        _ => return None,
    })
}

fn explain_alert(alert: AlertDescription, host: &str) -> Option<(String, &'static str)> {
    use AlertDescription as Alert;
    Some(match alert {
        Alert::CertificateRequired | Alert::NoCertificate => (
            format!("broker {host:?} requires a client certificate, but none was sent"),
            "set ssl.certificate.location and ssl.key.location, or ssl.keystore.location",
        ),
        // Java also sends `BadCertificate` if the client presented no certificate.
        Alert::BadCertificate
        | Alert::UnsupportedCertificate
        | Alert::CertificateRevoked
        | Alert::CertificateExpired
        | Alert::CertificateUnknown
        | Alert::UnknownCA
        | Alert::DecryptError
        | Alert::AccessDenied => (
            format!("broker {host:?} refuses our certificate, or requires one and received none ({alert:?})"),
            "set ssl.certificate.location and ssl.key.location, or ssl.keystore.location, to an unexpired certificate \
             issued by a CA in the broker's truststore",
        ),
        Alert::HandshakeFailure | Alert::ProtocolVersion | Alert::InsufficientSecurity => (
            format!("broker {host:?} refuses every TLS version and cipher suite that hotspare offers ({alert:?})"),
            "allow TLS 1.2 with ECDHE and AES-GCM, or TLS 1.3, in the broker's ssl.enabled.protocols and ssl.cipher.suites",
        ),
        _ => return None,
    })
}

fn date(time: UnixTime) -> String {
    let time = i64::try_from(time.as_secs()).ok().and_then(|seconds| Timestamp::from_second(seconds).ok());
    time.map_or_else(|| "an invalid date".to_owned(), |time| time.to_string())
}

/// webpki writes `DnsName("kafka.example")` and `IpAddress(10.0.0.1)`.
fn plain(name: &str) -> &str {
    let inner = name.strip_prefix("DnsName(").or_else(|| name.strip_prefix("IpAddress("));
    inner.and_then(|inner| inner.strip_suffix(')')).map_or(name, |inner| inner.trim_matches('"'))
}
