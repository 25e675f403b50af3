//! A damaged or wrong checkpoint is never used and never replaces a good one.

use std::path::{Path, PathBuf};

use hotspare_harness::broker::Broker;
use hotspare_harness::cluster::TestCluster;
use hotspare_harness::records::Rec;
use hotspare_harness::workload::{MESSY, Workload};
use hotspare_replica::checkpoint::{CheckpointFile, Directory, DirectoryOptions};
use hotspare_types::PartitionId;
use hotspare_windows::changelog::Counters;
use hotspare_windows::store::Store;

use super::{WITHIN, local};

fn folder(cluster: &TestCluster<'_>, node: usize) -> PathBuf {
    cluster.dir().join(format!("hotspare-{node}/data/checkpoints/0"))
}

/// The checkpoints of partition 0, the newest first.
fn files(folder: &Path) -> Vec<PathBuf> {
    let Ok(directory) = Directory::open::<Counters>(folder.to_owned(), DirectoryOptions::default()) else {
        return Vec::new();
    };
    directory.list().map_or_else(|_| Vec::new(), |all| all.into_iter().map(|listed| listed.path).collect())
}

/// Feeds until there are two checkpoints, then kills the node. A third remains if the node dies before it deletes the oldest.
fn feed_and_kill(cluster: &mut TestCluster<'_>, workload: &mut Workload) -> Vec<PathBuf> {
    let folder = folder(cluster, 0);
    let before = files(&folder);
    cluster.wait_until("there are two new checkpoints", WITHIN, |cluster| {
        cluster.broker.produce(&cluster.topic, &workload.chunk(20));
        let now = files(&folder);
        (now.len() >= 2 && now.iter().all(|file| !before.contains(file))).then_some(())
    });
    cluster.nodes[0].kill9();
    files(&folder)
}

#[test]
fn a_damaged_checkpoint_is_refused_and_the_next_source_is_used() {
    let mut cluster = TestCluster::of(Broker::shared(), 1, 1)
        .config(MESSY)
        .config("[drill]\nenabled = true\n[checkpoint]\ninterval = \"50ms\"")
        .start();
    let mut workload = Workload::new(31, 1);

    let kept = feed_and_kill(&mut cluster, &mut workload);
    let length = std::fs::metadata(&kept[0]).expect("a file").len();
    let file = std::fs::File::options().write(true).open(&kept[0]).expect("a file");
    file.set_len(length * 2 / 3).expect("cut off");
    cluster.nodes[0].start();
    cluster.wait_ready();
    let log = cluster.nodes[0].log_since_start();
    assert!(log.contains("checkpoint refused") && log.contains("it was cut off"), "{log}");
    assert!(log.contains("restored from a checkpoint"), "the older one is used:\n{log}");
    cluster.wait_clean();

    let kept = feed_and_kill(&mut cluster, &mut workload);
    for (number, path) in kept.iter().enumerate() {
        let mut bytes = std::fs::read(path).expect("a file");
        let at = bytes.len() / (number + 2);
        bytes[at] ^= 0x10;
        std::fs::write(path, bytes).expect("written");
    }
    cluster.nodes[0].start();
    cluster.wait_ready();
    let log = cluster.nodes[0].log_since_start();
    assert!(log.matches("checkpoint refused").count() >= 2 && log.contains("fails its checksum"), "{log}");
    assert!(log.contains("restoring from the changelog") && !log.contains("restored from a checkpoint"), "{log}");
    let discarded = cluster.nodes[0].metric("hotspare_checkpoints_discarded_total", "reason=\"checksum\"");
    assert_eq!(discarded, u32::try_from(kept.len()).ok().map(f64::from));
    assert_eq!(cluster.nodes[0].metric("hotspare_restore_seconds_count", "source=\"changelog\""), Some(1.0));
    cluster.wait_clean();

    let kept = feed_and_kill(&mut cluster, &mut workload);
    let config = std::fs::read_to_string(&cluster.nodes[0].config).expect("a configuration");
    std::fs::write(&cluster.nodes[0].config, config.replace("\"50ms\"", "\"2s\"")).expect("written");
    cluster.nodes[0].start_with_env(&[("HOTSPARE_FAILPOINTS", "checkpoint_write_error=error")]);
    cluster.wait_until("a checkpoint could not be written", WITHIN, |cluster| {
        cluster.broker.produce(&cluster.topic, &workload.chunk(5));
        cluster.nodes[0].log_since_start().contains("checkpoint not written").then_some(())
    });
    assert!(cluster.nodes[0].metric("hotspare_checkpoint_failures_total", "stage=\"write\"") > Some(0.0));
    assert_eq!(files(&folder(&cluster, 0)), kept, "what was there stays, and nothing half-written is there");
    cluster.wait_clean();
    cluster.nodes[0].kill9();
    cluster.nodes[0].start();
    cluster.wait_ready();
    assert!(cluster.nodes[0].log_since_start().contains("restored from a checkpoint"));
    cluster.wait_clean();
}

/// Writes a checkpoint with valid checksums that lacks one entry.
fn forget_an_entry(folder: &Path, cluster: &TestCluster<'_>, device: &[u8]) {
    let newest = files(folder).remove(0);
    let mut loaded = CheckpointFile::open(&newest).unwrap_or_else(|refused| panic!("{}", refused.reason));
    let mut store = Store::new(std::sync::Arc::clone(cluster.loaded_config().settings()), PartitionId(0));
    let mut kept = Vec::new();
    let mut forgotten = 0;
    loaded
        .for_each_entry(|key, value| {
            if key.windows(device.len()).any(|part| part == device) {
                forgotten += 1;
            } else {
                store.apply_changelog(key, Some(value)).expect("an entry");
                kept.push((key.to_vec(), value.to_vec()));
            }
        })
        .expect("read");
    store.flush();
    assert_eq!(forgotten, 2, "the series and its window are there");
    let mut header = loaded.header.clone();
    (header.entries, header.digest) = (store.entries(), store.digest());
    for file in files(folder) {
        std::fs::remove_file(file).expect("removed");
    }
    let directory = Directory::open::<Counters>(folder.to_owned(), DirectoryOptions::default()).expect("a folder");
    directory.write(&header, |sink| kept.iter().for_each(|(key, value)| sink(key, value))).expect("written");
}

#[test]
fn a_replica_whose_state_differs_is_found_by_its_digest_and_built_again() {
    let mut cluster = TestCluster::of(Broker::shared(), 3, 1)
        .config(MESSY)
        .config("[replication]\nstandbys = 2\n[checkpoint]\ninterval = \"50ms\"")
        .start();
    let mut workload = Workload::new(32, 1);
    // This device reports only once, so no later changelog record hides the missing entry.
    let mut quiet = Rec::new(0, "quiet", r#"{"device":"quiet","ts":1704067200,"value":1}"#);
    quiet.timestamp = 1_704_067_200_000;
    cluster.broker.produce(&cluster.topic, &[quiet]);
    cluster.broker.produce(&cluster.topic, &workload.chunk(100));
    let active = cluster.wait_active(0, WITHIN);
    let standby = (active + 1) % 3;
    let folder = folder(&cluster, standby);
    cluster.wait_until("the standby has a checkpoint", WITHIN, |cluster| {
        cluster.broker.produce(&cluster.topic, &workload.chunk(20));
        let newest = CheckpointFile::open(files(&folder).first()?).ok()?;
        (newest.header.entries > 0).then_some(())
    });
    cluster.nodes[standby].kill9();
    forget_an_entry(&folder, &cluster, b"quiet");
    cluster.nodes[standby].start();
    cluster.wait_until("the difference is found", WITHIN, |cluster| {
        cluster.broker.produce(&cluster.topic, &workload.chunk(5));
        cluster.nodes[standby].log_text().contains("state divergence").then_some(())
    });
    cluster.broker.produce(&cluster.topic, &workload.chunk(100));
    cluster.wait_until("it is built again and equal", WITHIN, |cluster| {
        let replica = local(cluster, standby, 0)?;
        (replica["role"] == "standby" && replica["digest_equal"] == true).then_some(())
    });
    let other = 3 - active - standby;
    assert!(!cluster.nodes[other].log_text().contains("state divergence"), "the other standby was right");
    // The rebuilt replica can be promoted.
    cluster.nodes[other].kill9();
    cluster.nodes[active].kill9();
    cluster.nodes[other].start();
    cluster.nodes[active].start();
    cluster.broker.produce(&cluster.topic, &workload.chunk(100));
    cluster.wait_ready();
    cluster.wait_clean();
}
