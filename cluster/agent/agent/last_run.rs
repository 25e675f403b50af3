//! Finds out for how long a node was down when no other node saw it stop. A running node notes the time in its data folder, and its
//! next process reports that note in its heartbeats.

use std::convert::Infallible;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use hotspare_cluster_core::history::Stop;
use hotspare_types::{Role, Slot, WallTime};

use super::node::Node;
use super::snapshot::{Context, Snapshot};
use crate::transport::{LastRun, Restart};

const FILE: &str = "last-run";
/// Every note is padded to this length, so that it overwrites the previous one.
const FILE_BYTES: usize = 128;
const NOTE_EVERY: Duration = Duration::from_millis(250);

/// Reads the note of the previous process. A missing or damaged note only shortens an outage in the history.
pub(super) fn read(data_dir: &Path) -> Option<Restart> {
    let previous = serde_json::from_slice(&std::fs::read(data_dir.join(FILE)).ok()?).ok()?;
    Some(Restart { previous, at: Node::wall() })
}

/// Keeps the note current while this process can be an active.
pub(super) async fn keep_noting(node: Arc<Node>) -> Infallible {
    loop {
        let is_stopping = node.snapshot().is_stopping;
        let has_actives = || node.replicas.report().replicas.iter().any(|replica| replica.role == Role::Active);
        if node.look(|_, cx| cx.is_registered()) && (!is_stopping || has_actives()) {
            note(Arc::clone(&node), if is_stopping { Stop::Planned } else { Stop::Unplanned }).await;
        }
        tokio::time::sleep(NOTE_EVERY).await;
    }
}

/// Writes the note in place and does not flush it, so that it costs no disk IO of its own.
pub(super) async fn note(node: Arc<Node>, stop: Stop) {
    let run = LastRun { incarnation: node.incarnation, until: Node::wall(), stop };
    let path = node.options.data_dir.join(FILE);
    let write = move || -> io::Result<()> {
        let text = format!("{:FILE_BYTES$}", serde_json::to_string(&run)?);
        File::options().create(true).write(true).truncate(false).open(path)?.write_all(text.as_bytes())
    };
    // Raft and the checkpoints report a failing disk.
    let _ = hotspare_os::spawn_blocking(write).await;
}

/// The end of a process by this node's clock, unless this node has seen that end itself.
pub(super) fn unseen_end(known: &Snapshot, cx: &Context<'_>, slot: &Slot, incarnation: u64) -> Option<LastRun> {
    if known.detector.verdict(slot, incarnation).is_some() {
        return None;
    }
    match restarts(known, cx).find(|(heard, _)| *heard == slot) {
        Some((_, restart)) => Some(restart?.previous).filter(|run| run.incarnation == incarnation),
        None => common_end(&restarts(known, cx).map(|(_, restart)| restart).collect::<Option<Vec<_>>>()?),
    }
}

/// Whether every process that this node knows has started after this run ended.
pub(super) fn were_all_down(known: &Snapshot, cx: &Context<'_>, run: &LastRun) -> bool {
    restarts(known, cx).all(|(_, restart)| restart.is_some_and(|restart| restart.at >= run.until))
}

/// How the process of each node started, by this node's clock.
fn restarts<'a>(known: &'a Snapshot, cx: &'a Context<'_>) -> impl Iterator<Item = (&'a Slot, Option<Restart>)> {
    let others = known.peers.iter().map(|(slot, peer)| {
        (slot, peer.heartbeat.restart.map(|run| run.earlier_by(peer.clock_ahead_ms(cx).unwrap_or(0))))
    });
    others.chain([(&cx.options.slot, cx.restart)])
}

/// The end of the node that ran longest, if all of them were down at the same time. It stands for a node that has not come back.
fn common_end(restarts: &[Restart]) -> Option<LastRun> {
    let last = restarts.iter().map(|restart| restart.previous).max_by_key(|run| run.until)?;
    let were_all_down = restarts.iter().all(|restart| restart.at >= last.until);
    were_all_down.then_some(last)
}

impl Restart {
    fn earlier_by(self, ms: i64) -> Self {
        let shifted = |time: WallTime| WallTime(time.0.saturating_sub(ms));
        Self { previous: LastRun { until: shifted(self.previous.until), ..self.previous }, at: shifted(self.at) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_node_is_taken_to_have_ended_with_the_others_only_if_all_were_down() {
        let down = |from, to| Restart {
            previous: LastRun { incarnation: 1, until: WallTime(from), stop: Stop::Planned },
            at: WallTime(to),
        };
        assert_eq!(common_end(&[down(10, 900), down(20, 901)]).map(|run| run.until), Some(WallTime(20)));
        assert_eq!(common_end(&[down(10, 900), down(1, 2)]), None);
    }
}
