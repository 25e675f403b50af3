use std::path::Path;

use hotspare_types::Slot;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair};

use super::*;

struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    fn pem(&self) -> String {
        self.0.pem()
    }

    /// Returns a new certificate and its key.
    fn issue(&self, names: &[&str], change: impl FnOnce(&mut CertificateParams)) -> (String, String) {
        let mut params = CertificateParams::new(names.iter().map(|n| (*n).to_owned()).collect::<Vec<_>>()).unwrap();
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        (params.signed_by(&key, &self.0).unwrap().pem(), key.serialize_pem())
    }
}

fn files(folder: &Path) -> PeerFiles {
    let named = |key, name: &str| NamedFile { key, path: folder.join(name) };
    PeerFiles {
        cert: named("tls.peer_cert", "cert.pem"),
        key: named("tls.peer_key", "key.pem"),
        ca: named("tls.peer_ca", "ca.pem"),
    }
}

fn write(folder: &Path, cert: &str, key: &str, ca: &str) {
    for (name, text) in [("cert.pem", cert), ("key.pem", key), ("ca.pem", ca)] {
        std::fs::write(folder.join(name), text).unwrap();
    }
}

fn load(folder: &Path) -> Result<PeerTls, TlsError> {
    PeerTls::load(files(folder), Slot("hotspare-0".into()))
}

/// Asserts that loading fails with an error that names the key, the cause and the repair.
fn refused(folder: &Path, key: &str, why: &str) {
    let error = load(folder).unwrap_err();
    assert_eq!(error.key, key, "{error}");
    let text = error.to_string();
    assert!(text.contains(why) && text.contains(". Repair: "), "{text}");
    assert!(text.contains(&folder.display().to_string()), "{text}");
}

#[test]
fn a_certificate_names_its_slot_alone_or_before_a_dot() {
    let (folder, ca) = (tempfile::tempdir().unwrap(), Authority::new());
    for (name, taken) in [
        ("hotspare-0", true),
        ("HOTSPARE-0", true),
        ("hotspare-0.hotspare-peers.default.svc", true),
        ("hotspare-01", false),
        ("hotspare-1", false),
        ("hotspare", false),
        ("x.hotspare-0", false),
        ("*.hotspare-peers.default.svc", false),
    ] {
        let (cert, key) = ca.issue(&[name], |_| {});
        write(folder.path(), &cert, &key, &ca.pem());
        assert_eq!(load(folder.path()).is_ok(), taken, "{name}");
    }
    refused(folder.path(), "tls.peer_cert", "it names *.hotspare-peers.default.svc, but this node is hotspare-0");
    let (cert, key) = ca.issue(&["other", "hotspare-0"], |_| {});
    write(folder.path(), &cert, &key, &ca.pem());
    assert!(load(folder.path()).is_ok(), "one of several names is enough");
    let (cert, key) = ca.issue(&[], |_| {});
    write(folder.path(), &cert, &key, &ca.pem());
    refused(folder.path(), "tls.peer_cert", "it names no DNS name");
}

#[test]
fn files_that_cannot_work_are_refused_with_the_repair() {
    let (folder, ca) = (tempfile::tempdir().unwrap(), Authority::new());
    let folder = folder.path();
    let (cert, key) = ca.issue(&["hotspare-0"], |_| {});
    let (_, other_key) = ca.issue(&["hotspare-0"], |_| {});
    refused(folder, "tls.peer_cert", "it cannot be read");
    write(folder, "", &key, &ca.pem());
    refused(folder, "tls.peer_cert", "the file contains no certificate in PEM format");
    write(folder, "-----BEGIN CERTIFICATE-----\n??\n-----END CERTIFICATE-----\n", &key, &ca.pem());
    refused(folder, "tls.peer_cert", "it is not in PEM form");
    write(folder, "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n", &key, &ca.pem());
    refused(folder, "tls.peer_cert", "cannot be read");
    write(folder, &cert, &cert, &ca.pem());
    refused(folder, "tls.peer_key", "the file contains no private key in PEM format");
    write(folder, &cert, &other_key, &ca.pem());
    refused(folder, "tls.peer_key", "it is not the key of the certificate in tls.peer_cert");
    write(folder, &cert, &key, "# none\n");
    refused(folder, "tls.peer_ca", "the file contains no certificate in PEM format");
    write(folder, &cert, &key, &Authority::new().pem());
    refused(folder, "tls.peer_cert", "it was not issued by a CA in tls.peer_ca");
    let (cert, key) = ca.issue(&["hotspare-0"], |params| {
        params.not_before = rcgen::date_time_ymd(2020, 1, 1);
        params.not_after = rcgen::date_time_ymd(2021, 1, 1);
    });
    write(folder, &cert, &key, &ca.pem());
    refused(folder, "tls.peer_cert", "it has expired");
    let (cert, key) = ca.issue(&["hotspare-0"], |params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    });
    write(folder, &cert, &key, &ca.pem());
    refused(folder, "tls.peer_cert", "peers would reject it as a client certificate");
}

#[test]
fn a_reload_applies_valid_files_and_ignores_invalid_ones() {
    let (folder, ca) = (tempfile::tempdir().unwrap(), Authority::new());
    let folder = folder.path();
    let (cert, key) = ca.issue(&["hotspare-0"], |_| {});
    write(folder, &cert, &key, &ca.pem());
    let tls = load(folder).unwrap();
    assert_eq!(tls.reload(), Ok(false), "nothing has changed");
    let (renewed, renewed_key) = ca.issue(&["hotspare-0"], |_| {});
    write(folder, &renewed, &key, &ca.pem());
    assert_eq!(tls.reload().unwrap_err().key, "tls.peer_key", "the key is still the old one");
    write(folder, &cert, &key, &ca.pem());
    assert_eq!(tls.reload(), Ok(false), "what was read first is still in use");
    write(folder, &renewed, &renewed_key, &ca.pem());
    assert_eq!((tls.reload(), tls.reload()), (Ok(true), Ok(false)));
    assert!(!format!("{tls:?}").contains("PRIVATE"));
}
