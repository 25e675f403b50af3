//! Delays the start of a test while the running tests need the whole processor.
//!
//! No fixed number of tests suits every machine. On a slow one, nodes starve, and then cause elections and failovers that no test
//! has asked for. Waiting costs little, because the low-priority lanes use the time.

use std::path::Path;
use std::sync::Once;
use std::time::{Duration, Instant};

const SAMPLE: Duration = Duration::from_millis(500);
const SPARE_PERCENT_MIN: u64 = 30;
/// Something other than the tests may keep the machine busy.
const DELAY_MAX: Duration = Duration::from_secs(60);

/// Has an effect once in each process, and only under `tests/run`.
pub(crate) fn wait() {
    static ADMITTED: Once = Once::new();
    ADMITTED.call_once(|| {
        let Some(folder) = std::env::var_os("HOTSPARE_TEST_BROKERS") else { return };
        let deadline = Instant::now() + DELAY_MAX;
        // Tests take turns, so that each sample includes the load of the test that was admitted last.
        let turn = std::fs::File::create(Path::new(&folder).join("admission.lock")).expect("the folder exists");
        turn.lock().expect("a file can be locked");
        while spare_percent().is_some_and(|spare| spare < SPARE_PERCENT_MIN) && Instant::now() < deadline {}
    });
}

/// The share of one sample in which the processor was idle or ran low-priority processes.
fn spare_percent() -> Option<u64> {
    let (spare_before, total_before) = ticks()?;
    std::thread::sleep(SAMPLE);
    let (spare, total) = ticks()?;
    (100 * spare.saturating_sub(spare_before)).checked_div(total.saturating_sub(total_before))
}

/// The spare and total clock ticks since the machine started.
fn ticks() -> Option<(u64, u64)> {
    let text = std::fs::read_to_string("/proc/stat").ok()?;
    let ticks: Vec<u64> = text.split_whitespace().skip(1).map_while(|word| word.parse().ok()).collect();
    let [user, nice, system, idle, iowait, irq, softirq, ..] = ticks[..] else { return None };
    let spare = nice + idle + iowait;
    Some((spare, spare + user + system + irq + softirq))
}
