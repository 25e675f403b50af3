//! The source of time and randomness for the model.

use std::time::Duration;

use hotspare_os::sync::{Mutex, MutexGuard};
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::failure::Failure;

/// A nondeterministic decision. Option 0 is always the fault-free one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Choice {
    /// 0: the request succeeds. 1: the request is lost. 2: the request takes effect, but the response is lost.
    Request,
    /// 0: a lost request of a writer never arrives. 1: it arrives late. Needs [`Kafka::set_late_requests`](super::Kafka).
    Delay,
    /// 0: a late request stays in transit. 1: it arrives just before this request of the same transactional id.
    Delivery,
    /// 0: a pending marker is written now. 1: it is delayed.
    Marker,
    /// 0: the cleaner is idle. n: it cleans the nth compacted partition.
    Compaction,
    /// The partition that a reader fetches first, or that a writer's batches reach first.
    Partition,
    /// 0: a response holds all available events. n: it holds n events.
    ResponseSize,
}

const BROKERS: u32 = 3;

/// Where a request goes. The brokers of the model share all data, and differ only in their paths and queues.
#[derive(Debug, Clone, Copy, Default)]
pub struct Route {
    /// `None` if any broker will do.
    pub broker: Option<u32>,
    pub kind: RequestKind,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RequestKind {
    #[default]
    Control,
    /// A request to the transaction coordinator.
    Transaction,
    /// A request that is padded to several packets.
    Probe,
    Fetch,
    Produce,
}

/// The requests that replicas and probes send. Fetches are listed by their purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Request {
    Metadata,
    ListOffsets,
    InputFetch,
    /// A probe's fetch at the end of the input.
    ProbeFetch,
    /// A fetch of the changelog, or of another of the cluster's own topics.
    TopicFetch,
    ReadBack,
    FindCoordinator,
    InitProducerId,
    AddPartitionsToTxn,
    Produce,
    EndTxn,
    /// A probe's padded request.
    ApiVersions,
}

impl Request {
    /// The name in the Kafka protocol.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Metadata => "Metadata",
            Self::ListOffsets => "ListOffsets",
            Self::InputFetch | Self::ProbeFetch | Self::TopicFetch | Self::ReadBack => "Fetch",
            Self::FindCoordinator => "FindCoordinator",
            Self::InitProducerId => "InitProducerId",
            Self::AddPartitionsToTxn => "AddPartitionsToTxn",
            Self::Produce => "Produce",
            Self::EndTxn => "EndTxn",
            Self::ApiVersions => "ApiVersions",
        }
    }
}

impl Route {
    /// The route to the leader of a partition, or with a transactional id as `name` to its coordinator.
    pub(super) fn to(name: &str, partition: u32, kind: RequestKind) -> Self {
        Self { broker: Some(crc32c::crc32c(name.as_bytes()).wrapping_add(partition) % BROKERS), kind }
    }
}

/// The environment of a client. A simulation has one for each node, so that clocks can differ and single nodes can be
/// cut off.
pub trait World: Send + Sync {
    /// The client's Unix time in milliseconds.
    fn now_ms(&self) -> i64;

    /// How long a client sleeps that wants to wait for up to `at_most`. The clock must advance, or clients never time out.
    fn wait(&self, at_most: Duration) -> Duration;

    /// How long a request or a response is in transit. Called with no lock held.
    fn travel(&self) -> Duration {
        Duration::ZERO
    }

    /// How long the broker queues and serves a request, or `None` if the request does not reach it.
    fn admit(&self, _route: Route) -> Option<Duration> {
        Some(Duration::ZERO)
    }

    /// The error with which the broker responds to this client instead of handling the request.
    fn refuse(&self, _route: Route) -> Result<(), super::Code> {
        Ok(())
    }

    /// How every request of this kind fails for this client, at whichever broker.
    fn inject(&self, _request: Request) -> Result<(), Failure> {
        Ok(())
    }

    /// The pause that a quota currently imposes on this client.
    fn throttle(&self) -> Duration {
        Duration::ZERO
    }

    /// Returns a number below `options`.
    fn choose(&self, choice: Choice, options: usize) -> usize;
}

/// A deterministic world whose clock advances only while a client waits.
#[derive(Debug)]
pub struct SeededWorld {
    state: Mutex<State>,
    trouble_permille: u32,
}

#[derive(Debug)]
struct State {
    random: ChaCha8Rng,
    now_us: i64,
}

impl SeededWorld {
    /// Injects a fault in `trouble_permille` of 1,000 choices. The clock starts at `now_ms`.
    #[must_use]
    pub fn new(seed: u64, trouble_permille: u32, now_ms: i64) -> Self {
        let state = State { random: ChaCha8Rng::seed_from_u64(seed), now_us: now_ms * 1000 };
        Self { state: Mutex::new(state), trouble_permille }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl World for SeededWorld {
    fn now_ms(&self) -> i64 {
        self.state().now_us.div_euclid(1000)
    }

    fn wait(&self, at_most: Duration) -> Duration {
        self.state().now_us += i64::try_from(at_most.as_micros()).unwrap_or(i64::MAX);
        Duration::ZERO
    }

    fn choose(&self, _choice: Choice, options: usize) -> usize {
        let random = &mut self.state().random;
        let is_plain = options < 2 || random.random_range(0..1000) >= self.trouble_permille;
        if is_plain { 0 } else { random.random_range(1..options) }
    }
}
