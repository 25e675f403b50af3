//! Finds the input offsets that a recomputation must read, and whether the input lacks records.

use std::fmt;

use hotspare_kafka::Record;
use hotspare_replica::write_time::{PROBE_OFFSETS, WriteTime};
use hotspare_types::{Offset, PartitionId, WallTime};
use hotspare_windows::settings::Settings;

use super::cluster::Cluster;
use super::{InputTopic, Options, RecomputeError};
use crate::verify::reader::RangeReader;

/// Why an input partition lacks records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    Deleted {
        begin: Offset,
    },
    Compacted {
        until: Offset,
    },
    /// The cluster has read another topic of this name.
    Recreated,
    /// The topic is a partial copy, or it was recreated, truncated or compacted.
    Count {
        read: u64,
        held: u64,
    },
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Deleted { begin } => write!(f, "begins at offset {begin}"),
            Self::Compacted { until } => write!(f, "is compacted and has gaps before offset {until}"),
            Self::Recreated => write!(f, "belongs to a different topic from the one that the cluster read"),
            Self::Count { read, held } => write!(f, "has {held} records where the cluster has read {read}"),
        }
    }
}

/// The part of an input partition that is read.
pub(super) struct Coverage {
    partition: PartitionId,
    pub(super) start: Offset,
    pub(super) end: Offset,
    /// Set if records are missing, with the time after which they are not expected to have had a reading.
    pub(super) loss: Option<(Loss, WallTime)>,
    lookback_ms: i64,
}

impl Coverage {
    pub(super) fn find(
        (input, topic): (&RangeReader<'_>, &InputTopic),
        (settings, cluster): (&Settings, Option<&Cluster>),
        options: &Options,
        now_ms: i64,
    ) -> Result<Self, RecomputeError> {
        let reach = settings.reach(options.from.0);
        let others = cluster.iter().flat_map(|cluster| &cluster.settings).map(|other| other.reach(options.from.0));
        let reaches: Vec<_> = others.chain([reach]).collect();
        let (begin, _) = input.bounds()?;
        let (start, end, _) = input.since(reaches.iter().map(|reach| reach.since_ms).min().flatten())?;
        let mut survey = Survey {
            topic,
            now_ms,
            timestamp_min_ms: reaches.iter().fold(0, |min_ms, reach| reach.timestamp_min_ms.max(min_ms)),
            counted_until: cluster.map_or(begin, |cluster| cluster.next_input),
            start: start.min(end),
            next: begin,
            held: 0,
            last_gap: None,
            written: WriteTime::new(now_ms),
        };
        let is_counted = !options.allow_partial && (topic.is_compacted || (begin == Offset(0) && cluster.is_some()));
        // The broker's index finds no record with a stray timestamp, so only a pass over the older records does.
        let mut read = match (is_counted, topic.has_append_time) {
            (true, _) => end,
            (false, true) => begin,
            (false, false) => survey.start,
        };
        input.read(begin, read, |record| survey.add(record))?;
        let loss = survey.loss(begin, cluster).filter(|_| !options.allow_partial);
        let voted = end.min(Offset(begin.0 + PROBE_OFFSETS));
        while loss.is_some() && (read < voted || (read < end && survey.written.is_unknown())) {
            let to = end.min(Offset(read.0 + PROBE_OFFSETS));
            input.read(read, to, |record| survey.add(record))?;
            read = to;
        }
        let complete_after = WallTime(survey.written.time_ms().saturating_add(reach.future_max_ms.unwrap_or(0)));
        let (partition, loss) = (input.partition, loss.map(|loss| (loss, complete_after)));
        let coverage = Self { partition, start: survey.start, end, loss, lookback_ms: reach.lookback_ms };
        coverage.check(reach.first_start_ms)?;
        Ok(coverage)
    }

    /// Fails if a missing record may have mattered to the window that starts at `start_ms`.
    pub(super) fn check(&self, start_ms: i64) -> Result<(), RecomputeError> {
        let (partition, needed) = (self.partition, WallTime(start_ms.saturating_sub(self.lookback_ms)));
        match self.loss {
            Some((loss, complete_after)) if needed <= complete_after => {
                Err(RecomputeError::Incomplete { partition, loss, complete_after, needed })
            }
            _ => Ok(()),
        }
    }
}

/// What a pass over the oldest records finds without decoding them.
struct Survey<'a> {
    topic: &'a InputTopic,
    now_ms: i64,
    /// A record with an earlier timestamp can hold readings of any time.
    timestamp_min_ms: i64,
    counted_until: Offset,
    /// The first record that can matter.
    start: Offset,
    next: Offset,
    /// The number of records before `counted_until`.
    held: u64,
    /// The offset after the last gap of a compacted topic.
    last_gap: Option<Offset>,
    /// Of the first records after the missing ones.
    written: WriteTime,
}

impl Survey<'_> {
    fn add(&mut self, record: &Record<'_>) {
        let Record { offset, timestamp_ms, .. } = *record;
        if timestamp_ms < self.timestamp_min_ms {
            self.start = self.start.min(offset);
        }
        self.held += u64::from(offset < self.counted_until);
        if std::mem::replace(&mut self.next, Offset(offset.0 + 1)) < offset && self.topic.is_compacted {
            self.last_gap = Some(offset);
            self.written = WriteTime::new(self.now_ms);
        }
        self.written.add(record, self.topic.has_append_time);
    }

    /// Needs all records if the topic is compacted, or if it begins at offset 0 and has a cluster.
    fn loss(&self, begin: Offset, cluster: Option<&Cluster>) -> Option<Loss> {
        let compacted = self.last_gap.map(|until| Loss::Compacted { until });
        match cluster {
            _ if begin > Offset(0) => compacted.or(Some(Loss::Deleted { begin })),
            None => compacted,
            Some(cluster) if !cluster.is_same_topic => compacted.or(Some(Loss::Recreated)),
            // The gaps in what the cluster has read are the markers of transactions.
            Some(cluster) if self.held == cluster.records => {
                compacted.filter(|_| self.last_gap > Some(cluster.next_input))
            }
            // The cluster started later than the topic.
            Some(cluster) if self.held > cluster.records && !cluster.is_restarted => compacted,
            Some(cluster) => compacted.or(Some(Loss::Count { read: cluster.records, held: self.held })),
        }
    }
}
