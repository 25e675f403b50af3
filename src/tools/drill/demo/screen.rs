//! Shows the demo's progress: a live page on a terminal, otherwise one line for each event.

use std::fmt::Display;
use std::io::{IsTerminal as _, Write as _, stdout};
use std::time::{Duration, Instant};

use hotspare_api::document::{PartitionDoc, StatusDoc};

use super::options::Options;
use super::report::Kill;
use crate::outage::Summary;

const EVENTS_SHOWN: usize = 10;
const REDRAW_INTERVAL: Duration = Duration::from_millis(250);

pub(super) struct Screen {
    start: Instant,
    redraw_at: Instant,
    events: Vec<String>,
    /// One entry for each kill so far.
    outages_ms: Vec<Option<f64>>,
}

impl Screen {
    pub(super) fn new() -> Self {
        Self { start: Instant::now(), redraw_at: Instant::now(), events: Vec::new(), outages_ms: Vec::new() }
    }

    pub(super) fn event(&mut self, text: impl Display) {
        let line = format!("{:>7.2} s  {text}", self.start.elapsed().as_secs_f64());
        // A closed pipe must not stop the demo.
        let _ = writeln!(stdout(), "{line}");
        self.events.push(line);
        self.events.drain(..self.events.len().saturating_sub(EVENTS_SHOWN));
    }

    pub(super) fn killed(&mut self, kill: &Kill) {
        self.outages_ms.push(kill.outage_ms);
        self.event(kill);
    }

    pub(super) fn draw(&mut self, options: &Options, status: &StatusDoc) {
        if Instant::now() < self.redraw_at || !stdout().is_terminal() {
            return;
        }
        self.redraw_at = Instant::now() + REDRAW_INTERVAL;
        let Options { nodes, partitions, rate, kills, .. } = options;
        let (done, seconds) = (self.outages_ms.len(), self.start.elapsed().as_secs());
        let mut page = format!(
            "hotspare demo: {nodes} nodes, {partitions} partitions, {rate} records/s, kill {done} of {kills}   {seconds} s\n\n"
        );
        page += &tables(status);
        let outages: Vec<f64> = self.outages_ms.iter().flatten().copied().collect();
        if let Some(Summary { count, min, median, p90, max, .. }) = Summary::of(&outages) {
            page += &format!(
                "\noutages: {count}, min {min:.0} ms, median {median:.0} ms, p90 {p90:.0} ms, max {max:.0} ms\n"
            );
        }
        // Overwrite the previous page line by line, because clearing the screen would flicker.
        let page = format!("{page}\n{}\n", self.events.join("\n")).replace('\n', "\x1b[K\n");
        let _ = write!(stdout(), "\x1b[H{page}\x1b[J").and_then(|()| stdout().flush());
    }
}

fn tables(status: &StatusDoc) -> String {
    let mut text = format!("{:<12} {:<22} {:<8} STANDBY\n", "NODE", "STATE", "ACTIVE");
    let list = |filter: &dyn Fn(&&PartitionDoc) -> bool| {
        status.partitions.iter().filter(filter).map(|part| part.partition.to_string()).collect::<Vec<_>>().join(",")
    };
    for node in &status.nodes {
        let state = format!("{:?}", node.state).to_lowercase();
        let leader = status.leader.as_ref().filter(|leader| leader.slot == node.slot).map_or("", |_| "Raft leader");
        let actives = list(&|part| part.active.as_ref().is_some_and(|active| active.slot == node.slot));
        let standbys = list(&|part| part.standbys.iter().any(|standby| standby.slot == node.slot));
        text += &format!("{:<12} {state:<9} {leader:<12} {actives:<8} {standbys}\n", node.slot.0);
    }
    text += "\n  P  EPOCH  ACTIVE        WARM   LAG REC   INPUT LAG\n";
    for part in &status.partitions {
        let (id, epoch, warm) = (part.partition.0, part.epoch.0, part.promotable);
        let active = part.active.as_ref().map_or("-", |active| &active.slot.0);
        let active = if part.confirmed { active.to_owned() } else { format!("({active})") };
        let lag = part.standbys.iter().filter_map(|standby| standby.lag_records).max().unwrap_or(0);
        let input_lag = part.input_lag_records.map_or("-".to_owned(), |lag| lag.to_string());
        text += &format!("{id:>3} {epoch:>6}  {active:<12} {warm:>5} {lag:>9} {input_lag:>11}\n");
    }
    text
}
