//! Watches the memory: reports its limits to the planner, warns before one is reached, and returns freed memory.

use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use hotspare_cluster_core::capacity::{Capacity, Limit};
use hotspare_config::Config;
use hotspare_machine::state_machine::LimitUsage;
use hotspare_os::services;
use hotspare_os::sync::Mutex;
use hotspare_replica::scheduler::CHECKPOINTS_MAX;
use hotspare_replica::status::SIZE_PERIOD;
use hotspare_types::{PartitionId, Problem, ProblemReport, RecentMax, Role};
use rustix::process::{Resource, getrlimit};

use crate::memory;
use crate::replication::ReplicaStatus;

/// The alerts use the same threshold.
const WARNING_PERCENT: u64 = 80;
const MACHINE: &str = "the machine";
const DATA_LIMIT: &str = "ulimit -d";
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// A replica that leaves this soon after the memory was nearly full was dropped for that reason.
const DROPPED_WITHIN: Duration = Duration::from_secs(5);
/// The heap is trimmed when the memory outside the states has grown by this much.
const TRIM_STEP_BYTES: i64 = 16 << 20;

/// What the watching thread and the rest of the process tell each other.
struct Sample {
    /// The tightest memory limit of the process.
    memory: Option<LimitUsage>,
    /// The same for the planner, unless only the machine limits the process.
    limit: Option<Limit>,
    sizes: Option<Sizes>,
    last_overhead_bytes: Option<u64>,
}

static SAMPLE: Mutex<Sample> = Mutex::new(Sample { memory: None, limit: None, sizes: None, last_overhead_bytes: None });

impl Sample {
    fn record(&mut self, memory: Option<LimitUsage>) {
        self.memory = memory;
        let before = self.limit.take();
        let Some(memory) = memory else { return };
        if memory.key == MACHINE {
            return;
        }
        let sizes = self.sizes.unwrap_or_default();
        let measured = memory.used.saturating_sub(sizes.stored_bytes + sizes.copied_bytes);
        let overhead_bytes = match before {
            // A replica takes memory before it reports its size, and the planner has already counted that size.
            Some(before) if sizes.is_restoring => before.overhead_bytes,
            // A copy is freed while it is written.
            Some(before) if sizes.copied_bytes > 0 => measured.max(before.overhead_bytes),
            _ => measured,
        };
        // The sizes are a little older than the sample, so a rise counts only when the next sample confirms it.
        let confirmed_bytes = overhead_bytes.min(self.last_overhead_bytes.unwrap_or(u64::MAX));
        self.last_overhead_bytes = Some(overhead_bytes);
        self.limit = Some(Limit { max_bytes: memory.max, overhead_bytes: confirmed_bytes, ..Limit::default() });
    }

    fn limit_for_planner(&self, sizes: &Sizes, pressure: &mut Pressure, now: Instant) -> Option<Limit> {
        let limit = self.limit?;
        // This limit also counts memory that was freed, so dropping a standby would gain nothing.
        let counts_freed = self.memory.is_some_and(|memory| memory.key == DATA_LIMIT);
        Some(if counts_freed { limit } else { pressure.complete(limit, sizes, now) })
    }
}

/// Starts a thread that watches the memory for the life of the process.
pub(crate) fn watch_memory() -> io::Result<()> {
    let watch = || {
        let mut trimmed_excess = 0;
        let mut replicas = 0;
        loop {
            let root = Path::new("/");
            let resident = || proc_bytes(root, "self/status", "RssAnon:").unwrap_or(0).cast_signed();
            let sizes = SAMPLE.lock().sizes.unwrap_or_default();
            let state_bytes = sizes.state_bytes.cast_signed();
            let excess = resident() - state_bytes;
            // The memory of a dropped replica must not look like overhead, or the planner would drop the next one.
            let has_dropped = sizes.replicas < replicas;
            replicas = sizes.replicas;
            if has_dropped || excess > trimmed_excess + TRIM_STEP_BYTES {
                memory::trim_heap();
                trimmed_excess = resident() - state_bytes;
            }
            trimmed_excess = trimmed_excess.min(excess);
            let memory = tightest_limit(root, getrlimit(Resource::Data).current);
            SAMPLE.lock().record(memory);
            thread::sleep(SAMPLE_INTERVAL);
        }
    };
    services::spawn_thread("memory", watch)
}

/// Gives all simulated nodes this much memory for their states. They share a process, so none can measure its own.
#[cfg(feature = "simulation")]
pub fn simulate_memory_limit(max_bytes: u64) {
    SAMPLE.lock().limit = Some(Limit { max_bytes, ..Limit::default() });
}

/// Reads a field in kB from a file under `/proc`.
fn proc_bytes(root: &Path, file: &str, field: &str) -> Option<u64> {
    let text = fs::read_to_string(root.join("proc").join(file)).ok()?;
    let kib: u64 = text.lines().find_map(|line| line.strip_prefix(field))?.split_whitespace().next()?.parse().ok()?;
    Some(kib * 1024)
}

/// The smallest memory limit of this process's cgroup and its ancestors, in version 2 or 1.
fn cgroup_limit(root: &Path) -> Option<u64> {
    let groups = fs::read_to_string(root.join("proc/self/cgroup")).ok()?;
    groups.lines().filter_map(|line| hierarchy_limit(root, line)).min()
}

/// The smallest memory limit in the hierarchy that one line of `/proc/self/cgroup` names.
fn hierarchy_limit(root: &Path, line: &str) -> Option<u64> {
    let (controller, group) = line.split_once(':')?.1.split_once(":/")?;
    let file = match controller {
        "" => "memory.max",
        "memory" => "memory.limit_in_bytes",
        _ => return None,
    };
    let files =
        Path::new(group).ancestors().map(|group| root.join("sys/fs/cgroup").join(controller).join(group).join(file));
    files.filter_map(|file| fs::read_to_string(file).ok()?.trim().parse::<u64>().ok()).min()
}

fn tightest_limit(root: &Path, data_limit: Option<u64>) -> Option<LimitUsage> {
    let resident = proc_bytes(root, "self/status", "RssAnon:");
    let limits = [
        (MACHINE, resident, proc_bytes(root, "meminfo", "MemTotal:")),
        ("the cgroup", resident, cgroup_limit(root)),
        (DATA_LIMIT, proc_bytes(root, "self/status", "VmData:"), data_limit),
    ];
    let known = limits.into_iter().filter_map(|(key, used, max)| Some(LimitUsage { key, used: used?, max: max? }));
    known.min_by_key(|limit| limit.max.saturating_sub(limit.used))
}

/// The sizes of a node's replicas.
#[derive(Clone, Copy, Default)]
pub(crate) struct Sizes {
    replicas: usize,
    is_restoring: bool,
    state_bytes: u64,
    stored_bytes: u64,
    copied_bytes: u64,
    largest_bytes: u64,
    /// The size that the planner assumes for the copy of a checkpoint.
    largest_peak_bytes: u64,
}

impl Sizes {
    pub(crate) fn add(&mut self, status: &ReplicaStatus, now: Instant) {
        self.replicas += 1;
        self.is_restoring |= status.role == Role::Restoring && status.problem.is_none();
        self.state_bytes += status.state_bytes;
        self.stored_bytes += status.stored_bytes;
        self.copied_bytes += status.snapshot_bytes;
        self.largest_peak_bytes = self.largest_peak_bytes.max(status.peak_bytes(now));
        self.largest_bytes = self.largest_bytes.max(status.state_bytes).max(status.checkpoint_bytes.unwrap_or(0));
    }

    /// Gives the sizes to the thread of [`watch_memory`], which needs them to tell the states from the overhead.
    pub(crate) fn publish_to_sampler(&self) {
        SAMPLE.lock().sizes = Some(*self);
    }

    /// The memory that the process needs for its next checkpoint, which copies the state of a partition.
    pub(crate) fn memory_usage(&self) -> Option<LimitUsage> {
        let memory = SAMPLE.lock().memory?;
        let next_bytes = self.largest_bytes.saturating_sub(self.copied_bytes);
        Some(LimitUsage { used: memory.used + next_bytes, ..memory })
    }

    /// Whether the copies for several checkpoints at a time would take the process near its limit.
    pub(crate) fn is_memory_tight(&self) -> bool {
        let further_bytes = u64::from(CHECKPOINTS_MAX - 1) * self.largest_bytes;
        let Some(memory) = self.memory_usage() else { return false };
        LimitUsage { used: memory.used + further_bytes, ..memory }.percent() >= WARNING_PERCENT
    }

    /// The memory for the copy of a checkpoint, if it is limited.
    pub(crate) fn free_bytes(&self, capacity: Capacity) -> Option<u64> {
        let free_bytes = capacity.memory?.free_bytes()?;
        // A replica that is being restored has yet to report its size.
        Some(if self.is_restoring && self.is_memory_tight() { 0 } else { free_bytes })
    }

    pub(crate) fn capacity(&self, config: &Config, pressure: &mut Pressure, now: Instant) -> Capacity {
        let max_bytes = config.node.state_bytes_max.get();
        let overhead_bytes = self.state_bytes.saturating_sub(self.stored_bytes);
        Capacity {
            // A state on disk may be larger than the memory.
            memory: if config.state.on_disk { None } else { SAMPLE.lock().limit_for_planner(self, pressure, now) },
            state: (max_bytes > 0).then_some(Limit { max_bytes, overhead_bytes, ..Limit::default() }),
        }
    }
}

/// Remembers that the node has lost a standby for lack of memory. From then on the planner gets the peak of the overhead too, so that
/// an overhead that swings does not bring the standby back.
#[derive(Default)]
pub(crate) struct Pressure {
    overhead_peak: Option<RecentMax<Instant, u64>>,
    /// The number of replicas when the memory was last nearly full, and when that was.
    full_with: Option<(usize, Instant)>,
    has_lost_standby: bool,
}

impl Pressure {
    fn complete(&mut self, mut limit: Limit, sizes: &Sizes, now: Instant) -> Limit {
        limit.used_bytes = Some(limit.overhead_bytes + sizes.stored_bytes);
        let peak = self.overhead_peak.get_or_insert_with(|| RecentMax::new(SIZE_PERIOD, now));
        peak.record(now, limit.overhead_bytes);
        if let Some((replicas, at)) = self.full_with {
            self.has_lost_standby |= sizes.replicas < replicas && now - at < DROPPED_WITHIN;
        }
        if limit.excess_bytes(sizes.largest_peak_bytes) > 0 {
            self.full_with = Some((sizes.replicas, now));
        }
        if self.has_lost_standby {
            limit.peak_overhead_bytes = Some(peak.get(now));
        }
        limit
    }
}

/// The warnings for the heartbeat: at most one about the partitions that are active here, and one about memory.
pub(crate) fn warnings(
    slot: &str,
    limits: impl Iterator<Item = (PartitionId, LimitUsage)>,
    memory: Option<LimitUsage>,
) -> Vec<ProblemReport> {
    let mut warnings = Vec::new();
    let near = limits.filter(|(_, limit)| limit.percent() >= WARNING_PERCENT);
    if let Some((partition, LimitUsage { key, used, max })) = near.max_by_key(|(_, limit)| limit.percent()) {
        let effect = if used >= max { "new series are rejected" } else { "new series will be rejected at the limit" };
        warnings.push(Problem::StateLimit.report(format!(
            "partition {partition} is at {used} of {key} = {max}: {effect}. Repair: check that device names repeat, then set \
             window.retention or raise the limit with hotspare config apply"
        )));
    }
    if let Some(memory) = memory
        && memory.percent() >= WARNING_PERCENT
    {
        let LimitUsage { key, used, max } = memory;
        warnings.push(Problem::MemoryLow.report(format!(
            "{slot} needs {} MiB of memory during a checkpoint, and {key} allows {} MiB. Repair: add memory, or set \
             input.limits.max_series and max_entries with hotspare config apply",
            used >> 20,
            max >> 20
        )));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_with_the_least_room_counts() {
        let root = tempfile::tempdir().unwrap();
        let write = |file: &str, text: &str| {
            fs::create_dir_all(root.path().join(file).parent().unwrap()).unwrap();
            fs::write(root.path().join(file), text).unwrap();
        };
        let found = |data_limit| tightest_limit(root.path(), data_limit).map(|limit| (limit.key, limit.percent()));
        assert_eq!(found(None), None);
        write("proc/self/status", "VmData:\t 300 kB\nRssAnon:\t 100 kB\n");
        write("proc/meminfo", "MemTotal: 1000 kB\n");
        write("proc/self/cgroup", "4:memory:/pod\n0::/pod/node\n");
        write("sys/fs/cgroup/pod/node/memory.max", "max\n");
        assert_eq!(found(None), Some(("the machine", 10)));
        write("sys/fs/cgroup/pod/memory.max", "512000\n");
        assert_eq!(found(None), Some(("the cgroup", 20)));
        write("sys/fs/cgroup/memory/memory.limit_in_bytes", "409600\n");
        assert_eq!(found(None), Some(("the cgroup", 25)));
        assert_eq!(found(Some(409_600)), Some(("ulimit -d", 75)));
    }

    #[test]
    fn restores_and_checkpoints_do_not_distort_the_overhead() {
        let mut sample = Sample { memory: None, limit: None, sizes: None, last_overhead_bytes: None };
        let mut overhead = |key, used, sizes| {
            sample.sizes = Some(Sizes { stored_bytes: 300, ..sizes });
            sample.record(Some(LimitUsage { key, used, max: 1_000 }));
            sample.limit.map(|limit| limit.overhead_bytes)
        };
        let idle = Sizes::default();
        assert_eq!(overhead("the cgroup", 380, idle), Some(80));
        assert_eq!(overhead("the cgroup", 470, Sizes { is_restoring: true, ..idle }), Some(80));
        assert_eq!(overhead("the cgroup", 410, Sizes { copied_bytes: 100, ..idle }), Some(80));
        assert_eq!(overhead("the cgroup", 360, idle), Some(60));
        assert_eq!([460, 360, 460, 460].map(|used| overhead("the cgroup", used, idle).unwrap()), [60, 60, 60, 160]);
        assert_eq!(overhead(MACHINE, 360, idle), None);
    }

    #[test]
    fn only_a_limit_that_a_dropped_standby_relieves_costs_one() {
        for (key, excess_bytes) in [("the cgroup", 40), (DATA_LIMIT, 0)] {
            let mut sample = Sample { memory: None, limit: None, sizes: None, last_overhead_bytes: None };
            sample.record(Some(LimitUsage { key, used: 990, max: 1_000 }));
            let limit = sample.limit_for_planner(&Sizes::default(), &mut Pressure::default(), Instant::now());
            assert_eq!(limit.unwrap().excess_bytes(0), excess_bytes);
        }
    }

    #[test]
    fn the_peak_of_the_overhead_counts_once_it_has_cost_a_standby() {
        let begin = Instant::now();
        let mut pressure = Pressure::default();
        let mut peak = |second, overhead_bytes, replicas: usize| {
            let sizes = Sizes { replicas, stored_bytes: 100 * replicas as u64, ..Sizes::default() };
            let limit = Limit { max_bytes: 1_000, overhead_bytes, ..Limit::default() };
            pressure.complete(limit, &sizes, begin + Duration::from_secs(second)).peak_overhead_bytes
        };
        assert_eq!([peak(0, 400, 6), peak(1, 100, 6), peak(60, 100, 5)], [None; 3]);
        assert_eq!([peak(100, 460, 5), peak(101, 460, 4), peak(3_000, 100, 4)], [None, Some(460), Some(460)]);
        assert_eq!(peak(8_000, 100, 4), Some(100));
    }

    #[test]
    fn warnings_come_before_the_limit() {
        let at = |used| {
            let limit = LimitUsage { key: "input.limits.max_series", used, max: 100 };
            warnings("a", [(PartitionId(3), limit)].into_iter(), Some(limit))
        };
        assert_eq!(at(79), []);
        assert_eq!(at(80).iter().map(|it| it.code).collect::<Vec<_>>(), [Problem::StateLimit, Problem::MemoryLow]);
        assert!(
            at(80)[0].text.starts_with("partition 3 is at 80 of input.limits.max_series = 100: new series will be")
        );
        assert!(at(100)[0].text.contains("new series are rejected"));
    }
}
