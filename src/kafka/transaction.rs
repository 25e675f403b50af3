//! Writing transactions: whole batches as they were encoded, with nothing done for each message but that.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fail::fail_point;
use hotspare_system::wall_clock_ms;
use hotspare_types::{Offset, PartitionId};
use kafka_protocol::error::ResponseError;

use crate::error::RequestError;
use crate::lines::{End, Lines, Owner};
use crate::records::{Batch, Packer};
use crate::{CommitError, Committed, Message, Topic, Writer};

/// What a partition's writer writes to, in the order of the places in its lines.
pub(super) const OURS: [Topic; 3] = [Topic::Changelog, Topic::Output, Topic::DeadLetters];

/// Below the megabyte that topics take if nobody says otherwise.
const BATCH_BYTES_MAX: usize = 900_000;
/// Batches that are sent before the first of them is answered.
const UNANSWERED_MAX: usize = 4;
/// Between two times of asking again: at first, and at most.
const RETRY_GAP: Duration = Duration::from_millis(5);
const RETRY_GAP_MAX: Duration = Duration::from_millis(100);

pub(super) struct TransactionWriter {
    lines: Lines,
    owner: Owner,
    partition: PartitionId,
    packer: Packer,
    transaction_timeout: Duration,
    /// What is written next, by topic.
    batches: [Batch; OURS.len()],
    /// For each topic the number of its next record: the broker takes none twice and leaves none out.
    sequences: [i32; OURS.len()],
    /// What was sent and not answered, the oldest first.
    unanswered: VecDeque<Request>,
    /// Whether there are answers that will never be heard: such batches may still arrive.
    has_lost: bool,
    /// By topic, see [`Writer::end`].
    ends: [i64; OURS.len()],
    /// A topic that refused a batch for its size, and how many messages go into one since.
    careful: Option<(usize, usize)>,
}

/// A batch on its way.
struct Sent {
    topic: usize,
    /// To be sent again where another broker leads by now.
    batch: Bytes,
    /// The first message of it, among all of the transaction.
    first: usize,
    count: usize,
}

/// Batches that went in one request.
type Request = Vec<Sent>;

/// A transaction on its way.
struct Sending {
    begin: Instant,
    /// The first message of each batch that grows.
    first: [usize; OURS.len()],
    /// By topic, the offset after the last acknowledged batch.
    next: [Option<i64>; OURS.len()],
}

/// Why a transaction is not written to its end.
enum Stopped {
    /// The broker found a batch too large that has more than one message: it is written again with smaller ones.
    Careful(usize, usize),
    Error(CommitError),
}

impl From<CommitError> for Stopped {
    fn from(error: CommitError) -> Self {
        Stopped::Error(error)
    }
}

impl From<RequestError> for Stopped {
    fn from(error: RequestError) -> Self {
        Stopped::Error(error.into())
    }
}

fn place(topic: Topic) -> usize {
    OURS.iter().position(|ours| *ours == topic).unwrap_or(0)
}

impl TransactionWriter {
    /// Fences every earlier writer of the partition. Gives also where the topics end now, for nobody else moves that any more.
    pub(super) fn fence(
        mut lines: Lines,
        partition: PartitionId,
        packer: Packer,
        transaction_timeout: Duration,
        within: Duration,
    ) -> Result<(Self, Vec<End>), RequestError> {
        let begin = Instant::now();
        let owner = lines.fence(None, transaction_timeout, within)?;
        let request_us = begin.elapsed().as_micros();
        let ends = lines.ends()?;
        tracing::debug!(%partition, request_us, ends_us = begin.elapsed().as_micros() - request_us, "fenced");
        let writer = Self {
            lines,
            owner,
            partition,
            packer,
            transaction_timeout,
            batches: std::array::from_fn(|_| Batch::new()),
            sequences: [0; OURS.len()],
            unanswered: VecDeque::new(),
            has_lost: false,
            ends: std::array::from_fn(|topic| ends[topic].all),
            careful: None,
        };
        Ok((writer, ends))
    }

    /// Ends what an earlier writer left open in these topics although the broker has fenced it: begins a transaction in
    /// each and aborts it, for the abort counts for all of this writer's identity. Nothing of it is ever visible.
    /// Gives where the topics end then.
    pub(super) fn abort_leftovers(&mut self, topics: &[Topic]) -> Result<Vec<End>, CommitError> {
        let messages: Vec<_> = topics.iter().map(|topic| Message::to_abort(*topic)).collect();
        let sent = self.send_all(&messages);
        let ends = self.abort()?;
        match sent {
            Err(Stopped::Error(error)) => Err(error),
            Ok(_) | Err(Stopped::Careful(..)) => Ok(ends),
        }
    }

    /// Aborts what this writer has open, and continues under a new epoch. Returns the ends of the topics after the abort.
    ///
    /// The transaction is ended by its own request: where brokers have the transactions of before Kafka 4, a new epoch that has to end
    /// one fences the writer that asks for it.
    fn abort(&mut self) -> Result<Vec<End>, CommitError> {
        self.await_responses();
        self.end_aborted()?;
        if self.has_lost {
            self.ends = [0; OURS.len()];
            // Brokers of before 3.6 take a batch that comes late, and the next commit would publish it. Each of them learns of the new
            // epoch by a record, which is then aborted with all that came before it.
            match self.send_all(&OURS.map(Message::to_abort)) {
                Ok(_) => self.end_aborted()?,
                Err(Stopped::Error(error)) => return Err(error),
                Err(Stopped::Careful(..)) => return Err(CommitError::Aborted("refused for its size".to_owned())),
            }
            self.has_lost = false;
        }
        let ends = self.lines.ends()?;
        self.ends = std::array::from_fn(|topic| ends[topic].all);
        Ok(ends)
    }

    /// Waits for the responses to all produce requests in flight, and closes their connections.
    fn await_responses(&mut self) {
        while let Some(request) = self.unanswered.pop_front() {
            let topics: Vec<_> = request.iter().map(|sent| sent.topic).collect();
            self.has_lost |= self.lines.sent(&topics).is_err();
        }
        self.lines.forget_leaders();
    }

    /// Aborts the transaction and bumps the epoch, which also waits until the coordinator has sent the markers.
    fn end_aborted(&mut self) -> Result<(), CommitError> {
        let (owner, timeout) = (self.owner, self.transaction_timeout);
        self.insist("abort", |lines| match lines.end(owner, false, timeout) {
            // There is none: the broker never heard of it.
            Err(RequestError::Refused { error: ResponseError::InvalidTxnState, .. }) => Ok(()),
            ended => ended,
        })?;
        self.owner = self.insist("new epoch", |lines| lines.fence(Some(owner), timeout, timeout))?;
        self.sequences = [0; OURS.len()];
        Ok(())
    }

    /// Asks again as long as nobody answers: only so does it become certain. After twice the transaction timeout the broker has
    /// ended the transaction itself, and the log tells how.
    fn insist<T>(
        &mut self,
        what: &'static str,
        mut ask: impl FnMut(&mut Lines) -> Result<T, RequestError>,
    ) -> Result<T, CommitError> {
        let (begin, mut said) = (Instant::now(), false);
        loop {
            let error = match ask(&mut self.lines) {
                Ok(done) => return Ok(done),
                Err(error) => error,
            };
            if let RequestError::Refused { error: refused, .. } = &error
                && !refused.is_retriable()
            {
                return Err(match error.into() {
                    CommitError::Aborted(error) => CommitError::Fatal(error),
                    fenced => fenced,
                });
            }
            if begin.elapsed() > 2 * self.transaction_timeout {
                return Err(CommitError::Fatal(format!("{what} not answered: {error}")));
            }
            if !std::mem::replace(&mut said, true) {
                tracing::warn!(partition = %self.partition, %error, "{what} not answered, asking again");
            }
            std::thread::sleep(RETRY_GAP);
        }
    }

    /// Begins a transaction. Brokers forget a transactional id that nobody has used for a week (`transactional.id.expiration.ms`), and
    /// answer as if another writer had it. If nobody has written since, this one takes it anew.
    fn begin(&mut self, topics: &[usize]) -> Result<(), CommitError> {
        let timeout = self.transaction_timeout;
        let begun = self.lines.begin(self.owner, topics.iter().copied(), timeout);
        let is_forgotten = |error: &RequestError| {
            matches!(error, RequestError::Refused { error: ResponseError::InvalidProducerIdMapping, .. })
        };
        match begun {
            Err(error) if is_forgotten(&error) => {
                let end = self.ends[place(Topic::Changelog)];
                let has_moved =
                    |lines: &mut Lines| Ok::<_, RequestError>(lines.ends()?.first().is_none_or(|now| now.all != end));
                // Before, so that a successor is not disturbed, and again when nobody else can write any more.
                if has_moved(&mut self.lines)? {
                    return Err(error.into());
                }
                let owner = self.lines.fence(None, timeout, timeout)?;
                if has_moved(&mut self.lines)? {
                    return Err(error.into());
                }
                tracing::info!(partition = %self.partition, "kafka had forgotten the transactional id, it is taken anew");
                (self.owner, self.sequences) = (owner, [0; OURS.len()]);
                Ok(self.lines.begin(owner, topics.iter().copied(), timeout)?)
            }
            begun => Ok(begun?),
        }
    }

    /// Writes all messages into a transaction that stays open; returns the offset after the last one in each topic.
    fn send_all(&mut self, messages: &[Message<'_>]) -> Result<[Option<i64>; OURS.len()], Stopped> {
        self.lines.refresh();
        let topics = (0..OURS.len()).filter(|topic| messages.iter().any(|message| place(message.topic) == *topic));
        self.begin(&topics.collect::<Vec<_>>())?;
        self.batches.iter_mut().for_each(Batch::clear);
        let mut sending = Sending { begin: Instant::now(), first: [0; OURS.len()], next: [None; OURS.len()] };
        for (index, message) in messages.iter().enumerate() {
            let topic = place(message.topic);
            let most = self.careful.filter(|(careful, _)| *careful == topic).map_or(usize::MAX, |(_, most)| most);
            let batch = &self.batches[topic];
            if batch.len() >= most || batch.bytes() + message.bytes() > BATCH_BYTES_MAX {
                self.send(&mut sending, [topic])?;
                while self.unanswered.len() > UNANSWERED_MAX {
                    self.hear(&mut sending, messages)?;
                }
            }
            let batch = &mut self.batches[topic];
            if batch.len() == 0 {
                sending.first[topic] = index;
            }
            batch.push(message);
        }
        self.send(&mut sending, 0..OURS.len())?;
        fail_point!("mid_produce");
        while !self.unanswered.is_empty() {
            self.hear(&mut sending, messages)?;
        }
        Ok(sending.next)
    }

    /// Sends the batches of these topics that have anything in them.
    fn send(&mut self, sending: &mut Sending, topics: impl IntoIterator<Item = usize>) -> Result<(), Stopped> {
        let mut sent = Vec::new();
        for topic in topics {
            let batch = &mut self.batches[topic];
            let count = batch.len();
            if count == 0 {
                continue;
            }
            let sequence = self.sequences[topic];
            // After the largest number comes 0.
            let next = (i64::from(sequence) + i64::try_from(count).unwrap_or(0)) % (i64::from(i32::MAX) + 1);
            self.sequences[topic] = i32::try_from(next).unwrap_or(0);
            let batch = batch.finish(self.owner, sequence, wall_clock_ms(), &mut self.packer);
            sent.push(Sent { topic, batch, first: sending.first[topic], count });
        }
        match self.hand_over(&mut sent) {
            Ok(()) => Ok(()),
            Err(error) => {
                // Some of it may have gone.
                self.has_lost = true;
                self.unanswered.push_back(sent);
                self.send_again(sending, error)
            }
        }
    }

    /// Sends batches of different topics; those that went leave the list.
    fn hand_over(&mut self, sent: &mut Vec<Sent>) -> Result<(), RequestError> {
        if sent.is_empty() {
            return Ok(());
        }
        let requests = self.lines.send(sent.iter().map(|sent| (sent.topic, sent.batch.clone())).collect())?;
        for together in requests {
            let request = sent.extract_if(.., |sent| together.contains(&sent.topic)).collect();
            self.unanswered.push_back(request);
        }
        Ok(())
    }

    /// Sends what has no answer to whoever leads by now, the oldest first. Brokers know batches by their numbers, and take none twice.
    ///
    /// For half of the transaction timeout: after all of it the broker ends the transaction, and this writer with it.
    fn send_again(&mut self, sending: &Sending, mut error: RequestError) -> Result<(), Stopped> {
        let mut lost = Vec::new();
        while error.may_pass() && sending.begin.elapsed() < self.transaction_timeout / 2 {
            tracing::debug!(partition = %self.partition, %error, "sending again");
            lost.extend(self.unanswered.drain(..).flatten());
            // They may still arrive.
            self.has_lost = true;
            self.lines.forget_leaders();
            std::thread::sleep((sending.begin.elapsed() / 4).clamp(RETRY_GAP, RETRY_GAP_MAX));
            let sent: Result<(), _> =
                lost.iter().try_for_each(|sent| self.lines.send(vec![(sent.topic, sent.batch.clone())]).map(drop));
            match sent {
                Ok(()) => {
                    self.unanswered.extend(lost.into_iter().map(|sent| vec![sent]));
                    return Ok(());
                }
                Err(again) => error = again,
            }
        }
        Err(error.into())
    }

    /// Waits for what the broker says of the oldest request without an answer.
    fn hear(&mut self, sending: &mut Sending, messages: &[Message<'_>]) -> Result<(), Stopped> {
        let Some(request) = self.unanswered.pop_front() else { return Ok(()) };
        let topics: Vec<_> = request.iter().map(|sent| sent.topic).collect();
        let results = match self.lines.sent(&topics) {
            Ok(results) => results,
            Err(error) => {
                self.unanswered.push_front(request);
                return self.send_again(sending, error);
            }
        };
        let mut refused = None;
        for (sent, result) in request.into_iter().zip(results) {
            let Sent { topic, first, count, .. } = sent;
            let expected = sending.next[topic].unwrap_or(self.ends[topic]);
            match result {
                Ok(base) if base < expected => {
                    let name = self.lines.topic(topic);
                    let error = format!("topic \"{name}\" appended at offset {base}, but it had reached {expected}");
                    return Err(CommitError::Aborted(error).into());
                }
                Ok(base) => sending.next[topic] = Some(base + i64::try_from(count).unwrap_or(0)),
                Err(RequestError::Refused {
                    error: ResponseError::MessageTooLarge | ResponseError::RecordListTooLarge,
                    ..
                }) => {
                    return Err(if count > 1 {
                        Stopped::Careful(topic, count / 2)
                    } else {
                        CommitError::TooLarge { index: first, bytes: messages[first].bytes() }.into()
                    });
                }
                Err(error) if !error.may_pass() => return Err(error.into()),
                Err(error) => {
                    let (batches, _) = refused.get_or_insert_with(|| (Vec::new(), error));
                    batches.push(sent);
                }
            }
        }
        let Some((batches, error)) = refused else { return Ok(()) };
        self.unanswered.push_front(batches);
        self.send_again(sending, error)
    }

    fn write(&mut self, messages: &[Message<'_>]) -> Result<Committed, Stopped> {
        let next = self.send_all(messages)?;
        fail_point!("before_commit");
        let (owner, timeout) = (self.owner, self.transaction_timeout);
        self.insist("commit", |lines| lines.end(owner, true, timeout))?;
        // The commit marker follows the last record.
        self.ends = std::array::from_fn(|topic| next[topic].map_or(self.ends[topic], |next| next + 1));
        fail_point!("after_commit");
        Ok(Committed { changelog_next: Offset(next[place(Topic::Changelog)].unwrap_or(0)) })
    }
}

impl Writer for TransactionWriter {
    fn transact(&mut self, messages: &[Message<'_>]) -> Result<Committed, CommitError> {
        loop {
            let (error, may_retry) = match self.write(messages) {
                Ok(committed) => {
                    self.careful = self.careful.map(|(topic, most)| (topic, most.saturating_mul(2)));
                    return Ok(committed);
                }
                Err(Stopped::Careful(topic, most)) => {
                    self.careful = Some((topic, most));
                    // A retry without reading back is safe only if no marker is missing, before and after the abort.
                    self.await_responses();
                    let is_stable = |ends: Vec<End>| ends.iter().zip(self.ends).all(|(end, own)| end.stable >= own);
                    (CommitError::Aborted("a batch is too large".to_owned()), self.lines.ends().is_ok_and(is_stable))
                }
                Err(Stopped::Error(error @ (CommitError::Fenced(_) | CommitError::Fatal(_)))) => return Err(error),
                Err(Stopped::Error(error)) => (error, false),
            };
            // Abort at once: readers cannot pass an open transaction.
            match self.abort() {
                Ok(ends) if may_retry && ends.iter().all(|end| end.stable >= end.all) => {}
                Ok(_) => return Err(error),
                Err(fenced @ CommitError::Fenced(_)) => return Err(fenced),
                Err(abort) => return Err(CommitError::Fatal(format!("{error}; the abort failed: {abort}"))),
            }
        }
    }

    fn end(&self, topic: Topic) -> Offset {
        Offset(self.ends[place(topic)])
    }

    fn producer_id(&self) -> i64 {
        self.owner.id
    }
}
