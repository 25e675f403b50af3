//! How an active tells a state what time it is.

use hotspare_types::{InputSilence, Offset};

/// A state whose results do not depend on time keeps the defaults.
pub trait Timers {
    fn clock(&self) -> Clock {
        Clock::default()
    }

    /// Takes what the active has seen of its input, before the records and the tick of a poll. Reports a silent topic.
    fn observe_input(&mut self, _next_input: Offset, _observation: InputObservation) -> Option<InputSilence> {
        None
    }

    /// Advances log time as far as the arrival of the next record allows, firing at most about `timers_max` timers. Returns false if more
    /// have to fire before the record; the caller may then commit, and calls again. Timers that the record does not depend on may stay overdue.
    fn advance_time(&mut self, _arrival: Arrival, _timers_max: usize) -> bool {
        true
    }

    /// Advances log time to a moment by which the input had no record from `next_input` on, if that fires any timer. Fires
    /// at most about `timers_max` timers, overdue ones included, and returns false if more are due.
    fn tick(&mut self, _next_input: Offset, _log_time_ms: i64, _timers_max: usize) -> bool {
        true
    }

    /// Whether a tick to this time may fire a timer. Looks at no more than about `timers_max` timers.
    fn is_due(&mut self, _log_time_ms: i64, _timers_max: usize) -> bool {
        false
    }

    /// Notes in an empty state that the input records before this offset are history: they are older than the partition.
    fn begin_history(&mut self, _until: Offset) {}

    /// Notes the end of the input, which is below the end of the history if the input has lost records.
    fn limit_history(&mut self, _input_end: Offset) {}
}

/// What the active knows about the time of an input record.
#[derive(Clone, Copy, Debug)]
pub struct Arrival {
    pub offset: Offset,
    pub timestamp_ms: i64,
    /// Whether the broker set the timestamp.
    pub is_append_time: bool,
    /// The real time at which the active reads the record.
    pub now_ms: i64,
}

/// What the active has seen of its input. All times are real times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InputObservation {
    pub now_ms: i64,
    /// When Kafka first responded in this tenure.
    pub since_ms: i64,
    /// The start and the end of the last time in which Kafka did not respond, or blocked producers. The end may lie ahead.
    pub interruption_ms: Option<(i64, i64)>,
    /// When any partition of the input topic last got a record.
    pub last_record_ms: Option<i64>,
    /// When the topic got more partitions, as long as silent devices may have moved to them.
    pub grown_ms: Option<i64>,
}

/// How a state keeps time.
#[derive(Clone, Copy, Debug, Default)]
pub struct Clock {
    /// Log time, including the open batch.
    pub log_time_ms: i64,
    /// The time up to which timers have been checked. With producers' timestamps, log time stays behind this until one fires.
    pub waited_until_ms: i64,
    /// Whether any result depends on log time.
    pub is_used: bool,
    /// Whether log time may have passed timers that have yet to fire.
    pub has_overdue_timers: bool,
    /// Whether log time may be raised to the real time. Otherwise it follows timestamps that may be far behind.
    pub is_real_time: bool,
    /// The least time between two ticks that advance log time.
    pub step_ms: i64,
    /// While timers run that an outage would stop: how often the active has to look for one.
    pub outage_check_ms: Option<i64>,
    /// The end of the last outage, which has stopped the timers.
    pub outage_end_ms: Option<i64>,
    /// How much too early the state may take the arrival of a record to be. Ticks stay this far behind, so that no timeout is cut short.
    pub tolerance_ms: i64,
}

impl Clock {
    /// The longest wait that a backlog or the end of an outage adds to a timer.
    pub const EXTRA_WAIT_MAX_MS: i64 = 60_000;
    /// Brokers' clocks may differ by this much without an alarm.
    const AHEAD_MAX_MS: i64 = 10_000;

    /// Whether a wrong clock has raised log time beyond the real time `now_ms`.
    #[must_use]
    pub fn is_ahead(&self, now_ms: i64) -> bool {
        self.log_time_ms > now_ms.saturating_add(Self::AHEAD_MAX_MS)
    }
}
