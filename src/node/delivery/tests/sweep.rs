//! Each call of a courier fails or hangs in turn, and what the status says about the wait.

use std::time::Duration;

use hotspare_config::Sections;
use hotspare_types::units::Timespan;
use tokio::runtime::{Builder, Handle, Runtime};

use super::rig::{Call, Fault, KINDS, Rig};
use crate::ports::Kind;

const OWN_CALLS: [Call; 11] = [
    Call::Files,
    Call::Range,
    Call::Offset,
    Call::ClusterId,
    Call::Fetch,
    Call::LoadPosition,
    Call::StorePosition,
    Call::FirstUse,
    Call::Status,
    Call::Listing,
    Call::Post,
];

fn paused() -> Runtime {
    Builder::new_current_thread().enable_time().start_paused(true).build().unwrap()
}

fn is_well(rig: &Rig, kind: Kind) -> bool {
    let report = rig.report(kind);
    rig.has_converged(kind) && report.failure.is_none() && report.lag_ms == 0
}

/// Some calls happen only when a partition is opened.
async fn endure(fault: Fault, is_from_start: bool, is_brief: bool) {
    let case = format!("{fault:?}, from the start: {is_from_start}, brief: {is_brief}");
    let mut config = Sections::default();
    config.delivery.firing_min = Timespan::from_secs(0);
    let mut rig = Rig::default();
    rig.state.lock().is_in_history = true;
    rig.toggle("old");
    rig.state.lock().is_in_history = false;
    rig.start(&config, &Handle::current());
    if !is_from_start {
        rig.run(25).await;
    }
    rig.state.lock().fault = Some(fault);
    rig.toggle("door");
    rig.run(1).await;
    rig.toggle("door");
    rig.toggle("freezer");
    rig.run(1).await;
    let others = KINDS.into_iter().filter(|kind| fault.kind.is_some_and(|faulty| faulty != *kind));
    for other in others.clone() {
        assert_eq!(rig.heard(other, "freezer"), Some(true), "{case}");
    }
    if !is_brief {
        rig.run(24).await;
        for other in others {
            assert!(rig.has_converged(other), "{other:?} waits: {case}");
        }
        rig.run(10).await;
        if matches!(fault.call, Call::Status | Call::Listing) {
            assert!(rig.has_converged(Kind::Alertmanager), "{case}");
        }
        rig.run(27).await;
        for kind in KINDS {
            assert!(rig.has_converged(kind) || rig.report(kind).failure.is_some(), "{kind:?} is not reported: {case}");
        }
    }
    rig.state.lock().fault = None;
    rig.run(40).await;
    for kind in KINDS {
        assert!(is_well(&rig, kind), "{:?} after {case}", rig.report(kind));
    }
    assert_eq!(rig.heard(Kind::Webhook, "door"), Some(false), "{case}");
}

#[test]
fn a_call_that_fails_or_hangs_delays_only_its_receiver_and_is_reported() {
    let own = KINDS.into_iter().flat_map(|kind| OWN_CALLS.map(|call| (Some(kind), call)));
    for (kind, call) in own.chain([(None, Call::Confirmation), (None, Call::Page)]) {
        for variant in 0..8 {
            let [hangs, is_from_start, is_brief] = [1, 2, 4].map(|bit| variant & bit != 0);
            paused().block_on(endure(Fault { kind, call, hangs }, is_from_start, is_brief));
        }
    }
}

#[test]
fn a_courier_whose_thread_hangs_is_reported() {
    let never_run = paused();
    paused().block_on(async {
        let mut rig = Rig::default();
        rig.start(&Sections::default(), never_run.handle());
        rig.run(100).await;
        assert!(is_well(&rig, Kind::Webhook), "no event waits");
        rig.toggle("freezer");
        rig.run(61).await;
        let report = rig.report(Kind::Webhook);
        assert!(report.lag_ms == 61_000 && report.failure.is_some_and(|text| text.contains("has stopped")));
    });
}

#[test]
fn the_wait_for_the_fetch_and_the_wait_for_the_receiver_add_up() {
    for kind in KINDS {
        paused().block_on(async {
            let mut rig = Rig::default();
            rig.start(&Sections::default(), &Handle::current());
            rig.run(1).await;
            rig.toggle("freezer");
            for call in [Call::Fetch, Call::Post] {
                rig.state.lock().fault = Some(Fault { kind: Some(kind), call, hangs: true });
                rig.run(31).await;
            }
            assert!(rig.report(kind).failure.is_some_and(|text| text.contains("has not accepted")), "{kind:?}");
        });
    }
}

#[test]
fn a_door_that_was_open_for_20_s_and_a_skipped_history_are_no_lag() {
    paused().block_on(async {
        let mut rig = Rig::default();
        rig.start(&Sections::default(), &Handle::current());
        for second in 0..500 {
            rig.state.lock().is_in_history = second < 100;
            match second {
                0..100 => rig.toggle("past"),
                100 | 120 => rig.toggle("door"),
                419 => assert_eq!(rig.heard(Kind::Alertmanager, "door"), Some(true)),
                _ => {}
            }
            rig.run(1).await;
            for report in KINDS.map(|kind| rig.report(kind)) {
                let lag = Duration::from_millis(report.lag_ms);
                assert!(lag < Duration::from_secs(1) && report.failure.is_none(), "after {second} s: {report:?}");
            }
        }
        assert!(KINDS.iter().all(|kind| is_well(&rig, *kind)));
    });
}
