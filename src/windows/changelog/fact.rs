//! The entries that record what the active knew about time. Each value is one number. SEMANTICS 7.

use hotspare_types::Offset;

use super::kind;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fact {
    /// The log time that was reached just before this input offset.
    LogTime(Offset),
    /// The [`Timestamps`] of the records from this input offset on.
    Arrival(Offset),
    /// The time of the first [`Timestamps::Producer`]. No series counts as silent before it.
    ActiveSince,
    /// The latest window end among the series that `retention` has forgotten since then.
    ForgottenEnd,
    /// The first input offset from which the state still has all facts that a replay needs.
    ReplayFrom,
    /// The time to which log time was set back. It exists until all series have followed.
    SetBack,
    /// The time of the last [`Timestamps::Producer`] that was far ahead of log time. No deduplication key ages before it.
    IdentitiesSince,
    /// The end of an outage that began at this time, and was noticed just before this input offset. SEMANTICS 11.
    Outage(i64, Offset),
    /// A recent time at which the input was readable. It only helps the active to notice outages, so a replay does not compute it.
    ReadableAt,
    /// Exists until all subjects of alarms have followed a change of the settings.
    SubjectsChanging,
}

impl Fact {
    /// The facts without an offset. The index of each is part of its key.
    const SINGLE: [Self; 7] = [
        Self::ActiveSince,
        Self::ForgottenEnd,
        Self::ReplayFrom,
        Self::SetBack,
        Self::IdentitiesSince,
        Self::ReadableAt,
        Self::SubjectsChanging,
    ];

    pub(super) fn write_key(self, out: &mut Vec<u8>) {
        let (kind, number) = match self {
            Self::LogTime(offset) => (kind::LOG_TIME, offset.0),
            Self::Arrival(offset) => (kind::ARRIVAL, offset.0),
            Self::Outage(_, offset) => (kind::OUTAGE, offset.0),
            single => (kind::CLOCK, Self::SINGLE.iter().take_while(|other| **other != single).count() as i64),
        };
        out.push(kind);
        out.extend_from_slice(&number.to_be_bytes());
        if let Self::Outage(from_ms, _) = self {
            out.extend_from_slice(&from_ms.to_be_bytes());
        }
    }

    pub(super) fn read_key(kind: u8, rest: &[u8]) -> Option<Self> {
        let (number, rest) = rest.split_first_chunk()?;
        let number = Some(i64::from_be_bytes(*number)).filter(|number| *number >= 0)?;
        match kind {
            kind::OUTAGE => Some(Self::Outage(i64::from_be_bytes(rest.try_into().ok()?), Offset(number))),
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
}

impl Timestamps {
    /// The sign of the stored number tells the variants apart.
    #[must_use]
    pub fn from_value(value: i64) -> Self {
        if value < 0 { Self::Broker(!value) } else { Self::Producer(value) }
    }

    pub(crate) fn value(self) -> i64 {
        match self {
            Self::Broker(time_ms) => !time_ms.max(0),
            Self::Producer(time_ms) => time_ms.max(0),
        }
    }

    pub(crate) fn time_ms(self) -> i64 {
        let (Self::Broker(time_ms) | Self::Producer(time_ms)) = self;
        time_ms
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
            (Fact::SubjectsChanging, 19, 6i64),
        ] {
            let mut key = Vec::new();
            fact.write_key(&mut key);
            assert_eq!(key, [&[kind][..], &number.to_be_bytes()].concat());
            assert_eq!(EntryKey::decode(&key), Some(EntryKey::Fact(fact)));
        }
        let outage = [&[21][..], &9i64.to_be_bytes(), &7i64.to_be_bytes()].concat();
        assert_eq!(EntryKey::decode(&outage), Some(EntryKey::Fact(Fact::Outage(7, Offset(9)))));
        assert_eq!(Fact::read_key(kind::LOG_TIME, &(-1i64).to_be_bytes()), None);
        for (arrival, value) in [(Timestamps::Broker(0), -1), (Timestamps::Broker(7), -8), (Timestamps::Producer(7), 7)]
        {
            assert_eq!((arrival.value(), Timestamps::from_value(value)), (value, arrival));
        }
    }
}
