//! What differs between the rules versions. No other module knows their numbers. SEMANTICS 10.
//!
//! To correct a rule, add a version and a switch. The old branch stays, for running clusters and for `verify`.
//! `docs/reference/earlier-rules.md` describes the results of the old branches.

/// The format level that each rules version needs, from the first version on.
const FORMAT_LEVELS: [u32; 6] = [0, 5, 6, 7, 8, 9];

pub const FIRST_RULES_VERSION: u32 = 1;
/// The newest version of the computation.
pub const RULES_VERSION: u32 = FORMAT_LEVELS.len() as u32;
/// The format level from which a cluster may switch to this release's rules version and time zone data.
pub const RULES_FORMAT_LEVEL: u32 = FORMAT_LEVELS[FORMAT_LEVELS.len() - 1];

/// The newest rules version that all programs of a format level know.
#[must_use]
pub fn rules_version_at(format_level: u32) -> u32 {
    FORMAT_LEVELS.partition_point(|needed| *needed <= format_level) as u32
}

macro_rules! switches {
    ($($(#[$doc:meta])* $name:ident: $versions:pat,)*) => {
        /// A behaviour that only some rules versions have.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Switch {
            $($(#[$doc])* $name,)*
        }

        impl Switch {
            #[inline(always)]
            #[must_use]
            pub fn is_on(self, rules_version: u32) -> bool {
                match self {
                    $(Self::$name => matches!(rules_version, $versions),)*
                }
            }
        }
    };
}

switches! {
    /// Each window keeps its own readings for the aggregates in order of time, and every fall of a counter is a restart.
    WindowTimelines: 1,
    /// Hopping windows share panes.
    Panes: 2..,
    /// `idle_close` also waits for the window's end and grace.
    IdleCloseAwaitsEnd: 2..,
    /// The record's timestamp decides what a local time means that occurs twice.
    AmbiguousTimeByTimestamp: 2..,
    /// The data that the bodies of a record share is limited.
    SharedDataLimit: 2..,
    /// With final outputs, a commit can fall between the windows that one reading closes.
    CommitWithinReading: 2..,
    /// `reset-device` is available.
    DeviceResets: 2..,
    /// The mapping and the aggregates of a running cluster can change.
    MappingChanges: 2..,
    /// The settings that came with format level 5 are available.
    Level5Settings: 2..,

    /// Arrivals are recorded, so producers' timestamps do not raise log time.
    ArrivalFacts: 3..,
    /// `reset-log-time` is available.
    SetBacks: 3..,
    /// A commit can fall between two readings of a record, with any `emit`.
    CommitWithinRecord: 3..,
    /// An added window or aggregate starts from the points before it.
    LeadIns: 3..,
    /// A window without an output takes the step to a reading at its end.
    EdgeStepWithoutOutput: 3..,
    /// `on_time` revises each window whose `increase` a new point changes.
    IncreaseRevisions: 3..,
    /// The settings that came with format level 6 are available.
    Level6Settings: 3..,

    /// `idle_close`, `fill` and `retention` go by each series' own time, not by log time.
    OwnTime: 4..,
    /// `emit = "on_time"` does too.
    OnTimeByOwnTime: 4,
    /// A late reading ends the silence of its series.
    LateReadingEndsSilence: 4..,
    /// So does a reading that is rejected for its time.
    UntimedReadingEndsSilence: 4,
    /// Readings that `idle_close` has made late are counted.
    IdleLosses: 4..,
    /// The retention cutoff follows the series that were forgotten, not log time, and spares known series.
    CutoffByForgottenSeries: 4..,
    /// An outage stops every wait. Otherwise it restarts those of alarms, and leaves windows alone.
    OutagesStopWaits: 4..,
    /// The active notices a silent input topic.
    TrafficWatch: 4..,
    /// Arrival facts say when timestamps are ahead.
    AheadFacts: 4..,
    /// Log time rises at once, and records may overtake the timers that it has passed.
    OverdueTimers: 4..,
    /// The waits that a change of settings starts count from the real time of the change.
    WaitsFromChange: 4..,
    /// Alarms tell repetitions and steps of a clock from new readings.
    ClockSteps: 4..,
    /// Alarms see readings that are rejected for their time. These and late readings create subjects.
    AlarmsSeeRefusedReadings: 4..,
    /// Readings that the conditions do not see are counted.
    IgnoredReadings: 4..,
    /// A changed rule judges the held value, and a new `silent` rule covers the known devices.
    ChangedRulesActAtOnce: 4..,
    /// A subject that has had an alarm outlasts `retention`.
    AlarmsOutlastRetention: 4..,
    /// An alarm keeps the labels with which it was raised.
    RaisedLabels: 4..,
    /// Events are marked as history.
    History: 4..,
    /// Devices can be forgotten, and released from a partition that they have left.
    Releases: 4..,
    /// A running cluster can add labels.
    AddedLabels: 4..,
    /// Percentiles use the narrowest classes that fit.
    FinePercentiles: 4..,
    /// The expressions on a record share one budget, and pay once for a shared list or map.
    RecordBudget: 4..,
    /// A condition that divides by zero fails.
    ZeroDivisorFails: 4..,
    /// A payload such as `ON` is read as a string.
    BareWords: 4..,
    /// An expression gets a string that would be refused as a number.
    ExpressionsSeeAllStrings: 4..,
    /// The settings and functions that came with format level 7 are available.
    Level7Settings: 4..,

    /// `max_outage` holds only the deadlines of silence. Otherwise it holds log time, and so every deadline.
    HoldFacts: 5..,
    /// A subject that outlasts `retention` counts towards no limit, and is evicted when its room is needed.
    DeadSubjects: 5..,
    /// A label whose expression fails is null. Otherwise it rejects the reading.
    FailedLabelIsNull: 5..,
    /// A counter that falls and climbs back much faster than it can count has had a glitch.
    PartialTotals: 5..,
    /// The settings have a changelog record of their own, which holds the earlier versions as patches.
    SettingsRecord: 5..,
    /// One arrival fact covers all records that arrive with a steady delay.
    DelayFacts: 5..,
    /// Records may overtake a change of the rules. Subjects note the settings under which they were last written.
    OverdueChanges: 5..,
    /// `output.format` can change on a running partition.
    FormatChanges: 5..,
    /// The settings that came with format level 8 are available.
    Level8Settings: 5..,

    /// A label whose expression fails does not replace the one that a window or a subject has.
    FailedLabelKeepsValue: 6..,
    /// An event that a change of the device table causes at once has the time at which the change was written.
    TableEventsAtWriteTime: 6..,
    /// A `raised` event has the cells of the device table that its rule reads.
    RaisedCells: 6..,
    /// The settings that came with format level 9 are available.
    Level9Settings: 6..,
}
