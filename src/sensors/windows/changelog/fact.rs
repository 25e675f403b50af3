//! The entries that record what the active knew about time. Each value is one number. SEMANTICS 7.

use hotspare_types::Offset;
use hotspare_types::sensors::release::{NameHash, ReleaseKind};

use super::kind;
use crate::devices::TableId;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fact {
    /// The log time that was reached just before this input offset.
    LogTime(Offset),
    /// The [`Timestamps`] of the records from this input offset on.
    Arrival(Offset),
    /// The time of the first [`Timestamps::Producer`]. No series counts as silent before it.
    ActiveSince,
    /// The latest window end among the series that `retention` has forgotten. Rules version 3 omits those under the broker's timestamps.
    ForgottenEnd,
    /// The first input offset from which the state still has all facts that a replay needs.
    ReplayFrom,
    /// The time to which log time was set back. It exists until all series have followed.
    SetBack,
    /// The time of the last [`Timestamps::Producer`] that was far ahead of log time. No deduplication key ages before it.
    IdentitiesSince,
    /// The end of an outage that began at this time, and was noticed just before this input offset.
    Outage(i64, Offset, InputOutageKind),
    /// From this log time on, which was reached just before this input offset, no deadline of silence passes that is later than the
    /// value. [`Fact::NO_HOLD`] ends the hold.
    Hold(i64, Offset),
    /// A recent time at which the input was readable.
    ReadableAt,
    /// Exists until all subjects of alarms have followed a change: of the settings, or with the value
    /// [`Fact::BY_TABLE`] of the device table.
    SubjectsChanging,
    /// A recent time at which the input topic got a record.
    LastRecordAt,
    /// Since when the input topic has had records without a long gap.
    TrafficSince,
    /// The last time at which that traffic had lasted long enough to count as steady.
    SteadyAt,
    /// The longest recent gap in that traffic.
    UsualGap,
    /// The end of the input when the partition started, or of what an import replays. It exists until the records before that offset
    /// are consumed.
    HistoryUntil,
    /// The input offset just before which [`Self::HistoryUntil`] was removed.
    HistoryEnded,
    /// The real time of a release.
    Release(Release),
    /// The real time of a switch of the device table. The last one names the version in force.
    TableSwitch(TableSwitch),
    /// The arrival of the record.
    Confirmation(Confirmation),
}

/// Lost commits had found a reading late. So the watermark of its series rises just before the reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Confirmation {
    pub offset: Offset,
    /// The place of the reading in its record.
    pub index: u64,
    pub watermark_ms: i64,
}

impl Confirmation {
    fn read(offset: Offset, bytes: &[u8]) -> Option<Self> {
        let (&[index, watermark], []) = bytes.as_chunks() else { return None };
        Some(Self { offset, index: u64::from_be_bytes(index), watermark_ms: i64::from_be_bytes(watermark) })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TableSwitch {
    /// Counts the switches of the partition from 1.
    pub number: u64,
    pub point: ReplayPoint,
    pub table: TableId,
    /// The time from which the waits count that the switch starts.
    pub time_ms: i64,
    /// When the version was written, which a replay cannot change. From rules version 6 on, it dates the events of the switch.
    pub written_ms: Option<i64>,
}

impl TableSwitch {
    /// Writes all but the offset.
    fn write(self, out: &mut Vec<u8>) {
        let Self { number, point, table, time_ms, written_ms } = self;
        let numbers = [
            number,
            point.changes,
            point.log_time_ms.cast_unsigned(),
            table.version,
            table.digest,
            time_ms.cast_unsigned(),
        ];
        out.extend(numbers.into_iter().flat_map(u64::to_be_bytes));
        out.extend(written_ms.into_iter().flat_map(i64::to_be_bytes));
    }

    fn read(before: Offset, bytes: &[u8]) -> Option<Self> {
        let (&[number, changes, log_time, version, digest, time, ref rest @ ..], []) = bytes.as_chunks() else {
            return None;
        };
        let written_ms = match rest {
            [] => None,
            [written] => Some(i64::from_be_bytes(*written)),
            _ => return None,
        };
        Some(Self {
            number: u64::from_be_bytes(number),
            point: ReplayPoint {
                before,
                changes: u64::from_be_bytes(changes),
                log_time_ms: i64::from_be_bytes(log_time),
            },
            table: TableId { version: u64::from_be_bytes(version), digest: u64::from_be_bytes(digest) },
            time_ms: i64::from_be_bytes(time),
            written_ms,
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum InputOutageKind {
    /// No active has read the input. It stops every wait.
    Unreadable,
    /// The whole topic was silent within `input.max_outage`. It stops only the waits for silence.
    SilentTopic,
}

/// Records that an operation removed a series or a subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release {
    pub point: ReplayPoint,
    pub kind: ReleaseKind,
    pub name: NameHash,
}

/// Where a replay has to repeat a release or a switch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplayPoint {
    pub before: Offset,
    /// The number of changes that the settings and the device table had had.
    pub changes: u64,
    pub log_time_ms: i64,
}

impl Release {
    /// Writes all but the offset.
    fn write(self, out: &mut Vec<u8>) {
        let numbers = [self.point.changes, self.point.log_time_ms.cast_unsigned(), self.name.device, self.name.metric];
        out.extend(numbers.into_iter().flat_map(u64::to_be_bytes).chain([self.kind as u8]));
    }

    fn read(before: Offset, bytes: &[u8]) -> Option<Self> {
        let (&[changes, log_time, device, metric], &[code]) = bytes.as_chunks() else { return None };
        Some(Self {
            point: ReplayPoint {
                before,
                changes: u64::from_be_bytes(changes),
                log_time_ms: i64::from_be_bytes(log_time),
            },
            kind: ReleaseKind::ALL.into_iter().find(|kind| *kind as u8 == code)?,
            name: NameHash { device: u64::from_be_bytes(device), metric: u64::from_be_bytes(metric) },
        })
    }
}

impl Fact {
    pub const NO_HOLD: i64 = i64::MAX;
    pub const BY_TABLE: i64 = 1;

    /// These facts only help the active to notice outages, so a replay does not compute them.
    pub(crate) const OBSERVATIONS: [Self; 5] =
        [Self::ReadableAt, Self::LastRecordAt, Self::TrafficSince, Self::SteadyAt, Self::UsualGap];

    /// The facts without an offset. The index of each is part of its key.
    pub(crate) const SINGLE: [Self; 13] = [
        Self::ActiveSince,
        Self::ForgottenEnd,
        Self::ReplayFrom,
        Self::SetBack,
        Self::IdentitiesSince,
        Self::ReadableAt,
        Self::SubjectsChanging,
        Self::LastRecordAt,
        Self::TrafficSince,
        Self::SteadyAt,
        Self::UsualGap,
        Self::HistoryUntil,
        Self::HistoryEnded,
    ];

    /// The position in [`Self::SINGLE`].
    #[inline(always)]
    pub(crate) fn index(self) -> usize {
        match self {
            Self::ActiveSince => 0,
            Self::ForgottenEnd => 1,
            Self::ReplayFrom => 2,
            Self::SetBack => 3,
            Self::IdentitiesSince => 4,
            Self::ReadableAt => 5,
            Self::SubjectsChanging => 6,
            Self::LastRecordAt => 7,
            Self::TrafficSince => 8,
            Self::SteadyAt => 9,
            Self::UsualGap => 10,
            Self::HistoryUntil => 11,
            Self::HistoryEnded => 12,
            Self::LogTime(_)
            | Self::Arrival(_)
            | Self::Outage(..)
            | Self::Hold(..)
            | Self::Release(_)
            | Self::TableSwitch(_)
            | Self::Confirmation(_) => {
                unreachable!("a fact with an offset")
            }
        }
    }

    pub(super) fn write_key(self, out: &mut Vec<u8>) {
        let (kind, number) = match self {
            Self::LogTime(offset) => (kind::LOG_TIME, offset.0),
            Self::Arrival(offset) => (kind::ARRIVAL, offset.0),
            Self::Outage(_, offset, InputOutageKind::Unreadable) => (kind::OUTAGE, offset.0),
            Self::Outage(_, offset, InputOutageKind::SilentTopic) => (kind::SILENT_TOPIC, offset.0),
            Self::Hold(_, offset) => (kind::HOLD, offset.0),
            Self::Release(release) => (kind::RELEASE, release.point.before.0),
            Self::TableSwitch(switch) => (kind::TABLE_SWITCH, switch.point.before.0),
            Self::Confirmation(confirmation) => (kind::CONFIRMATION, confirmation.offset.0),
            single => (kind::CLOCK, single.index() as i64),
        };
        out.push(kind);
        out.extend_from_slice(&number.to_be_bytes());
        match self {
            Self::Outage(from_ms, ..) | Self::Hold(from_ms, _) => out.extend_from_slice(&from_ms.to_be_bytes()),
            Self::Confirmation(it) => {
                out.extend([it.index.to_be_bytes(), it.watermark_ms.to_be_bytes()].as_flattened())
            }
            Self::Release(release) => release.write(out),
            Self::TableSwitch(switch) => switch.write(out),
            _ => {}
        }
    }

    pub(super) fn read_key(kind: u8, rest: &[u8]) -> Option<Self> {
        let (number, rest) = rest.split_first_chunk()?;
        let number = Some(i64::from_be_bytes(*number)).filter(|number| *number >= 0)?;
        let from_ms = rest.try_into().ok().map(i64::from_be_bytes);
        match kind {
            kind::OUTAGE => Some(Self::Outage(from_ms?, Offset(number), InputOutageKind::Unreadable)),
            kind::SILENT_TOPIC => Some(Self::Outage(from_ms?, Offset(number), InputOutageKind::SilentTopic)),
            kind::HOLD => Some(Self::Hold(from_ms?, Offset(number))),
            kind::CONFIRMATION => Confirmation::read(Offset(number), rest).map(Self::Confirmation),
            kind::RELEASE => Release::read(Offset(number), rest).map(Self::Release),
            kind::TABLE_SWITCH => TableSwitch::read(Offset(number), rest).map(Self::TableSwitch),
            _ if !rest.is_empty() => None,
            kind::LOG_TIME => Some(Self::LogTime(Offset(number))),
            kind::ARRIVAL => Some(Self::Arrival(Offset(number))),
            _ => Self::SINGLE.get(usize::try_from(number).ok()?).copied(),
        }
    }
}

/// Who sets the timestamps of input records, and when the active read those records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timestamps {
    /// `LogAppendTime`: timestamps raise log time.
    Broker(i64),
    /// `CreateTime`: timestamps do not raise log time, and each record counts as having arrived at this time or later.
    Producer(i64),
    /// `CreateTime`, and some timestamps are ahead: each record counts as having arrived at this time, whatever its timestamp.
    Ahead(i64),
    /// Like [`Self::Producer`], and no record has arrived earlier than this long after its timestamp.
    Delayed { time_ms: i64, delay_s: u16 },
}

impl Timestamps {
    const AHEAD: i64 = 1 << 62;
    const DELAYED: i64 = 1 << 61;
    /// The delay takes the 16 bits below [`Self::DELAYED`].
    const DELAY_UNIT: i64 = 1 << 45;

    /// The three highest bits of the stored number tell the variants apart.
    #[must_use]
    pub fn from_value(value: i64) -> Self {
        match value {
            ..0 => Self::Broker(!value),
            Self::AHEAD.. => Self::Ahead(value - Self::AHEAD),
            Self::DELAYED..Self::AHEAD => Self::Delayed {
                time_ms: value % Self::DELAY_UNIT,
                delay_s: u16::try_from((value - Self::DELAYED) / Self::DELAY_UNIT).unwrap_or(0),
            },
            _ => Self::Producer(value),
        }
    }

    pub(crate) fn value(self) -> i64 {
        match self {
            Self::Broker(time_ms) => !time_ms.max(0),
            Self::Producer(time_ms) => time_ms.clamp(0, Self::DELAYED - 1),
            Self::Delayed { time_ms, delay_s } => {
                Self::DELAYED + i64::from(delay_s) * Self::DELAY_UNIT + time_ms.clamp(0, Self::DELAY_UNIT - 1)
            }
            Self::Ahead(time_ms) => time_ms.max(0) | Self::AHEAD,
        }
    }

    pub(crate) fn time_ms(self) -> i64 {
        let (Self::Broker(time_ms) | Self::Producer(time_ms) | Self::Ahead(time_ms) | Self::Delayed { time_ms, .. }) =
            self;
        time_ms
    }

    /// The time, if producers set the timestamps.
    #[inline]
    pub(crate) fn producer_ms(self) -> Option<i64> {
        (!matches!(self, Self::Broker(_))).then(|| self.time_ms())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::changelog::EntryKey;

    #[test]
    fn the_keys_and_values_of_facts_are_stable() {
        for (fact, kind, number) in [
            (Fact::LogTime(Offset(258)), 3, 258),
            (Fact::Arrival(Offset(9)), 18, 9),
            (Fact::ActiveSince, 19, 0),
            (Fact::ForgottenEnd, 19, 1),
            (Fact::ReplayFrom, 19, 2),
            (Fact::SetBack, 19, 3),
            (Fact::IdentitiesSince, 19, 4),
            (Fact::ReadableAt, 19, 5),
            (Fact::SubjectsChanging, 19, 6),
            (Fact::LastRecordAt, 19, 7),
            (Fact::TrafficSince, 19, 8),
            (Fact::SteadyAt, 19, 9),
            (Fact::UsualGap, 19, 10),
            (Fact::HistoryUntil, 19, 11),
            (Fact::HistoryEnded, 19, 12i64),
        ] {
            let mut key = Vec::new();
            fact.write_key(&mut key);
            assert_eq!(key, [&[kind][..], &number.to_be_bytes()].concat());
            assert_eq!(EntryKey::decode(&key), Some(EntryKey::Fact(fact)));
        }
        for (kind, fact) in [
            (21, Fact::Outage(7, Offset(9), InputOutageKind::Unreadable)),
            (23, Fact::Outage(7, Offset(9), InputOutageKind::SilentTopic)),
            (24, Fact::Hold(7, Offset(9))),
        ] {
            let key = [&[kind][..], &9i64.to_be_bytes(), &7i64.to_be_bytes()].concat();
            assert_eq!(EntryKey::decode(&key), Some(EntryKey::Fact(fact)));
        }
        let point = ReplayPoint { before: Offset(9), changes: 1, log_time_ms: 7 };
        let release = Release { point, kind: ReleaseKind::Forgotten, name: NameHash { device: 5, metric: 6 } };
        let key = [&[22][..], &[9i64, 1, 7, 5, 6].map(i64::to_be_bytes).concat(), &[2]].concat();
        assert_eq!(EntryKey::decode(&key), Some(EntryKey::Fact(Fact::Release(release))));
        let confirmation = Confirmation { offset: Offset(9), index: 1, watermark_ms: 7 };
        let key = [&[28][..], &[9i64, 1, 7].map(i64::to_be_bytes).concat()].concat();
        assert_eq!(EntryKey::decode(&key), Some(EntryKey::Fact(Fact::Confirmation(confirmation))));
        assert_eq!(Fact::read_key(kind::LOG_TIME, &(-1i64).to_be_bytes()), None);
        for (arrival, value) in [
            (Timestamps::Broker(0), -1),
            (Timestamps::Broker(7), -8),
            (Timestamps::Producer(7), 7),
            (Timestamps::Ahead(7), 0x4000_0000_0000_0007),
        ] {
            assert_eq!((arrival.value(), Timestamps::from_value(value)), (value, arrival));
        }
    }
}
