use std::io::{Read, Write};
use std::net::TcpListener;

use hotspare_api::Exit;
use hotspare_api::client::{ClientArgs, Format};
use hotspare_api::document::StatusDoc;
use hotspare_api::fixture::{healthy_view, snapshot, view};
use hotspare_api::status::{Snapshot, status};
use hotspare_cluster_core::view::Liveness;
use hotspare_types::units::Timespan;

use super::{StatusArgs, render, run};

fn document(change: impl FnOnce(&mut Snapshot)) -> StatusDoc {
    let mut snapshot = snapshot(view());
    change(&mut snapshot);
    status(&snapshot)
}

#[test]
fn the_status_is_shown_as_tables() {
    let expected = "\
plant-a 7f3c  DEGRADED: no promotable standby for 1; survives 0 failures; input lag 6 records
NODE          ID  STATE  ACTIVE  STANDBY  LAG REC  LAG S  SEEN
hotspare-0     3  live        1        0        0   0.00  21ms
hotspare-1 *   4  live        0        1     912k  41.20  34ms
hotspare-2    57  live        1        1        2   0.12     -
P  EPOCH  ACTIVE      SINCE  STANDBYS (lag)                PROMOTABLE  COMMIT AGE
0     42  hotspare-0  3d04h  hotspare-2 (2)                    1 of 1        33ms
1      9  hotspare-2  11m    hotspare-1 (912k, restoring)      0 of 1        12ms
* Raft leader, term 12.  LAG is the standbys'. SEEN is the time since the node's last report.
";
    assert_eq!(render(&document(|_| {})), expected);
}

#[test]
fn unknown_values_are_question_marks() {
    let text = render(&document(|snapshot| {
        let view = &mut snapshot.view;
        view.leader = None;
        view.cluster_id.clear();
        view.partitions[1].active = None;
        let node = &mut view.nodes[0];
        (node.state, node.last_heard_ms, node.report) = (Liveness::Unknown, None, None);
    }));
    for line in [
        "plant-a ?  OUTAGE: no quorum, so no failover is possible: no Raft leader that reaches one is known here; survives 0 failures; input lag unknown",
        "hotspare-0   3  ?           1        0        ?      ?     ?",
        "0     42  hotspare-0 (?)  3d04h  hotspare-2 (2)                    1 of 1           ?",
        "1      9  none            ?      hotspare-1 (912k, restoring)      0 of 1           ?",
        "Raft leader: ?, term 12.",
        "! node hotspare-0 is not heard of yet",
    ] {
        assert!(text.lines().any(|found| found == line), "{line}\n{text}");
    }
}

#[test]
fn a_node_that_knows_nothing_yet_can_be_shown() {
    let text = render(&document(|snapshot| {
        snapshot.view.nodes.clear();
        snapshot.view.partitions.clear();
    }));
    assert!(text.starts_with("plant-a 7f3c  OUTAGE: no partition is known here"), "{text}");
}

/// Runs `hotspare status` against a one-shot HTTP server that returns `document`.
fn command(document: &StatusDoc, change: impl FnOnce(&mut StatusArgs)) -> (Exit, String, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let body = serde_json::to_string(document).unwrap();
    let mut args = StatusArgs {
        client: ClientArgs {
            cluster: None,
            servers: vec![listener.local_addr().unwrap().to_string()],
            timeout: Timespan::from_secs(5),
            token_file: None,
            ca: None,
            format: Format::Table,
        },
        watch: None,
        partition: None,
        check: false,
    };
    change(&mut args);
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let _length = stream.read(&mut [0; 1024]).unwrap();
        let length = body.len();
        write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}").unwrap();
    });
    crate::failure::capture(|out| run(&args, out, &mut std::io::sink()))
}

#[test]
fn check_reports_health_in_its_exit_code() {
    let healthy = status(&snapshot(healthy_view()));
    let outage = document(|snapshot| snapshot.view.partitions[0].active = None);
    for (document, code) in [(healthy, Exit::Done), (document(|_| {}), Exit::Degraded), (outage, Exit::Outage)] {
        let (found, out, _) = command(&document, |args| args.check = true);
        assert_eq!(found, code, "{out}");
        assert!(!out.contains("NODE"), "{out}");
        assert_eq!(command(&document, |_| {}).0, Exit::Done, "only --check judges");
    }
}

#[test]
fn json_is_the_answer_of_the_node() {
    let document = document(|_| {});
    let (code, out, _) = command(&document, |args| args.client.format = Format::Json);
    assert_eq!(code, Exit::Done);
    assert_eq!(serde_json::from_str::<StatusDoc>(&out).unwrap(), document);
}

#[test]
fn one_partition_can_be_asked_for() {
    let (code, out, _) = command(&document(|_| {}), |args| args.partition = Some(1));
    assert!(code == Exit::Done && !out.contains("3d04h") && out.contains("912k, restoring"), "{out}");
    let (code, _, err) = command(&document(|_| {}), |args| args.partition = Some(9));
    assert_eq!((code, err.as_str()), (Exit::Usage, "there is no partition 9; the partition count is 2\n"));
}

#[test]
fn an_unreachable_node_is_exit_code_5() {
    let (code, out, err) = command(&document(|_| {}), |args| {
        args.client.servers = vec!["127.0.0.1:1".to_owned()];
    });
    assert_eq!((code, out.as_str()), (Exit::Unreachable, ""));
    assert!(err.starts_with("no node responded:\n  127.0.0.1:1: "), "{err}");
}
