//! Adapts the requests in flight to what a webhook can take: additive increase, multiplicative decrease.

use std::time::{Duration, Instant};

use hotspare_config::HttpClient;

use crate::failure::{BACKOFF_MAX, Failure, backoff};
use crate::messages::{Attempt, Stream};

/// Limits the rate of retries to a webhook that refuses many events.
const PAUSE_AFTER_REFUSAL: Duration = Duration::from_millis(100);
/// The limit of requests in flight after an idle period. It is low, because all nodes may start to send at once.
const LIMIT_AT_START: usize = 4;
const QUIET_MIN: Duration = Duration::from_secs(5);

/// First attempts and retries pause separately, so that an event that always fails does not delay new events.
struct Class {
    in_flight: usize,
    paused_until: Instant,
    backoff: Duration,
}

pub(super) struct Throttle {
    limit: usize,
    /// When the limit last changed. Responses to earlier requests say nothing about the current limit.
    changed_at: Instant,
    /// A slower response shows that requests queue in the receiver, and would soon time out.
    latency_max: Duration,
    /// The latency without a queue. A receiver that is always slow needs more requests in flight, not fewer.
    latency_min: Duration,
    accepted_at: Instant,
    new: Class,
    retries: Class,
}

impl Throttle {
    pub(super) fn new(timeout: Duration, now: Instant) -> Self {
        let class = || Class { in_flight: 0, paused_until: now, backoff: Duration::ZERO };
        Self {
            limit: LIMIT_AT_START,
            latency_min: timeout,
            accepted_at: now,
            changed_at: now,
            latency_max: timeout / 3,
            new: class(),
            retries: class(),
        }
    }

    /// Each class can always have one request in flight.
    pub(super) fn allows(&self, stream: Stream, now: Instant) -> bool {
        let class = if stream == Stream::Retry { &self.retries } else { &self.new };
        let has_room = class.in_flight == 0 || self.new.in_flight + self.retries.in_flight < self.limit;
        has_room && class.paused_until <= now
    }

    fn class(&mut self, attempt: &Attempt) -> &mut Class {
        if attempt.stream == Stream::Retry { &mut self.retries } else { &mut self.new }
    }

    pub(super) fn begin(&mut self, attempt: &Attempt) {
        if self.new.in_flight + self.retries.in_flight == 0 && attempt.sent_at - self.accepted_at >= QUIET_MIN {
            self.limit = self.limit.min(LIMIT_AT_START);
        }
        self.class(attempt).in_flight += 1;
    }

    pub(super) fn succeed(&mut self, attempt: &Attempt, now: Instant) {
        self.class(attempt).in_flight -= 1;
        self.new.backoff = Duration::ZERO;
        self.retries.backoff = Duration::ZERO;
        self.accepted_at = now;
        let latency = now - attempt.sent_at;
        let was_alone = self.limit == 1 && attempt.sent_at >= self.changed_at;
        if was_alone || latency < self.latency_min {
            self.latency_min = latency;
        }
        let is_slow = latency > self.latency_max.max(2 * self.latency_min);
        self.set_limit(if is_slow { self.limit / 2 } else { self.limit + 1 }, attempt, now);
    }

    pub(super) fn fail(&mut self, attempt: &Attempt, failure: &Failure, now: Instant) {
        let class = self.class(attempt);
        class.in_flight -= 1;
        if class.paused_until <= now && failure.is_overload() {
            class.backoff = backoff(class.backoff, BACKOFF_MAX);
            class.paused_until = now + class.backoff;
        } else if class.paused_until <= now && attempt.stream == Stream::Retry {
            class.paused_until = now + PAUSE_AFTER_REFUSAL;
        }
        for class in [&mut self.new, &mut self.retries] {
            class.paused_until = class.paused_until.max(now + failure.requested_pause());
        }
        if !failure.is_refusal() {
            self.set_limit(self.limit / 2, attempt, now);
        }
    }

    fn set_limit(&mut self, limit: usize, evidence: &Attempt, now: Instant) {
        let limit = limit.clamp(1, HttpClient::CONNECTIONS_MAX);
        if limit != self.limit && evidence.sent_at >= self.changed_at {
            self.limit = limit;
            self.changed_at = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::Event;

    #[test]
    fn a_receiver_that_is_slow_without_a_queue_gets_all_connections() {
        let mut now = Instant::now();
        let mut throttle = Throttle::new(Duration::from_secs(5), now);
        let event = Event::parse(Event::sample("warm", "a", "1", "raised").to_string().as_bytes()).unwrap();
        for latency_s in [0].into_iter().chain([4; 20]) {
            let attempt = Attempt { event: event.clone(), repeat: None, stream: Stream::New, sent_at: now };
            throttle.begin(&attempt);
            now += Duration::from_secs(latency_s);
            throttle.succeed(&attempt, now);
        }
        assert_eq!(throttle.limit, HttpClient::CONNECTIONS_MAX);
    }
}
