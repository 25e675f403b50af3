//! The records of one commit.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use hotspare_kafka::{Message, OwnedRecord, Topic, Writer};
use hotspare_machine::batch::{Batch, BatchBuffers};
use hotspare_machine::changelog::{Headers, Origin, PROGRESS_KEY, ProgressCounters, SETTINGS_KEY};
use hotspare_machine::record::DeadLetter;
use hotspare_types::invariants::Commit;

use crate::audit::hash;

/// What one transaction writes.
#[derive(Debug)]
pub struct Transaction {
    /// The value of the settings record, if the changelog lacks it.
    pub(super) settings: Option<Vec<u8>>,
    /// Keys of unreadable changelog records, with their right values.
    repaired: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// Published records of earlier commits that Kafka did not keep.
    pub(super) rewritten: Vec<(Topic, OwnedRecord)>,
    buffers: BatchBuffers,
    dead_letters: Vec<Arc<DeadLetter>>,
    pub(super) commit: Commit,
    /// Shortened replacements for dead letters that were too large for the broker, by index.
    shortened: BTreeMap<usize, DeadLetter>,
    pub(super) origin: Origin,
    /// The encoded progress record and its headers.
    progress: Vec<u8>,
    headers: OnceCell<Headers>,
}

impl Transaction {
    pub(super) fn new<C: ProgressCounters>(
        batch: Batch<C>,
        repaired: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
        origin: Origin,
    ) -> Self {
        let Batch { buffers, dead_letters, progress } = batch;
        Self {
            settings: None,
            commit: progress.as_commit(),
            progress: progress.encode(),
            repaired,
            rewritten: Vec::new(),
            buffers,
            dead_letters,
            shortened: BTreeMap::new(),
            origin,
            headers: OnceCell::new(),
        }
    }

    /// Fills in the receipts for the next attempt with this writer.
    pub(super) fn seal(&mut self, writer: &dyn Writer) {
        for topic in Topic::PUBLISHED {
            let last = self.published(topic).zip(1..).last().map(|(message, count)| (count, hash(&message)));
            if let (Some((records, last_hash)), Some(receipt)) =
                (last, self.origin.receipts.of_mut(topic.destination()))
            {
                receipt.from = writer.end(topic);
                receipt.records = records;
                receipt.last_hash = last_hash;
            }
        }
        if let Some(pointer) = &mut self.origin.settings_record
            && self.settings.is_some()
        {
            pointer.from = writer.end(Topic::Changelog);
        }
        self.headers.take();
    }

    /// All messages in write order: settings, changelog entries, the published records, and finally the progress record.
    #[must_use]
    pub fn messages(&self) -> Vec<Message<'_>> {
        let Self { repaired, buffers, dead_letters, progress, .. } = self;
        let headers = self.headers.get_or_init(|| self.origin.headers());
        let mut messages = Vec::with_capacity(self.letters_at() + dead_letters.len() + 1);
        messages.extend(self.settings.iter().map(|value| message(Topic::Changelog, SETTINGS_KEY, Some(value))));
        messages.extend(repaired.iter().map(|(key, value)| message(Topic::Changelog, key, value.as_deref())));
        messages.extend(buffers.entries.changelog().map(|entry| message(Topic::Changelog, entry.key, entry.value)));
        messages.extend(Topic::PUBLISHED.into_iter().flat_map(|topic| self.published(topic)));
        messages.push(Message { headers, ..message(Topic::Changelog, PROGRESS_KEY, Some(progress)) });
        messages
    }

    /// The messages for a topic other than the changelog.
    pub(super) fn published(&self, topic: Topic) -> impl Iterator<Item = Message<'_>> {
        let rewritten =
            self.rewritten.iter().filter(move |(to, _)| *to == topic).map(|(to, record)| record.message(*to));
        let outputs = self.buffers.published(topic.destination()).outputs();
        let outputs = outputs.map(move |output| message(topic, output.key, Some(output.value)));
        let letters = if topic == Topic::DeadLetters { &self.dead_letters[..] } else { &[] };
        let letters = letters.iter().enumerate().map(|(index, letter)| self.shortened.get(&index).unwrap_or(letter));
        rewritten.chain(outputs).chain(letters.map(letter_message))
    }

    /// The index of the batch's first dead letter among the messages.
    fn letters_at(&self) -> usize {
        let outputs: usize =
            Topic::PUBLISHED.iter().map(|topic| self.buffers.published(topic.destination()).len()).sum();
        usize::from(self.settings.is_some())
            + self.repaired.len()
            + self.buffers.entries.changelog().len()
            + self.rewritten.len()
            + outputs
    }

    /// Shrinks a dead letter that is too large for the broker: first drops its value, then also its original key and headers.
    /// Returns false if the message at `index` is not a dead letter or cannot shrink further.
    pub fn shorten(&mut self, index: usize) -> bool {
        let Some(index) = index.checked_sub(self.letters_at()) else { return false };
        let Some(letter) = self.dead_letters.get(index) else { return false };
        let bytes = self.shortened.get(&index).unwrap_or(letter).bytes();
        let Some(shorter) = letter.shorter_forms().into_iter().find(|shorter| shorter.bytes() < bytes) else {
            return false;
        };
        self.shortened.insert(index, shorter);
        true
    }
}

fn message<'a>(topic: Topic, key: &'a [u8], value: Option<&'a [u8]>) -> Message<'a> {
    Message { topic, key: Some(key), value, headers: &[] }
}

fn letter_message(letter: &DeadLetter) -> Message<'_> {
    let key = letter.key.as_deref();
    let value = letter.value.as_deref();
    Message { topic: Topic::DeadLetters, key, value, headers: &letter.headers }
}
