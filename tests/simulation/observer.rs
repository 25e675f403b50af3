//! Times the downtime from the outside, by the input and the commits in Kafka, and compares the history with that.
//!
//! The observer cannot tell when between two commits an active has failed, so it has two bounds for each partition: the history
//! must cover the long waits of input, and may cover nothing but gaps between commits.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use hotspare_cluster_agent::Cluster;
use hotspare_cluster_core::history::Outage;
use hotspare_os::simulation::HostId;
use hotspare_os::simulation::faults::{Fault, TopicFault};
use hotspare_types::{Epoch, PartitionId, Wait};

use self::kills::Kills;
use crate::heartbeats::Heartbeats;
use crate::kafka::BEGIN_MS;

mod kills;

/// Shorter standstills without a promotion are not recorded.
const OUTAGE_MIN_MS: i64 = Wait::OUTAGE_MS.cast_signed();
/// The history may be this far off at each end of an outage: nodes sample their state, and heartbeats take time.
const TOLERANCE_MS: i64 = 500;
/// The last attempt to connect to a stale address takes this long to fail.
const CONNECT_TIMEOUT_MS: i64 = 500;

/// Milliseconds since the start of the simulation.
type Period = Range<i64>;

/// What Kafka shows of a partition at one moment.
#[derive(Clone, Copy)]
pub struct Sample {
    pub epoch: Epoch,
    pub next_input: i64,
    pub has_input: bool,
    /// Whether Kafka has confirmed a commit that it does not show yet.
    pub awaits_marker: bool,
}

struct Timeline {
    last: Sample,
    /// The last sample that showed all confirmed commits.
    sampled_at: i64,
    advanced_at: i64,
    waiting_since: Option<i64>,
    /// Whether the epoch has changed since `advanced_at`.
    has_moved: bool,
    /// The times between two commits of input that are long or have a promotion.
    gaps: Vec<Period>,
    /// The times in which input has waited for its commit.
    waits: Vec<Period>,
}

#[derive(Default)]
pub struct Observer {
    partitions: BTreeMap<PartitionId, Timeline>,
    now_ms: i64,
    kills: Kills,
    /// The failovers after kills that the last check has judged to within a few milliseconds.
    pub timed_kills: u64,
    /// Adds to the tolerance, if the nodes send fewer heartbeats than by default.
    report_delay_ms: i64,
    calm_from_ms: i64,
    are_messages_delayed: bool,
    slow_links: BTreeSet<(HostId, HostId)>,
    cuts: BTreeSet<(HostId, HostId)>,
    /// The links with a stale address, and whether their connection has broken. A broken one cannot reconnect, so it counts as cut.
    stale: BTreeMap<(HostId, HostId), bool>,
    /// The faults that delay the nodes' notice of a kill or of a commit, by their names.
    blurs: BTreeSet<String>,
    /// The faults that keep a standby from reading the changelog, by their names.
    read_faults: BTreeSet<String>,
    /// The times with faults of both kinds, in which a leader may have no sign of a working active.
    blind: Vec<Period>,
    /// The history has the times of the nodes' clocks.
    has_wrong_clock: bool,
}

impl Observer {
    /// Call it from the first commit of a partition on.
    pub fn record(&mut self, partition: PartitionId, sample: Sample, now_ms: i64) {
        self.now_ms = now_ms;
        let timeline = self.partitions.entry(partition).or_insert_with(|| Timeline {
            last: sample,
            sampled_at: now_ms,
            advanced_at: now_ms,
            waiting_since: None,
            has_moved: false,
            gaps: std::iter::once(0..now_ms).collect(),
            waits: Vec::new(),
        });
        self.kills.first_commits.entry((partition, sample.epoch)).or_insert(timeline.sampled_at..now_ms);
        if sample.next_input != timeline.last.next_input {
            self.kills.first_inputs.entry((partition, sample.epoch)).or_insert(timeline.sampled_at..now_ms);
        }
        if !sample.awaits_marker {
            timeline.sampled_at = now_ms;
        }
        timeline.has_moved |= sample.epoch != timeline.last.epoch;
        if sample.next_input != timeline.last.next_input {
            if std::mem::take(&mut timeline.has_moved) || now_ms - timeline.advanced_at >= TOLERANCE_MS {
                timeline.gaps.push(timeline.advanced_at..now_ms);
            }
            timeline.waits.extend(timeline.waiting_since.take().map(|since| since..now_ms));
            timeline.advanced_at = now_ms;
        }
        if sample.has_input {
            timeline.waiting_since.get_or_insert(now_ms);
        }
        timeline.last = sample;
    }

    /// Notes the faults that limit what the nodes can know.
    pub fn note(&mut self, fault: Fault) {
        if matches!(fault, Fault::Frozen(..) | Fault::Topic(..)) {
            self.calm_from_ms = self.now_ms + TOLERANCE_MS;
        }
        match fault {
            Fault::SlowLink(link, delay) => set(&mut self.slow_links, (link.from, link.to), !delay.is_zero()),
            Fault::Delay(most) => self.are_messages_delayed = most.as_millis() > 1,
            Fault::Clock(..) => self.has_wrong_clock = true,
            Fault::Frozen(host, is_on) => set(&mut self.blurs, format!("freeze of {host:?}"), is_on),
            Fault::KafkaTrouble(permille) => set(&mut self.blurs, "lost responses".to_owned(), permille > 0),
            Fault::ServiceTime(time) => set(&mut self.blurs, "slow responses".to_owned(), !time.is_zero()),
            Fault::StaleAddress(link, true) => _ = self.stale.entry((link.from, link.to)).or_default(),
            Fault::StaleAddress(link, false) => _ = self.stale.remove(&(link.from, link.to)),
            Fault::Cut(cut, is_on) => set(&mut self.cuts, (cut.from, cut.to), is_on),
            Fault::Topic(topic @ (TopicFault::ChangelogDenied | TopicFault::ChangelogSilent), is_on) => {
                set(&mut self.read_faults, format!("{topic:?}"), is_on);
            }
            Fault::Crash(host, _) => set(&mut self.read_faults, format!("end of {host:?}"), true),
            Fault::Start { host, .. } => set(&mut self.read_faults, format!("end of {host:?}"), false),
            Fault::KafkaCut(host, is_on) => set(&mut self.read_faults, format!("cut of {host:?}"), is_on),
            Fault::KafkaStall(host, is_on) => set(&mut self.read_faults, format!("stall of {host:?}"), is_on),
            Fault::KafkaPath(host, path) => set(&mut self.read_faults, format!("path of {host:?}"), path.is_some()),
            Fault::Broker(number, fault) => set(&mut self.read_faults, format!("broker {number}"), fault.is_some()),
            _ => {}
        }
        self.break_stale_links(fault);
        self.update_blind();
        if matches!(fault, Fault::StaleAddress(_, false))
            && let Some(period) = self.blind.last_mut().filter(|period| period.end == self.now_ms)
        {
            period.end += CONNECT_TIMEOUT_MS;
        }
    }

    pub fn note_heartbeats(&mut self, heartbeats: Heartbeats) {
        let ms = |duration: Duration| i64::try_from(duration.as_millis()).expect("a short time");
        self.kills.step_ms = ms(heartbeats.idle_step());
        self.report_delay_ms = ms(heartbeats.report_delay());
    }

    pub fn note_request_fault(&mut self, is_on: bool) {
        set(&mut self.read_faults, "requests".to_owned(), is_on);
        self.update_blind();
    }

    fn break_stale_links(&mut self, fault: Fault) {
        let interrupted = match fault {
            Fault::Crash(host, _) | Fault::Start { host, .. } | Fault::Frozen(host, _) => Some(host),
            _ => None,
        };
        for (&(from, to), is_broken) in &mut self.stale {
            *is_broken |= self.cuts.contains(&(from, to)) || self.cuts.contains(&(to, from));
            *is_broken |= interrupted == Some(from) || interrupted == Some(to);
        }
    }

    fn update_blind(&mut self) {
        let is_cut = !self.cuts.is_empty() || self.stale.values().any(|is_broken| *is_broken);
        let is_blind = is_cut && !self.read_faults.is_empty();
        match self.blind.last_mut().filter(|period| period.end > self.now_ms) {
            Some(period) if is_blind => period.end = i64::MAX,
            Some(period) if period.end == i64::MAX => period.end = self.now_ms,
            None if is_blind => self.blind.push(self.now_ms..i64::MAX),
            _ => {}
        }
    }

    /// A kill is timed only if no other fault blurs its start or its end.
    pub fn note_kill(&mut self, host: HostId, incarnation: u64, now_ms: i64) {
        // A cut holds back the reset of the connections.
        let is_cut_off = self.cuts.iter().any(|(from, _)| *from == host);
        let is_blurred = !self.blurs.is_empty() || !self.slow_links.is_empty() || self.are_messages_delayed;
        if !is_cut_off && !is_blurred && now_ms >= self.calm_from_ms {
            self.kills.killed_at.insert(incarnation, now_ms);
        }
    }

    /// A process has died. It may not have reported a wait that has just ended, and without a leader nobody else times one.
    pub fn forget_waits(&mut self, has_leader: bool) {
        for timeline in self.partitions.values_mut() {
            timeline.waits.retain(|wait| self.now_ms - wait.end > 2 * TOLERANCE_MS);
            timeline.waiting_since = timeline.waiting_since.map(|since| if has_leader { since } else { self.now_ms });
        }
    }

    /// Whether input is already known to wait at this offset.
    pub fn is_waiting(&self, partition: PartitionId, next_input: i64) -> bool {
        self.partitions.get(&partition).is_some_and(|it| it.last.has_input && it.last.next_input == next_input)
    }

    /// An active may let input wait for `commit_interval_ms`.
    pub fn check(&mut self, cluster: &Cluster, commit_interval_ms: i64) -> Result<(), String> {
        let history = cluster.history();
        let mut outages = Outage::all(&history, &cluster.standstills());
        tracing::info!(?outages, "recorded");
        // Only wall clocks can time an outage of all nodes.
        outages
            .retain(|outage| !self.has_wrong_clock || !["nodes_down", "planned_stop"].contains(&outage.cause.as_str()));
        let tolerance_ms = |outage: &Outage| {
            let unseen_ms: i64 = self.blind.iter().map(|period| shared_ms(period, outage)).sum();
            (TOLERANCE_MS + self.report_delay_ms + unseen_ms) * i64::try_from(outage.partitions.len()).expect("few")
        };
        let gaps = |partition: &PartitionId| {
            let timeline = self.partitions.get(partition).into_iter();
            timeline.flat_map(|it| it.gaps.iter().cloned().chain(std::iter::once(it.advanced_at..self.now_ms)))
        };
        let all_gaps_ms: i64 = self.partitions.keys().flat_map(gaps).map(|gap| gap.end - gap.start).sum();
        let recorded_ms: i64 = outages.iter().map(lost_ms).sum();
        if recorded_ms > all_gaps_ms + outages.iter().map(tolerance_ms).sum::<i64>() {
            return Err(format!(
                "the history has {recorded_ms} ms of downtime, but all gaps add up to {all_gaps_ms} ms"
            ));
        }
        if self.has_wrong_clock {
            return Ok(());
        }
        self.timed_kills = self.kills.check(&history)?;
        check_overlaps(&outages)?;
        for outage in &outages {
            let seen_ms: i64 = outage.partitions.iter().flat_map(gaps).map(|gap| shared_ms(&gap, outage)).sum();
            if lost_ms(outage) > seen_ms + tolerance_ms(outage) {
                return Err(format!("an observer saw only {seen_ms} ms of {outage:?}"));
            }
        }
        for (partition, timeline) in &self.partitions {
            for wait in &timeline.waits {
                let own = outages.iter().filter(|outage| outage.partitions.contains(partition));
                let covered_ms: i64 = own.map(|outage| shared_ms(wait, outage).min(lost_ms(outage))).sum();
                if wait.end - wait.start - covered_ms > commit_interval_ms + OUTAGE_MIN_MS + 2 * TOLERANCE_MS {
                    return Err(format!(
                        "input of {partition} waited during {wait:?} ms, and the history has {covered_ms} ms of it"
                    ));
                }
            }
        }
        Ok(())
    }
}

/// No partition is in two outages at once. Of several partitions, each may be down for only a part of their outage.
fn check_overlaps(outages: &[Outage]) -> Result<(), String> {
    let is_whole =
        |outage: &Outage| outage.events.len() <= 1 && (outage.events.is_empty() || outage.partitions.len() == 1);
    for (index, later) in outages.iter().enumerate() {
        for earlier in outages[..index].iter().filter(|earlier| is_whole(earlier) && is_whole(later)) {
            let shared_ms = earlier.until.min(later.until).ms_since(earlier.at.max(later.at));
            if shared_ms > 0 && !earlier.partitions.is_disjoint(&later.partitions) {
                return Err(format!("two outages share {shared_ms} ms: {earlier:?} and {later:?}"));
            }
        }
    }
    Ok(())
}

fn set<T: Ord>(faults: &mut BTreeSet<T>, fault: T, is_on: bool) {
    if is_on {
        faults.insert(fault);
    } else {
        faults.remove(&fault);
    }
}

#[expect(clippy::cast_possible_truncation, reason = "a short simulation")]
fn lost_ms(outage: &Outage) -> i64 {
    outage.unavailable_ms as i64
}

fn shared_ms(period: &Period, outage: &Outage) -> i64 {
    (period.end.min(outage.until.0 - BEGIN_MS) - period.start.max(outage.at.0 - BEGIN_MS)).max(0)
}
