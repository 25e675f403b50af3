//! The progress record, which ends each commit with the input position and a summary of the state.

use hotspare_types::bytes::Reader;
use hotspare_types::invariants::Commit;
use hotspare_types::{Epoch, Offset};

use super::error::{ChangelogError, VERSION, strip_version};

/// The key that all progress records share.
pub const PROGRESS_KEY: &[u8] = &[0];

/// No real counter, epoch, commit or offset reaches this limit. Larger values are corrupt or forged, and could overflow
/// later.
pub const COUNTER_MAX: u64 = 1 << 56;

/// The tail of a progress record. Its layout belongs to the state machine and is opaque to replication.
pub trait ProgressCounters: Clone + std::fmt::Debug + Default + Eq + Send + Sync + 'static {
    fn encode(&self, out: &mut Vec<u8>);

    /// Returns `None` unless the bytes are exactly what [`Self::encode`] writes.
    fn decode(reader: &mut Reader<'_>) -> Option<Self>;

    /// The number of input records that the state includes.
    fn input_records(&self) -> u64;
}

/// The summary of a commit. The latest progress record in the changelog is authoritative.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress<C> {
    /// Version of the format.
    pub format: u8,
    /// The epoch of the active that wrote the commit.
    pub epoch: Epoch,
    /// The commit number. It starts at 1 and has no gaps, even across failovers.
    pub commit: u64,
    /// The first input record that is not part of the state.
    pub next_input_offset: Offset,
    /// Log time in Unix milliseconds.
    pub log_time_ms: i64,
    /// Exact counters since the first record.
    pub counters: C,
    /// Sum of the hashes of all entries.
    pub digest: u128,
    /// Number of entries.
    pub entries: u64,
    /// The hash of the settings that the commit was computed with.
    pub semantics_hash: u64,
}

impl<C: ProgressCounters> Progress<C> {
    /// Returns the fields that the invariants check.
    #[must_use]
    pub fn as_commit(&self) -> Commit {
        let Self { epoch, commit, next_input_offset, log_time_ms, semantics_hash, .. } = *self;
        Commit { epoch, number: commit, next_input: next_input_offset, log_time_ms, semantics_hash }
    }

    #[must_use]
    pub fn key() -> &'static [u8] {
        PROGRESS_KEY
    }

    /// Encodes the value. The fixed-size head has the version, epoch, commit, next input offset, log time, digest,
    /// entry count and settings hash. The counters follow.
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
        self.counters.encode(&mut out);
        out
    }

    /// Decodes a value written by [`Progress::encode`].
    pub fn decode(value: &[u8]) -> Result<Self, ChangelogError> {
        let rest = strip_version(Self::key(), value, VERSION)?;
        decode_payload(&mut Reader::new(rest))
            .ok_or_else(|| ChangelogError::corrupt(Self::key(), Some(value), "the value is not a progress record"))
    }
}

fn decode_payload<C: ProgressCounters>(reader: &mut Reader<'_>) -> Option<Progress<C>> {
    let bounded = |number: u64| Some(number).filter(|number| *number <= COUNTER_MAX);
    let progress = Progress {
        format: VERSION,
        epoch: Epoch(bounded(reader.u64()?)?),
        commit: bounded(reader.u64()?)?,
        // Reading the offset as unsigned also rejects negative values.
        next_input_offset: Offset(i64::try_from(bounded(reader.u64()?)?).ok()?),
        log_time_ms: reader.i64()?,
        digest: reader.u128()?,
        entries: reader.u64()?,
        semantics_hash: reader.u64()?,
        counters: C::decode(reader)?,
    };
    if reader.is_at_end() { Some(progress) } else { None }
}
