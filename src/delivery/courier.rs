//! Decides everything that one node sends to one receiver. It does no IO and reads no clock: responses go in, and commands come out.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hotspare_kafka::LogError;
use hotspare_types::{Offset, PartitionId};

use crate::feed::Feed;
use crate::messages::{Command, FeedId, FeedResponse, Response};
use crate::outbox::{Context, Outbox};
use crate::ports::Tenure;

/// How soon delivery follows a change of roles or a timer.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(1);
const LAG_MAX: Duration = Duration::from_mins(1);

pub(crate) struct Courier {
    outbox: Box<dyn Outbox>,
    feeds: BTreeMap<FeedId, Feed>,
    feeds_started: u64,
    commands: Vec<Command>,
}

#[derive(Debug, Default)]
pub(crate) struct Health {
    pub(crate) lag: Duration,
    pub(crate) failure: Option<String>,
}

impl Courier {
    pub(crate) fn new(outbox: Box<dyn Outbox>) -> Self {
        Self { outbox, feeds: BTreeMap::new(), feeds_started: 0, commands: Vec::new() }
    }

    /// Call it before each group of responses, and before [`Courier::poll`].
    pub(crate) fn follow(&mut self, mut tenures: BTreeMap<PartitionId, Tenure>, now: Instant) {
        let mut ended = Vec::new();
        for (id, feed) in &mut self.feeds {
            match tenures.get(&id.partition) {
                Some(tenure) if tenure.epoch == feed.tenure.epoch => {
                    feed.tenure = *tenure;
                    tenures.remove(&id.partition);
                }
                _ => ended.push(*id),
            }
        }
        for id in ended {
            self.close(id);
        }
        for (partition, tenure) in tenures {
            let id = self.new_id(partition);
            self.feeds.insert(id, Feed::new(id, tenure, None, now));
        }
    }

    pub(crate) fn handle(&mut self, response: Response, now: Instant) {
        if let Response::Feed(id, FeedResponse::Read(batch)) | Response::Loaded(id, _, batch) = &response {
            match batch.error {
                Some(LogError::Truncated { offset }) => return self.reopen(*id, Some(Offset(offset)), now),
                Some(LogError::TopicRecreated { .. }) => return self.reopen(*id, Some(Offset(0)), now),
                Some(LogError::OffsetOutOfRange { .. }) => return self.reopen(*id, None, now),
                _ => {}
            }
        }
        let Response::Feed(id, response) = response else {
            return self
                .outbox
                .handle(response, &mut Context { now, feeds: &mut self.feeds, commands: &mut self.commands });
        };
        let Some(feed) = self.feeds.get_mut(&id) else { return };
        match response {
            FeedResponse::Opened(Ok(opened)) => {
                feed.opened(&opened.position);
                self.outbox.open(id, opened, now);
            }
            FeedResponse::Opened(Err(error)) => feed.failed_to_open(error, now),
            FeedResponse::Read(batch) => feed.read(batch, now),
            FeedResponse::Confirmed(is_confirmed) => feed.confirmed(is_confirmed, now),
            FeedResponse::Stored(result) => feed.stored(result, now),
        }
    }

    #[must_use]
    pub(crate) fn poll(&mut self, now: Instant) -> Vec<Command> {
        for (id, feed) in &mut self.feeds {
            if let Some(began_at) = feed.tenure.commit_began_at {
                feed.lease.renew(began_at);
            }
            while let Some(record) = feed.pop_record() {
                self.outbox.read(*id, record, now);
            }
        }
        self.outbox.poll(&mut Context { now, feeds: &mut self.feeds, commands: &mut self.commands });
        for feed in self.feeds.values_mut() {
            if feed.may_store(now)
                && let Some(position) = self.outbox.position(feed, now)
            {
                feed.store(position, now, &mut self.commands);
            }
            feed.poll(now, &mut self.commands);
        }
        std::mem::take(&mut self.commands)
    }

    /// The longest wait for a response before the next poll. A record can arrive a moment before its commit is acknowledged.
    pub(crate) fn poll_interval(&self, now: Instant) -> Duration {
        match self.feeds.values().filter_map(Feed::held_since).max() {
            Some(since) => (now - since).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL),
            None => POLL_INTERVAL,
        }
    }

    /// Opens all partitions again, because the webhook has another address.
    pub(crate) fn reopen_all(&mut self, now: Instant) {
        for id in Vec::from_iter(self.feeds.keys().copied()) {
            self.reopen(id, None, now);
        }
    }

    pub(crate) fn health(&self, now: Instant) -> Health {
        let waits = self.feeds.values().filter_map(|feed| Some((now - self.outbox.waiting_since(feed.id)?, feed)));
        let longest = waits.max_by_key(|(lag, _)| *lag);
        let error = self.outbox.failure(now).or_else(|| self.feeds.values().find_map(Feed::error).map(String::as_str));
        let failure = match (error, longest) {
            (Some(error), _) => Some(error.to_owned()),
            (None, Some((lag, feed))) if lag > LAG_MAX && feed.lease.is_in_doubt(now) => Some(format!(
                "the node cannot confirm that it is still the active of partition {}. Repair: restore its access to the changelog",
                feed.id.partition
            )),
            (None, Some((lag, _))) if lag > LAG_MAX => {
                Some("events wait for more than a minute. Repair: let the receiver respond faster".to_owned())
            }
            _ => None,
        };
        Health { lag: longest.map_or(Duration::ZERO, |(lag, _)| lag), failure }
    }

    fn new_id(&mut self, partition: PartitionId) -> FeedId {
        self.feeds_started += 1;
        FeedId { partition, number: self.feeds_started }
    }

    fn close(&mut self, id: FeedId) {
        self.feeds.remove(&id);
        self.outbox.close(id);
        self.commands.push(Command::Close(id));
    }

    fn reopen(&mut self, id: FeedId, truncated_at: Option<Offset>, now: Instant) {
        let Some(feed) = self.feeds.get(&id) else { return };
        let tenure = feed.tenure;
        let mut position = self.outbox.position(feed, now).or_else(|| feed.position.clone());
        if let Some(offset) = truncated_at {
            position = position.map(|position| position.truncated(offset));
        }
        self.close(id);
        let id = self.new_id(id.partition);
        self.feeds.insert(id, Feed::new(id, tenure, position, now));
    }
}
