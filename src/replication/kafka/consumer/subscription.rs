//! One partition that the session fetches for one reader.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use hotspare_os::sync::Mutex;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_request::FetchPartition;
use tokio::sync::mpsc::UnboundedSender;
use uuid::Uuid;

use super::request::{PartitionResponse, Records};
use crate::error::{LogError, RequestError, is_stale_metadata};
use crate::log::{FetchStatus, Linger, ObservedEnd};
use crate::record::Topic;
use crate::wire::batch_reader::Batches;
use crate::wire::brokers::Brokers;
use crate::wire::metadata::TopicMetadata;

/// How long to fetch from the leader after fetching from a follower has failed, or when the reader asks for it.
pub(super) const LEADER_ONLY: Duration = Duration::from_secs(10);
/// After this time the leader chooses the follower again, because a follower that falls behind does not say so. The leader's
/// response also reports the true end of the log.
const FOLLOWER_AGE_MAX: Duration = Duration::from_secs(3);
pub(super) const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// Identifies one call of `Reader::assign`, so that results for earlier ones are ignored.
pub(super) type AssignmentId = u64;

/// What the session passes to a reader.
pub(super) struct Delivery {
    pub(super) assignment: AssignmentId,
    pub(super) partition: i32,
    /// The id of the topic at the time of the result.
    pub(super) topic_id: Uuid,
    pub(super) result: Fetched,
}

pub(super) enum Fetched {
    Records(Records),
    /// See [`PartitionResponse::Diverged`].
    Diverged(i32, i64),
    Error(LogError),
}

/// The queue of one reader.
pub(super) struct Inbox {
    pub(super) topic: Arc<str>,
    pub(super) deliveries: UnboundedSender<Delivery>,
    /// The bytes in this queue, and those in all queues of the session. Each has the limit at which fetching pauses.
    pub(super) queued_bytes: [(Arc<AtomicUsize>, usize); 2],
    pub(super) partition_bytes_max: i32,
    pub(super) linger: Mutex<Linger>,
    pub(super) leaders_only_until: Mutex<Option<Instant>>,
}

impl Inbox {
    /// Takes bytes off the counts. Returns whether fetching had paused.
    pub(super) fn release(&self, bytes: usize) -> bool {
        let mut was_full = false;
        for (queued, max) in &self.queued_bytes {
            let before = queued.fetch_sub(bytes, Ordering::AcqRel);
            was_full |= before >= *max;
        }
        was_full
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        let [(own, _), _] = &self.queued_bytes;
        self.release(own.load(Ordering::Acquire));
    }
}

pub(super) struct Subscription {
    id: AssignmentId,
    inbox: Arc<Inbox>,
    pub(super) partition: i32,
    /// The session's latest knowledge of the topic.
    pub(super) metadata: Arc<TopicMetadata>,
    next: i64,
    /// The leader epoch of the batch before `next`, which the broker compares with its log.
    last_epoch: Option<i32>,
    /// The topic that the offsets belong to. Nil until the first response, or if the broker has no topic ids.
    topic_id: Uuid,
    /// The last stable offset, and whether an open transaction follows it, as last passed to the reader.
    end: Option<(i64, bool)>,
    /// No fetch returns the offsets from `next` to this one. Requests still begin at `next`, to which `last_epoch` belongs.
    hidden_until: i64,
    /// The number and the broker of the request in flight.
    pub(super) in_flight: Option<(u64, String)>,
    pub(super) responded_at: Option<Instant>,
    /// No request goes out before this time, unless it goes to another broker than the named one.
    pub(super) paused: Option<(Instant, Option<String>)>,
    /// The follower to fetch from, the leader that has named it, and when.
    follower: Option<(String, String, Instant)>,
    leader_only_until: Option<Instant>,
    reported_error: Option<ResponseError>,
    /// Set after a result that the reader can only answer with a new assignment.
    is_stopped: bool,
    pub(super) status: Arc<Mutex<Option<FetchStatus>>>,
}

impl Subscription {
    pub(super) fn new(
        id: AssignmentId,
        inbox: Arc<Inbox>,
        topic_id: Uuid,
        partition: i32,
        (next, last_epoch): (i64, Option<i32>),
    ) -> Self {
        Self {
            id,
            inbox,
            partition,
            metadata: Arc::default(),
            next,
            last_epoch,
            topic_id,
            end: None,
            hidden_until: 0,
            in_flight: None,
            responded_at: None,
            paused: None,
            follower: None,
            leader_only_until: None,
            reported_error: None,
            is_stopped: false,
            status: Arc::default(),
        }
    }

    pub(super) fn topic(&self) -> &Arc<str> {
        &self.inbox.topic
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.end.is_some_and(|(stable, _)| self.next.max(self.hidden_until) >= stable)
    }

    /// Whether the broker is known to have records for the next request.
    pub(super) fn is_behind(&self) -> bool {
        self.end.is_some() && !self.is_at_end()
    }

    pub(super) fn has_room(&self) -> bool {
        self.inbox.queued_bytes.iter().all(|(queued, max)| queued.load(Ordering::Acquire) < *max)
    }

    pub(super) fn linger(&self) -> Linger {
        *self.inbox.linger.lock()
    }

    pub(super) fn may_use_follower(&self, now: Instant) -> bool {
        [self.leader_only_until, *self.inbox.leaders_only_until.lock()].into_iter().flatten().all(|until| until <= now)
    }

    /// The end of the last pause, if that pause applies to the broker at `address`.
    pub(super) fn paused_until(&self, address: &str) -> Option<Instant> {
        let (until, broker) = self.paused.as_ref()?;
        match broker {
            Some(broker) if broker != address => None,
            _ => Some(*until),
        }
    }

    /// A request to a former leader does not count.
    pub(super) fn is_in_flight_to(&self, address: &str) -> bool {
        self.in_flight.as_ref().is_some_and(|(_, broker)| broker == address)
    }

    /// Returns false if the subscription does not wait for the request with this number.
    pub(super) fn end_request(&mut self, number: u64) -> bool {
        let is_awaited = self.in_flight.as_ref().is_some_and(|(requested, _)| *requested == number);
        if is_awaited {
            self.in_flight = None;
        }
        is_awaited
    }

    /// Whether fetching may continue. Tells the reader if the topic was recreated, which invalidates its offsets.
    pub(super) fn is_running(&mut self, topic_id: Uuid) -> bool {
        let is_recreated = !self.topic_id.is_nil() && !topic_id.is_nil() && self.topic_id != topic_id;
        if is_recreated && !self.is_stopped {
            self.topic_id = topic_id;
            self.stop(Fetched::Error(LogError::TopicRecreated { topic: self.topic().to_string() }));
        }
        !self.is_stopped
    }

    /// The broker to fetch from, or `None` if the partition has no leader.
    pub(super) fn broker(&self) -> Option<&str> {
        let leader = self.metadata.leader(self.partition)?;
        if let Some((follower, named_by, named_at)) = &self.follower
            && named_by == leader
            && named_at.elapsed() < FOLLOWER_AGE_MAX
            && self.may_use_follower(Instant::now())
        {
            return Some(follower.as_str());
        }
        Some(leader)
    }

    fn is_follower(&self, address: &str) -> bool {
        self.follower.as_ref().is_some_and(|(follower, ..)| follower == address)
    }

    pub(super) fn request(&self) -> FetchPartition {
        FetchPartition::default()
            .with_partition(self.partition)
            .with_current_leader_epoch(self.metadata.leader_epoch(self.partition))
            .with_fetch_offset(self.next)
            .with_last_fetched_epoch(self.last_epoch.unwrap_or(-1))
            .with_log_start_offset(-1)
            .with_partition_max_bytes(self.inbox.partition_bytes_max)
    }

    /// Handles the response of the broker at `address`. Returns false if the metadata may be stale.
    pub(super) fn on_response(
        &mut self,
        brokers: &Brokers,
        topic_id: Uuid,
        address: &str,
        response: impl FnOnce(i64) -> PartitionResponse,
    ) -> bool {
        if !self.is_running(topic_id) {
            return true;
        }
        match response(self.next) {
            PartitionResponse::Records(records) => self.on_records(topic_id, records),
            PartitionResponse::PreferredReplica(id) => match brokers.address_of(id) {
                Some(follower) => self.follower = Some((follower, address.to_owned(), Instant::now())),
                None => self.leader_only_until = Some(Instant::now() + LEADER_ONLY),
            },
            // A follower may just be lagging, so repeat the fetch at the leader.
            PartitionResponse::Diverged(..) | PartitionResponse::Error(_) if self.leave_follower(address) => {}
            PartitionResponse::Diverged(epoch, end) => self.stop(Fetched::Diverged(epoch, end)),
            PartitionResponse::Error(ResponseError::OffsetOutOfRange) => {
                self.stop(Fetched::Error(LogError::OffsetOutOfRange { offset: self.next }));
            }
            PartitionResponse::Error(error) => {
                self.report(error);
                self.pause(address);
                return false;
            }
        }
        true
    }

    /// Records a successful fetch from the broker at `address`. The next one may take as long as `wait`.
    pub(super) fn on_success(&self, address: &str, observed: ObservedEnd, wait: Duration) {
        let is_leader = !self.is_follower(address);
        let mut status = self.status.lock();
        let observed = if is_leader { Some(observed) } else { status.and_then(|status| status.observed) };
        *status = Some(FetchStatus { next_due_at: Instant::now() + self.linger().pause(1) + wait, observed });
    }

    fn on_records(&mut self, topic_id: Uuid, records: Records) {
        let next = records.batches.end();
        let end = Some((records.stable, records.has_undecided));
        self.topic_id = topic_id;
        self.reported_error = None;
        if let Some((_, epoch)) = records.batches.leader_epochs().last() {
            self.last_epoch = if epoch >= 0 { Some(epoch) } else { None };
        }
        if next != self.next || end != self.end {
            self.next = next;
            self.end = end;
            for (queued, _) in &self.inbox.queued_bytes {
                queued.fetch_add(records.batches.bytes(), Ordering::AcqRel);
            }
            self.deliver(Fetched::Records(records));
        }
    }

    /// Handles a successful response that had room for records, but none in any partition. Call it before [`Self::on_response`].
    ///
    /// If an earlier response has already named this last stable offset, the offsets before it may be hidden.
    pub(super) fn on_empty_response(&mut self, kind: Topic, last_stable: i64) {
        let Some((stable, has_undecided)) = self.end else { return };
        if stable == last_stable && self.is_behind() && kind.may_hide(stable - self.next) {
            self.hidden_until = stable;
            let batches = Batches::new(Bytes::new(), self.next, Vec::new());
            self.deliver(Fetched::Records(Records { batches, stable, has_undecided, is_rest_hidden: true }));
        }
    }

    /// Returns to the leader if this broker is the follower in use.
    pub(super) fn leave_follower(&mut self, address: &str) -> bool {
        let was_follower = self.is_follower(address);
        if was_follower {
            self.follower = None;
            self.leader_only_until = Some(Instant::now() + LEADER_ONLY);
        }
        was_follower
    }

    /// Delays the next request to a broker that has failed.
    pub(super) fn pause(&mut self, address: &str) {
        self.paused = Some((Instant::now() + RETRY_BACKOFF, Some(address.to_owned())));
    }

    /// Passes an error to the reader once, unless new metadata will resolve it.
    pub(super) fn report(&mut self, error: ResponseError) {
        if self.is_stopped || is_stale_metadata(error) || self.reported_error == Some(error) {
            return;
        }
        self.reported_error = Some(error);
        let refused = RequestError::Refused { what: "Fetch", of: self.topic().to_string(), error };
        self.deliver(Fetched::Error(refused.into()));
    }

    fn stop(&mut self, result: Fetched) {
        self.is_stopped = true;
        self.deliver(result);
    }

    fn deliver(&self, result: Fetched) {
        let delivery = Delivery { assignment: self.id, partition: self.partition, topic_id: self.topic_id, result };
        // The reader may have been dropped.
        drop(self.inbox.deliveries.send(delivery));
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc::unbounded_channel;

    use super::*;

    /// Whether a reader at offset 10 is told that it is at the end, after empty responses with these last stable offsets.
    fn reaches_end(kind: Topic, responses: &[i64]) -> bool {
        let (deliveries, mut received) = unbounded_channel();
        let inbox = Inbox {
            topic: "topic".into(),
            deliveries,
            queued_bytes: Default::default(),
            partition_bytes_max: 1,
            linger: Mutex::default(),
            leaders_only_until: Mutex::default(),
        };
        let mut subscription = Subscription::new(1, Arc::new(inbox), Uuid::nil(), 0, (10, None));
        for &stable in responses {
            subscription.on_empty_response(kind, stable);
            let batches = Batches::new(Bytes::new(), 10, Vec::new());
            subscription
                .on_records(Uuid::nil(), Records { batches, stable, has_undecided: false, is_rest_hidden: false });
        }
        assert_eq!(subscription.request().fetch_offset, 10);
        std::iter::from_fn(|| received.try_recv().ok())
            .any(|delivery| matches!(delivery.result, Fetched::Records(records) if records.is_rest_hidden))
    }

    #[test]
    fn only_a_short_tail_of_a_written_topic_is_taken_to_be_hidden() {
        assert!(reaches_end(Topic::Changelog, &[12, 12]));
        assert!(!reaches_end(Topic::Changelog, &[11, 12]), "the records may just have arrived");
        assert!(!reaches_end(Topic::Changelog, &[500, 500]));
        assert!(!reaches_end(Topic::Input, &[11, 11]), "it may be a reading in tiered storage");
    }
}
