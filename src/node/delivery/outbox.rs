//! The part of a courier that differs between Alertmanager and a webhook.

use std::collections::BTreeMap;
use std::time::Instant;

use hotspare_types::Offset;

use crate::event::Record;
use crate::feed::Feed;
use crate::messages::{Command, FeedId, Opened, Response};
use crate::ports::PageQuery;
use crate::position::Position;

pub(crate) struct Context<'a> {
    pub(crate) now: Instant,
    pub(crate) feeds: &'a mut BTreeMap<FeedId, Feed>,
    pub(crate) commands: &'a mut Vec<Command>,
}

impl Context<'_> {
    /// Whether the lease is valid. This can cause a request to Kafka, so call it only when there is something to send.
    pub(crate) fn may_send(&mut self, id: FeedId) -> bool {
        self.feeds.get_mut(&id).is_some_and(|feed| feed.lease.acquire(self.now))
    }

    /// Whether the node is known to have had no successor at this moment. Can cause a request to Kafka.
    pub(crate) fn was_active_at(&mut self, id: FeedId, moment: Instant) -> bool {
        self.feeds.get_mut(&id).is_some_and(|feed| feed.lease.prove(moment))
    }

    pub(crate) fn request_page(&mut self, id: FeedId, query: PageQuery) {
        if let Some(feed) = self.feeds.get_mut(&id) {
            feed.lacks_page_since.get_or_insert(self.now);
        }
        self.commands.push(Command::Page(id, query));
    }
}

/// Holds what a receiver has yet to get from all partitions, and decides on the order.
pub(crate) trait Outbox: Send {
    fn open(&mut self, id: FeedId, opened: Opened, now: Instant);

    fn close(&mut self, id: FeedId);

    /// Takes the next record of the topic.
    fn read(&mut self, id: FeedId, record: Record, now: Instant);

    /// Handles the response to a command of this outbox. The feed may have been closed since.
    fn handle(&mut self, response: Response, cx: &mut Context<'_>);

    /// Issues the commands that are due.
    fn poll(&mut self, cx: &mut Context<'_>);

    /// Where a successor has to start. `None` unless the feed is open.
    fn position(&mut self, feed: &Feed, now: Instant) -> Option<Position>;

    /// The offset of the first undelivered event. Parked events and resolved alerts count only in `waiting_since`.
    fn first_undelivered(&self, id: FeedId) -> Option<Offset>;

    /// Since when the oldest undelivered event has been due.
    fn waiting_since(&self, id: FeedId) -> Option<Instant>;

    /// The receiver's last failure, as long as that failure still delays delivery.
    fn failure(&self, now: Instant) -> Option<&str>;
}
