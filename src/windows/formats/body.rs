//! What the formats have in common: a body that pointers lead into, and the candidates that it gives.

use std::borrow::Cow;

use super::evidence::{BodyEvidence, Evidence, Look, Metric, Sources, ValueEvidence, ValuePlace};
use super::identity::BodyIdentity;
use super::json::Content;
use super::value::NoNumber;
use super::{Candidate, InputRecord, Outcome, Reading, Reason, explain, source, value};
use crate::settings::{InputRules, Naming, NumberRules, Pointer, Source, TimeSource, ValueRules};

/// What a device, a time and values are read from.
pub(super) trait Body<'d> {
    /// What the pointer leads to in the body.
    fn look(&self, pointer: &Pointer) -> Option<Content<'d>>;

    /// What the pointer leads to in the whole document.
    fn look_in_document(&self, pointer: &Pointer) -> Option<Content<'d>>;

    /// The members of the object there, without those that another of the same name follows.
    fn members(&self, _pointer: &Pointer) -> Vec<(Cow<'d, str>, Content<'d>)> {
        Vec::new()
    }
}

/// A body with the record that it is of, and the rules.
pub(super) struct BodyOf<'a, 'd, B> {
    pub(super) rules: &'a InputRules,
    pub(super) record: &'a InputRecord<'d>,
    pub(super) body: B,
}

impl<'d, B: Body<'d>> Sources for BodyOf<'_, 'd, B> {
    fn rules(&self) -> &InputRules {
        self.rules
    }

    fn record(&self) -> &InputRecord<'_> {
        self.record
    }

    fn at(&self, source: &Source) -> Look {
        explain::look(source, &source::find(source, self.record, &self.body))
    }

    fn device(&self) -> Look {
        let device = &self.rules.device;
        device.more.iter().fold(self.at(&device.source), |so_far, source| {
            let next = self.at(source);
            Look {
                what: format!("{} and {}", so_far.what, next.what),
                place: format!("{} and {}", so_far.place, next.place),
            }
        })
    }

    fn time(&self) -> Look {
        match &self.rules.time.source {
            TimeSource::Record => explain::look_at_record_time(self.record),
            TimeSource::From(source) => match source::find(source, self.record, &self.body) {
                found if self.rules.time.record_time_if_absent && found.is_absent() => {
                    explain::look_at_record_time(self.record)
                }
                found => explain::look(source, &found),
            },
        }
    }

    fn written_time(&self) -> Result<i64, Reason> {
        source::written_time(self.rules, self.record, &self.body)
    }
}

/// What all candidates of a body share.
pub(super) struct Shared<'a, 'd> {
    /// Position in the record.
    pub(super) index: u32,
    pub(super) device: Result<Cow<'d, str>, Reason>,
    pub(super) time_ms: Result<i64, Reason>,
    pub(super) identity: BodyIdentity,
    /// As a reading has them.
    pub(super) labels: Vec<u8>,
    /// The filter by which it is left out.
    pub(super) left_out_by: Option<usize>,
    pub(super) sources: &'a dyn Sources,
}

/// A value as it stands in a body.
pub(super) struct Written<'a> {
    pub(super) metric: Metric<'a>,
    pub(super) place: ValuePlace<'a>,
    pub(super) content: &'a Content<'a>,
    pub(super) numbers: &'a NumberRules,
    /// Is added to numbers.
    pub(super) base: f64,
}

impl<'a, 'd> Shared<'a, 'd> {
    pub(super) fn of(of: &'a BodyOf<'_, 'd, impl Body<'d>>, index: u32) -> Self {
        let BodyOf { rules, record, body } = of;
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

    /// Gives a candidate; the first check that fails decides.
    pub(super) fn give(&self, written: &Written<'_>, each: &mut impl FnMut(Candidate<'_>)) {
        let Written { metric, place, content, .. } = *written;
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

    fn reading<'r>(&'r self, written: &Written<'r>, no_number: &mut Option<NoNumber>) -> Result<Reading<'r>, Outcome> {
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

    /// Gives the candidate of a body without values.
    pub(super) fn give_without_value(&self, each: &mut impl FnMut(Candidate<'_>)) {
        let reason = self.device.as_ref().err().or(self.time_ms.as_ref().err()).unwrap_or(&Reason::NoValue);
        let outcome = if self.left_out_by.is_some() { Outcome::Missing } else { Outcome::Rejected(*reason) };
        let (reading, evidence) = (Err(outcome), Evidence::Body(self.evidence(None)));
        each(Candidate { body: Some(self.index), metric: None, reading, evidence });
    }

    /// Gives a candidate for each value whose pointer leads to something, or one without a value.
    pub(super) fn give_pointed(
        &self,
        values: &[ValueRules<Pointer>],
        body: &impl Body<'d>,
        each: &mut impl FnMut(Candidate<'_>),
    ) {
        let mut has_value = false;
        each_pointed(values, body, |rule, name, content| {
            has_value = true;
            let metric = match name {
                Some(name) => Metric::of_data(self.sources.rules(), name),
                None => Metric::Named(&rule.name),
            };
            let (place, numbers) = (ValuePlace::Pointer(rule.place.text()), &rule.numbers);
            self.give(&Written { metric, place, content, numbers, base: 0.0 }, each);
        });
        if !has_value {
            self.give_without_value(each);
        }
    }
}

/// Gives what stands where values are expected, with the metric's name if that comes from the data.
#[inline]
fn each_pointed<'d>(
    values: &[ValueRules<Pointer>],
    body: &impl Body<'d>,
    mut each: impl FnMut(&ValueRules<Pointer>, Option<&str>, &Content<'_>),
) {
    for rule in values {
        match &rule.naming {
            Naming::Fixed => body.look(&rule.place).iter().for_each(|content| each(rule, None, content)),
            Naming::At(pointer) => {
                let Some(content) = body.look(&rule.place) else { continue };
                match body.look(pointer) {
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

/// How many candidates a body gives by the pointers of the configuration.
pub(super) fn count_pointed<'d>(values: &[ValueRules<Pointer>], body: &impl Body<'d>) -> usize {
    let mut count = 0;
    each_pointed(values, body, |_, _, _| count += 1);
    count.max(1)
}
