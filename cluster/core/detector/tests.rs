use super::*;

fn slot(name: &str) -> Slot {
    Slot(name.into())
}

fn ms(n: u64) -> Moment {
    Duration::from_millis(n)
}

fn detector() -> Detector {
    Detector::new(slot("a"), Tuning::default())
}

/// A detector that connected to `b` (incarnation 7) and `c` (incarnation 8) at time 0.
fn connected() -> Detector {
    let mut d = detector();
    let _ = d.observe(&slot("b"), Observation::Connected { incarnation: 7 }, ms(0));
    let _ = d.observe(&slot("c"), Observation::Connected { incarnation: 8 }, ms(0));
    d
}

/// Ticks the detector every 10 ms from `from` to `to`, with heartbeats from the peers in `beating`.
fn run(d: &mut Detector, from: u64, to: u64, beating: &[(&str, u64)]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for now in (from..=to).step_by(10) {
        if now.is_multiple_of(50) {
            for (name, incarnation) in beating {
                findings.extend(d.observe(&slot(name), Observation::Heard { incarnation: *incarnation }, ms(now)));
            }
        }
        findings.extend(d.tick(ms(now)));
    }
    findings
}

fn reported(age_ms: u64, incarnation: u64) -> Observation {
    Observation::Reported { reporter: slot("c"), view: PeerView { age_ms, proved: false, incarnation } }
}

#[test]
fn a_reset_and_a_refused_reconnect_prove_death_at_once() {
    let mut d = connected();
    assert!(d.observe(&slot("b"), Observation::Reset { incarnation: 7 }, ms(1000)).is_empty());
    assert_eq!(d.liveness(&slot("b")), Liveness::Live);
    assert_eq!(d.observe(&slot("b"), Observation::Refused, ms(1001)), vec![Finding::Gone(slot("b"))]);
    let verdict = d.verdict(&slot("b"), 7).unwrap();
    assert_eq!((verdict.cause, verdict.last_sign, verdict.at), (Cause::ProcessDead, ms(1000), ms(1001)));
    assert_eq!(verdict.evidence.iter().map(|e| e.at_ms).collect::<Vec<_>>(), [0.0, 1.0]);
    assert!(d.view_of(&slot("b"), ms(1001)).unwrap().proved);
}

#[test]
fn a_refused_connection_alone_or_a_reset_alone_proves_nothing() {
    let mut d = connected();
    assert!(d.observe(&slot("b"), Observation::Refused, ms(10)).is_empty());
    let _ = d.observe(&slot("b"), Observation::Reset { incarnation: 7 }, ms(20));
    let _ = d.observe(&slot("b"), Observation::Connected { incarnation: 7 }, ms(22));
    assert!(d.observe(&slot("b"), Observation::Refused, ms(30)).is_empty());
    assert_eq!(d.liveness(&slot("b")), Liveness::Live);
    // A reset of an older process's connection says nothing about the current process.
    let _ = d.observe(&slot("b"), Observation::Reset { incarnation: 3 }, ms(40));
    assert!(d.observe(&slot("b"), Observation::Refused, ms(41)).is_empty());
}

#[test]
fn silence_needs_the_confirmation_of_another_node() {
    let mut d = connected();
    assert_eq!(run(&mut d, 0, 290, &[("c", 8)]), vec![Finding::Probe(slot("b"))]);
    assert_eq!(run(&mut d, 300, 300, &[("c", 8)]), vec![Finding::Confirm(slot("b"))]);
    assert_eq!(d.liveness(&slot("b")), Liveness::Suspect);
    assert_eq!(d.observe(&slot("b"), reported(280, 7), ms(302)), vec![Finding::Gone(slot("b"))]);
    assert_eq!(d.verdict(&slot("b"), 7).unwrap().cause, Cause::Silent);
    assert_eq!(d.suspicions(), Suspicions { confirmed: 1, refuted: 0, cleared: 0 });
    let _ = d.observe(&slot("b"), Observation::Refused, ms(900));
    assert_eq!(d.verdict(&slot("b"), 7).unwrap().cause, Cause::ProcessDead, "the frozen process was killed");
}

#[test]
fn a_node_that_another_one_hears_is_not_deposed() {
    let mut d = connected();
    let _ = run(&mut d, 0, 300, &[("c", 8)]);
    assert!(d.observe(&slot("b"), reported(30, 7), ms(302)).is_empty());
    assert_eq!(d.liveness(&slot("b")), Liveness::Suspect);
    assert_eq!(run(&mut d, 310, 360, &[("c", 8)]), vec![Finding::Confirm(slot("b"))], "asked again");
    let _ = d.observe(&slot("b"), Observation::Heard { incarnation: 7 }, ms(370));
    assert_eq!(d.liveness(&slot("b")), Liveness::Live);
    assert_eq!(d.suspicions(), Suspicions { confirmed: 0, refuted: 1, cleared: 0 });
}

#[test]
fn a_stalled_node_suspects_no_peer() {
    let mut d = connected();
    let _ = run(&mut d, 0, 200, &[("b", 7), ("c", 8)]);
    assert!(d.tick(ms(5_000)).is_empty());
    let findings = run(&mut d, 5_010, 5_290, &[]);
    assert!(findings.iter().all(|finding| matches!(finding, Finding::Probe(_))), "{findings:?}");
    assert_eq!(run(&mut d, 5_300, 5_300, &[]).len(), 2);
}

#[test]
fn a_new_process_in_the_slot_proves_that_the_old_one_is_gone() {
    let mut d = connected();
    let _ = d.observe(&slot("b"), Observation::Reset { incarnation: 7 }, ms(1000));
    let findings = d.observe(&slot("b"), Observation::Connected { incarnation: 9 }, ms(1003));
    let back = Finding::Back { slot: slot("b"), incarnation: 9, falsely_deposed: false };
    assert_eq!(findings, vec![Finding::Gone(slot("b")), back]);
    assert_eq!(d.liveness(&slot("b")), Liveness::Live);
    let verdict = d.verdict(&slot("b"), 7).unwrap();
    assert_eq!((verdict.cause, verdict.last_sign), (Cause::ProcessDead, ms(1000)));
    assert!(d.verdict(&slot("b"), 9).is_none());
    assert!(
        d.observe(&slot("b"), Observation::Heard { incarnation: 7 }, ms(1004)).is_empty(),
        "a late message of the old one"
    );
    assert_eq!(d.incarnation(&slot("b")), Some(9));
}

#[test]
fn a_goodbye_is_no_failure() {
    let mut d = connected();
    assert_eq!(d.observe(&slot("b"), Observation::Goodbye { incarnation: 7 }, ms(50)), vec![Finding::Gone(slot("b"))]);
    let _ = d.observe(&slot("b"), Observation::Reset { incarnation: 7 }, ms(51));
    assert!(d.observe(&slot("b"), Observation::Refused, ms(52)).is_empty());
    assert!(run(&mut d, 60, 1000, &[("c", 8)]).is_empty());
    assert_eq!(d.liveness(&slot("b")), Liveness::Stopped);
    assert_eq!(d.suspicions(), Suspicions::default());
}

#[test]
fn a_deposed_process_heard_again_was_deposed_falsely() {
    let mut d = connected();
    let _ = run(&mut d, 0, 300, &[("c", 8)]);
    let _ = d.observe(&slot("b"), reported(280, 7), ms(302));
    let back = Finding::Back { slot: slot("b"), incarnation: 7, falsely_deposed: true };
    assert_eq!(d.observe(&slot("b"), Observation::Heard { incarnation: 7 }, ms(900)), vec![back]);
    assert_eq!(d.liveness(&slot("b")), Liveness::Live);
}

#[test]
fn a_node_never_heard_of_is_suspected_only_after_a_longer_while() {
    let mut d = detector();
    d.track(&slot("b"), ms(0));
    assert!(run(&mut d, 0, 3_200, &[]).is_empty());
    assert_eq!(d.liveness(&slot("b")), Liveness::Unknown);
    assert_eq!(run(&mut d, 3_210, 3_300, &[]), vec![Finding::Confirm(slot("b"))]);
    assert_eq!(d.observe(&slot("b"), reported(5_000, 7), ms(3_310)), vec![Finding::Gone(slot("b"))]);
    assert!(d.verdict(&slot("b"), 0).is_some());
}

#[test]
fn regular_heartbeats_shorten_the_timeout() {
    let suspected_after = |d: &mut Detector, from: u64| {
        let asked = |now: &u64| run(d, *now, *now, &[("c", 8)]).contains(&Finding::Confirm(slot("b")));
        (from + 10..from + 1_000).step_by(10).find(asked).unwrap() - from
    };
    let mut d = connected();
    let _ = run(&mut d, 0, 9_000, &[("b", 7), ("c", 8)]);
    assert_eq!(suspected_after(&mut d, 9_000), 300, "not yet known for regular");
    let mut d = connected();
    let _ = run(&mut d, 0, 11_000, &[("b", 7), ("c", 8)]);
    assert_eq!(d.timeouts_ms(ms(11_000))[&slot("b")], 200, "four heartbeats at least");
    assert_eq!(suspected_after(&mut d, 11_000), 200);
    assert!(d.observe(&slot("b"), reported(120, 7), ms(11_200)).is_empty(), "it was heard elsewhere since");
    assert_eq!(d.observe(&slot("b"), reported(190, 7), ms(11_200)), vec![Finding::Gone(slot("b"))]);
    let mut d = connected();
    let _ = run(&mut d, 0, 11_000, &[("b", 7), ("c", 8)]);
    let _ = run(&mut d, 11_010, 11_140, &[("c", 8)]);
    let _ = run(&mut d, 11_150, 20_000, &[("b", 7), ("c", 8)]);
    assert_eq!(d.timeouts_ms(ms(20_000))[&slot("b")], 300, "a pause of 150 ms is remembered");
    assert_eq!(suspected_after(&mut d, 20_000), 300);
}

#[test]
fn an_accepted_probe_is_recorded_as_evidence() {
    let mut d = connected();
    assert_eq!(run(&mut d, 0, 290, &[("c", 8)]), vec![Finding::Probe(slot("b"))]);
    assert!(d.observe(&slot("b"), Observation::Accepts, ms(151)).is_empty());
    let _ = run(&mut d, 300, 300, &[("c", 8)]);
    let _ = d.observe(&slot("b"), reported(280, 7), ms(302));
    let evidence = &d.verdict(&slot("b"), 7).unwrap().evidence;
    let evidence: Vec<_> = evidence.iter().map(|e| (e.what.as_str(), e.at_ms)).collect();
    assert_eq!(evidence, [("heartbeats_missed", 300.0), ("heartbeats_missed", 302.0), ("accepts_connections", 151.0)]);
}

/// Lets `b` pause after 11 s of regular heartbeats, while `c` confirms its silence. Returns whether `b` was declared dead.
fn is_deposed_by_pause(d: &mut Detector, from: u64, pause: u64) -> bool {
    let end = from + 11_000 + pause;
    let _ = run(d, from, from + 11_000, &[("b", 7), ("c", 8)]);
    let _ = run(d, from + 11_010, end, &[("c", 8)]);
    let findings = d.observe(&slot("b"), reported(pause, 7), ms(end));
    let _ = d.observe(&slot("b"), Observation::Heard { incarnation: 7 }, ms(end));
    findings == [Finding::Gone(slot("b"))]
}

#[test]
fn a_configured_timeout_never_changes() {
    for (timeout, is_deposed) in [(5_000, false), (300, true)] {
        let mut d = connected();
        d.tuning = Tuning { suspect_after: ms(timeout), is_suspect_after_adaptive: false, ..d.tuning };
        assert_eq!(is_deposed_by_pause(&mut d, 0, 1_500), is_deposed);
        assert_eq!(Vec::from_iter(d.timeouts_ms(ms(12_500)).into_values()), [timeout, timeout]);
    }
}

#[test]
fn a_false_positive_lengthens_the_timeout_of_that_node_for_a_while() {
    for (pause, timeout) in [(400, 600), (1_500, 2_250), (5_000, 300)] {
        let mut d = connected();
        assert!(is_deposed_by_pause(&mut d, 0, pause));
        assert_eq!(is_deposed_by_pause(&mut d, 11_000 + pause, pause), pause > timeout);
        let _ = run(&mut d, 22_000 + 2 * pause, 600_000, &[("b", 7), ("c", 8)]);
        assert_eq!(Vec::from_iter(d.timeouts_ms(ms(600_000)).into_values()), [timeout, 200]);
        let _ = run(&mut d, 600_000, 1_200_000, &[("b", 7), ("c", 8)]);
        assert_eq!(d.timeouts_ms(ms(1_200_000))[&slot("b")], 200);
    }
}

#[test]
fn a_pause_of_a_peer_or_of_this_node_is_known_for_a_moment() {
    let mut d = connected();
    is_deposed_by_pause(&mut d, 0, 1_500);
    assert_eq!(["a", "b", "c"].map(|name| d.recent_pause(&slot(name), ms(12_500))), [0, 1_500, 0].map(ms));
    assert_eq!(["a", "b"].map(|name| d.recent_pause(&slot(name), ms(14_500))), [2_000, 0].map(ms));
    let _ = d.tick(ms(14_500));
    assert_eq!(d.recent_pause(&slot("a"), ms(14_510)), ms(2_000));
}

#[test]
fn a_node_that_stalls_every_second_still_reaches_a_long_timeout() {
    let mut d = connected();
    d.tuning = Tuning { suspect_after: ms(5_000), is_suspect_after_adaptive: false, ..d.tuning };
    let suspects = |second: &u64| {
        run(&mut d, second * 1_000, second * 1_000 + 800, &[("c", 8)]).contains(&Finding::Confirm(slot("b")))
    };
    assert_eq!((0..60).find(suspects), Some(6));
    assert_eq!(d.liveness(&slot("c")), Liveness::Live);
}

#[test]
fn a_death_during_a_freeze_of_this_node_is_dated_to_the_start_of_the_freeze() {
    for (reset_ms, last_sign_ms) in [(9_000, 1_000), (9_010, 1_000), (9_500, 9_500)] {
        let mut d = connected();
        run(&mut d, 0, 1_000, &[("b", 7), ("c", 8)]);
        run(&mut d, 9_010, reset_ms, &[("b", 7), ("c", 8)]);
        let _ = d.observe(&slot("b"), Observation::Reset { incarnation: 7 }, ms(reset_ms));
        let _ = d.observe(&slot("b"), Observation::Refused, ms(reset_ms));
        assert_eq!(d.verdict(&slot("b"), 7).unwrap().last_sign, ms(last_sign_ms));
    }
}
