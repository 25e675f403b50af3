//! Runs a scenario for many seeds, each in its own process, and prints a summary.

use std::collections::VecDeque;
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use clap::Parser;

use crate::sync::Mutex;

/// The CPU time after which the run of one seed is assumed to be in an endless loop. A normal run takes seconds.
const SEED_CPU_TIME_MAX: Duration = Duration::from_secs(120);
/// The wall-clock limit that detects a deadlock. It is generous, so that a busy or suspended machine does not trigger
/// it.
const SEED_TIME_MAX: Duration = Duration::from_mins(60);
const LIMIT_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The prefix of the line in which a child process reports its result.
const MARK: &str = "seed-ended ";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SeedResult {
    /// A hash of all simulation events, for checking that a seed is deterministic.
    pub trace: u64,
    /// The failovers after kills whose recorded duration was compared with the true one.
    pub timed_kills: u64,
    pub failure: Option<String>,
}

impl SeedResult {
    fn failed(why: String) -> Self {
        Self { failure: Some(why), ..Self::default() }
    }
}

#[derive(Debug, Clone, Parser)]
pub struct Arguments {
    /// The number of seeds.
    #[arg(long, default_value_t = 20)]
    pub seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    pub first_seed: u64,
    /// Start no new seed after this many minutes.
    #[arg(long)]
    pub minutes: Option<f64>,
    /// The number of seeds to run in parallel. Default: the number of CPUs.
    #[arg(long)]
    pub jobs: Option<usize>,
    /// Runs this seed alone, in this process.
    #[arg(long)]
    pub seed: Option<u64>,
    /// Plant each known bug and report how many seeds it takes to find it.
    #[arg(long)]
    pub bugs: bool,
    /// The name of a bug to plant.
    #[arg(long)]
    pub bug: Option<String>,
    /// The name of a scenario to run instead of the default one.
    #[arg(long)]
    pub scenario: Option<String>,
}

/// Collects panic messages, which would otherwise be lost in tasks and threads.
static PANICS: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// The scenario thread gets the stack size of a main thread.
const STACK_BYTES: usize = 8 << 20;

/// Runs one seed in this process and prints the result. Any panic is a failure.
pub fn run_here(seed: u64, scenario: impl FnOnce(u64) -> SeedResult + Send) -> ExitCode {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        PANICS.lock().push(panic.to_string());
        print(panic);
    }));
    // std seeds the hash maps of a thread on first use. The scenario needs a fresh thread, so that this seed comes from
    // the simulation.
    let result = std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
        thread.spawn_scoped(scope, || scenario(seed)).map(|thread| thread.join())
    });
    let mut result = match result {
        Ok(Ok(result)) => result,
        // The scenario panicked. The panic hook has already recorded the failure.
        Ok(Err(_)) => SeedResult::default(),
        Err(error) => SeedResult::failed(format!("no thread: {error}")),
    };
    // A copy, because printing panics if the parent has gone, and the hook then takes the lock.
    let panics = PANICS.lock().clone();
    if !panics.is_empty() {
        result.failure = Some(result.failure.into_iter().chain(panics).collect::<Vec<_>>().join("; "));
    }
    let failure = result.failure.as_deref().unwrap_or_default();
    say(&format!("{MARK}{:016x} {} {}", result.trace, result.timed_kills, failure.replace('\n', " | ")));
    if result.failure.is_some() { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

/// Runs one seed in a child process. `bug` overrides the planted bug of the arguments.
#[must_use]
pub fn run_in_child(seed: u64, arguments: &Arguments, bug: Option<&str>) -> SeedResult {
    let Ok(program) = std::env::current_exe() else {
        return SeedResult::failed("this program does not know its own path".into());
    };
    let mut command = Command::new(program);
    let bug = bug.or(arguments.bug.as_deref());
    command.args(["--seed", &seed.to_string()]).args(bug.into_iter().flat_map(|bug| ["--bug", bug]));
    command.args(arguments.scenario.iter().flat_map(|scenario| ["--scenario", scenario]));
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child = match child {
        Ok(child) => child,
        Err(error) => return SeedResult::failed(format!("no process: {error}")),
    };
    let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
    let errors = std::thread::spawn(move || read(stderr));
    // The child's output ends when it exits.
    let (sender, ended) = std::sync::mpsc::channel();
    std::thread::spawn(move || sender.send(read(stdout)));
    let begin = Instant::now();
    let output = loop {
        if let Ok(output) = ended.recv_timeout(LIMIT_CHECK_INTERVAL) {
            break output;
        }
        let (elapsed, computed) = (begin.elapsed(), cpu_time(child.id()));
        if elapsed >= SEED_TIME_MAX || computed >= SEED_CPU_TIME_MAX {
            let _killed = child.kill().and_then(|()| child.wait());
            return SeedResult::failed(format!(
                "does not end: {} s, {} s of them computing",
                elapsed.as_secs(),
                computed.as_secs()
            ));
        }
    };
    let _reaped = child.wait();
    let errors = errors.join().unwrap_or_default();
    let Some(line) = output.lines().rev().find_map(|line| line.strip_prefix(MARK)) else {
        let tail: Vec<_> = errors.lines().rev().take(5).collect();
        return SeedResult::failed(format!(
            "ended without a word: {}",
            tail.into_iter().rev().collect::<Vec<_>>().join(" | ")
        ));
    };
    let mut fields = line.splitn(3, ' ');
    let trace = fields.next().and_then(|hex| u64::from_str_radix(hex, 16).ok()).unwrap_or(0);
    let timed_kills = fields.next().and_then(|count| count.parse().ok()).unwrap_or(0);
    let failure = fields.next().filter(|failure| !failure.is_empty()).map(str::to_owned);
    SeedResult { trace, timed_kills, failure }
}

/// The CPU time of a process, or 0 if it is unavailable.
fn cpu_time(process: u32) -> Duration {
    let threads = std::fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
    let nanoseconds = threads.filter_map(|thread| {
        let told = std::fs::read_to_string(thread.path().join("schedstat")).ok()?;
        told.split_whitespace().next()?.parse::<u64>().ok()
    });
    Duration::from_nanos(nanoseconds.sum())
}

fn read(from: Option<impl std::io::Read>) -> String {
    let mut bytes = Vec::new();
    if let Some(mut from) = from {
        // Ignore read errors: partial output of the child process is enough for the report.
        let _cut_off = from.read_to_end(&mut bytes);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Every nth seed runs twice, to check determinism.
const TWICE_EVERY: u64 = 20;

/// Runs the requested seeds and prints a summary. `replay` is the command prefix that reruns a failed seed. With
/// `must_time_kills`, the run fails unless a seed has timed a kill.
#[must_use]
pub fn run_all(arguments: &Arguments, replay: &str, must_time_kills: bool) -> ExitCode {
    let begin = Instant::now();
    let until = arguments.minutes.map(|minutes| begin + Duration::from_secs_f64(minutes * 60.0));
    let last = arguments.first_seed.saturating_add(arguments.seeds);
    let left: Mutex<VecDeque<u64>> = Mutex::new((arguments.first_seed..last).collect());
    let ended: Mutex<Vec<(u64, SeedResult)>> = Mutex::default();
    let processors = std::thread::available_parallelism().map_or(1, Into::into);
    std::thread::scope(|scope| {
        for _ in 0..arguments.jobs.unwrap_or(processors) {
            scope.spawn(|| {
                while until.is_none_or(|until| Instant::now() < until) {
                    let next = left.lock().pop_front();
                    let Some(seed) = next else { return };
                    let result = check_seed(seed, arguments, (seed - arguments.first_seed).is_multiple_of(TWICE_EVERY));
                    if let Some(failure) = &result.failure {
                        let scenario = arguments.scenario.as_ref().map(|name| format!(" --scenario {name}"));
                        let replay = format!("{replay}{} --seed {seed}", scenario.unwrap_or_default());
                        say(&format!("seed {seed} failed: {failure}\n  replay: {replay}"));
                    }
                    ended.lock().push((seed, result));
                }
            });
        }
    });
    let ended = ended.into_inner();
    let failed: Vec<_> =
        ended.iter().filter(|(_, result)| result.failure.is_some()).map(|(seed, _)| seed.to_string()).collect();
    let listed = if failed.is_empty() { String::new() } else { format!(" ({})", failed.join(", ")) };
    let seconds = begin.elapsed().as_secs();
    let timed_kills: u64 = ended.iter().map(|(_, result)| result.timed_kills).sum();
    let lacks_kills = must_time_kills && timed_kills == 0;
    if lacks_kills {
        say("no seed has timed a kill, so the durations in the history are unchecked");
    }
    say(&format!("{} seeds, {} failed{listed}, {timed_kills} kills timed, {seconds} s", ended.len(), failed.len()));
    if failed.is_empty() && !ended.is_empty() && !lacks_kills { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn check_seed(seed: u64, arguments: &Arguments, twice: bool) -> SeedResult {
    let result = run_in_child(seed, arguments, None);
    if twice {
        let again = run_in_child(seed, arguments, None);
        if again != result {
            return SeedResult::failed(format!("runs differently the second time: {result:?}, then {again:?}"));
        }
    }
    result
}

#[expect(clippy::print_stdout, reason = "this is a program's output")]
pub fn say(line: &str) {
    println!("{line}");
}
