//! Asks who listens at an address, and goes again.

use std::time::Duration;

use hotspare_types::{FORMAT_LEVEL, NodeId, Slot};
use tokio::io::BufReader;
use tokio::time::timeout;

use super::frame::{self, Frame, Kind};
use super::hello::{ASKS, Hello, MAGIC, PROTOCOLS, Welcome};
use super::net;
use crate::identity::Identity;
use crate::tls::PeerTls;

/// Longest answer.
const ANSWER_BYTES_MAX: usize = 64 * 1024;

/// Who was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    /// Nobody listens.
    Nobody,
    /// A node, with its id and the name of its disk.
    Node(NodeId, String),
    /// Somebody who does not want to talk, or not like this.
    Refuses(String),
}

/// Who listens at `address`. A slot that is nobody's is given for one's own, so that the node there says who it is.
pub(crate) async fn who_is(address: &str, identity: &Identity, tls: Option<&PeerTls>, within: Duration) -> Found {
    let stream = match net::dial(address, within).await {
        Ok(stream) => stream,
        Err(_) => return Found::Nobody,
    };
    let hello = Hello {
        magic: MAGIC.to_owned(),
        protocol_lowest: PROTOCOLS.0,
        protocol_highest: PROTOCOLS.1,
        cluster_name: identity.cluster_name.clone(),
        cluster_id: String::new(),
        slot: Slot(format!("{}{ASKS}", identity.slot)),
        node_id: NodeId(0),
        store_uuid: identity.store_uuid.clone(),
        incarnation: 1,
        // It only asks; whoever listens is to say who it is.
        version: String::new(),
        format_level: FORMAT_LEVEL,
        cluster_level: 0,
    };
    let ask = async {
        let net::Conversation { reading, mut writing, .. } = net::speak(stream, tls).await?;
        let mut reading = BufReader::new(reading);
        frame::write(&mut writing, &Frame::of(Kind::Hello, 0, &hello)?, ANSWER_BYTES_MAX).await?;
        frame::read(&mut reading, ANSWER_BYTES_MAX).await?.message::<Welcome>()
    };
    match timeout(within, ask).await {
        Ok(Ok(Welcome::Welcome { hello, .. })) => Found::Node(hello.node_id, hello.store_uuid),
        Ok(Ok(Welcome::Refused(refusal))) => Found::Refuses(refusal.detail),
        Ok(Err(error)) => Found::Refuses(format!("it does not talk as a peer: {error}")),
        // A process that is frozen is not lost.
        Err(_) => Found::Refuses("it takes connections and says nothing".to_owned()),
    }
}
