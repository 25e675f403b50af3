//! What the counter's progress records hold: a count of input records, and no settings.

use std::sync::Arc;

use hotspare_machine::changelog::{Progress, ProgressCounters, VERSION};
use hotspare_machine::state_machine::MachineSettings;
use hotspare_types::bytes::{Reader, write_varint};
use hotspare_types::{Epoch, Offset};

pub(crate) fn empty_progress(commit: u64) -> Progress<RecordCount> {
    Progress {
        format: VERSION,
        epoch: Epoch(1),
        commit,
        next_input_offset: Offset(0),
        log_time_ms: 0,
        counters: RecordCount(0),
        digest: 0,
        entries: 0,
        semantics_hash: 0,
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RecordCount(pub(crate) u64);

impl ProgressCounters for RecordCount {
    fn encode(&self, out: &mut Vec<u8>) {
        write_varint(out, self.0);
    }

    fn decode(reader: &mut Reader<'_>) -> Option<Self> {
        reader.varint().map(Self)
    }

    fn input_records(&self) -> u64 {
        self.0
    }
}

#[derive(Default)]
pub(crate) struct NoSettings;

impl MachineSettings for NoSettings {
    fn hash(&self) -> u64 {
        0
    }

    fn compatible_hashes(self: &Arc<Self>) -> impl Iterator<Item = u64> {
        std::iter::once(0)
    }

    fn encode(&self) -> String {
        String::new()
    }

    fn decode(&self, _: &str, hash: u64) -> Option<Self> {
        (hash == 0).then_some(Self)
    }

    fn version(self: &Arc<Self>, hash: u64) -> Option<Arc<Self>> {
        (hash == 0).then(Arc::default)
    }

    fn for_new_state(&self) -> Option<Self> {
        Some(Self)
    }

    fn differing_keys(&self, _: &Arc<Self>) -> Vec<String> {
        Vec::new()
    }
}
