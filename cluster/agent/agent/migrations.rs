//! Keeps this version away from releases before the previous one. Their clusters are upgraded with all nodes stopped.

use std::time::Duration;

use futures_util::future::join_all;
use hotspare_types::PREVIOUS_FORMAT_LEVEL;

use super::StartError;
use crate::identity::Identity;
use crate::options::Options;
use crate::transport::{ProbeResult, needs_full_stop, probe};

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Fails if a seed runs an older release, and neither the data folder nor a seed knows of the previous release's format level. It
/// writes nothing, so the node can go back to its old version.
pub(super) async fn check_older_peers(options: &Options) -> Result<(), StartError> {
    let stored = Identity::read(&options.data_dir);
    let identity = stored.unwrap_or_else(|| Identity::new(&options.cluster_name, &options.slot));
    if identity.format_level >= PREVIOUS_FORMAT_LEVEL {
        return Ok(());
    }
    let probes = options.seeds.iter().map(|seed| probe(seed, &identity, options.tls.as_deref(), PROBE_TIMEOUT));
    let mut peers = Vec::new();
    for result in join_all(probes).await {
        if let ProbeResult::Node(peer) = result {
            peers.push(peer);
        }
    }
    // The others are upgraded already, so an older peer is the one that must change.
    if peers.iter().any(|peer| peer.cluster_level >= PREVIOUS_FORMAT_LEVEL) {
        return Ok(());
    }
    match peers.iter().find_map(|peer| needs_full_stop(peer, identity.format_level)) {
        Some(why) => Err(StartError::OlderPeer(why)),
        None => Ok(()),
    }
}
