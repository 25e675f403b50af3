//! Tests with valid files of another cluster, topic or partition.

use super::*;

#[test]
fn checkpoints_of_a_deleted_topic_do_not_displace_new_ones() {
    let folder = Folder::new();
    for offset in [1000, 2000] {
        let header = Header { changelog_topic_id: "topic-old".to_owned(), ..header_of(&small(), offset) };
        folder.write(&header, &small()).unwrap();
    }
    folder.write_small(7);
    assert_eq!(folder.offsets(), [7]);
    folder.write_small(8);
    assert_eq!(folder.offsets(), [8, 7]);
    assert_eq!(folder.offsets_with_set_aside().len(), 4, "the old ones are set aside");
}

#[test]
fn unrelated_files_are_ignored() {
    let (folder, ..) = Folder::with_one();
    for name in ["README", "1.ckpt", "+1-2.ckpt", "1-.ckpt", "x-1.ckpt", "99999999999999999999999-1.ckpt"] {
        fs::write(folder.directory.path().join(name), b"?").unwrap();
    }
    assert_eq!(folder.offsets(), [10]);
}

#[test]
fn a_foreign_checkpoint_is_refused_and_the_next_is_used() {
    let check = |change: fn(&mut Header), label, text| {
        let ((folder, ..), other, mut header) = (Folder::with_one(), Folder::new(), header_of(&small(), 20));
        change(&mut header);
        let foreign = other.write(&header, &small()).unwrap().path;
        let path = folder.directory.path().join(foreign.file_name().unwrap());
        fs::rename(foreign, &path).unwrap();
        let (loaded, refused) = folder.load(&Requirements { bounds: Some((Offset(5), Offset(500))), ..expect() });
        assert_eq!(loaded.unwrap().header.changelog_offset, Offset(10));
        assert_eq!(refused.iter().map(|it| it.reason.label).collect::<Vec<_>>(), [label]);
        assert_eq!(refused[0].to_string(), format!("checkpoint \"{}\" refused: {text}", path.display()));
    };
    let text =
        "it belongs to cluster \"other\", but this node belongs to \"plant\": check node.data_dir and cluster.name";
    check(|it| it.cluster = "other".into(), "cluster", text);
    let text = "it belongs to Kafka cluster kafka-b, this node is connected to kafka-a: check kafka.properties \"bootstrap.servers\"";
    check(|it| it.kafka_cluster_id = "kafka-b".into(), "kafka_cluster_id", text);
    let text = "it belongs to the changelog topic with id topic-b, but the topic now has id topic-a: the topic was deleted and recreated";
    check(|it| it.changelog_topic_id = "topic-b".into(), "topic_id", text);
    let text = "it belongs to partition 4, not to partition 3: the file was moved between folders";
    check(|it| it.partition = PartitionId(4), "partition", text);
    let text = "its settings hash is 00000000000000ab, but this node has feedbeefdeadcafe: \
        [input], [window], [output], [[alarm]] or [devices] has changed";
    check(|it| it.semantics_hash = 0xab, "semantics", text);
    let text = "it is 1d01h old, the changelog keeps tombstones for 1d00h (delete.retention.ms): the checkpoint may have missed deletions";
    check(|it| it.created_at_ms = expect().now_ms - 90_060_001, "age", text);
    let text = "its time is 5m ahead of this machine's clock, so its age is unknown: check the clock";
    check(|it| it.created_at_ms = expect().now_ms + 300_001, "age", text);
    let text = "it belongs to changelog offset 501, the changelog ends at 500: the changelog lost records that were committed, or was recreated";
    check(|it| it.changelog_offset = Offset(501), "offset", text);
}

#[test]
fn a_checkpoint_before_the_log_start_is_refused() {
    let (loaded, refused) =
        Folder::with_one().0.load(&Requirements { bounds: Some((Offset(11), Offset(20))), ..expect() });
    assert!(loaded.is_none());
    assert_eq!(
        refused[0].reason.to_string(),
        "it belongs to changelog offset 10, the changelog begins at 11: the records between them are gone"
    );
}

#[test]
fn a_newer_format_is_refused_with_both_versions() {
    let (folder, _, mut bytes) = Folder::with_one();
    bytes[8] = 9;
    let reason = folder.refusal_of(&bytes);
    assert_eq!(reason.label, "format");
    assert_eq!(
        reason.to_string(),
        "it has format 9, this version reads 1 to 2: it was written by another version of hotspare"
    );
}

#[test]
fn unknown_requirements_are_not_checked() {
    let unknown = Requirements { identity: LogIdentity::default(), age_max_ms: None, now_ms: i64::MAX, ..expect() };
    assert!(Folder::with_one().0.load(&unknown).0.is_some());
}
