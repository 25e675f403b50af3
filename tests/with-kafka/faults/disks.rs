//! Full and read-only disks. Existing files stay intact, and the error names the file and the repair. The replica keeps
//! running, because following and promotion need no disk.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use hotspare_harness::broker::Broker;
use hotspare_harness::cluster::TestCluster;
use hotspare_harness::disk::Disk;
use hotspare_harness::node::Node;
use hotspare_harness::skip;
use hotspare_harness::workload::{MESSY, Workload};

use super::{WITHIN, commit, local};

/// The standby that uses the faulty disk.
const VICTIM: usize = 2;
const TOKEN: &str = "alice-0123456789-0123456789-0123456789";
const SETTINGS: &str = "[replication]\nstandbys = 2\n[checkpoint]\ninterval = \"100ms\"";

fn prepared() -> TestCluster<'static> {
    let cluster = TestCluster::of(Broker::shared(), 3, 1).config(MESSY).config(SETTINGS);
    cluster.node_config(VICTIM, "[node]\nnofailover = true").prepare()
}

fn start(cluster: &mut TestCluster<'_>) {
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    cluster.wait_active(0, WITHIN);
}

/// The content of each checkpoint file in a folder.
fn content(folder: &Path) -> BTreeMap<String, Vec<u8>> {
    let files = std::fs::read_dir(folder).into_iter().flatten().flatten();
    files
        .filter_map(|file| Some((file.file_name().to_string_lossy().into_owned(), std::fs::read(file.path()).ok()?)))
        .collect()
}

fn wait_checkpoints(cluster: &mut TestCluster<'_>, workload: &mut Workload, folder: &Path) {
    let before = content(folder);
    cluster.wait_until("there are two new checkpoints", WITHIN, |cluster| {
        cluster.broker.produce(&cluster.topic, &workload.chunk(20));
        let now = content(folder);
        (now.len() == 2 && now.keys().all(|name| name.ends_with(".ckpt") && !before.contains_key(name))).then_some(())
    });
}

/// Feeds until the victim has logged further checkpoint failures with this error.
fn wait_refused(cluster: &mut TestCluster<'_>, workload: &mut Workload, error: &str) {
    let refusals = |cluster: &TestCluster<'_>| {
        let log = cluster.nodes[VICTIM].log_text();
        log.lines().filter(|line| line.contains("checkpoint not written") && line.contains(error)).count()
    };
    let before = refusals(cluster);
    cluster.wait_until("checkpoints are refused twice", WITHIN, |cluster| {
        cluster.broker.produce(&cluster.topic, &workload.chunk(20));
        (refusals(cluster) >= before + 2).then_some(())
    });
    let log = cluster.nodes[VICTIM].log_text();
    let line = log.lines().rev().find(|line| line.contains("checkpoint not written")).expect("just seen");
    for part in ["checkpoints/0/", ".ckpt", "free space"] {
        assert!(line.contains(part), "{part}: {line}");
    }
}

/// Feeds until the victim has applied a new commit of the active.
fn wait_followed(cluster: &mut TestCluster<'_>, workload: &mut Workload) {
    let before = commit(cluster, VICTIM, 0);
    assert!(before.is_some());
    cluster.wait_until("the victim goes on following", WITHIN, |cluster| {
        cluster.broker.produce(&cluster.topic, &workload.chunk(20));
        let replica = local(cluster, VICTIM, 0)?;
        (replica["progress"]["commit"].as_u64() > before && replica["digest_equal"] == true).then_some(())
    });
}

fn problems(cluster: &TestCluster<'_>, node: usize) -> String {
    cluster.nodes[node].status().map_or_else(String::new, |status| status["problems"].to_string())
}

#[test]
fn a_full_disk_stops_checkpoints_and_raft_there_and_nothing_else() {
    let mut cluster = prepared();
    let data = cluster.dir().join(format!("hotspare-{VICTIM}/data"));
    let disk = match Disk::in_memory(&data, 1024) {
        Ok(disk) => disk,
        Err(reason) => return skip("a full disk", &reason),
    };
    start(&mut cluster);
    let mut workload = Workload::new(81, 1);
    let folder = data.join("checkpoints/0");
    wait_checkpoints(&mut cluster, &mut workload, &folder);
    disk.fill();
    // A checkpoint may have been in progress when the disk filled up.
    wait_refused(&mut cluster, &mut workload, "No space left");
    let kept = content(&folder);
    wait_refused(&mut cluster, &mut workload, "No space left");
    assert_eq!(kept.len(), 2);
    assert!(content(&folder) == kept, "the old checkpoints stay as they are, and nothing half-written is there");
    assert!(problems(&cluster, VICTIM).contains("checkpoint"), "{}", problems(&cluster, VICTIM));
    let named = format!("the disk of {} failed", cluster.nodes[VICTIM].slot);
    cluster.wait_until("another node names the disk", WITHIN, |cluster| {
        problems(cluster, 0).contains(&named).then_some(())
    });
    wait_followed(&mut cluster, &mut workload);

    let (probe, log) = (data.join("raft/probe").display().to_string(), data.join("raft/log").display().to_string());
    cluster.wait_until("the probe of the idle Raft log fails", WITHIN, |cluster| {
        problems(cluster, VICTIM).contains(&probe).then_some(())
    });
    // Failovers append to the Raft log until the victim's last page is full. Raft then stops on the victim, and the
    // other nodes continue.
    let said = cluster.wait_until("the victim says that raft has stopped there", WITHIN, |cluster| {
        let said = problems(cluster, VICTIM);
        if said.contains(&log) {
            return Some(said);
        }
        let active = cluster.active_of(0)?;
        cluster.nodes[active].kill9();
        cluster.nodes[active].start();
        std::thread::sleep(Duration::from_millis(500));
        None
    });
    for part in ["raft has stopped", "No space left", "resumes by itself"] {
        assert!(said.contains(part), "{part}: {said}");
    }
    assert_eq!(cluster.nodes[VICTIM].metric("hotspare_raft_stopped", ""), Some(1.0));
    let ready = cluster.nodes[VICTIM].http_get("/readyz?verbose").expect("it answers");
    assert!(ready.status == 503 && ready.body.contains("raft"), "{}", ready.body);
    assert_eq!(cluster.nodes[VICTIM].http_get("/livez").expect("it answers").status, 200);
    cluster.wait_until("another node is active", WITHIN, |cluster| cluster.active_of(0));
    cluster.wait_until("the two others have a leader", WITHIN, |cluster| {
        cluster.raft_leader().filter(|leader| *leader != VICTIM)
    });
    wait_followed(&mut cluster, &mut workload);

    disk.free();
    cluster.wait_ready();
    wait_checkpoints(&mut cluster, &mut workload, &folder);
    assert!(!problems(&cluster, VICTIM).contains("checkpoint"), "{}", problems(&cluster, VICTIM));
    cluster.nodes[VICTIM].kill9();
    cluster.nodes[VICTIM].start();
    cluster.wait_ready();
    let log = cluster.nodes[VICTIM].log_text();
    let life = log.rsplit("--- start").next().unwrap_or_default();
    assert!(life.contains("restored from a checkpoint"), "{life}");
    assert!(!problems(&cluster, VICTIM).contains("raft has stopped"));
    wait_followed(&mut cluster, &mut workload);
    cluster.wait_clean();
    cluster.nodes.iter_mut().for_each(Node::kill9);
    drop(disk);
}

#[test]
fn with_all_disks_full_no_node_promises_a_failover_and_raft_resumes_when_there_is_space() {
    let tokens = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&tokens, format!("alice operate {TOKEN}\n")).expect("a file");
    let auth = format!("[auth]\ntokens_file = {:?}", tokens.path());
    let mut cluster = TestCluster::of(Broker::shared(), 3, 1).config(MESSY).config(SETTINGS).config(&auth).prepare();
    let disks = (0..3).map(|node| Disk::in_memory(&cluster.dir().join(format!("hotspare-{node}/data")), 1024));
    let disks: Vec<Disk> = match disks.collect() {
        Ok(disks) => disks,
        Err(reason) => return skip("full disks", &reason),
    };
    start(&mut cluster);
    let mut workload = Workload::new(83, 1);
    disks.iter().for_each(Disk::fill);
    cluster.wait_until("a checkpoint fails", WITHIN, |cluster| {
        cluster.broker.produce(&cluster.topic, &workload.chunk(20));
        problems(cluster, 0).contains(".ckpt").then_some(())
    });
    // Operations use up the last page of each Raft log.
    cluster.wait_until("every node says that raft has no quorum", WITHIN, |cluster| {
        let pause = serde_json::json!({ "for": "1s", "reason": "fills the Raft log" });
        let _ = cluster.nodes[0].http_post_as(TOKEN, "/v1/pause", &pause);
        (0..3).all(|node| problems(cluster, node).contains("cannot write the Raft log")).then_some(())
    });
    for node in &cluster.nodes {
        let status = node.status().expect("it answers");
        assert!(
            status["tolerance"] == 0 && status["has_quorum"] == false && status["predicted_ms"].is_null(),
            "{status}"
        );
        for peer in status["nodes"].as_array().expect("a list") {
            assert!(peer["stop_objections"].to_string().contains("cannot write the Raft log"), "{peer}");
        }
        assert_eq!(node.metric("hotspare_raft_has_leader", ""), Some(0.0));
    }

    disks.iter().for_each(Disk::free);
    cluster.wait_ready();
    cluster.wait_until("no disk problem is left, though no input arrives", WITHIN, |cluster| {
        (0..3).all(|node| !problems(cluster, node).contains("No space left")).then_some(())
    });
    let history = |cluster: &TestCluster<'_>, node: usize| {
        ["/v1/history", "/v1/operations"].map(|path| cluster.nodes[node].http_get(path).expect("it answers").body)
    };
    let active = cluster.wait_until("there is an active", WITHIN, |cluster| cluster.active_of(0));
    cluster.nodes[active].kill9();
    cluster.wait_until("a standby takes over", WITHIN, |cluster| cluster.active_of(0).filter(|node| *node != active));
    // The restarted node reads its log from the disk. It would differ if the log were torn, or if the others had applied an entry twice.
    cluster.nodes[active].start();
    cluster.wait_ready();
    cluster.wait_until("all nodes have the same history", WITHIN, |cluster| {
        (0..3).all(|node| history(cluster, node) == history(cluster, active)).then_some(())
    });
    cluster.broker.produce(&cluster.topic, &workload.chunk(20));
    cluster.wait_clean();
    cluster.nodes.iter_mut().for_each(Node::kill9);
    drop(disks);
}

#[test]
fn a_disk_that_can_only_be_read_is_named_and_a_repaired_one_is_used_again() {
    let mut cluster = prepared();
    let data = cluster.dir().join(format!("hotspare-{VICTIM}/data"));
    let disk = match Disk::breakable(&data, 16) {
        Ok(disk) => disk,
        Err(reason) => return skip("a disk that can only be read", &reason),
    };
    start(&mut cluster);
    let mut workload = Workload::new(82, 1);
    let folder = data.join("checkpoints/0");
    wait_checkpoints(&mut cluster, &mut workload, &folder);
    disk.fail();
    wait_refused(&mut cluster, &mut workload, "Read-only file system");
    let kept = content(&folder);
    wait_refused(&mut cluster, &mut workload, "Read-only file system");
    assert!(kept.len() >= 2 && content(&folder) == kept);
    wait_followed(&mut cluster, &mut workload);
    // The node refuses to start on a read-only disk, and names the file and the repair.
    cluster.nodes[VICTIM].kill9();
    cluster.nodes[VICTIM].start();
    cluster.nodes[VICTIM].wait_exit_code(1, WITHIN);
    let said = cluster.nodes[VICTIM].log_tail(3);
    for part in [&*data.display().to_string(), "Read-only file system", "Repair: "] {
        assert!(said.contains(part), "{part}: {said}");
    }
    let disk = disk.repaired().expect("it can be repaired");
    cluster.nodes[VICTIM].start();
    cluster.wait_ready();
    let log = cluster.nodes[VICTIM].log_text();
    let life = log.rsplit("--- start").next().unwrap_or_default();
    assert!(life.contains("restored from a checkpoint"), "{life}");
    wait_checkpoints(&mut cluster, &mut workload, &folder);
    cluster.wait_clean();
    cluster.nodes.iter_mut().for_each(Node::kill9);
    drop(disk);
}
