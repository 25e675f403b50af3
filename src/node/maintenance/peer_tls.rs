//! The certificates for connections to other nodes.

use std::sync::Arc;

use hotspare_cluster_agent::tls::{NamedFile, PeerFiles, PeerTls, TlsError};
use hotspare_config::Config;
use hotspare_types::Slot;

/// Loads the certificates for peer connections. `None` means plaintext.
pub fn load(config: &Config) -> Result<Option<Arc<PeerTls>>, TlsError> {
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
