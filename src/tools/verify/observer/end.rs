//! Decides whether an EOF of librdkafka is the end of a partition.
//!
//! librdkafka reports an EOF whenever the watermark in a response equals the fetch offset. That also happens at a replica that lags,
//! and in the error responses of some brokers. The rdkafka crate omits the offset of the EOF, so the consumer's position stands in.
//! The position does not pass batches that compaction has emptied. Then the next statistics decide, which do have that offset.

use hotspare_types::Offset;
use rdkafka::statistics::Partition;

pub(super) struct EndWatch {
    pub(super) start: Offset,
    /// The last stable offset at the time of assignment.
    end: Offset,
    eof: Option<Eof>,
}

#[derive(PartialEq)]
enum Eof {
    AtEnd,
    Unconfirmed,
}

impl EndWatch {
    pub(super) fn new(start: Offset, end: Offset) -> Self {
        Self { start, end, eof: None }
    }

    /// The consumer has no position until it has polled a record or a marker.
    pub(super) fn on_eof(&mut self, position: Option<Offset>) {
        self.eof = Some(if position.unwrap_or(self.start) >= self.end { Eof::AtEnd } else { Eof::Unconfirmed });
    }

    /// Statistics overtake the records in the consumer's queue, so they count only if it was empty. Before the first EOF, they
    /// may describe an earlier assignment.
    pub(super) fn on_statistics(&mut self, partition: &Partition) {
        if self.eof == Some(Eof::Unconfirmed) && partition.fetchq_cnt == 0 && Offset(partition.eof_offset) >= self.end {
            self.eof = Some(Eof::AtEnd);
        }
    }

    /// Returns the end once for each EOF that counts.
    pub(super) fn take_reached(&mut self) -> Option<Offset> {
        self.eof.take_if(|eof| *eof == Eof::AtEnd).map(|_| self.end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn statistics(eof_offset: i64, fetchq_cnt: i64) -> Partition {
        Partition { eof_offset, fetchq_cnt, ..Partition::default() }
    }

    #[test]
    fn an_eof_before_the_end_skips_no_records() {
        let mut watch = EndWatch::new(Offset(0), Offset(90));
        for position in [None, Some(Offset(40))] {
            watch.on_eof(position);
            watch.on_statistics(&statistics(40, 0));
            assert_eq!(watch.take_reached(), None);
        }
        watch.on_statistics(&statistics(90, 50));
        assert_eq!(watch.take_reached(), None, "the records are fetched, but not yet polled");
        watch.on_eof(Some(Offset(90)));
        assert_eq!(watch.take_reached(), Some(Offset(90)));
    }

    #[test]
    fn a_tail_without_records_ends_with_the_next_statistics() {
        let mut watch = EndWatch::new(Offset(0), Offset(90));
        watch.on_statistics(&statistics(90, 0));
        assert_eq!(watch.take_reached(), None, "this assignment has had no EOF");
        watch.on_eof(Some(Offset(88)));
        watch.on_statistics(&statistics(90, 0));
        assert_eq!(watch.take_reached(), Some(Offset(90)));
    }
}
