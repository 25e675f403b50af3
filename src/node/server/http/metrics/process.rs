//! The standard `process_*` metrics of Prometheus clients, from `/proc`. The collector of the `prometheus` crate would add four
//! crates to the build.

use std::fs;
use std::sync::LazyLock;

use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{IntCounter, IntGauge};
use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Resource, getrlimit};

/// Read once, because it moves with each step of the clock, which would look like a restart.
static BOOT_TIME_S: LazyLock<Option<u64>> = LazyLock::new(boot_time_s);

/// Fields of `/proc/self/stat`.
#[derive(Debug, PartialEq)]
struct Stat {
    cpu_ticks: u64,
    threads: u64,
    start_ticks: u64,
    virtual_bytes: u64,
    resident_pages: u64,
}

impl Stat {
    /// Numbers the fields as `man proc_pid_stat` does. The second is the name of the program, which may contain any character.
    fn parse(text: &str) -> Option<Self> {
        let (_, after_name) = text.rsplit_once(')')?;
        let field = |number: usize| after_name.split_whitespace().nth(number - 3)?.parse::<u64>().ok();
        Some(Self {
            cpu_ticks: field(14)? + field(15)?,
            threads: field(20)?,
            start_ticks: field(22)?,
            virtual_bytes: field(23)?,
            resident_pages: field(24)?,
        })
    }
}

/// Empty if the system has no `/proc`.
pub(super) fn families() -> Vec<MetricFamily> {
    let text = fs::read("/proc/self/stat").unwrap_or_default();
    let Some(stat) = Stat::parse(&String::from_utf8_lossy(&text)) else { return Vec::new() };
    let seconds = |ticks| ticks / clock_ticks_per_second();
    let started_at = BOOT_TIME_S.map(|boot_s| boot_s + seconds(stat.start_ticks));
    let gauges = [
        ("process_open_fds", "Number of open file descriptors.", open_files()),
        ("process_max_fds", "Maximum number of open file descriptors.", getrlimit(Resource::Nofile).current),
        ("process_virtual_memory_bytes", "Virtual memory size in bytes.", Some(stat.virtual_bytes)),
        (
            "process_resident_memory_bytes",
            "Resident memory size in bytes.",
            Some(stat.resident_pages * page_size() as u64),
        ),
        ("process_start_time_seconds", "Start time of the process since unix epoch in seconds.", started_at),
        ("process_threads", "Number of OS threads in the process.", Some(stat.threads)),
    ];
    let mut families = Vec::new();
    if let Ok(cpu) = IntCounter::new("process_cpu_seconds_total", "Total user and system CPU time spent in seconds.") {
        cpu.inc_by(seconds(stat.cpu_ticks));
        families.extend(cpu.collect());
    }
    for (name, help, value) in gauges {
        if let Ok(gauge) = IntGauge::new(name, help) {
            gauge.set(value.unwrap_or(0).cast_signed());
            families.extend(gauge.collect());
        }
    }
    families
}

fn boot_time_s() -> Option<u64> {
    let text = fs::read_to_string("/proc/stat").ok()?;
    text.lines().find_map(|line| line.strip_prefix("btime "))?.parse().ok()
}

/// Since Linux 6.2 the size of the folder is the count, which spares the listing of thousands of connections.
fn open_files() -> Option<u64> {
    const FOLDER: &str = "/proc/self/fd";
    match fs::metadata(FOLDER).ok()?.len() {
        0 => Some(fs::read_dir(FOLDER).ok()?.count() as u64),
        count => Some(count),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_the_program_does_not_shift_the_fields() {
        let text = "71 (hot) 1 (spare) S 1 71 71 0 -1 4194560 900 0 3 0 250 40 7 8 20 0 17 0 123456 987654321 5000 18446744073709551615";
        let expected = Stat {
            cpu_ticks: 290,
            threads: 17,
            start_ticks: 123_456,
            virtual_bytes: 987_654_321,
            resident_pages: 5000,
        };
        assert_eq!(Stat::parse(text), Some(expected));
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn every_gauge_has_a_value() {
        let families = families();
        assert_eq!(families.len(), 7);
        for family in &families[1..] {
            assert!(family.get_metric()[0].get_gauge().get_value() > 0.0, "{}", family.name());
        }
    }
}
