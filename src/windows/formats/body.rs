//! Turns a body into candidates. All formats share this code.

use std::borrow::Cow;

use super::evidence::{BodyEvidence, Evidence, Metric, SourceDescription, Sources, ValueEvidence, ValueLocation};
use super::identity::BodyIdentity;
use super::json::Content;
use super::value::ValueError;
use super::{Candidate, InputRecord, Outcome, Reading, Reason, explain, source, value};
use crate::settings::{InputRules, Naming, NumberRules, Pointer, Source, TimeSource, ValueRules};

/// The part of a record that holds one device, one time and their values: a JSON object, a SenML record or a line.
pub(super) trait Body<'d> {
    /// Resolves the pointer relative to the body.
    fn get(&self, pointer: &Pointer) -> Option<Content<'d>>;

    /// Resolves the pointer relative to the whole document.
    fn get_in_document(&self, pointer: &Pointer) -> Option<Content<'d>>;

    /// The members of the object at the pointer. If a name repeats, the last member wins.
    fn members(&self, _pointer: &Pointer) -> Vec<(Cow<'d, str>, Content<'d>)> {
        Vec::new()
    }
}

pub(super) struct BodyContext<'a, 'd, B> {
    pub(super) rules: &'a InputRules,
    pub(super) record: &'a InputRecord<'d>,
    pub(super) body: B,
}

impl<'d, B: Body<'d>> Sources for BodyContext<'_, 'd, B> {
    fn rules(&self) -> &InputRules {
        self.rules
    }

    fn record(&self) -> &InputRecord<'_> {
        self.record
    }

    fn at(&self, source: &Source) -> SourceDescription {
        explain::describe_source(source, &source::find(source, self.record, &self.body))
    }

    fn device(&self) -> SourceDescription {
        let device = &self.rules.device;
        device.more.iter().fold(self.at(&device.source), |so_far, source| {
            let next = self.at(source);
            SourceDescription {
                what: format!("{} and {}", so_far.what, next.what),
                place: format!("{} and {}", so_far.place, next.place),
            }
        })
    }

    fn time(&self) -> SourceDescription {
        match &self.rules.time.source {
            TimeSource::Record => explain::describe_record_time(self.record),
            TimeSource::From(source) => match source::find(source, self.record, &self.body) {
                found if self.rules.time.record_time_if_absent && found.is_absent() => {
                    explain::describe_record_time(self.record)
                }
                found => explain::describe_source(source, &found),
            },
        }
    }

    fn written_time(&self) -> Result<i64, Reason> {
        source::written_time(self.rules, self.record, &self.body)
    }
}

/// The fields that all candidates of a body share.
pub(super) struct BodyFields<'a, 'd> {
    /// The index of the body in its record.
    pub(super) index: u32,
    pub(super) device: Result<Cow<'d, str>, Reason>,
    pub(super) time_ms: Result<i64, Reason>,
    pub(super) identity: BodyIdentity,
    /// Encoded as in [`Reading::labels`].
    pub(super) labels: Vec<u8>,
    /// The index of the filter that excludes the body.
    pub(super) left_out_by: Option<usize>,
    pub(super) sources: &'a dyn Sources,
}

/// A value before it is converted to a number.
pub(super) struct RawValue<'a> {
    pub(super) metric: Metric<'a>,
    pub(super) place: ValueLocation<'a>,
    pub(super) content: &'a Content<'a>,
    pub(super) numbers: &'a NumberRules,
    /// The SenML base value, which is added to the number.
    pub(super) base: f64,
}

impl<'a, 'd> BodyFields<'a, 'd> {
    pub(super) fn of(of: &'a BodyContext<'_, 'd, impl Body<'d>>, index: u32) -> Self {
        let BodyContext { rules, record, body } = of;
        Self {
            index,
            device: source::device(rules, record, body),
            time_ms: source::time(rules, record, body),
            identity: BodyIdentity::of(rules.dedup.as_ref(), record, index, body),
            labels: source::labels(rules, record, body),
            left_out_by: source::left_out_by(rules, record, body),
            sources: of,
        }
    }

    /// Emits one candidate. The first failed check decides its outcome.
    pub(super) fn emit(&self, written: &RawValue<'_>, each: &mut impl FnMut(Candidate<'_>)) {
        let RawValue { metric, place, content, .. } = *written;
        let mut no_number = None;
        let reading = self.reading(written, &mut no_number);
        let value = Some(ValueEvidence { metric, place, content, no_number });
        each(Candidate {
            body: Some(self.index),
            metric: metric.name().ok(),
            reading,
            evidence: Evidence::Body(self.evidence(value)),
        });
    }

    fn reading<'r>(
        &'r self,
        written: &RawValue<'r>,
        no_number: &mut Option<ValueError>,
    ) -> Result<Reading<'r>, Outcome> {
        if self.left_out_by.is_some() {
            return Err(Outcome::Missing);
        }
        let device = self.device.as_deref().map_err(|reason| *reason)?;
        let (metric, time_ms) = (written.metric.name()?, self.time_ms?);
        let value = value::value(written.content, written.numbers, written.base).map_err(|rule| {
            *no_number = Some(rule);
            rule.outcome()
        })?;
        Ok(Reading {
            device,
            metric,
            time_ms,
            value,
            identity: self.identity.of_reading(time_ms, value),
            labels: &self.labels,
            since_ms: written.numbers.since_ms,
        })
    }

    fn evidence<'r>(&'r self, value: Option<ValueEvidence<'r>>) -> BodyEvidence<'r> {
        let device = self.device.as_deref().map_err(|reason| *reason);
        let left_out_by = self.left_out_by;
        BodyEvidence { sources: self.sources, device, time_ms: self.time_ms, value, left_out_by }
    }

    /// Emits the single candidate of a body that has no values.
    pub(super) fn emit_without_value(&self, each: &mut impl FnMut(Candidate<'_>)) {
        let reason = self.device.as_ref().err().or(self.time_ms.as_ref().err()).unwrap_or(&Reason::NoValue);
        let outcome = if self.left_out_by.is_some() { Outcome::Missing } else { Outcome::Rejected(*reason) };
        let (reading, evidence) = (Err(outcome), Evidence::Body(self.evidence(None)));
        each(Candidate { body: Some(self.index), metric: None, reading, evidence });
    }

    /// Emits a candidate for each configured value in the body, or one rejection if the body has none.
    pub(super) fn emit_values(
        &self,
        values: &[ValueRules<Pointer>],
        body: &impl Body<'d>,
        each: &mut impl FnMut(Candidate<'_>),
    ) {
        let mut has_value = false;
        for_each_value(values, body, |rule, name, content| {
            has_value = true;
            let metric = match name {
                Some(name) => Metric::of_data(self.sources.rules(), name),
                None => Metric::Named(&rule.name),
            };
            let (place, numbers) = (ValueLocation::Pointer(rule.place.text()), &rule.numbers);
            self.emit(&RawValue { metric, place, content, numbers, base: 0.0 }, each);
        });
        if !has_value {
            self.emit_without_value(each);
        }
    }
}

/// Visits each configured value in the body. Passes the metric name if the name comes from the data.
#[inline]
fn for_each_value<'d>(
    values: &[ValueRules<Pointer>],
    body: &impl Body<'d>,
    mut each: impl FnMut(&ValueRules<Pointer>, Option<&str>, &Content<'_>),
) {
    for rule in values {
        match &rule.naming {
            Naming::Fixed => body.get(&rule.place).iter().for_each(|content| each(rule, None, content)),
            Naming::At(pointer) => {
                let Some(content) = body.get(&rule.place) else { continue };
                match body.get(pointer) {
                    Some(Content::Text(name)) if !name.is_empty() => each(rule, Some(&name), &content),
                    Some(Content::Number(name)) => each(rule, Some(name), &content),
                    _ => each(rule, None, &content),
                }
            }
            Naming::Members => {
                let members = body.members(&rule.place);
                let is_value = |(name, content): &&(Cow<'_, str>, Content<'_>)| {
                    !name.is_empty() && value::is_numeric(content, &rule.numbers)
                };
                let values = members.iter().filter(is_value);
                values.for_each(|(name, content)| each(rule, Some(name), content));
            }
        }
    }
}

/// The number of candidates that [`BodyFields::emit_values`] emits for the body.
pub(super) fn count_values<'d>(values: &[ValueRules<Pointer>], body: &impl Body<'d>) -> usize {
    let mut count = 0;
    for_each_value(values, body, |_, _, _| count += 1);
    count.max(1)
}
