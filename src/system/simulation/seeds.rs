//! Runs a scenario for many seeds, each in a process of its own, and sums up.

use std::collections::VecDeque;
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use clap::Parser;

use crate::sync::Mutex;

/// A seed takes seconds of computing; one that takes more than this does not end.
const SEED_COMPUTING_MAX: Duration = Duration::from_secs(120);
/// One that does not end in this time waits for something. A busy machine, or who stops all for a while, must not be taken for that.
const SEED_TIME_MAX: Duration = Duration::from_mins(60);
/// Marks the line of a process that tells how its seed ended.
const MARK: &str = "seed-ended ";

/// One seed's course.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Course {
    /// Hash of all steps.
    pub trace: u64,
    /// What did not hold.
    pub failure: Option<String>,
}

/// What a program that simulates is asked for.
#[derive(Debug, Parser)]
pub struct Arguments {
    /// How many seeds.
    #[arg(long, default_value_t = 20)]
    pub seeds: u64,
    /// The first one.
    #[arg(long, default_value_t = 1)]
    pub first_seed: u64,
    /// No new seed is begun after so many minutes.
    #[arg(long)]
    pub minutes: Option<f64>,
    /// Seeds at a time; as many as there are processors, if not given.
    #[arg(long)]
    pub jobs: Option<usize>,
    /// Runs this seed alone, in this process.
    #[arg(long)]
    pub seed: Option<u64>,
    /// Puts back each mistake that the scenario knows, and tells how many seeds find it.
    #[arg(long)]
    pub bugs: bool,
    /// A mistake to be put back, by its name.
    #[arg(long)]
    pub bug: Option<String>,
    /// Another scenario than the usual one, by its name.
    #[arg(long)]
    pub scenario: Option<String>,
}

/// What panicked. In tasks and threads nobody else would hear of it.
static PANICS: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// The scenario's own thread has as much as a main thread.
const STACK_BYTES: usize = 8 << 20;

/// Runs one seed in this process and tells how it ended. Whatever panics is a failure.
pub fn run_here(seed: u64, scenario: impl FnOnce(u64) -> Course + Send) -> ExitCode {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        PANICS.lock().push(panic.to_string());
        print(panic);
    }));
    // The standard library draws the keys of a thread's hash maps once, the first time that it needs some: they are the simulation's
    // own only in a thread that did nothing before, as this one's reading of its environment.
    let course = std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
        thread.spawn_scoped(scope, || scenario(seed)).map(|thread| thread.join())
    });
    let mut course = match course {
        Ok(Ok(course)) => course,
        // The panic is in the list.
        Ok(Err(_)) => Course { trace: 0, failure: None },
        Err(error) => Course { trace: 0, failure: Some(format!("no thread: {error}")) },
    };
    let panics = PANICS.lock();
    if !panics.is_empty() {
        course.failure = Some(course.failure.into_iter().chain(panics.iter().cloned()).collect::<Vec<_>>().join("; "));
    }
    let failure = course.failure.as_deref().unwrap_or_default();
    say(&format!("{MARK}{:016x} {}", course.trace, failure.replace('\n', " | ")));
    if course.failure.is_some() { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

/// Runs one seed in a process of its own, with this mistake or that which the arguments name.
#[must_use]
pub fn run_apart(seed: u64, arguments: &Arguments, bug: Option<&str>) -> Course {
    let failed = |why: String| Course { trace: 0, failure: Some(why) };
    let Ok(program) = std::env::current_exe() else { return failed("this program does not know its own path".into()) };
    let mut command = Command::new(program);
    let bug = bug.or(arguments.bug.as_deref());
    command.args(["--seed", &seed.to_string()]).args(bug.into_iter().flat_map(|bug| ["--bug", bug]));
    command.args(arguments.scenario.iter().flat_map(|scenario| ["--scenario", scenario]));
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child = match child {
        Ok(child) => child,
        Err(error) => return failed(format!("no process: {error}")),
    };
    let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
    let errors = std::thread::spawn(move || read(stderr));
    let output = std::thread::spawn(move || read(stdout));
    let begin = Instant::now();
    loop {
        match child.try_wait() {
            Ok(None) if begin.elapsed() < SEED_TIME_MAX && computed(child.id()) < SEED_COMPUTING_MAX => {
                std::thread::sleep(Duration::from_millis(2));
            }
            Ok(None) => {
                let computed = computed(child.id()).as_secs();
                let _killed = child.kill().and_then(|()| child.wait());
                return failed(format!(
                    "does not end: {} s, {computed} s of them computing",
                    begin.elapsed().as_secs()
                ));
            }
            Ok(Some(_)) | Err(_) => break,
        }
    }
    let (output, errors) = (output.join().unwrap_or_default(), errors.join().unwrap_or_default());
    let Some(line) = output.lines().rev().find_map(|line| line.strip_prefix(MARK)) else {
        let tail: Vec<_> = errors.lines().rev().take(5).collect();
        return failed(format!("ended without a word: {}", tail.into_iter().rev().collect::<Vec<_>>().join(" | ")));
    };
    let (trace, failure) = line.split_once(' ').unwrap_or((line, ""));
    let trace = u64::from_str_radix(trace, 16).unwrap_or(0);
    Course { trace, failure: Some(failure.to_owned()).filter(|failure| !failure.is_empty()) }
}

/// How long a process has computed; 0 where the system does not tell.
fn computed(process: u32) -> Duration {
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
        // What came until then is enough to tell.
        let _cut_off = from.read_to_end(&mut bytes);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Of so many seeds one is run twice.
const TWICE_EVERY: u64 = 20;

/// Runs the seeds that are asked for, some of them twice, the first among them, and sums up. `replay` is the command by which a seed is
/// run alone, without the seed.
#[must_use]
pub fn run_all(arguments: &Arguments, replay: &str) -> ExitCode {
    let begin = Instant::now();
    let until = arguments.minutes.map(|minutes| begin + Duration::from_secs_f64(minutes * 60.0));
    let last = arguments.first_seed.saturating_add(arguments.seeds);
    let left: Mutex<VecDeque<u64>> = Mutex::new((arguments.first_seed..last).collect());
    let ended: Mutex<Vec<(u64, Option<String>)>> = Mutex::default();
    let processors = std::thread::available_parallelism().map_or(1, Into::into);
    std::thread::scope(|scope| {
        for _ in 0..arguments.jobs.unwrap_or(processors) {
            scope.spawn(|| {
                while until.is_none_or(|until| Instant::now() < until) {
                    let next = left.lock().pop_front();
                    let Some(seed) = next else { return };
                    let failure = judge(seed, arguments, (seed - arguments.first_seed).is_multiple_of(TWICE_EVERY));
                    if let Some(failure) = &failure {
                        let scenario = arguments.scenario.as_ref().map(|name| format!(" --scenario {name}"));
                        let replay = format!("{replay}{} --seed {seed}", scenario.unwrap_or_default());
                        say(&format!("seed {seed} failed: {failure}\n  replay: {replay}"));
                    }
                    ended.lock().push((seed, failure));
                }
            });
        }
    });
    let ended = ended.into_inner();
    let failed: Vec<_> =
        ended.iter().filter(|(_, failure)| failure.is_some()).map(|(seed, _)| seed.to_string()).collect();
    let listed = if failed.is_empty() { String::new() } else { format!(" ({})", failed.join(", ")) };
    let seconds = begin.elapsed().as_secs();
    say(&format!("{} seeds, {} failed{listed}, {seconds} s", ended.len(), failed.len()));
    if failed.is_empty() && !ended.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn judge(seed: u64, arguments: &Arguments, twice: bool) -> Option<String> {
    let course = run_apart(seed, arguments, None);
    if twice {
        let again = run_apart(seed, arguments, None);
        if again != course {
            return Some(format!("runs differently the second time: {course:?}, then {again:?}"));
        }
    }
    course.failure
}

/// Writes a line for who started the program.
#[expect(clippy::print_stdout, reason = "this is a program's output")]
pub fn say(line: &str) {
    println!("{line}");
}
