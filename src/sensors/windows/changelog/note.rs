//! The entries that note what lost commits have published. They exist only after a restore.

use hotspare_machine::replay::Destination;

use super::kind;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoteKey {
    /// The value is the last position of the run, or a number of readings.
    Run(RunKey),
    /// The value is the `raised` event of an alarm that is open in the topic, and not known to be open in the state.
    Alarm(AlarmKey),
}

/// Consecutive records of one sequence, such as the hourly windows of a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RunKey {
    pub(crate) destination: Destination,
    /// A hash.
    pub(crate) sequence: [u8; 16],
    pub(crate) first: i64,
}

/// Both fields are hashes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct AlarmKey {
    pub(crate) device: u64,
    pub(crate) id: u64,
}

impl NoteKey {
    pub(super) fn write(self, out: &mut Vec<u8>) {
        match self {
            Self::Run(run) => {
                out.extend([kind::PUBLISHED_RUN, run.destination as u8]);
                out.extend(run.sequence);
                out.extend(run.first.to_be_bytes());
            }
            Self::Alarm(alarm) => {
                out.push(kind::UNDECIDED_ALARM);
                out.extend(alarm.device.to_be_bytes());
                out.extend(alarm.id.to_be_bytes());
            }
        }
    }

    pub(super) fn read(kind: u8, rest: &[u8]) -> Option<Self> {
        if kind == kind::UNDECIDED_ALARM {
            let (&[device, id], []) = rest.as_chunks() else { return None };
            return Some(Self::Alarm(AlarmKey { device: u64::from_be_bytes(device), id: u64::from_be_bytes(id) }));
        }
        let (&destination, rest) = rest.split_first()?;
        let (&sequence, first) = rest.split_first_chunk()?;
        let destination = *Destination::ALL.get(usize::from(destination))?;
        Some(Self::Run(RunKey { destination, sequence, first: i64::from_be_bytes(first.try_into().ok()?) }))
    }
}
