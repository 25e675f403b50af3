//! One broker without faults, whose only trouble is its load.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_kafka::model::{Choice, Kafka, RequestKind, Route, World};
use hotspare_os::sync::Mutex;

use crate::kafka::BEGIN_MS;

#[derive(Clone, Copy, Debug, Default)]
pub struct BrokerLoad {
    /// The service time of each request but a fetch. These requests share one queue.
    pub per_request: Duration,
    /// The further service time for each changelog record of the first partition.
    pub per_record: Duration,
    /// The time that the disk takes for each Produce request. Only these wait for it.
    pub per_write: Duration,
    pub per_fetch: Duration,
    /// How many of those records the node may write in a second, or 0 for no limit.
    pub quota: u32,
    /// The delay of transaction markers grows to this during a run.
    pub marker_delay: Duration,
}

pub struct Broker {
    load: BrokerLoad,
    kafka: Arc<Mutex<Kafka>>,
    begin: Instant,
    pub queue: Mutex<Queue>,
}

#[derive(Debug, Default)]
pub struct Queue {
    busy_until: Duration,
    throttled_until: Duration,
    writing_until: Duration,
    written: u32,
    pub fetches: u64,
}

impl Broker {
    pub fn new(load: BrokerLoad, kafka: Arc<Mutex<Kafka>>) -> Self {
        Self { load, kafka, begin: Instant::now(), queue: Mutex::default() }
    }

    /// How long a new request would wait.
    pub fn delay(&self) -> Duration {
        self.queue.lock().busy_until.saturating_sub(self.begin.elapsed())
    }
}

impl World for Broker {
    fn now_ms(&self) -> i64 {
        BEGIN_MS + i64::try_from(self.begin.elapsed().as_millis()).expect("a short simulation")
    }

    fn wait(&self, at_most: Duration) -> Duration {
        at_most.max(Duration::from_millis(1))
    }

    fn admit(&self, route: Route) -> Option<Duration> {
        let end = self.kafka.lock().bounds("changelog", 0).map_or(0, |bounds| bounds.end);
        let (queue, now) = (&mut *self.queue.lock(), self.begin.elapsed());
        if route.kind == RequestKind::Fetch {
            queue.fetches += 1;
            return Some(self.load.per_fetch.max(Duration::from_millis(1)));
        }
        let records = u32::try_from(end).expect("few") - queue.written;
        queue.written += records;
        queue.busy_until = now.max(queue.busy_until) + self.load.per_request + self.load.per_record * records;
        let pause = Duration::from_secs(records.into()).checked_div(self.load.quota).unwrap_or_default();
        queue.throttled_until = now.max(queue.throttled_until) + pause;
        let mut until = queue.busy_until;
        if route.kind == RequestKind::Produce {
            queue.writing_until = now.max(queue.writing_until) + self.load.per_write;
            until = until.max(queue.writing_until).max(queue.throttled_until);
        }
        Some(until - now)
    }

    fn throttle(&self) -> Duration {
        self.queue.lock().throttled_until.saturating_sub(self.begin.elapsed())
    }

    fn choose(&self, choice: Choice, _: usize) -> usize {
        usize::from(choice == Choice::Marker && !self.load.marker_delay.is_zero())
    }
}
