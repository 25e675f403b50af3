//! The `[output]` table. Each aggregate validates and hashes its own settings.

use serde::{Deserialize, Serialize};

use crate::aggregates::Aggregates;
use crate::aggregates::circular_mean::CircularMeanSection;
use crate::aggregates::fields::OwnedName;
use crate::aggregates::increase::IncreaseSection;
use crate::aggregates::percentiles::PercentilesSection;
use crate::aggregates::time_weighted_mean::TimeWeightedMeanSection;
use crate::aggregates::variance::Variance;
use crate::window::{OutputFormat, WindowView};
use hotspare_readings::LabelSection;
use hotspare_readings::canonical::Canonical;
use hotspare_readings::checks::Errors;

/// `[output]`: the content and format of the results. Must be the same on all nodes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct OutputSection {
    /// `json`: a plain object. `connect`: the object with its schema, for Kafka Connect sinks. `influx`: InfluxDB line
    /// protocol.
    pub format: OutputFormat,
    /// `final`: publish each window once, when it closes. `changes`: also publish each changed open window at every
    /// commit. `on_time`: also publish a window when it ends, and again when late readings change it.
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
    /// Adds the mean of directions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub circular_mean: Option<CircularMeanSection>,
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
            circular_mean: None,
            percentiles: None,
        }
    }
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
    /// Also publish a window when it ends, and again when late readings change it.
    OnTime,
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

/// The compiled aggregates and format of the outputs.
#[derive(Clone, Debug)]
pub struct OutputSettings {
    pub format: OutputFormat,
    pub(crate) aggregates: Aggregates,
}

impl OutputSettings {
    /// Compiles the `[output]` table. The result is valid only if no validation error was recorded.
    pub(super) fn compile(
        section: &OutputSection,
        labels: &[LabelSection],
        windows: &[(Option<&str>, bool)],
        errors: &mut Errors,
    ) -> Self {
        let aggregates = Aggregates {
            variance: section.variance,
            time_weighted_mean: section.time_weighted_mean.as_ref().and_then(|section| section.compile(errors)),
            increase: section.increase.as_ref().and_then(|section| section.compile(windows, errors)),
            counter_kinds: section.increase.iter().flat_map(|section| section.compile_kinds(errors)).collect(),
            percentiles: section.percentiles.as_ref().and_then(|section| section.compile(errors)),
            circular_mean: section.circular_mean.as_ref().map(CircularMeanSection::compile),
            labels: labels.iter().map(|label| OwnedName::new(&label.name)).collect(),
        };
        for (index, label) in labels.iter().enumerate() {
            let (key, name) = (format!("input.label[{index}].name"), label.name.as_str());
            if name.is_empty() {
                errors.add(&key, "is required: the name of the output field");
            } else if WindowView::FIELDS.contains(&name) || aggregates.reserves(name) {
                errors.add(&key, format!("{name:?} is already an output field: choose another name"));
            } else if let Some(message) = section.format.label_error(name) {
                errors.add(&key, message);
            } else if labels[..index].iter().any(|other| other.name == name) {
                errors.add(&key, format!("{name:?} is used twice; names must be unique"));
            }
        }
        Self { format: section.format, aggregates }
    }

    /// Adds these settings to the settings hash. Reordering the calls would change the hashes of running clusters.
    pub(super) fn fingerprint(&self, canonical: &mut Canonical) {
        let Aggregates { variance, time_weighted_mean, increase, counter_kinds, percentiles, circular_mean, labels } =
            &self.aggregates;
        variance.fingerprint(canonical);
        if self.format != OutputFormat::default() {
            canonical.text("output.format", &format!("{:?}", self.format));
        }
        time_weighted_mean.iter().for_each(|settings| settings.fingerprint(canonical));
        increase.iter().for_each(|settings| settings.fingerprint(canonical));
        counter_kinds.iter().for_each(|(metric, kind)| canonical.text(&kind.key(), metric));
        percentiles.iter().for_each(|settings| settings.fingerprint(canonical));
        circular_mean.iter().for_each(|settings| settings.fingerprint(canonical));
        labels.iter().for_each(|label| canonical.text("input.label.name", &label.plain));
    }
}
