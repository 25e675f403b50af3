use std::path::Path;

use hotspare_api::client::{Client, ClientArgs, Format};
use hotspare_cluster_agent::tls::NamedFile;
use hotspare_types::units::Timespan;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};

use super::*;

/// Writes a CA and a certificate for 127.0.0.1, signed by that CA, into a folder.
fn write(folder: &Path) {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let cert = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap().signed_by(&key, &ca).unwrap();
    for (name, text) in [("ca.pem", ca.pem()), ("cert.pem", cert.pem()), ("key.pem", key.serialize_pem())] {
        std::fs::write(folder.join(name), text).unwrap();
    }
}

fn load(folder: &Path) -> Arc<HttpTls> {
    let named = |key, name| NamedFile { key, path: folder.join(name) };
    Arc::new(HttpTls::load(named("tls.http_cert", "cert.pem"), named("tls.http_key", "key.pem")).unwrap())
}

/// Requests `/livez` with the client of the command line.
fn ask(server: String, ca: Option<&Path>) -> Result<String, String> {
    let client = Client::new(&ClientArgs {
        cluster: None,
        servers: vec![server],
        timeout: Timespan::from_secs(10),
        token_file: None,
        ca: ca.map(Path::to_owned),
        format: Format::Table,
    });
    client.get("/livez").map(|response| response.body).map_err(|error| error.to_string())
}

#[test]
fn https_works_only_with_the_right_ca() {
    let (folder, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    write(folder.path());
    write(other.path());
    let tls = load(folder.path());
    let server = Server::start_with(fixture::options(), Some(tls.clone()));
    let https = format!("https://{}", server.address);
    let ca = |folder: &tempfile::TempDir| folder.path().join("ca.pem");
    assert!(ask(https.clone(), Some(&ca(&folder))).is_ok(), "{:?}", ask(https.clone(), Some(&ca(&folder))));
    let refused = ask(https.clone(), Some(&ca(&other))).unwrap_err();
    assert!(refused.contains("certificate"), "{refused}");
    assert!(ask(https.clone(), None).unwrap_err().contains("--ca FILE"));
    let no_pem = ask(https.clone(), Some(&folder.path().join("key.pem"))).unwrap_err();
    assert!(no_pem.contains("contains no certificate"), "{no_pem}");
    assert!(!Server::raw_at(server.address, "GET /livez HTTP/1.1\r\nHost: a\r\n\r\n").starts_with("HTTP/1.1 200"));
    // The monitoring listener has no TLS.
    assert_eq!(Server::request_at(server.monitoring, "GET", "/livez").status, 200);
    // After a reload, new connections get the certificate of the other CA.
    assert_eq!(tls.reload(), Ok(false));
    for name in ["cert.pem", "key.pem"] {
        std::fs::copy(other.path().join(name), folder.path().join(name)).unwrap();
    }
    assert_eq!(tls.reload(), Ok(true));
    assert!(ask(https.clone(), Some(&ca(&folder))).is_err());
    assert!(ask(https, Some(&ca(&other))).is_ok());
}
