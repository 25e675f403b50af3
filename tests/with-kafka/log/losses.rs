//! Scenarios in which clients find out what Kafka has kept.

use hotspare_kafka::{Chunk, CommitError, Log, LogEntry, Topic};
use hotspare_os::task::block_on;
use hotspare_types::{Offset, PartitionId};

use super::cluster::{Settings, Trace, message};

const P0: PartitionId = PartitionId(0);

/// Traces one chunk of each topic. Producer ids differ between clusters, so the trace only shows which are `own`.
fn read_back(t: &mut Trace<'_>, log: &dyn Log, own: i64, from: &[(Topic, Offset)]) {
    for Chunk { topic_id, start, stable, end, next, is_denied, entries } in
        block_on(log.read_back(P0, from)).expect("chunks")
    {
        assert!(!topic_id.is_empty() && !is_denied);
        t.line(format!("chunk: start {start}, stable {stable}, end {end}, next {next}"));
        for entry in entries {
            t.line(match entry {
                LogEntry::Record { producer_id, record, .. } => {
                    format!("{record:?}, own {:?}", producer_id.map(|id| id == own))
                }
                LogEntry::Marker { producer_id, is_commit } => {
                    format!("commit {is_commit}, own {}", producer_id == own)
                }
            });
        }
    }
}

pub fn reading_back(t: &mut Trace<'_>) {
    t.log_topics();
    let log = t.cluster.log();
    let mut writer = t.fence(&*log);
    t.transact(
        &mut *writer,
        &[message(Topic::Changelog, "1"), message(Topic::Changelog, "2"), message(Topic::Output, "3")],
    );
    t.wait_stable("windows");
    let topics = [Topic::Changelog, Topic::Output, Topic::DeadLetters];
    t.line(format!("writer ends: {:?}", topics.map(|topic| writer.end(topic))));
    let other = t.init("other");
    t.transaction("other", other, "changelog", 0, &[("aborted", None)], false);
    t.append("changelog", &[("plain", Some("4"))]);
    t.add("other", other, "changelog");
    t.produce("other", other, "changelog", 1, &[("undecided", Some("5"))]);
    // The start, the middle of a batch, a marker, the end, and beyond the end.
    for from in [0, 1, 2, 7, 99] {
        read_back(t, &*log, writer.producer_id(), &topics.map(|topic| (topic, Offset(from))));
    }
    t.cluster.delete_before("changelog", 3);
    read_back(t, &*log, writer.producer_id(), &[(Topic::Changelog, Offset(1))]);
    t.cluster.delete_topic("windows");
    assert!(block_on(log.read_back(P0, &[(Topic::Output, Offset(0))])).is_err());
}

pub fn power_cut(t: &mut Trace<'_>) {
    t.log_topics();
    let log = t.cluster.log();
    let mut writer = t.fence(&*log);
    t.transact(&mut *writer, &[message(Topic::Changelog, "kept")]);
    t.cluster.note_end("changelog");
    t.transact(&mut *writer, &[message(Topic::Changelog, "lost")]);
    // These topics lose one marker each.
    let hanging = [("lost-commit", true), ("lost-abort", false)];
    for (name, commit) in hanging {
        t.topic(name, Settings::default());
        let owner = t.init(name);
        t.add(name, owner, name);
        t.produce(name, owner, name, 0, &[("k", Some("hanging"))]);
        t.cluster.note_end(name);
        t.end(name, owner, commit);
    }
    let mut reader = t.reader(&*log, 0);
    t.follow(&mut *reader);
    let epoch = reader.leader_epoch(P0, Offset(4));
    t.cluster.cut_power();

    // The producer's next marker decides the hanging record, here the wrong way.
    for (name, commit) in hanging {
        let owner = t.init(name);
        t.look(name);
        t.transaction(name, owner, name, 0, &[("k", Some("next"))], !commit);
        t.look(name);
    }
    t.look("changelog");
    t.follow(&mut *reader);
    assert_eq!(t.lines.last().expect("a line"), "reader: truncated at 2");

    // The log grows past the old position, so only the leader epoch shows the loss.
    t.append("changelog", &[("k", Some("a")), ("k", Some("b"))]);
    t.append("changelog", &[("k", Some("c"))]);
    for next in [4, 2] {
        let mut resumed = log.reader(Topic::Changelog, "resumed").expect("a reader");
        resumed.resume(P0, Offset(next), epoch).expect("a partition");
        t.follow(&mut *resumed);
        t.line(format!("has a newer epoch: {}", resumed.leader_epoch(P0, Offset(5)) > epoch));
    }
    let behind_the_hole = block_on(writer.transact(&[message(Topic::Changelog, "refused")]));
    assert!(matches!(behind_the_hole, Err(CommitError::Aborted(_))), "{behind_the_hole:?}");
}
