//! The progress record, which ends each commit with the input position and a summary of the state.

use hotspare_types::bytes::{Reader, write_varint};
use hotspare_types::invariants::Commit;
use hotspare_types::{Epoch, Offset};

use super::{ChangelogError, Counters, VERSION, kind, strip_version};
use crate::formats::Reason;

/// No real counter, epoch, commit or offset reaches this limit. Larger values are corrupt or forged, and could overflow
/// later.
const COUNTER_MAX: u64 = 1 << 56;

/// The summary of a commit. The latest progress record in the changelog is authoritative.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Version of the format.
    pub format: u8,
    /// The epoch of the active that wrote the commit.
    pub epoch: Epoch,
    /// The commit number. It starts at 1 and has no gaps, even across failovers.
    pub commit: u64,
    /// The first input record that is not part of the state.
    pub next_input_offset: Offset,
    /// Log time in milliseconds since 1970 (SEMANTICS 1).
    pub log_time_ms: i64,
    /// Exact counters since the first record.
    pub counters: Counters,
    /// Sum of the hashes of all entries.
    pub digest: u128,
    /// Number of entries.
    pub entries: u64,
    /// The hash of the settings that the commit was computed with.
    pub semantics_hash: u64,
}

impl Progress {
    /// Returns the fields that the invariants check.
    #[must_use]
    pub fn as_commit(&self) -> Commit {
        let Self { epoch, commit, next_input_offset, log_time_ms, .. } = self;
        Commit { epoch: *epoch, number: *commit, next_input: *next_input_offset, log_time_ms: *log_time_ms }
    }

    /// The key that all progress records share.
    #[must_use]
    pub fn key() -> &'static [u8] {
        &[kind::PROGRESS]
    }

    /// Encodes the value. The fixed-size head has the version, epoch, commit, next input offset, log time, digest,
    /// entry count and settings hash. Varints follow: the counters, the non-zero rejections as (code, count), and the
    /// number of lost records unless it is 0.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(128);
        out.push(VERSION);
        out.extend_from_slice(&self.epoch.0.to_be_bytes());
        out.extend_from_slice(&self.commit.to_be_bytes());
        out.extend_from_slice(&self.next_input_offset.0.to_be_bytes());
        out.extend_from_slice(&self.log_time_ms.to_be_bytes());
        out.extend_from_slice(&self.digest.to_be_bytes());
        out.extend_from_slice(&self.entries.to_be_bytes());
        out.extend_from_slice(&self.semantics_hash.to_be_bytes());
        let counters = &self.counters;
        for counter in [
            counters.records,
            counters.counted,
            counters.late,
            counters.missing,
            counters.duplicate,
            counters.null_record,
            counters.windows_final,
            counters.dead_letters,
        ] {
            write_varint(&mut out, counter);
        }
        let rejected: Vec<_> = counters.rejected.in_order().filter(|(_, count)| *count > 0).collect();
        write_varint(&mut out, rejected.len() as u64);
        for (reason, count) in rejected {
            out.push(reason.code());
            write_varint(&mut out, count);
        }
        if counters.lost > 0 {
            write_varint(&mut out, counters.lost);
        }
        out
    }

    /// Decodes a value written by [`Progress::encode`].
    pub fn decode(value: &[u8]) -> Result<Self, ChangelogError> {
        let rest = strip_version(Self::key(), value)?;
        decode_payload(&mut Reader::new(rest))
            .ok_or_else(|| ChangelogError::corrupt(Self::key(), Some(value), "it is no progress record"))
    }
}

fn decode_payload(reader: &mut Reader<'_>) -> Option<Progress> {
    let possible = |number: u64| Some(number).filter(|number| *number <= COUNTER_MAX);
    let mut progress = Progress {
        format: VERSION,
        epoch: Epoch(possible(reader.u64()?)?),
        commit: possible(reader.u64()?)?,
        // Reading the offset as unsigned also rejects negative values.
        next_input_offset: Offset(i64::try_from(possible(reader.u64()?)?).ok()?),
        log_time_ms: reader.i64()?,
        counters: Counters::default(),
        digest: reader.u128()?,
        entries: reader.u64()?,
        semantics_hash: reader.u64()?,
    };
    let counters = &mut progress.counters;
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
    if !reader.is_at_end() {
        counters.lost = reader.varint().filter(|count| (1..=COUNTER_MAX).contains(count))?;
    }
    if reader.is_at_end() { Some(progress) } else { None }
}

#[cfg(test)]
mod tests {
    use hotspare_types::{Epoch, Offset};
    use proptest::prelude::*;

    use super::Progress;
    use crate::changelog::{ChangelogError, Counters, VERSION};
    use crate::formats::{Outcome, Reason};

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
        // Give the last reason an invalid code. Code 255 used to cause a panic.
        bytes.pop();
        for code in [0, 1, 19, 255] {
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
