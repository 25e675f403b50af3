//! The encoding of the counters at the end of a progress record.

use hotspare_machine::changelog::{COUNTER_MAX, ProgressCounters};
use hotspare_readings::Reason;
use hotspare_types::bytes::{Reader, write_varint};

use super::Counters;

pub type Progress = hotspare_machine::changelog::Progress<Counters>;

impl ProgressCounters for Counters {
    /// Writes the counters as varints: the fixed fields, a (reason code, count) pair per rejection reason that occurred, and
    /// the optional counters up to the last one that is not 0.
    fn encode(&self, out: &mut Vec<u8>) {
        for counter in [
            self.records,
            self.counted,
            self.late,
            self.missing,
            self.duplicate,
            self.null_record,
            self.windows_final,
            self.dead_letters,
        ] {
            write_varint(out, counter);
        }
        let rejected: Vec<_> = self.rejected.in_order().filter(|(_, count)| *count > 0).collect();
        write_varint(out, rejected.len() as u64);
        for (reason, count) in rejected {
            out.push(reason.code());
            write_varint(out, count);
        }
        let optional = [
            self.lost,
            self.meter_restarts,
            self.steps_dropped,
            self.alarm_ignored,
            self.idle_closed,
            self.idle_close_ms,
            self.idle_close_at_ms,
            self.subjects_evicted,
            self.label_failures,
        ];
        let length = optional.iter().rposition(|count| *count > 0).map_or(0, |last| last + 1);
        optional[..length].iter().for_each(|count| write_varint(out, *count));
    }

    fn decode(reader: &mut Reader<'_>) -> Option<Self> {
        let mut counters = Self::default();
        for counter in [
            &mut counters.records,
            &mut counters.counted,
            &mut counters.late,
            &mut counters.missing,
            &mut counters.duplicate,
            &mut counters.null_record,
            &mut counters.windows_final,
            &mut counters.dead_letters,
        ] {
            *counter = reader.varint().filter(|count| *count <= COUNTER_MAX)?;
        }
        let mut before = None;
        for _ in 0..reader.varint()? {
            let reason = Reason::from_code(reader.byte()?).filter(|reason| before < Some(*reason))?;
            let count = reader.varint().filter(|count| (1..=COUNTER_MAX).contains(count))?;
            counters.rejected.set(reason, count);
            before = Some(reason);
        }
        for counter in [
            &mut counters.lost,
            &mut counters.meter_restarts,
            &mut counters.steps_dropped,
            &mut counters.alarm_ignored,
            &mut counters.idle_closed,
            &mut counters.idle_close_ms,
            &mut counters.idle_close_at_ms,
            &mut counters.subjects_evicted,
            &mut counters.label_failures,
        ] {
            if !reader.is_at_end() {
                *counter =
                    reader.varint().filter(|count| *count <= COUNTER_MAX && (*count > 0 || !reader.is_at_end()))?;
            }
        }
        Some(counters)
    }

    fn input_records(&self) -> u64 {
        self.records
    }
}

#[cfg(test)]
mod tests {
    use hotspare_types::{Epoch, Offset};
    use proptest::prelude::*;

    use super::Progress;
    use crate::changelog::{ChangelogError, Counters, VERSION};
    use hotspare_readings::{Outcome, Reason};

    fn progress() -> Progress {
        let mut counters =
            Counters { records: 7, counted: 300, late: 2, windows_final: 4, dead_letters: 3, ..Counters::default() };
        counters.count(Outcome::Rejected(Reason::BadJson));
        counters.count(Outcome::Rejected(Reason::InternalError));
        Progress {
            format: VERSION,
            epoch: Epoch(3),
            commit: 9,
            next_input_offset: Offset(258),
            log_time_ms: 1_704_067_200_000,
            counters,
            digest: 0x0102_0304_0506_0708_090A_0B0C_0D0E_0F10,
            entries: 5,
            semantics_hash: 0x1122_3344_5566_7788,
        }
    }

    const GOLDEN: &str = "01 0000000000000003 0000000000000009 0000000000000102 0000018cc251f400 \
        0102030405060708090a0b0c0d0e0f10 0000000000000005 1122334455667788 \
        07 ac02 02 00 00 00 04 03 02 0101 1201";

    fn hex(text: &str) -> Vec<u8> {
        let digits: Vec<_> = text.chars().filter_map(|digit| digit.to_digit(16)).collect();
        digits.chunks(2).map(|pair| u8::try_from(pair[0] << 4 | pair[1]).expect("a byte")).collect()
    }

    #[test]
    fn the_bytes_of_version_1_stay() {
        assert_eq!(Progress::key(), [0]);
        assert_eq!(progress().encode(), hex(GOLDEN));
        assert_eq!(Progress::decode(&hex(GOLDEN)), Ok(progress()));
    }

    /// Regression: an epoch of `u64::MAX` left a partition without an active, because no higher epoch could be
    /// assigned.
    #[test]
    fn numbers_that_no_cluster_reaches_are_refused() {
        let spoilt: [fn(&mut Progress); 4] = [
            |progress| progress.epoch = Epoch(u64::MAX),
            |progress| progress.commit = u64::MAX,
            |progress| progress.next_input_offset = Offset(i64::MAX),
            |progress| progress.next_input_offset = Offset(-1),
        ];
        for spoil in spoilt {
            let mut progress = progress();
            spoil(&mut progress);
            let decoded = Progress::decode(&progress.encode());
            assert!(matches!(decoded, Err(ChangelogError::Corrupt { .. })), "{decoded:?}");
        }
    }

    #[test]
    fn newer_and_corrupt_records_are_told_apart() {
        let mut bytes = progress().encode();
        bytes[0] = 2;
        assert_eq!(Progress::decode(&bytes), Err(ChangelogError::Newer { kind: 0, version: 2 }));
        bytes[0] = 0;
        assert!(matches!(Progress::decode(&bytes), Err(ChangelogError::Corrupt { .. })));
        bytes[0] = 1;
        bytes.push(0);
        assert!(matches!(Progress::decode(&bytes), Err(ChangelogError::Corrupt { .. })));
        // Give the last rejection reason an invalid code. Code 255 used to cause a panic.
        bytes.pop();
        for code in [0, 1, Reason::COUNT.try_into().unwrap(), 255] {
            let at = bytes.len() - 2;
            bytes[at] = code;
            let is_sound = Progress::decode(&bytes).is_ok();
            assert!(!is_sound, "{code}");
        }
        bytes = progress().encode();
        for length in 0..bytes.len() {
            assert!(matches!(Progress::decode(&bytes[..length]), Err(ChangelogError::Corrupt { .. })));
        }
    }

    proptest! {
        #![proptest_config(hotspare_types::testing::cases(256))]
        #[test]
        fn bytes_of_any_kind_never_panic(mut bytes in prop::collection::vec(any::<u8>(), 0..150), at in any::<prop::sample::Index>(), byte in any::<u8>()) {
            let _ = Progress::decode(&bytes);
            bytes.insert(0, 1);
            let _ = Progress::decode(&bytes);
            let mut bytes = progress().encode();
            let at = at.index(bytes.len());
            bytes[at] = byte;
            if let Ok(progress) = Progress::decode(&bytes) {
                prop_assert_eq!(progress.encode(), bytes);
            }
        }
    }
}
