//! Turns a body into candidate readings, one per value. All formats share this code.
//!
//! A body is the part of a record with one device and one time: a JSON object, a SenML record or a line of line protocol.

use std::borrow::Cow;

use crate::evidence::{
    BodyEvidence, Candidate, Evidence, Metric, Reading, SourceDescription, Sources, ValueEvidence, ValueLocation,
};
use crate::identity::BodyIdentity;
use crate::outcome::{Outcome, Reason};
use crate::pointer::Pointer;
use crate::rules::{InputRules, NameRules, NumberRules, Selector, Source, TimeSource, ValueRules};
use crate::source::{self, Body};
use crate::value::{self, Content, ValueError};
use crate::{InputRecord, explain};

pub(crate) struct BodyContext<'a, 'd, B> {
    pub(crate) rules: &'a InputRules,
    pub(crate) record: &'a InputRecord<'d>,
    pub(crate) body: B,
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
        device.more.iter().fold(self.at(&device.source), |joined, source| {
            let next = self.at(source);
            SourceDescription {
                what: format!("{} and {}", joined.what, next.what),
                location: format!("{} and {}", joined.location, next.location),
            }
        })
    }

    fn time(&self) -> SourceDescription {
        let mut start = match &self.rules.time.source {
            TimeSource::Record => explain::describe_record_time(self.record),
            TimeSource::From(source) => match source::find(source, self.record, &self.body) {
                found if self.rules.time.record_time_if_absent && found.is_absent() => {
                    explain::describe_record_time(self.record)
                }
                found => explain::describe_source(source, &found),
            },
        };
        match self.rules.time.period.as_ref().map(|period| source::period_offset(period, &self.body)) {
            None => {}
            Some(Some(offset_ms)) => start.location += &format!(" plus {offset_ms} ms"),
            Some(None) => start.location += " plus a period that is absent or not above 0",
        }
        start
    }

    fn raw_time(&self) -> Result<i64, Reason> {
        source::raw_time(self.rules, self.record, &self.body)
    }
}

/// The device, time and other fields that all values of one body (a JSON object, SenML record or line) share.
pub(crate) struct BodyFields<'a, 'd> {
    /// The index of the body in its record.
    pub(crate) index: u32,
    pub(crate) device: Result<Cow<'d, str>, Reason>,
    pub(crate) time_ms: Result<i64, Reason>,
    pub(crate) identity: BodyIdentity,
    /// Encoded as in [`Reading::labels`].
    pub(crate) labels: Vec<u8>,
    /// The index of the `keep` or `drop` filter that excludes the body's readings.
    pub(crate) excluded_by: Option<usize>,
    pub(crate) sources: &'a dyn Sources,
}

/// A value before it is converted to a number.
pub(crate) struct RawValue<'a> {
    pub(crate) metric: Metric<'a>,
    pub(crate) location: ValueLocation<'a>,
    pub(crate) content: &'a Content<'a>,
    pub(crate) numbers: &'a NumberRules,
    /// The SenML base value, which is added to the number.
    pub(crate) base: f64,
}

impl<'a, 'd> BodyFields<'a, 'd> {
    #[inline(always)]
    pub(crate) fn of(of: &'a BodyContext<'_, 'd, impl Body<'d>>, index: u32) -> Self {
        let BodyContext { rules, record, body } = of;
        Self {
            index,
            device: source::device(rules, record, body),
            time_ms: source::time(rules, record, body),
            identity: BodyIdentity::of(rules, record, index, body),
            labels: source::labels(rules, record, body),
            excluded_by: source::excluded_by(rules, record, body),
            sources: of,
        }
    }

    /// Checks one value and passes `visit` the reading, or the outcome of the first failed check.
    pub(crate) fn emit(&self, written: &RawValue<'_>, visit: &mut impl FnMut(Candidate<'_>)) {
        let RawValue { metric, location, content, .. } = *written;
        let mut error = None;
        let reading = self.reading(written, &mut error);
        let value = Some(ValueEvidence { metric, location, content, error });
        visit(Candidate {
            body: Some(self.index),
            metric: metric.name().ok(),
            reading,
            evidence: Evidence::Body(self.evidence(value)),
        });
    }

    #[inline(always)]
    fn reading<'r>(&'r self, written: &RawValue<'r>, error: &mut Option<ValueError>) -> Result<Reading<'r>, Outcome> {
        if self.excluded_by.is_some() {
            return Err(Outcome::Missing);
        }
        let device = self.device.as_deref().map_err(|reason| *reason)?;
        let (metric, time_ms) = (written.metric.name()?, self.time_ms?);
        let value = value::value(written.content, written.numbers, written.base).map_err(|rule| {
            *error = Some(rule);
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
        let excluded_by = self.excluded_by;
        BodyEvidence { sources: self.sources, device, time_ms: self.time_ms, value, excluded_by }
    }

    /// Reports a body without values to `visit`: as rejected, or as `missing` if a filter excludes it.
    pub(crate) fn emit_without_value(&self, visit: &mut impl FnMut(Candidate<'_>)) {
        let reason = self.device.as_ref().err().or(self.time_ms.as_ref().err()).unwrap_or(&Reason::NoValue);
        let outcome = if self.excluded_by.is_some() { Outcome::Missing } else { Outcome::Rejected(*reason) };
        let (reading, evidence) = (Err(outcome), Evidence::Body(self.evidence(None)));
        visit(Candidate { body: Some(self.index), metric: None, reading, evidence });
    }

    /// Emits a candidate reading for each `[[input.value]]` match in the body, or one rejection if nothing matches.
    pub(crate) fn emit_values(
        &self,
        BodyContext { rules, record, body }: &BodyContext<'_, 'd, impl Body<'d>>,
        visit: &mut impl FnMut(Candidate<'_>),
    ) {
        let mut has_value = false;
        let name_of = |name: &NameRules| source::metric_name(name, rules, record, body);
        for_each_value(&rules.values, body, name_of, |rule, pointer, name, content| {
            has_value = true;
            let metric = match name {
                Some(name) => Metric::of_data(rules, name),
                None => Metric::Named(&rule.name),
            };
            let (location, numbers) = (ValueLocation::Pointer(pointer.text()), &rule.numbers);
            self.emit(&RawValue { metric, location, content, numbers, base: 0.0 }, visit);
        });
        if !has_value {
            self.emit_without_value(visit);
        }
    }
}

/// Visits each configured value in the body. Passes the metric name if the name comes from the data.
#[inline]
fn for_each_value<'d>(
    values: &[ValueRules],
    body: &impl Body<'d>,
    name_of: impl Fn(&NameRules) -> Option<Cow<'d, str>>,
    mut visit: impl FnMut(&ValueRules, &Pointer, Option<&str>, &Content<'_>),
) {
    for rule in values {
        match &rule.selector {
            selector if selector.pointer().is_some_and(|pointer| body.is_repeated(pointer)) => {}
            Selector::Field(pointer) => {
                if let Some(content) = &body.get(pointer) {
                    visit(rule, pointer, None, content);
                }
            }
            Selector::Metric(_) => {}
            Selector::NamedField { value: pointer, name } => {
                let Some(content) = body.get(pointer) else { continue };
                visit(rule, pointer, name_of(name).as_deref(), &content);
            }
            Selector::Members(pointer) => {
                let members = body.members(pointer);
                let is_value = |(name, content): &&(Cow<'_, str>, Content<'_>)| {
                    !name.is_empty() && value::is_numeric(content, &rule.numbers)
                };
                let values = members.iter().filter(is_value);
                values.for_each(|(name, content)| visit(rule, pointer, Some(name), content));
            }
        }
    }
}

/// The number of candidates that [`BodyFields::emit_values`] emits for the body.
pub(crate) fn count_values<'d>(values: &[ValueRules], body: &impl Body<'d>) -> usize {
    let mut count = 0;
    for_each_value(values, body, |_| None, |_, _, _, _| count += 1);
    count.max(1)
}
