//! What a series remembers about its counter, and the changelog encoding of it.

use hotspare_types::bytes::{Reader, write_f64, write_signed, write_varint};

use crate::aggregates::ordered::Totals;
use crate::aggregates::timeline::Point;

/// The state of one counter. It is empty until the first reading.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Meter(pub(super) Option<MeterState>);

#[derive(Clone, Debug, PartialEq)]
pub(super) struct MeterState {
    pub(super) level: Level,
    /// The value of the latest reading, even if it was skipped.
    pub(super) last: f64,
    pub(super) jump: Option<Jump>,
    /// With `restarts_each`, the latest scheduled restart that the level has behind it.
    pub(super) restarted_ms: Option<i64>,
    /// The most that the counter has counted per millisecond, or 0.
    pub(super) top_rate: f64,
    pub(super) fall: Option<Box<Fall>>,
    /// With `never_restarts`, the first of the latest readings that are all below the level.
    pub(super) low_since_ms: Option<i64>,
    /// With `never_restarts`, the latest rises that a limit has rejected, oldest first.
    pub(super) rejections: Vec<Rejection>,
}

/// A rise that was above the limit. It may have been a new meter, or a misread digit.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Rejection {
    pub(super) before: Level,
    pub(super) point: Point,
}

/// A recent fall of the level, which may turn out to be a glitch of several readings.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Fall {
    /// The level and the top rate before the fall.
    pub(super) before: Level,
    pub(super) top_rate: f64,
    pub(super) readings: u8,
    /// Whether the counter has leapt, so that nothing more is booked until the fall is decided.
    pub(super) is_withholding: bool,
    pub(super) booked: Totals,
    pub(super) withheld: Totals,
}

/// The latest accepted reading, from which the next step is measured.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Level {
    pub(super) point: Point,
    /// The size of a usual step, or 0 if the counter has not moved yet.
    pub(super) pace: f64,
    /// How long the latest move took. At least 1.
    pub(super) interval_ms: f64,
    /// The number of readings since `point`.
    pub(super) skipped: u32,
}

/// A recent unusual step, which is taken back if the counter returns to the level before it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Jump {
    pub(super) before: Level,
    /// The current level minus this value has been booked since `before`, plus the size of the counter for a wrap.
    pub(super) base: f64,
    pub(super) kind: JumpKind,
    /// How often the counter has moved since the jump.
    pub(super) moves: u8,
}

/// The numbers belong to the changelog format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JumpKind {
    Restart = 2,
    Wrap = 3,
    Other = 4,
}

const EMPTY: u8 = 0;
const NO_JUMP: u8 = 1;
/// A prefix with `restarted_ms`, from format level 6 on.
const SCHEDULED: u8 = 5;
/// Further prefixes, from format level 8 on.
const TOP_RATE: u8 = 6;
const FALL: u8 = 7;
/// From format level 9 on.
const LOW: u8 = 8;
/// From format level 10 on. It repeats.
const REJECTION: u8 = 9;

impl Meter {
    pub(crate) fn starting_at(point: Point) -> Self {
        let level = Level { point, pace: 0.0, interval_ms: 1.0, skipped: 0 };
        Self(Some(MeterState {
            level,
            last: point.value,
            jump: None,
            restarted_ms: None,
            top_rate: 0.0,
            fall: None,
            low_since_ms: None,
            rejections: Vec::new(),
        }))
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let Some(MeterState { level, last, jump, restarted_ms, top_rate, fall, low_since_ms, rejections }) = &self.0
        else {
            return out.push(EMPTY);
        };
        if let Some(restarted_ms) = restarted_ms {
            out.push(SCHEDULED);
            write_signed(out, *restarted_ms);
        }
        if *top_rate > 0.0 {
            out.push(TOP_RATE);
            write_f64(out, *top_rate);
        }
        if let Some(fall) = fall {
            out.push(FALL);
            fall.encode(out);
        }
        if let Some(low_since_ms) = low_since_ms {
            out.push(LOW);
            write_signed(out, *low_since_ms);
        }
        for Rejection { before, point } in rejections {
            out.push(REJECTION);
            before.encode(out);
            write_signed(out, point.time_ms);
            write_f64(out, point.value);
        }
        out.push(jump.map_or(NO_JUMP, |jump| jump.kind as u8));
        level.encode(out);
        if level.skipped > 0 {
            write_f64(out, *last);
        }
        if let Some(jump) = jump {
            jump.before.encode(out);
            write_f64(out, jump.base);
            out.push(jump.moves);
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Option<Self> {
        let (restarted_ms, mut tag) = match reader.byte()? {
            EMPTY => return Some(Self(None)),
            SCHEDULED => (Some(reader.signed()?), reader.byte()?),
            tag => (None, tag),
        };
        let mut top_rate = 0.0;
        if tag == TOP_RATE {
            top_rate = reader.double().filter(|rate| *rate > 0.0)?;
            tag = reader.byte()?;
        }
        let mut fall = None;
        if tag == FALL {
            fall = Some(Box::new(Fall::decode(reader)?));
            tag = reader.byte()?;
        }
        let mut low_since_ms = None;
        if tag == LOW {
            low_since_ms = Some(reader.signed()?);
            tag = reader.byte()?;
        }
        let mut rejections = Vec::new();
        while tag == REJECTION {
            let before = Level::decode(reader)?;
            rejections.push(Rejection { before, point: Point { time_ms: reader.signed()?, value: reader.double()? } });
            tag = reader.byte()?;
        }
        let level = Level::decode(reader)?;
        let last = if level.skipped > 0 { reader.double()? } else { level.point.value };
        let mut jump = None;
        if tag != NO_JUMP {
            let kind = [JumpKind::Restart, JumpKind::Wrap, JumpKind::Other].into_iter().find(|it| *it as u8 == tag)?;
            let (before, base) = (Level::decode(reader)?, reader.double()?);
            jump = Some(Jump { before, base, kind, moves: reader.byte().filter(|moves| *moves < u8::MAX)? });
        }
        Some(Self(Some(MeterState { level, last, jump, restarted_ms, top_rate, fall, low_since_ms, rejections })))
    }
}

impl Fall {
    pub(super) fn new(before: Level, top_rate: f64) -> Self {
        Self {
            before,
            top_rate,
            readings: 0,
            is_withholding: false,
            booked: Totals::default(),
            withheld: Totals::default(),
        }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        self.before.encode(out);
        write_f64(out, self.top_rate);
        out.extend([self.readings, self.is_withholding.into()]);
        self.booked.encode(out);
        self.withheld.encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Option<Self> {
        Some(Self {
            before: Level::decode(reader)?,
            top_rate: reader.double()?,
            readings: reader.byte()?,
            is_withholding: reader.byte().filter(|flag| *flag <= 1)? == 1,
            booked: Totals::decode(reader)?,
            withheld: Totals::decode(reader)?,
        })
    }
}

impl Level {
    fn encode(&self, out: &mut Vec<u8>) {
        write_signed(out, self.point.time_ms);
        write_f64(out, self.point.value);
        write_f64(out, self.pace);
        write_varint(out, self.interval_ms as u64);
        write_varint(out, self.skipped.into());
    }

    fn decode(reader: &mut Reader<'_>) -> Option<Self> {
        Some(Self {
            point: Point { time_ms: reader.signed()?, value: reader.double()? },
            pace: reader.double().filter(|pace| *pace >= 0.0)?,
            interval_ms: reader.varint().filter(|ms| (1..1 << f64::MANTISSA_DIGITS).contains(ms))? as f64,
            skipped: reader.varint()?.try_into().ok()?,
        })
    }
}
