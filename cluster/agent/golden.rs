//! Checks that the files and messages of every format level can still be read.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use hotspare_cluster_core::drill::{Fault, Verdict};
use hotspare_cluster_core::history::{EventKind, Evidence, Incident, NodeRef, Phases, Reason};
use hotspare_cluster_core::operation::{
    ForwardedRequest, OperationError, OperationKind, OperationRequest, OperationResponse, PartitionSelector, Preflight,
    TokenHash,
};
use hotspare_cluster_core::report::{HandoverMessage, HandoverStep, PromotionOutcome, PromotionResult};
use hotspare_cluster_core::state::{Batch, Command, NewNode, OrderCommand, Timing, WithheldCommand};
use hotspare_types::sensors::release::{DeviceMove, NameHash, ReleaseKind};
use hotspare_types::{
    CheckpointChunk, ChunkRequest, Epoch, FORMAT_LEVEL, IncidentKind, InputPosition, NodeId, Offset, OperationId,
    PartitionId, PromotionPhases, Slot, WallTime,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::identity;
use crate::raft::offline;
use crate::transport::{AgedReport, Hello, Notice, Report, Request, Response};

fn folder(level: u32) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("golden/level-{level}"))
}

/// A data folder written at format level 1.
fn data_of_level_1() -> tempfile::TempDir {
    let data = tempfile::tempdir().unwrap();
    std::fs::create_dir(data.path().join("raft")).unwrap();
    for (from, to) in [("identity", "identity"), ("raft-log", "raft/log"), ("raft-snapshot", "raft/snapshot")] {
        std::fs::copy(folder(1).join(from), data.path().join(to)).unwrap();
    }
    data
}

#[test]
fn identity_log_and_snapshot_of_level_1_are_read() {
    let data = data_of_level_1();
    let identity = identity::load(data.path(), "plant", &Slot("hotspare-0".into())).unwrap();
    assert_eq!((identity.node_id, identity.removed, identity.format_level), (NodeId(1), false, 0));
    let read = offline::read(&data.path().join("raft"), 100).unwrap();
    assert_eq!(read.state.cluster_id, identity.cluster_id);
    let epochs: Vec<_> = read.state.partitions.values().map(|p| (p.epoch, p.active)).collect();
    assert_eq!(epochs, [(Epoch(2), Some(NodeId(1))); 2]);
    assert_eq!(read.voters.into_iter().collect::<Vec<_>>(), [NodeId(1)]);
    assert!(read.state.partitions.values().all(|entry| entry.had_state));
    let node = &read.state.nodes[&NodeId(1)];
    assert_eq!((node.leaving, node.lost, node.format_level), (None, false, 0), "what came later is absent");
    assert_eq!(read.state.format_level, 0);
    let kinds: Vec<_> = read.state.history.events.iter().map(|event| event.kind).collect();
    assert!(kinds.contains(&EventKind::Initial) && kinds.contains(&EventKind::Failover), "{kinds:?}");
}

#[test]
fn level_1_handshakes_and_heartbeats_are_decoded() {
    fn decode<T: DeserializeOwned>(name: &str) -> T {
        let bytes = std::fs::read(folder(1).join(name)).unwrap();
        assert_eq!(bytes[0], 1, "the format of our own messages");
        serde_json::from_slice(&bytes[1..]).unwrap()
    }
    let hello: Hello = decode("hello");
    assert_eq!((hello.cluster_name.as_str(), hello.protocol_highest), ("plant", 1));
    assert_eq!((hello.version.as_str(), hello.format_level, hello.cluster_level), ("", 0, 0));
    let Notice::Heartbeat(heartbeat) = decode("heartbeat") else { panic!("a heartbeat") };
    assert_eq!((heartbeat.node_id, heartbeat.format_level), (NodeId(1), 0));
    assert_eq!(hotspare_cluster_core::compat::level(heartbeat.format_level), 1);
    assert_eq!(heartbeat.report.replicas.len(), 2);
    assert_eq!(heartbeat.report.replicas[0].waiting_ms, 0);
}

/// Decodes a message of the given kind and encodes it again.
fn round_trip(kind: &str, message: Value) -> Value {
    fn through<T: Serialize + DeserializeOwned>(message: Value) -> Value {
        let read: T = serde_json::from_value(message).unwrap();
        serde_json::to_value(read).unwrap()
    }
    match kind {
        "command" => through::<Command>(message),
        "notice" => through::<Notice>(message),
        "request" => through::<Request>(message),
        "response" => through::<Response>(message),
        other => panic!("a golden line of the unknown kind {other}"),
    }
}

/// Whether `now` contains everything in `then`. Additional fields are allowed.
fn contains(now: &Value, then: &Value) -> bool {
    match (now, then) {
        (Value::Object(now), Value::Object(then)) => {
            then.iter().all(|(key, value)| now.get(key).is_some_and(|found| contains(found, value)))
        }
        (Value::Array(now), Value::Array(then)) => {
            now.len() == then.len() && now.iter().zip(then).all(|(now, then)| contains(now, then))
        }
        (now, then) => now == then,
    }
}

/// The file with one sample of each message that a format level added or changed.
fn path(level: u32) -> PathBuf {
    folder(level).join("messages.jsonl")
}

fn lines() -> Vec<(String, Value)> {
    (2..=FORMAT_LEVEL).flat_map(lines_of).collect()
}

fn lines_of(level: u32) -> Vec<(String, Value)> {
    let text = std::fs::read_to_string(path(level)).unwrap_or_default();
    let line = |line: &str| {
        let line: Value = serde_json::from_str(line).unwrap();
        (line["kind"].as_str().unwrap().to_owned(), line["message"].clone())
    };
    text.lines().map(line).collect()
}

#[test]
fn every_message_that_was_ever_written_is_read_and_means_the_same() {
    let lines = lines();
    assert!(lines.len() >= 40, "{} lines", lines.len());
    for (kind, then) in lines {
        let now = round_trip(&kind, then.clone());
        assert!(contains(&now, &then), "{kind}\nthen {then}\nnow  {now}");
    }
}

#[test]
fn every_current_message_has_a_golden_line() {
    let known = lines();
    let missing: Vec<_> = samples().into_iter().filter(|sample| !known.contains(sample)).collect();
    if std::env::var_os("HOTSPARE_WRITE_GOLDEN").is_some() {
        let all = lines_of(FORMAT_LEVEL).into_iter().chain(missing);
        let text: String = all
            .map(|(kind, message)| format!("{}\n", serde_json::json!({ "kind": kind, "message": message })))
            .collect();
        std::fs::create_dir_all(folder(FORMAT_LEVEL)).unwrap();
        return std::fs::write(path(FORMAT_LEVEL), text).unwrap();
    }
    assert!(missing.is_empty(), "HOTSPARE_WRITE_GOLDEN=1 adds them: {missing:#?}");
}

fn samples() -> Vec<(String, Value)> {
    let mut all = Vec::new();
    all.extend(commands().iter().map(|c| ("command".to_owned(), serde_json::to_value(c).unwrap())));
    all.extend(notices().iter().map(|n| ("notice".to_owned(), serde_json::to_value(n).unwrap())));
    all.extend(requests().iter().map(|r| ("request".to_owned(), serde_json::to_value(r).unwrap())));
    all.extend(responses().iter().map(|r| ("response".to_owned(), serde_json::to_value(r).unwrap())));
    all
}

const P: PartitionId = PartitionId(3);
const AT: WallTime = WallTime(1_772_373_731_532);

fn slot() -> Slot {
    Slot("hotspare-1".into())
}

fn outcome() -> PromotionOutcome {
    PromotionOutcome {
        partition: P,
        epoch: Epoch(43),
        result: PromotionResult::Superseded { seen: Epoch(44) },
        phases_ms: PromotionPhases { fence: 14.5, ..PromotionPhases::default() },
        records_caught_up: 212,
        readings_replayed: 940,
        pause_ms: Some(24.5),
        since_commit_ms: None,
    }
}

fn new_node() -> NewNode {
    NewNode {
        node_id: NodeId(0),
        slot: slot(),
        address: "hotspare-1:7400".into(),
        zone: "z1".into(),
        store_uuid: "disk".into(),
    }
}

fn operations() -> Vec<OperationKind> {
    let which = PartitionSelector::Partitions(vec![P]);
    vec![
        OperationKind::Switchover { which: which.clone(), to: Some(slot()), allow_cold: true },
        OperationKind::Failover {
            which: PartitionSelector::Node(slot()),
            to: None,
            allow_cold: false,
            allow_nofailover: true,
        },
        OperationKind::Switchover { which: PartitionSelector::All, to: None, allow_cold: false },
        OperationKind::Pause { partition: Some(P), for_ms: 3_600_000 },
        OperationKind::Resume { partition: None },
        OperationKind::Drain { slot: slot(), evacuate: true },
        OperationKind::Undrain { slot: slot() },
        OperationKind::Remove { slot: slot() },
        OperationKind::Replace { slot: slot() },
        OperationKind::Finalize { level: 3 },
        OperationKind::ChangeVersion { slot: slot(), version_before: "0.7.0".into(), version: "0.7.1".into() },
        OperationKind::Configure { settings: "{}".into(), before: Some("7f3c".into()) },
        OperationKind::RestartInput { which: which.clone(), from: InputPosition::Start },
        OperationKind::ResetDevice { device: "meter-7".into(), time: Some(WallTime(0)) },
        OperationKind::ResetLogTime,
        OperationKind::ForgetDevice { device: "meter-7".into(), others: Vec::new() },
        OperationKind::ForgetDevice { device: "meter-7".into(), others: vec!["meter-8".into()] },
        OperationKind::ReleaseDevices {
            moves: vec![DeviceMove {
                from: PartitionId(1),
                name: NameHash::of("meter-7", None),
                kind: ReleaseKind::Alarms,
                newest_ms: 5,
            }],
        },
        OperationKind::AdoptPartitions { count: 14, inputs: Vec::new() },
        OperationKind::Drill { scenarios: vec!["kill".into()], for_ms: 30_000 },
        OperationKind::TargetDrill { drill: OperationId(812), slots: vec![slot()] },
        OperationKind::FinishDrill {
            drill: OperationId(812),
            verdicts: BTreeMap::from([("kill".into(), Verdict::Pass)]),
            detail: "pass".into(),
        },
        OperationKind::UnsafeRecover {
            lost: vec![NodeRef { slot: slot(), node_id: NodeId(4) }],
            cluster_id_before: "7f3c".into(),
        },
    ]
}

fn request(kind: OperationKind) -> OperationRequest {
    OperationRequest {
        kind,
        by: "alice".into(),
        reason: "rack 4".into(),
        request_id: Some("r1".into()),
        dry_run: false,
        changes: Vec::new(),
    }
}

fn commands() -> Vec<Command> {
    let order = OrderCommand {
        partition: P,
        expected: Epoch(42),
        epoch: Epoch(43),
        target: NodeId(3),
        target_incarnation: 77,
        standbys: vec![NodeId(4)],
        kind: EventKind::Failover,
        reason: Reason::Stuck,
        by: Some("alice".into()),
        at: AT,
        evidence: vec![Evidence { seen_by: slot(), what: "loop_stopped 1240 ms".into(), at_ms: 1.5 }],
        phases_ms: Phases { detect: 1.5, ..Phases::default() },
        passed_over: Vec::new(),
        waited_ms: None,
        antiflap_window_ms: 600_000,
        operation: Some(OperationId(812)),
    };
    let mut all = vec![
        Command::Form { cluster_id: "7f3c".into(), nodes: vec![new_node()], format_level: 3 },
        Command::Allot { node: new_node(), replaces: Some(NodeId(4)) },
        Command::NodeUp {
            node: NodeId(3),
            incarnation: 77,
            address: "hotspare-0:7400".into(),
            zone: String::new(),
            format_level: 2,
        },
        Command::NodeVersion { node: NodeId(3), version: "0.7.0".into(), at: AT },
        Command::Stopping { node: NodeId(3), incarnation: 77 },
        Command::GiveUp { operation: OperationId(812), partition: P, detail: "no_candidate".into(), at: AT },
        Command::TaskEnded { operation: OperationId(812), partition: P, is_done: true, detail: "done".into(), at: AT },
        Command::Drained { node: NodeId(3), at: AT },
        Command::Withheld(Box::new(WithheldCommand { partition: P, why: Some("paused".into()), event: None })),
        Command::Tombstone { node: NodeId(4), at: AT },
        Command::CreatePartitions { count: 12, inputs: Vec::new() },
        Command::Order(Box::new(order)),
        Command::SetStandbys { partition: P, revision: 9, standbys: vec![NodeId(3), NodeId(57)] },
        Command::Outcome { outcome: outcome(), timing: Some(Timing { total_ms: 45.5, ..Timing::default() }), at: AT },
        Command::Outcome {
            outcome: outcome(),
            timing: Some(Timing { total_ms: 9_500.0, waited_for_broker: true, ..Timing::default() }),
            at: AT,
        },
        Command::EpochSeen { partition: P, seen: Epoch(44) },
        Command::Fenced { partition: P, node: NodeId(3), epoch: Epoch(43) },
        Command::FalsePositive { node: NodeId(3), incarnation: 77 },
        Command::CaughtUp { partition: P, epoch: Epoch(43), resumed_at: AT, took_ms: 120 },
        Command::Protected { at: AT },
        Command::Note { seq: 118, text: "rack power".into(), incident: None, standstill: None },
        Command::Note {
            standstill: None,
            seq: 118,
            text: "outputs_lost: 2 windows".into(),
            incident: Some(Incident {
                at: AT,
                node: slot(),
                partition: P,
                kind: IncidentKind::OutputsLost,
                detail: "2 windows".into(),
            }),
        },
    ];
    let begin = |kind| Command::Begin { request: Box::new(request(kind)), steps: vec![(P, Epoch(42))], at: AT };
    all.extend(operations().into_iter().map(begin));
    all
}

fn notices() -> Vec<Notice> {
    let message = |step| Notice::Handover(HandoverMessage { partition: P, epoch: Epoch(43), step });
    let left = HandoverStep::Left { next_input: Some(Offset(912)), stopped_ms: 1.5, last_commit_ms: 3.5 };
    let assignment = hotspare_cluster_core::assignment::Assignment {
        epoch: Epoch(43),
        active: Some(NodeId(3)),
        active_incarnation: 77,
        standbys: vec![NodeId(4)],
        order: None,
        revision: 9,
        adopted: true,
        starts_topic: false,
        had_state: true,
        input: None,
    };
    vec![Notice::Goodbye, Notice::Assigned(vec![(P, assignment)]), message(HandoverStep::Ready), message(left)]
}

fn requests() -> Vec<Request> {
    let forwarded = |token| {
        Request::Operation(Box::new(ForwardedRequest {
            request: request(OperationKind::Resume { partition: None }),
            token,
        }))
    };
    let inject = |token| Request::Inject { drill: OperationId(812), fault: Fault::Freeze { for_ms: 5_000 }, token };
    let token = Some(TokenHash([7; 32]));
    let standstill = Report::Standstill {
        cause: hotspare_cluster_core::history::StandstillCause::NoProgress,
        partitions: vec![(P, Epoch(43), 2_500)],
    };
    let message =
        ChunkRequest { partition: P, file: Some("00000000000000000007-9.ckpt".into()), at: 262_144, bytes_max: 9 };
    vec![
        Request::Propose(Batch { commands: [Command::CreatePartitions { count: 12, inputs: Vec::new() }].into() }),
        Request::Outcome(outcome()),
        Request::Reports(vec![AgedReport { report: Report::Outcome(outcome()), age_ms: 12.5 }]),
        Request::Reports(vec![
            AgedReport { report: Report::CaughtUp { partition: P, epoch: Epoch(43), took_ms: 120 }, age_ms: 1.5 },
            AgedReport { report: standstill, age_ms: 250.0 },
            AgedReport {
                report: Report::Outcome(PromotionOutcome { since_commit_ms: Some(80.5), ..outcome() }),
                age_ms: 1.5,
            },
        ]),
        Request::Query(crate::PeerQuery { target: "/v1/alarms?device=a".into(), partitions: vec![P], token }),
        Request::ViewOf(slot()),
        Request::Proof { slot: slot(), incarnation: 77 },
        Request::Form { cluster_id: "7f3c".into(), members: vec![(NodeId(1), slot())] },
        Request::Join(new_node()),
        forwarded(None),
        forwarded(token),
        Request::Chunk(message),
        inject(None),
        inject(token),
    ]
}

fn responses() -> Vec<Response> {
    let chunk = CheckpointChunk {
        file: "00000000000000000007-9.ckpt".into(),
        changelog_offset: Offset(7),
        total: 3,
        at: 0,
        bytes: vec![0, 255, 7],
    };
    let refused = Preflight { allowed: false, detail: "why".into(), partitions: Vec::new() };
    vec![
        Response::Done,
        Response::NotLeader(Some(NodeId(3))),
        Response::Failed("why".into()),
        Response::View(None),
        Response::Proof { proved: true, node_id: NodeId(3), last_log_index: 812 },
        Response::Joined { cluster_id: "7f3c".into(), node_id: NodeId(57) },
        Response::Wait("why".into()),
        Response::Operation(Ok(OperationResponse::Begun(OperationId(812)))),
        Response::Operation(Ok(OperationResponse::WouldDo(refused.clone()))),
        Response::Operation(Err(OperationError::NoLeader)),
        Response::Operation(Err(OperationError::Refused(Box::new(refused)))),
        Response::Chunk(Some(chunk)),
        Response::Query(Ok("[]".into())),
        Response::Injected(Ok(100)),
        Response::Injected(Err("why".into())),
    ]
}

#[test]
fn the_state_survives_its_own_commands_of_every_kind() {
    // Count the command kinds, so that a missing sample is noticed.
    let mut state = hotspare_cluster_core::state::State::default();
    let mut applied = BTreeMap::new();
    for (index, command) in (1..).zip(commands()) {
        let name = serde_json::to_value(&command).unwrap()["do"].as_str().unwrap().to_owned();
        applied.insert(name, state.apply(index, command, 100));
    }
    assert_eq!(applied.len(), 21, "{:?}", applied.keys());
    let json = serde_json::to_string(&state).unwrap();
    assert_eq!(serde_json::from_str::<hotspare_cluster_core::state::State>(&json).unwrap(), state);
}
