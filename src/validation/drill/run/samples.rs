//! How one sample of each scenario is made.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hotspare_api::client::ClientError;
use hotspare_api::document::StatusDoc;
use hotspare_api::operations::{Accepted, Drain, Inject, Injected, Request, Selection, Switchover, Undrain};
use hotspare_cluster::{Fault, HistoryEvent, Liveness, Operation};
use hotspare_replica::status::RECENT_PERIOD;
use hotspare_system::wall_clock_ms;
use hotspare_types::{Epoch, OperationId, PartitionId, PromotionPoint, Slot, WallTime};
use serde::Deserialize;

use super::{DrillError, LOOK_EVERY, Run, STEADY, Scenario, ms};
use crate::drill::{Measure, Sample, preflight};

/// After a planned change its silence is over.
const AFTER: Duration = Duration::from_secs(1);
const FREEZE: Duration = Duration::from_secs(5);
const POINTS: [(PromotionPoint, &str); 4] = [
    (PromotionPoint::Ordered, "when it has the order"),
    (PromotionPoint::Fenced, "after the fence"),
    (PromotionPoint::CaughtUp, "when it has caught up"),
    (PromotionPoint::Committed, "after its first commit"),
];

#[derive(Deserialize)]
struct History {
    events: Vec<HistoryEvent>,
}

/// Who is hurt, and whose outputs that may stop.
struct Victim {
    slot: Slot,
    partition: PartitionId,
    touched: Vec<PartitionId>,
}

impl Run<'_> {
    fn victim(&mut self, scenario: Scenario, turn: usize) -> Result<Victim, DrillError> {
        let status = &self.status.1;
        let count = status.partitions.len().max(1);
        let partition = self.options.partition.unwrap_or(PartitionId(u32::try_from(turn % count).unwrap_or(0)));
        let slot = match (scenario, &status.leader) {
            (Scenario::KillLeader, Some(leader)) => Some(leader.slot.clone()),
            _ => active_of(status, partition),
        };
        let slot = slot.ok_or_else(|| DrillError::Inconclusive(format!("partition {partition} has no active")))?;
        if scenario == Scenario::KillLeader && active_of(status, partition).as_ref() != Some(&slot) {
            // The planner keeps actives away from the leader where it can.
            self.switchover(partition, Some(slot.clone()))?;
            self.wait_whole()?;
        }
        let touched =
            self.status.1.partitions.iter().filter(|part| part.active.as_ref().is_some_and(|a| a.slot == slot));
        Ok(Victim { touched: touched.map(|part| part.partition).collect(), slot, partition })
    }

    /// Does it once, and waits until the cluster is whole again, as far as it becomes so.
    pub(super) fn one(
        &mut self,
        scenario: Scenario,
        turn: usize,
    ) -> Result<(Sample, Result<(), DrillError>), DrillError> {
        self.wait_whole()?;
        // How long Kafka may be silent is judged by how long it was silent for the others of late: that of the last drill is too.
        if scenario == Scenario::CutKafka {
            self.rest(RECENT_PERIOD * 2)?;
        }
        let victim = self.victim(scenario, turn)?;
        let newest = self.events(0)?.first().map_or(0, |event| event.seq);
        let (at, begin) = (WallTime(wall_clock_ms()), Instant::now());
        let mut detail = String::new();
        let times = match scenario {
            Scenario::RestartAll => self.restart_all()?,
            Scenario::Switchover => self.during(&[victim.partition], |run| run.switchover(victim.partition, None))?,
            Scenario::Drain => self.during(&victim.touched, |run| run.drain(&victim.slot))?,
            Scenario::Stop => self.during(&victim.touched, |run| {
                run.inject(&victim.slot, Fault::Terminate)?;
                run.wait_away(&victim.slot)
            })?,
            Scenario::Kill | Scenario::KillLeader => self.fail(scenario, &victim, Fault::Exit)?,
            Scenario::Freeze => self.fail(scenario, &victim, Fault::Freeze { for_ms: millis(FREEZE) })?,
            Scenario::CutKafka => {
                let for_ms = millis(self.config.failover.stalled_after.get() * 2 + FREEZE);
                self.fail(scenario, &victim, Fault::CutKafka { for_ms })?
            }
            Scenario::KillSuccessor => {
                let (point, name) = POINTS[turn % POINTS.len()];
                detail = format!("and its successor {name}");
                let epoch = self.arm_successor(&victim, point)?;
                self.during(&victim.touched, |run| {
                    run.inject(&victim.slot, Fault::Exit)?;
                    run.wait_beyond(victim.partition, epoch)
                })?
            }
        };
        let whole = self.wait_whole();
        let whole_ms = whole.is_ok().then(|| ms(begin.elapsed().saturating_sub(STEADY)));
        let touched = match scenario {
            Scenario::Switchover => std::slice::from_ref(&victim.partition),
            _ => &victim.touched,
        };
        let is_seen = touched.iter().all(|partition| times.contains_key(partition));
        let slot = if scenario == Scenario::RestartAll { "all".to_owned() } else { victim.slot.0 };
        let sample = Sample {
            slot,
            detail,
            at,
            time_ms: times.values().copied().max_by(f64::total_cmp).filter(|_| is_seen),
            times_ms: times,
            whole_ms,
            events: self.events(newest)?,
        };
        Ok((sample, whole))
    }

    /// Lets this time pass.
    fn rest(&mut self, lasts: Duration) -> Result<(), DrillError> {
        let begin = Instant::now();
        let late = |_: &mut Self| DrillError::Interrupted;
        self.wait(lasts * 2, late, |_| Ok((begin.elapsed() >= lasts).then_some(())))
    }

    /// Events after this one, the newest first.
    fn events(&mut self, after: u64) -> Result<Vec<HistoryEvent>, DrillError> {
        let limit = if after == 0 { 1 } else { 1000 };
        let mut history: History = self.nodes.get(&format!("/v1/history?limit={limit}"))?;
        history.events.retain(|event| event.seq > after);
        Ok(history.events)
    }

    /// Has a node do something to itself, and gives the moment at which it does.
    pub(super) fn inject(&mut self, slot: &Slot, fault: Fault) -> Result<Instant, DrillError> {
        let body = Inject { drill: self.hold.drill, slot: slot.clone(), fault };
        let begin = Instant::now();
        let Injected { in_ms } = self.acts.post(Inject::PATH, &body, &uuid::Uuid::new_v4().to_string())?;
        Ok(begin + Duration::from_millis(in_ms))
    }

    /// A node fails: from then to the first output of the next active of each partition that it had.
    fn fail(
        &mut self,
        scenario: Scenario,
        victim: &Victim,
        fault: Fault,
    ) -> Result<BTreeMap<PartitionId, f64>, DrillError> {
        debug_assert_eq!(scenario.measure(), Measure::Outage);
        let at = self.inject(&victim.slot, fault)?;
        std::thread::sleep(at.saturating_duration_since(Instant::now()));
        self.reader.watch(|watch| watch.begin(at));
        let epochs: BTreeMap<PartitionId, _> =
            self.status.1.partitions.iter().map(|part| (part.partition, part.epoch)).collect();
        let least = preflight::live_slots(&self.status.1).count().saturating_sub(scenario.nodes_down());
        let outages = |run: &Self| {
            let outage = |partition: &PartitionId| {
                let outage = run.reader.watch(|watch| watch.outage(*partition))?;
                Some((*partition, ms(outage)))
            };
            victim.touched.iter().filter_map(outage).collect::<BTreeMap<_, _>>()
        };
        let begin = Instant::now();
        let within = self.options.abort_after;
        self.wait(
            within + LOOK_EVERY * 5,
            |_| DrillError::Inconclusive("no node answers".to_owned()),
            |run| {
                let found = outages(run);
                if found.len() == victim.touched.len() {
                    return Ok(Some(found));
                }
                if !run.look() {
                    return Ok(None);
                }
                let live = preflight::live_slots(&run.status.1).count();
                if live < least {
                    let text = format!("a node is missing that the drill did not touch: {}", run.status.1.summary);
                    return Err(DrillError::Inconclusive(text));
                }
                if begin.elapsed() < within {
                    return Ok(None);
                }
                let works = |part: &&PartitionId| {
                    let found = run.status.1.partitions.iter().find(|found| found.partition == **part);
                    found.is_some_and(|found| found.confirmed && epochs.get(&found.partition) != Some(&found.epoch))
                };
                match victim.touched.iter().find(|part| !works(part)) {
                    Some(part) => Err(DrillError::Failed(format!(
                        "partition {part} has no active {} s after {} of {}",
                        within.as_secs(),
                        scenario.name(),
                        victim.slot
                    ))),
                    // It works, and the reader does not see it.
                    None => Ok(Some(found)),
                }
            },
        )
    }

    /// The longest silences of these partitions during a planned change.
    fn during(
        &mut self,
        touched: &[PartitionId],
        act: impl FnOnce(&mut Self) -> Result<(), DrillError>,
    ) -> Result<BTreeMap<PartitionId, f64>, DrillError> {
        self.reader.watch(|watch| watch.begin(Instant::now()));
        act(self)?;
        std::thread::sleep(AFTER);
        let silences = self.reader.watch(|watch| watch.silences(Instant::now()));
        Ok(silences
            .into_iter()
            .filter(|(part, _)| touched.contains(part))
            .map(|(part, time)| (part, ms(time)))
            .collect())
    }

    fn restart_all(&mut self) -> Result<BTreeMap<PartitionId, f64>, DrillError> {
        let slots: Vec<Slot> = self.status.1.nodes.iter().map(|node| node.slot.clone()).collect();
        let all: Vec<PartitionId> = self.status.1.partitions.iter().map(|part| part.partition).collect();
        let mut longest = BTreeMap::new();
        for slot in slots {
            self.wait_whole()?;
            let times = self.during(&all, |run| {
                run.inject(&slot, Fault::Terminate)?;
                run.wait_away(&slot)?;
                run.wait_whole()
            })?;
            for (partition, time) in times {
                let most: &mut f64 = longest.entry(partition).or_default();
                *most = most.max(time);
            }
        }
        Ok(longest)
    }

    /// Waits until the process that is there now is gone, or another one is there.
    fn wait_away(&mut self, slot: &Slot) -> Result<(), DrillError> {
        let process = |status: &StatusDoc| {
            let node = status.nodes.iter().find(|node| node.slot == *slot);
            node.filter(|node| node.state == Liveness::Live && !node.stopping).and_then(|node| node.incarnation)
        };
        let before = process(&self.status.1);
        let within = self.config.node.shutdown_timeout.get() + self.options.abort_after;
        let late =
            |_: &mut Self| DrillError::Failed(format!("{slot} does not end {} s after SIGTERM", within.as_secs()));
        self.wait(within, late, |run| Ok((run.look() && process(&run.status.1) != before).then_some(())))
    }

    fn operate<R: Request>(&mut self, request: &R) -> Result<(), DrillError> {
        let body = request.body(&format!("drill {}: {}", self.hold.drill, self.options.reason), false);
        let begun: Accepted = self.acts.post(R::PATH, &body, &uuid::Uuid::new_v4().to_string())?;
        let id: OperationId = begun.operation;
        let late = |_: &mut Self| DrillError::Failed(format!("operation {id} ({}) did not finish", R::PATH));
        self.wait(Duration::from_secs(60), late, |run| {
            let operation: Result<Operation, ClientError> = run.nodes.get(&format!("/v1/operations/{id}?wait=500ms"));
            Ok(operation.ok().filter(|operation| !operation.is_running()).map(|_| ()))
        })
    }

    fn switchover(&mut self, partition: PartitionId, to: Option<Slot>) -> Result<(), DrillError> {
        let selection = Selection { partitions: vec![partition], ..Selection::default() };
        self.operate(&Switchover { selection, to, allow_cold: false })
    }

    fn drain(&mut self, slot: &Slot) -> Result<(), DrillError> {
        self.drained = Some(slot.clone());
        self.operate(&Drain { slot: slot.clone(), evacuate: false })?;
        self.operate(&Undrain { slot: slot.clone() })?;
        self.drained = None;
        Ok(())
    }

    /// Whichever node takes over next dies in its promotion; the one after it does not.
    fn arm_successor(&mut self, victim: &Victim, at: PromotionPoint) -> Result<Epoch, DrillError> {
        let partition = victim.partition;
        let part = self.status.1.partitions.iter().find(|part| part.partition == partition);
        let epoch = Epoch(part.map_or(0, |part| part.epoch.0) + 1);
        let others: Vec<Slot> = self.status.1.nodes.iter().map(|node| node.slot.clone()).collect();
        for slot in others.iter().filter(|slot| **slot != victim.slot) {
            let within_ms = millis(self.options.abort_after);
            self.inject(slot, Fault::ExitInPromotion { at, partition, epoch, within_ms })?;
        }
        Ok(epoch)
    }

    /// Waits until a later tenure than this one works. With two nodes of three away that takes until one is back.
    fn wait_beyond(&mut self, partition: PartitionId, epoch: Epoch) -> Result<(), DrillError> {
        let within = self.options.back_within.max(self.options.abort_after);
        let late = |_: &mut Self| {
            let within = within.as_secs();
            DrillError::Failed(format!("no node works on partition {partition} {within} s after the second death"))
        };
        self.wait(within, late, |run| {
            run.look();
            let part = run.status.1.partitions.iter().find(|part| part.partition == partition);
            Ok(part.filter(|part| part.epoch > epoch && part.confirmed).map(|_| ()))
        })
    }
}

fn active_of(status: &StatusDoc, partition: PartitionId) -> Option<Slot> {
    let part = status.partitions.iter().find(|part| part.partition == partition)?;
    part.active.as_ref().map(|active| active.slot.clone())
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
