//! Copies the candidates of a record, so that they outlive the decoder's call.

use std::ops::Range;

use super::{Candidate, Evidence, Reading};
use crate::mapping::event_time::check_time_limits;
use crate::mapping::identity::Identity;
use crate::outcome::Outcome;

/// The buffers shrink to this many elements between records.
pub(crate) const RETAINED_MAX: usize = 65_536;

/// What a candidate has of a reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    Whole,
    NoValue,
    NoTime,
    NoTimeOrValue,
    /// It belongs to no series, and keeps its place.
    Nothing,
}

/// The texts that the input would have given on demand.
#[derive(Debug, Default)]
pub(crate) struct Texts {
    pub(crate) description: String,
    pub(crate) why_no_reading: Option<String>,
    pub(crate) hint: Option<String>,
}

#[derive(Debug)]
pub(crate) struct Entry {
    body: Option<u32>,
    pub(crate) content: Content,
    refusal: Option<Outcome>,
    pub(crate) failed_label: Option<u16>,
    has_device: bool,
    has_metric: bool,
    /// The device ends and the metric begins at `metric_at`.
    names: Range<usize>,
    metric_at: usize,
    labels: Range<usize>,
    pub(crate) time_ms: i64,
    /// Whether the record's timestamp stands in for an implausible time.
    pub(crate) is_time_replaced: bool,
    pub(crate) is_listed_as_missing: bool,
    /// See [`Candidate::reordered_until_ms`].
    pub(crate) reordered_until_ms: i64,
    value: f64,
    identity: Option<Identity>,
    since_ms: i64,
    /// An index into [`Copies::label_failures`].
    label_failure: usize,
}

/// The copied candidates of one record.
#[derive(Debug, Default)]
pub(crate) struct Copies {
    entries: Vec<Entry>,
    names: String,
    labels: Vec<u8>,
    label_failures: Vec<String>,
    /// One for each entry, if the record is explained.
    texts: Vec<Texts>,
}

/// A candidate in [`Copies`].
#[derive(Clone, Copy)]
pub struct Copied<'a> {
    copies: &'a Copies,
    pub(crate) entry: &'a Entry,
    index: usize,
}

impl<'a> Copied<'a> {
    pub(crate) fn device(self) -> Option<&'a str> {
        self.entry.has_device.then(|| self.reading().device)
    }

    /// Its time or value means nothing unless [`Entry::content`] says so.
    #[inline(always)]
    pub(crate) fn reading(self) -> Reading<'a> {
        let Entry { ref names, metric_at, ref labels, time_ms, value, identity, since_ms, .. } = *self.entry;
        let (device, metric) = self.copies.names[names.clone()].split_at(metric_at);
        Reading { device, metric, time_ms, value, identity, labels: &self.copies.labels[labels.clone()], since_ms }
    }

    pub(crate) fn texts(self) -> Option<&'a Texts> {
        self.copies.texts.get(self.index)
    }

    pub(crate) fn why_label_failed(self) -> String {
        self.copies.label_failures.get(self.entry.label_failure).cloned().unwrap_or_default()
    }
}

impl Entry {
    pub(crate) fn has_time(&self) -> bool {
        matches!(self.content, Content::Whole | Content::NoValue)
    }
}

impl Copies {
    #[inline(never)]
    pub(crate) fn push(&mut self, candidate: &Candidate<'_>) {
        match &candidate.reading {
            Ok(reading) => self.push_entry(candidate, Content::Whole, reading),
            Err(_) => self.push_incomplete(candidate),
        }
    }

    #[inline(never)]
    fn push_incomplete(&mut self, candidate: &Candidate<'_>) {
        let (content, reading) = match (candidate.missing_value(), candidate.with_time(0)) {
            (Some(reading), _) => (Content::NoValue, reading),
            (None, Some((reading, false))) => (Content::NoTime, reading),
            (None, Some((reading, true))) => (Content::NoTimeOrValue, reading),
            (None, None) => {
                let device = candidate.device().unwrap_or_default();
                let metric = candidate.metric.unwrap_or_default();
                let names =
                    Reading { device, metric, time_ms: 0, value: 0.0, identity: None, labels: &[], since_ms: 0 };
                (Content::Nothing, names)
            }
        };
        self.push_entry(candidate, content, &reading);
    }

    #[inline(always)]
    fn push_entry(&mut self, candidate: &Candidate<'_>, content: Content, reading: &Reading<'_>) {
        let names_at = self.names.len();
        self.names.push_str(reading.device);
        self.names.push_str(reading.metric);
        // The values of a body share its labels.
        if !reading.labels.is_empty() && !self.labels.ends_with(reading.labels) {
            self.labels.extend_from_slice(reading.labels);
        }
        let failed_label = candidate.failed_label().and_then(|index| index.try_into().ok());
        if failed_label.is_some() {
            self.note_label_failure(candidate);
        }
        self.entries.push(Entry {
            body: candidate.body,
            content,
            refusal: candidate.reading.err(),
            failed_label,
            has_device: content != Content::Nothing || candidate.device().is_some(),
            has_metric: candidate.metric.is_some(),
            names: names_at..self.names.len(),
            metric_at: reading.device.len(),
            labels: self.labels.len() - reading.labels.len()..self.labels.len(),
            time_ms: reading.time_ms,
            is_time_replaced: false,
            is_listed_as_missing: matches!(content, Content::NoValue | Content::NoTimeOrValue)
                && candidate.is_listed_as_missing(),
            reordered_until_ms: i64::MIN,
            value: reading.value,
            identity: reading.identity,
            since_ms: reading.since_ms,
            label_failure: self.label_failures.len().wrapping_sub(1),
        });
    }

    /// Describes the failure once for each body, because that evaluates the expression again.
    #[cold]
    fn note_label_failure(&mut self, candidate: &Candidate<'_>) {
        let mut of_body = self.entries.iter().rev().take_while(|entry| entry.body == candidate.body);
        if !of_body.any(|entry| entry.failed_label.is_some()) {
            self.label_failures.push(candidate.why_label_failed());
        }
    }

    /// Call it after [`Self::push`], with `on_implausible = "record_time"`.
    #[inline(never)]
    pub(crate) fn note_replaced_time(&mut self, candidate: &Candidate<'_>) {
        if let (Evidence::Body(body), Some(entry)) = (&candidate.evidence, self.entries.last_mut()) {
            let is_implausible =
                |time_ms| check_time_limits(body.sources.settings(), body.sources.record(), time_ms).is_err();
            // The record's timestamp is a rare time, and this decodes the time again.
            let replacement_ms =
                body.sources.record().timestamp_ms.saturating_add(body.sources.settings().time.shift_ms);
            entry.is_time_replaced =
                entry.time_ms == replacement_ms && body.sources.raw_time().is_ok_and(is_implausible);
        }
    }

    /// Call it after each [`Self::push`] of a record, or after none.
    pub(crate) fn keep_texts(&mut self, texts: Texts) {
        self.texts.push(texts);
    }

    pub(crate) fn set_time(&mut self, index: usize, time_ms: i64) {
        self.entries[index].time_ms = time_ms;
    }

    pub(crate) fn set_reordered(&mut self, index: usize, until_ms: i64) {
        self.entries[index].reordered_until_ms = until_ms;
    }

    pub(crate) fn series_of(&self, entry: &Entry) -> (&[u8], usize) {
        (&self.names.as_bytes()[entry.names.clone()], entry.metric_at)
    }

    pub(crate) fn entries(&self) -> &[Entry] {
        &self.entries
    }

    #[inline(always)]
    pub(crate) fn candidate(&self, index: usize) -> Candidate<'_> {
        let entry = &self.entries[index];
        let copied = Copied { copies: self, entry, index };
        let reading = copied.reading();
        Candidate {
            body: entry.body,
            metric: entry.has_metric.then_some(reading.metric),
            reading: entry.refusal.map_or(Ok(reading), Err),
            evidence: Evidence::Copied(copied),
        }
    }

    pub(crate) fn clear(&mut self) {
        self.entries.clear();
        self.entries.shrink_to(RETAINED_MAX);
        self.names.clear();
        self.names.shrink_to(RETAINED_MAX);
        self.labels.clear();
        self.labels.shrink_to(RETAINED_MAX);
        self.label_failures = Vec::new();
        self.texts = Vec::new();
    }
}
