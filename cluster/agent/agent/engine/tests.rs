use hotspare_cluster_core::raft_status::RaftStatus;
use hotspare_cluster_core::state::{NewNode, State};
use hotspare_cluster_core::tuning::Tuning;
use hotspare_types::{FORMAT_LEVEL, IncidentKind, IncidentReport, PartitionId, WallTime};

use super::*;
use crate::agent::snapshot::Local;
use crate::identity::Identity;
use crate::options::Options;

fn slot(id: u64) -> Slot {
    Slot(format!("n{id}"))
}

fn options() -> Options {
    Options {
        cluster_name: "plant".into(),
        slot: slot(1),
        zone: String::new(),
        expected_slots: Vec::new(),
        seeds: Vec::new(),
        listen: slot(1).0,
        advertise: slot(1).0,
        data_dir: Default::default(),
        standbys: 1,
        tuning: Tuning::default(),
        replicas_here: true,
        nofailover: false,
        preferred: false,
        tls: None,
        version: "0.5.0".into(),
        format_level: FORMAT_LEVEL,
        meters: Default::default(),
    }
}

/// Node 1 of three connected voters. Node 2 leads Raft, and each incarnation equals its node id.
struct World {
    engine: Engine,
    now: Moment,
    raft: RaftStatus,
    state: State,
}

impl World {
    fn new() -> Self {
        let node = |id| NewNode {
            node_id: NodeId(id),
            slot: slot(id),
            address: slot(id).0,
            zone: String::new(),
            store_uuid: id.to_string(),
        };
        let mut state = State::default();
        _ = state.apply(
            1,
            Command::Form { cluster_id: "id".into(), nodes: [1, 2, 3].map(node).into(), format_level: FORMAT_LEVEL },
            100,
        );
        let raft = RaftStatus {
            leader: Some(NodeId(2)),
            last_log_index: Some(1),
            voters: [1, 2, 3].map(NodeId).into(),
            ..RaftStatus::default()
        };
        let mut world = Self { engine: Engine::new(Snapshot::new(&options())), now: Moment::ZERO, raft, state };
        let Action::SendHeartbeats(Some((_, own))) = world.handle(Event::HeartbeatDue(Vec::new())).remove(0) else {
            panic!("the first heartbeat has no report")
        };
        for id in [2, 3] {
            world.observe(id, Observation::Connected { incarnation: id });
            let heartbeat = Box::new(Heartbeat {
                node_id: NodeId(id),
                address: slot(id).0,
                report: Default::default(),
                ..*own.clone()
            });
            world.handle(Event::Heartbeat { slot: slot(id), incarnation: id, heartbeat, at: world.now });
        }
        world
    }

    fn handle(&mut self, event: Event) -> Vec<Action> {
        let identity = Identity {
            cluster_name: "plant".into(),
            cluster_id: "id".into(),
            slot: slot(1),
            node_id: NodeId(1),
            store_uuid: "1".into(),
            removed: false,
            format_level: FORMAT_LEVEL,
        };
        let local = &Local { round_trips: [2, 3].map(|id| (slot(id), Duration::ZERO)).into(), ..Local::default() };
        let cx = Context {
            now: self.now,
            wall: WallTime(1_000).after(ms(self.now)),
            options: &options(),
            incarnation: 1,
            restart: None,
            identity: &identity,
            raft: self.raft.clone(),
            state: &self.state,
            local: &local,
        };
        let mut actions = self.engine.handle(event, &cx);
        actions.retain(|action| !matches!(action, Action::SetConduct(_)));
        actions
    }

    fn observe(&mut self, id: u64, seen: Observation) -> Vec<Action> {
        self.handle(Event::Observed { slot: slot(id), seen, at: self.now })
    }

    fn kill(&mut self, id: u64) -> Vec<Action> {
        self.observe(id, Observation::Reset { incarnation: id });
        self.observe(id, Observation::Refused)
    }

    /// Lets a second pass in which only these peers are heard.
    fn pass_second(&mut self, heard: &[u64]) -> Vec<Action> {
        let mut actions = Vec::new();
        for _ in 0..100 {
            self.now += Duration::from_millis(10);
            for &id in heard {
                self.observe(id, Observation::Heard { incarnation: id });
            }
            actions.extend(self.handle(Event::Tick));
        }
        actions
    }
}

#[test]
fn only_the_death_of_the_leader_starts_an_election() {
    assert!(World::new().kill(3).is_empty());
    let actions = World::new().kill(2);
    assert!(
        matches!(&actions[..], [Action::Campaign { incarnation: 2, voters, .. }] if *voters == [slot(3)]),
        "{actions:?}"
    );
}

#[test]
fn a_silent_peer_is_checked_with_the_others() {
    let mut world = World::new();
    assert!(world.pass_second(&[2, 3]).is_empty());
    let mut requests = BTreeSet::new();
    for action in world.pass_second(&[2]) {
        if let Action::AskForView { about, reporter } = action {
            requests.insert((about, reporter));
        }
    }
    assert_eq!(requests, [(slot(3), slot(2))].into());
}

#[test]
fn a_node_without_a_raft_log_makes_one_attempt_to_join_at_a_time() {
    let mut world = World::new();
    world.raft = RaftStatus::default();
    for _ in 0..2 {
        assert!(matches!(world.pass_second(&[2, 3])[..], [Action::Bootstrap]));
        world.handle(Event::BootstrapEnded);
    }
}

#[test]
fn an_incident_is_proposed_until_it_is_recorded() {
    let mut world = World::new();
    let mut proposed = |event| {
        world.handle(event).into_iter().find_map(|action| match action {
            Action::RecordIncident(incident) => Some(incident),
            _ => None,
        })
    };
    let report = IncidentReport { partition: PartitionId(0), kind: IncidentKind::OutputsLost, detail: String::new() };
    let incident = proposed(Event::HeartbeatDue(vec![report]));
    assert!(incident.is_some());
    assert_eq!(proposed(Event::HeartbeatDue(Vec::new())), None);
    proposed(Event::IncidentProposed(None));
    assert_eq!(proposed(Event::HeartbeatDue(Vec::new())), incident);
    proposed(Event::IncidentProposed(incident));
    assert_eq!(proposed(Event::HeartbeatDue(Vec::new())), None);
}

#[test]
fn a_new_leader_gets_a_report_with_the_next_heartbeat() {
    let mut world = World::new();
    let has_report = |world: &mut World| {
        matches!(world.handle(Event::HeartbeatDue(Vec::new()))[..], [Action::SendHeartbeats(Some(_))])
    };
    world.pass_second(&[2, 3]);
    assert_eq!([has_report(&mut world), has_report(&mut world)], [true, false]);
    world.raft.leader = Some(NodeId(3));
    assert!(has_report(&mut world));
}

#[test]
fn a_leader_plans_only_with_a_quorum_and_after_its_first_commit() {
    for (quorum_age_ms, led_index, plans) in [(Some(0), Some(1), true), (None, Some(1), false), (Some(0), None, false)]
    {
        let mut world = World::new();
        world.raft = RaftStatus { is_leader: true, leader: Some(NodeId(1)), quorum_age_ms, led_index, ..world.raft };
        let actions = world.handle(Event::RaftChanged);
        assert_eq!(matches!(actions[..], [Action::ProposePlan(_)]), plans, "{actions:?}");
    }
}
