//! Loads the node's certificates at start-up and reloads them on SIGHUP or when the files change.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use hotspare_cluster::tls::{NamedFile, PeerFiles, PeerTls, TlsError};
use hotspare_config::Config;
use hotspare_types::Slot;
use tokio::signal::unix::Signal;

use crate::http::HttpTls;

/// How often to check the certificate files. A long interval is enough, because certificates are renewed well before they expire.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Loads the certificates for peer connections. `None` means plaintext.
pub fn peers(config: &Config) -> Result<Option<Arc<PeerTls>>, TlsError> {
    let tls = &config.tls;
    if tls.peer_cert.as_os_str().is_empty() {
        return Ok(None);
    }
    let files = PeerFiles {
        cert: NamedFile { key: "tls.peer_cert", path: tls.peer_cert.clone() },
        key: NamedFile { key: "tls.peer_key", path: tls.peer_key.clone() },
        ca: NamedFile { key: "tls.peer_ca", path: tls.peer_ca.clone() },
    };
    let loaded = PeerTls::load(files, Slot(config.node.slot.clone()))?;
    Ok(Some(Arc::new(loaded.with_plaintext(config.peers.plaintext))))
}

/// Loads the HTTP server's certificate. `None` means plaintext.
pub(crate) fn http(config: &Config) -> Result<Option<Arc<HttpTls>>, TlsError> {
    let tls = &config.tls;
    if tls.http_cert.as_os_str().is_empty() {
        return Ok(None);
    }
    let cert = NamedFile { key: "tls.http_cert", path: tls.http_cert.clone() };
    let key = NamedFile { key: "tls.http_key", path: tls.http_key.clone() };
    HttpTls::load(cert, key).map(|loaded| Some(Arc::new(loaded)))
}

/// A name for the log, and a function that reloads certificates and returns whether they changed.
type Reloader = (&'static str, Box<dyn Fn() -> Result<bool, TlsError> + Send + Sync>);

/// Reloads the certificates until `stop` resolves. Also consumes SIGHUP when no certificates are configured.
pub(super) async fn reload_until(
    peers: Option<Arc<PeerTls>>,
    http: Option<Arc<HttpTls>>,
    mut hangup: Signal,
    stop: impl Future<Output = ()>,
) {
    let mut reloaders: Vec<Reloader> = Vec::new();
    if let Some(tls) = peers {
        reloaders.push(("peers", Box::new(move || tls.reload())));
    }
    if let Some(tls) = http {
        reloaders.push(("http", Box::new(move || tls.reload())));
    }
    let mut last_errors = vec![None; reloaders.len()];
    tokio::pin!(stop);
    loop {
        let is_sighup = tokio::select! {
            () = &mut stop => return,
            _ = hangup.recv() => true,
            () = tokio::time::sleep(POLL_INTERVAL), if !reloaders.is_empty() => false,
        };
        if reloaders.is_empty() {
            tracing::info!("ignoring SIGHUP: no certificates are configured");
        }
        for ((purpose, reload), last_error) in reloaders.iter().zip(&mut last_errors) {
            let error = match reload() {
                Ok(true) => {
                    tracing::info!(of = purpose, "certificates read again: new connections use them");
                    None
                }
                Ok(false) => {
                    if is_sighup {
                        tracing::info!(of = purpose, "certificates read again: they have not changed");
                    }
                    None
                }
                Err(error) => Some(error),
            };
            // Log each error once instead of at every poll.
            if let Some(error) = error.as_ref().filter(|error| is_sighup || last_error.as_ref() != Some(*error)) {
                tracing::error!(of = purpose, %error, "cannot reload the certificates; keeping the previous ones");
            }
            *last_error = error;
        }
    }
}
