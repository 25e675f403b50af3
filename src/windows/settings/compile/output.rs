//! The table `[output]`.

use super::Errors;
use crate::settings::{
    Chosen, IncreaseSection, LabelSection, OutputFormat, OutputRules, OutputSection, Percentile, PercentilesSection,
    TimeWeightedMeanSection,
};
use crate::text::{as_string, write_double};

/// Fields that every output may have; those of percentiles are `p` and a number.
const FIELDS: [&str; 21] = [
    "device",
    "metric",
    "window",
    "partition",
    "window_start_ms",
    "window_end_ms",
    "count",
    "sum",
    "mean",
    "min",
    "max",
    "first",
    "first_ms",
    "last",
    "last_ms",
    "variance",
    "stddev",
    "time_weighted_mean",
    "increase",
    "overflow",
    "final",
];

/// InfluxDB refuses points with these tags.
const NO_TAGS: [&str; 3] = ["time", "_field", "_measurement"];

pub(super) fn compile(section: &OutputSection, labels: &[LabelSection], errors: &mut Errors) -> Option<OutputRules> {
    let time_weighted_mean = section.time_weighted_mean.as_ref().map(|mean| time_weighted_mean(mean, errors));
    let increase = section.increase.as_ref().map(|section| increase(section, errors));
    let percentiles = section.percentiles.as_ref().map(|section| percentiles(section, errors));
    let labels = label_names(labels, percentiles.as_ref().and_then(Option::as_ref), section.format, errors);
    // The outer None is an error.
    let (time_weighted_mean, increase, percentiles) =
        (transposed(time_weighted_mean)?, transposed(increase)?, transposed(percentiles)?);
    let (format, variance) = (section.format, section.variance);
    Some(OutputRules { format, variance, time_weighted_mean, increase, percentiles, labels })
}

fn transposed<T>(compiled: Option<Option<T>>) -> Option<Option<T>> {
    compiled.map_or(Some(None), |compiled| compiled.map(Some))
}

fn time_weighted_mean(section: &TimeWeightedMeanSection, errors: &mut Errors) -> Option<Chosen<i64>> {
    let key = "output.time_weighted_mean.hold";
    if section.hold.is_empty() {
        errors.add(key, "is required: for how long a value holds if no other follows, such as \"1d\"");
        return None;
    }
    errors.length_ms(key, &section.hold).map(|setting| Chosen { setting, metrics: section.metrics.clone() })
}

fn increase(section: &IncreaseSection, errors: &mut Errors) -> Option<Chosen<Option<f64>>> {
    if let Some(step) = section.max_step.filter(|step| !(step.is_finite() && *step > 0.0)) {
        errors.add("output.increase.max_step", format!("{step} must be a number above 0"));
        return None;
    }
    Some(Chosen { setting: section.max_step, metrics: section.metrics.clone() })
}

fn percentiles(section: &PercentilesSection, errors: &mut Errors) -> Option<Chosen<Vec<Percentile>>> {
    let key = "output.percentiles.of";
    if section.of.is_empty() {
        errors.add(key, "is required: which percentiles, such as [50, 95]");
        return None;
    }
    let mut setting = Vec::new();
    for percent in &section.of {
        if !(*percent > 0.0 && *percent <= 100.0) {
            errors.add(key, format!("{percent} is not above 0 and at most 100"));
            return None;
        }
        let field = format!("p{}", as_string(|text| write_double(text, *percent)).replace('.', "_"));
        if setting.iter().any(|other: &Percentile| other.field == field) {
            errors.add(key, format!("{percent} is there twice"));
            return None;
        }
        setting.push(Percentile { percent: *percent, field });
    }
    Some(Chosen { setting, metrics: section.metrics.clone() })
}

/// The labels' fields, which must not be those of something else.
fn label_names(
    labels: &[LabelSection],
    percentiles: Option<&Chosen<Vec<Percentile>>>,
    format: OutputFormat,
    errors: &mut Errors,
) -> Vec<String> {
    let of_percentiles = || percentiles.iter().flat_map(|chosen| &chosen.setting).map(|percentile| &*percentile.field);
    for (index, label) in labels.iter().enumerate() {
        let key = format!("input.label[{index}].name");
        let name = label.name.as_str();
        if name.is_empty() {
            errors.add(&key, "is required: the field in the outputs");
        } else if FIELDS.contains(&name) || of_percentiles().any(|field| field == name) {
            errors.add(&key, format!("{name:?} is a field of the outputs already: choose another name"));
        } else if format == OutputFormat::Influx && NO_TAGS.contains(&name) {
            errors.add(&key, format!("InfluxDB refuses points with the tag {name:?}: choose another name"));
        } else if labels[..index].iter().any(|other| other.name == name) {
            errors.add(&key, format!("{name:?} is there twice; names must be unique"));
        }
    }
    labels.iter().map(|label| label.name.clone()).collect()
}
