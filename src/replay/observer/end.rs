//! Decides whether an EOF of librdkafka is the end of a partition.
//!
//! librdkafka reports an EOF whenever the watermark in a response equals the fetch offset. That also happens at a replica that lags,
//! and in the error responses of some brokers. The rdkafka crate omits the offset of the EOF, so the consumer's position stands in.

use std::time::{Duration, Instant};

use hotspare_types::Offset;

/// The position does not pass batches that compaction has emptied. So an early EOF counts if no record follows it for this long.
const EARLY_EOF_WAIT: Duration = Duration::from_secs(20);

pub(super) struct EndWatch {
    start: Offset,
    /// The last stable offset at the time of assignment.
    end: Offset,
    eof: Option<Eof>,
}

#[derive(Clone, Copy)]
enum Eof {
    AtEnd,
    Early(Instant),
}

impl EndWatch {
    pub(super) fn new(start: Offset, end: Offset) -> Self {
        Self { start, end, eof: None }
    }

    pub(super) fn on_record(&mut self) {
        if let Some(Eof::Early(_)) = self.eof {
            self.eof = None;
        }
    }

    /// The consumer has no position until it has polled a record or a marker.
    pub(super) fn on_eof(&mut self, position: Option<Offset>, now: Instant) {
        self.eof = Some(if position.unwrap_or(self.start) >= self.end { Eof::AtEnd } else { Eof::Early(now) });
    }

    /// Returns the end once for each EOF that counts.
    pub(super) fn take_reached(&mut self, now: Instant) -> Option<Offset> {
        if let Eof::Early(at) = self.eof?
            && now < at + EARLY_EOF_WAIT
        {
            return None;
        }
        self.eof = None;
        Some(self.end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_eof_before_the_end_skips_no_records() {
        let begin = Instant::now();
        let mut watch = EndWatch::new(Offset(0), Offset(90));
        for position in [None, Some(Offset(40))] {
            watch.on_eof(position, begin);
            assert_eq!(watch.take_reached(begin), None);
            watch.on_record();
            assert_eq!(watch.take_reached(begin + EARLY_EOF_WAIT), None);
        }
        watch.on_eof(Some(Offset(90)), begin);
        assert_eq!(watch.take_reached(begin), Some(Offset(90)));
    }

    #[test]
    fn a_tail_without_records_ends_after_a_wait() {
        let begin = Instant::now();
        let mut watch = EndWatch::new(Offset(0), Offset(90));
        watch.on_eof(Some(Offset(88)), begin);
        assert_eq!(watch.take_reached(begin + EARLY_EOF_WAIT), Some(Offset(90)));
    }
}
