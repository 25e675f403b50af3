//! Decides everything that one node sends to one receiver. It does no IO and reads no clock: responses go in, and commands come out.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hotspare_kafka::LogError;
use hotspare_types::{Offset, PartitionId};

use crate::feed::Feed;
use crate::lag::{Accepted, Obstacle};
use crate::messages::{Command, FeedId, FeedResponse, Response};
use crate::outbox::{Context, Outbox};
use crate::ports::{NoPage, Tenure};

/// How soon delivery follows a change of roles or a timer.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(1);

pub(crate) struct Courier {
    outbox: Box<dyn Outbox>,
    feeds: BTreeMap<FeedId, Feed>,
    feeds_started: u64,
    commands: Vec<Command>,
}

#[derive(Debug, Default)]
pub(crate) struct Health {
    pub(crate) accepted: BTreeMap<PartitionId, Accepted>,
    pub(crate) failure: Option<String>,
}

impl Courier {
    pub(crate) fn new(outbox: Box<dyn Outbox>) -> Self {
        Self { outbox, feeds: BTreeMap::new(), feeds_started: 0, commands: Vec::new() }
    }

    /// Keeps one feed for each tenure. Call this before each group of responses, and before [`Courier::poll`].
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
        if let Response::Page(id, _, Ok(_) | Err(NoPage::NotDue)) = &response
            && let Some(feed) = self.feeds.get_mut(id)
        {
            feed.lacks_page_since = None;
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
                feed.lease.committed(began_at, now);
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
        let accepted = self.feeds.values().map(|feed| (feed.id.partition, self.accepted(feed, now))).collect();
        let failure =
            self.outbox.failure(now).or_else(|| self.feeds.values().find_map(Feed::error).map(String::as_str));
        Health { accepted, failure: failure.map(str::to_owned) }
    }

    fn accepted(&self, feed: &Feed, now: Instant) -> Accepted {
        let due_at = self.outbox.waiting_since(feed.id).into_iter().chain(feed.lacks_page_since).min();
        let obstacle = if feed.lease.is_in_doubt(now) {
            Obstacle::Lease
        } else if feed.lacks_page_since.is_some() {
            Obstacle::Replica
        } else if feed.is_caught_up() && due_at.is_some_and(|at| at <= now) {
            Obstacle::Receiver
        } else {
            Obstacle::Kafka
        };
        let next = self.outbox.first_undelivered(feed.id).unwrap_or(feed.next());
        Accepted { epoch: feed.tenure.epoch, next, due_at, obstacle }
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
