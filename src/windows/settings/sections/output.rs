//! `[output]` as it is written.

use serde::{Deserialize, Serialize};

/// `[output]`: the content and format of the results. Must be the same on all nodes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct OutputSection {
    /// `json`: a plain object. `connect`: the object with its schema, for Kafka Connect sinks. `influx`: InfluxDB line
    /// protocol.
    pub format: OutputFormat,
    /// `final`: publish each window once, when it closes. `changes`: also publish each changed open window at every
    /// commit.
    pub emit: Emit,
    /// Adds variance and standard deviation: `none`, `sample` (divided by count - 1) or `population` (divided by
    /// count).
    pub variance: Variance,
    /// The outcomes that send a record to the dead-letter topic: any of `late`, `rejected`, `missing`, `duplicate` and
    /// `null_record`.
    pub dead_letter: Vec<DeadLetterOutcome>,
    /// Adds the mean over time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_weighted_mean: Option<TimeWeightedMeanSection>,
    /// Adds how much a counter has grown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub increase: Option<IncreaseSection>,
    /// Adds percentiles.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub percentiles: Option<PercentilesSection>,
}

impl Default for OutputSection {
    fn default() -> Self {
        Self {
            format: OutputFormat::Json,
            emit: Emit::Final,
            variance: Variance::None,
            dead_letter: vec![DeadLetterOutcome::Late, DeadLetterOutcome::Rejected],
            time_weighted_mean: None,
            increase: None,
            percentiles: None,
        }
    }
}

/// How outputs are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum OutputFormat {
    /// A JSON object.
    Json,
    /// The object with its schema, as Kafka Connect's JsonConverter reads it.
    Connect,
    /// InfluxDB line protocol.
    Influx,
}

/// `[output.time_weighted_mean]`: the mean over time, in which each value counts as long as it holds. For sensors that report on change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct TimeWeightedMeanSection {
    /// For how long a value holds if no other follows: a duration. Required.
    pub hold: String,
    /// Only for these metrics. If absent: for all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metrics: Option<Vec<String>>,
}

/// `[output.increase]`: how much a counter has grown, such as an energy meter. The counter may begin again at 0.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct IncreaseSection {
    /// A larger step between two readings means that the meter was replaced, and does not count. If absent: each step counts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_step: Option<f64>,
    /// Only for these metrics. If absent: for all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metrics: Option<Vec<String>>,
}

/// `[output.percentiles]`: percentiles of the values, at most 0.4 % away from a value.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct PercentilesSection {
    /// Which percentiles, such as `[50, 95, 99.9]`. Required.
    pub of: Vec<f64>,
    /// Only for these metrics. If absent: for all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metrics: Option<Vec<String>>,
}

/// When windows are published.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Emit {
    /// Publish each window once, when it closes.
    Final,
    /// Also publish, at every commit, each open window that received a reading.
    Changes,
}

/// Which variance is added to the outputs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Variance {
    /// None.
    None,
    /// Divided by count - 1.
    Sample,
    /// Divided by count.
    Population,
}

/// Outcomes that can be sent to the dead-letter topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum DeadLetterOutcome {
    /// All windows of the reading have closed.
    Late,
    /// The record or reading is invalid.
    Rejected,
    /// The reading has no measured value.
    Missing,
    /// The reading is a duplicate of a counted reading.
    Duplicate,
    /// The record's value is null.
    NullRecord,
}
