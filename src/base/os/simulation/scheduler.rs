//! Schedules simulated threads and advances the virtual clock.
#![allow(unsafe_code)]

pub(super) mod network;
pub(super) mod timers;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::mem;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult, Yielder};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{RngCore as _, SeedableRng as _};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use xxhash_rust::xxh3::Xxh3Default;

use self::network::{Cut, Network};
use self::timers::Timers;
use super::{Number, interpose};

const STEP: Duration = Duration::from_millis(1);
/// How soon a waiting sync notices that the disk has recovered.
const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(50);
const STACK_BYTES: usize = 1 << 20;
/// A thread that is being joined is considered stuck after it has been resumed this many times.
const JOIN_TURNS_MAX: usize = 100_000;

/// Identifies a simulated host. Hosts are numbered from 0 in the order of creation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostId(pub usize);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Crash {
    /// The process is killed. The kernel resets its connections and refuses new ones.
    Process,
    /// The host loses power, and its peers receive no reset.
    Power,
}

/// The global state of a simulation. It is never borrowed while simulated code runs.
pub(super) struct Shared {
    pub(super) random: ChaCha8Rng,
    pub(super) network: Network,
    pub(super) current: Option<HostId>,
    hosts: Vec<Host>,
    threads: BTreeMap<Number, Thread>,
    threads_made: Number,
    /// The thread that is running.
    running: Option<Number>,
    timers: Timers,
    stacks: Vec<DefaultStack>,
    now: Duration,
    trace: Xxh3Default,
}

#[derive(Default)]
struct Host {
    wall_offset_ms: i64,
    disk_delay: Duration,
    /// After this many polls of its tasks, the next one panics.
    polls_until_panic: Option<u64>,
    is_running: bool,
    is_frozen: bool,
    /// The process has killed itself and is no longer scheduled.
    is_killed: bool,
}

struct Thread {
    host: HostId,
    name: String,
    wake_at: Duration,
    parking: Parking,
    /// The thread's suspended coroutine; `None` while the thread is running.
    coroutine: Option<Coroutine<(), Duration, ()>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Parking {
    Running,
    Parked,
    /// The next call of [`park`] returns at once.
    Unparked,
}

thread_local! {
    static SHARED: RefCell<Option<Shared>> = const { RefCell::new(None) };
    /// The handle through which the running coroutine yields to the scheduler.
    static YIELDER: Cell<Option<*const Yielder<(), Duration>>> = const { Cell::new(None) };
}

/// Borrows the global state. Panics outside a simulation.
pub(super) fn with<T>(action: impl FnOnce(&mut Shared) -> T) -> T {
    SHARED.with_borrow_mut(|shared| action(shared.as_mut().expect("no simulation runs in this thread")))
}

impl Shared {
    /// Adds an event to the trace hash.
    pub(super) fn note(&mut self, what: &str, numbers: &[u64]) {
        self.trace.update(what.as_bytes());
        for number in numbers {
            self.trace.update(&number.to_le_bytes());
        }
    }

    pub(super) fn now(&self) -> Duration {
        self.now
    }

    /// A random number below `bound`.
    pub(super) fn draw(&mut self, bound: u64) -> u64 {
        if bound < 2 { 0 } else { self.random.next_u64() % bound }
    }

    fn shuffle<T>(&mut self, items: &mut [T]) {
        for end in (1..items.len()).rev() {
            let other = usize::try_from(self.draw(end as u64 + 1)).unwrap_or(0);
            items.swap(end, other);
        }
    }
}

/// Yields to the scheduler until the given time. Panics outside a simulated thread, where blocking would stall the
/// whole host.
pub(super) fn suspend(until: Duration) {
    let yielder = YIELDER.get().expect("a call that blocks, outside of a simulated thread");
    // SAFETY: the running coroutine set this pointer, and the yielder lives on that coroutine's stack.
    unsafe { (*yielder).suspend(until) };
    YIELDER.set(Some(yielder));
}

pub(super) fn pause(time: Duration) {
    suspend(with(|shared| shared.now) + time);
}

pub(super) fn yield_now() {
    suspend(Duration::ZERO);
}

/// The running thread, or `None` in an async task of tokio.
pub(super) fn current() -> Option<Number> {
    with(|shared| shared.running)
}

pub(super) fn park() {
    let is_unparked = with(|shared| {
        let Some(thread) = shared.running.and_then(|number| shared.threads.get_mut(&number)) else { return false };
        let is_unparked = thread.parking == Parking::Unparked;
        thread.parking = if is_unparked { Parking::Running } else { Parking::Parked };
        is_unparked
    });
    if !is_unparked {
        suspend(Duration::MAX);
    }
}

pub(super) fn unpark(number: Number) {
    with(|shared| match shared.threads.get_mut(&number) {
        Some(thread) if thread.parking == Parking::Parked => {
            thread.parking = Parking::Running;
            thread.wake_at = shared.now;
        }
        Some(thread) => thread.parking = Parking::Unparked,
        None => {}
    });
}

/// Sleeps for the disk delay of the running host. Async tasks skip the delay, because they would block the whole host.
pub(super) fn wait_for_disk() {
    let begin = with(|shared| shared.now);
    let remaining = |shared: &mut Shared| {
        let delay = shared.hosts.get(shared.current?.0)?.disk_delay;
        delay.checked_sub(shared.now - begin).filter(|time| !time.is_zero())
    };
    while let Some(time) = YIELDER.get().and_then(|_| with(remaining)) {
        pause(time.min(DISK_CHECK_INTERVAL));
    }
}

/// Spawns a thread on the running host.
pub(super) fn spawn(name: String, body: impl FnOnce() + 'static) -> Number {
    with(|shared| {
        let host = shared.current.expect("a thread belongs to a host");
        let stack = shared.stacks.pop();
        let stack = stack.unwrap_or_else(|| DefaultStack::new(STACK_BYTES).expect("no memory for a stack"));
        // corosensei refuses a closure that captures more than 1 KiB.
        let body = Box::new(body);
        let coroutine = Coroutine::with_stack(stack, move |yielder, ()| {
            YIELDER.set(Some(std::ptr::from_ref(yielder)));
            body();
        });
        shared.threads_made += 1;
        let number = shared.threads_made;
        let thread = Thread { host, name, wake_at: shared.now, parking: Parking::Running, coroutine: Some(coroutine) };
        shared.threads.insert(number, thread);
        number
    })
}

/// Runs a thread until it yields. Returns false if the thread no longer exists.
fn resume(number: Number) -> bool {
    let taken = with(|shared| {
        let Shared { threads, hosts, .. } = shared;
        let thread = threads.get_mut(&number).filter(|t| hosts.get(t.host.0).is_some_and(|host| !host.is_killed))?;
        let coroutine = thread.coroutine.take()?;
        let (host, name) = (thread.host, thread.name.clone());
        shared.note(&name, &[number, shared.now.as_millis() as u64]);
        Some((coroutine, host, shared.running.replace(number)))
    });
    let Some((mut coroutine, host, caller)) = taken else { return false };
    let (before, yielder) = (enter(Some(host)), YIELDER.take());
    let result = catch_unwind(AssertUnwindSafe(|| coroutine.resume(())));
    YIELDER.set(yielder);
    enter(before);
    with(|shared| shared.running = caller);
    with(|shared| match result {
        Ok(CoroutineResult::Yield(until)) => {
            if let Some(thread) = shared.threads.get_mut(&number) {
                thread.wake_at = until;
                thread.coroutine = Some(coroutine);
            } else {
                mem::forget(coroutine);
            }
        }
        Ok(CoroutineResult::Return(())) => {
            shared.threads.remove(&number);
            shared.stacks.push(coroutine.into_stack());
        }
        // The thread panicked. The panic hook has already recorded the failure.
        Err(_) => drop(shared.threads.remove(&number)),
    });
    true
}

/// Runs a thread to completion, for callers that cannot yield.
pub(super) fn finish(number: Number) {
    for _ in 0..JOIN_TURNS_MAX {
        if !resume(number) {
            return;
        }
    }
    panic!("a thread that is waited for does not end");
}

/// Kills the calling process, like SIGKILL. A thread never returns from this call; an async task runs until its next
/// await.
pub fn kill_here() {
    with(|shared| {
        let Some(HostId(index)) = shared.current else { return };
        shared.note("killed", &[index as u64]);
        if let Some(host) = shared.hosts.get_mut(index) {
            host.is_killed = true;
        }
    });
    if YIELDER.get().is_some() {
        suspend(Duration::MAX);
    }
}

/// Unwinds the calling task if [`Simulation::panic_after`] has chosen it. This skips the panic hook, which would fail the seed.
pub(crate) fn panic_if_due() {
    let count_down = |shared: &mut Shared| {
        let polls = &mut shared.hosts.get_mut(shared.current?.0)?.polls_until_panic;
        mem::replace(polls, (*polls)?.checked_sub(1))
    };
    if interpose::is_running() && with(count_down) == Some(0) {
        std::panic::resume_unwind(Box::new("an injected panic"));
    }
}

/// Sets the running host and returns the previous one.
fn enter(host: Option<HostId>) -> Option<HostId> {
    with(|shared| {
        let offset_ms = host.and_then(|HostId(index)| shared.hosts.get(index)).map_or(0, |host| host.wall_offset_ms);
        interpose::set_wall_offset_ms(offset_ms);
        mem::replace(&mut shared.current, host)
    })
}

struct Process {
    runtime: Runtime,
    main: JoinHandle<()>,
    /// The time to which the tokio clock has been advanced.
    stepped_to: Duration,
}

pub struct Simulation {
    processes: BTreeMap<HostId, Process>,
}

impl Simulation {
    /// Switches this thread to the simulated clock and seeded randomness. Panics if the thread already runs a
    /// simulation.
    #[must_use]
    pub fn new(seed: u64, host_names: &[&str]) -> Self {
        interpose::begin(seed);
        let shared = Shared {
            random: ChaCha8Rng::seed_from_u64(seed ^ 0x5eed),
            network: Network::new(host_names),
            current: None,
            hosts: host_names.iter().map(|_| Host::default()).collect(),
            threads: BTreeMap::new(),
            threads_made: 0,
            running: None,
            timers: Timers::default(),
            stacks: Vec::new(),
            now: Duration::ZERO,
            trace: Xxh3Default::new(),
        };
        let before = SHARED.replace(Some(shared));
        assert!(before.is_none(), "a thread runs one simulation");
        Self { processes: BTreeMap::new() }
    }

    /// The elapsed simulated time.
    #[must_use]
    pub fn now(&self) -> Duration {
        with(|shared| shared.now)
    }

    /// A hash of all simulation events so far. Runs with the same seed must give the same hash.
    #[must_use]
    pub fn trace(&self) -> u64 {
        with(|shared| shared.trace.digest())
    }

    /// Adds an observation to the trace hash.
    pub fn note(&self, what: &str) {
        with(|shared| shared.note(what, &[]));
    }

    /// Starts a process that runs `main`. Panics if the host already runs a process.
    pub fn start<F: Future<Output = ()> + Send + 'static>(&mut self, host: HostId, main: F) {
        assert!(!self.is_running(host), "a host runs one process");
        with(|shared| {
            shared.network.switch_on(host);
            shared.note("start", &[host.0 as u64]);
            if let Some(host) = shared.hosts.get_mut(host.0) {
                (host.is_running, host.is_frozen, host.is_killed) = (true, false, false);
            }
        });
        let before = enter(Some(host));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.expect("no runtime");
        let main = runtime.spawn(main);
        enter(before);
        self.processes.insert(host, Process { runtime, main, stepped_to: self.now() });
    }

    /// Stops a process without any cleanup.
    pub fn crash(&mut self, host: HostId, how: Crash) {
        let Some(process) = self.processes.remove(&host) else { return };
        with(|shared| {
            shared.note("crash", &[host.0 as u64]);
            if let Some(host) = shared.hosts.get_mut(host.0) {
                host.is_running = false;
            }
            let now = shared.now;
            shared.network.crash(host, how == Crash::Power, now);
        });
        // This may wake tasks and start threads, so it comes before those are removed.
        let before = enter(Some(host));
        drop(process.runtime);
        enter(before);
        // A killed process runs no destructors.
        with(|shared| {
            shared.timers.forget(host);
            let gone = shared.threads.extract_if(.., |_, thread| thread.host == host);
            gone.filter_map(|(_, thread)| thread.coroutine).for_each(mem::forget);
        });
    }

    /// Spawns a task in the host's process, if one is running.
    pub fn run_on(&self, host: HostId, task: impl Future<Output = ()> + Send + 'static) {
        if let Some(process) = self.processes.get(&host) {
            let before = enter(Some(host));
            drop(process.runtime.spawn(task));
            enter(before);
        }
    }

    /// Whether the process has called [`kill_here`]. The scenario must then crash it.
    #[must_use]
    pub fn is_killed(&self, host: HostId) -> bool {
        with(|shared| shared.hosts.get(host.0).is_some_and(|host| host.is_killed)) && self.is_running(host)
    }

    /// Whether the host has a process, even one that is stopped by a simulated SIGSTOP.
    #[must_use]
    pub fn is_running(&self, host: HostId) -> bool {
        self.processes.contains_key(&host)
    }

    /// Whether the main task of the process has returned.
    #[must_use]
    pub fn has_ended(&self, host: HostId) -> bool {
        self.processes.get(&host).is_some_and(|process| process.main.is_finished())
    }

    /// Simulates SIGSTOP and SIGCONT.
    pub fn set_frozen(&mut self, host: HostId, is_frozen: bool) {
        with(|shared| {
            if let Some(host) = shared.hosts.get_mut(host.0) {
                host.is_frozen = is_frozen;
            }
        });
    }

    pub fn set_wall_offset_ms(&mut self, host: HostId, offset_ms: i64) {
        with(|shared| {
            if let Some(host) = shared.hosts.get_mut(host.0) {
                host.wall_offset_ms = offset_ms;
            }
        });
    }

    pub fn set_disk_delay(&mut self, host: HostId, delay: Duration) {
        with(|shared| {
            if let Some(host) = shared.hosts.get_mut(host.0) {
                host.disk_delay = delay;
            }
        });
    }

    /// Makes the task panic that runs after this many polls on the host.
    pub fn panic_after(&mut self, host: HostId, polls: u64) {
        with(|shared| shared.hosts[host.0].polls_until_panic = Some(polls));
    }

    pub fn set_cut(&mut self, cut: Cut, is_cut: bool) {
        with(|shared| shared.network.set_cut(cut, is_cut));
    }

    pub fn set_latency(&mut self, link: Cut, latency: Duration) {
        with(|shared| shared.network.latencies.insert(link, latency));
    }

    /// While an address is stale, new connections over the link fail. Open ones keep working.
    pub fn set_stale(&mut self, link: Cut, is_stale: bool) {
        with(|shared| if is_stale { shared.network.stale.insert(link) } else { shared.network.stale.remove(&link) });
    }

    /// Makes new connections to the name of `host` reach another host, or `host` again.
    pub fn set_wrong_address(&mut self, host: HostId, leads_to: Option<HostId>) {
        with(|shared| shared.network.leads_to.insert(host, leads_to.unwrap_or(host)));
    }

    pub fn set_delay_max(&mut self, delay: Duration) {
        with(|shared| shared.network.delay_max = delay);
    }

    /// Advances the clock by one step and runs everything that is due.
    pub fn step(&mut self) {
        self.step_by(STEP);
    }

    /// The same with a longer step, which is cheaper. Each timer and message waits for the end of its step.
    pub fn step_by(&mut self, time: Duration) {
        let mut hosts: Vec<_> = self.processes.keys().copied().collect();
        let now = with(|shared| {
            shared.now += time;
            interpose::set_now(shared.now);
            Network::deliver(shared);
            hosts.retain(|host| shared.hosts.get(host.0).is_some_and(|host| !host.is_frozen && !host.is_killed));
            shared.shuffle(&mut hosts);
            shared.now
        });
        for (host, waker) in with(|shared| shared.timers.take_due(now)) {
            let before = enter(host);
            waker.wake();
            enter(before);
        }
        for host in hosts {
            self.step_host(host, now);
        }
        let threads = with(|shared| {
            let Shared { threads, hosts, .. } = &*shared;
            let may_run = |thread: &Thread| {
                thread.wake_at <= now && hosts.get(thread.host.0).is_some_and(|host| host.is_running && !host.is_frozen)
            };
            let mut due: Vec<_> = threads.iter().filter(|(_, thread)| may_run(thread)).map(|(n, _)| *n).collect();
            shared.shuffle(&mut due);
            due
        });
        for thread in threads {
            resume(thread);
        }
    }

    fn step_host(&mut self, host: HostId, now: Duration) {
        let Some(process) = self.processes.get_mut(&host) else { return };
        let gone_by = now.saturating_sub(process.stepped_to);
        process.stepped_to = now;
        let before = enter(Some(host));
        process.runtime.block_on(async {
            if let Some(frozen) = gone_by.checked_sub(STEP).filter(|time| !time.is_zero()) {
                tokio::time::advance(frozen).await;
            }
            tokio::time::sleep(STEP).await;
        });
        enter(before);
    }
}

impl Drop for Simulation {
    fn drop(&mut self) {
        for host in self.processes.keys().copied().collect::<Vec<_>>() {
            self.crash(host, Crash::Power);
        }
    }
}
