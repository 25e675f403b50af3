//! The increase of a counter that may reset to 0. SEMANTICS 6.

use hotspare_types::bytes::Reader;
use serde::{Deserialize, Serialize};

use super::exact_sum::ExactSum;
use super::fields::{FieldSink, Value, name};
use super::per_metric::PerMetric;
use super::timeline::{Bounds, Fold, Point};
use hotspare_readings::canonical::Canonical;
use hotspare_readings::checks::Errors;

pub(super) const FIELDS: &[&str] = &["increase"];

/// `[output.increase]`: how much a counter, such as an energy meter, has grown. Restarts, dips and glitches are recognized.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct IncreaseSection {
    /// The metrics that begin at 0 with each job or session. Every fall is a restart, so a dip or a false 0 counts the run again.
    /// Leave daily and monthly counters unlisted, because they dip. `wrap_at`, `both_ways` and `falls_back` do not apply to listed metrics.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    restarts_on_fall: Vec<String>,
    /// The metrics that are lifetime totals. After a fall, counting resumes above the last good total, so a replacement with a lower
    /// total counts nothing. `restarts_each` does not apply to them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    never_restarts: Vec<String>,
    /// A larger step between two readings is treated as a meter replacement and ignored.
    #[serde(skip_serializing_if = "Option::is_none")]
    max_step: Option<f64>,
    /// The most that the counter can grow in `max_rate_per`. This limit grows with the time between two readings, so
    /// consumption during an outage counts. With `max_step` too, a step counts if either setting allows it.
    #[serde(skip_serializing_if = "Option::is_none")]
    max_rate: Option<f64>,
    /// The duration that `max_rate` refers to. If absent: `1h`, so that `max_rate` is in kW for a meter in kWh.
    #[serde(skip_serializing_if = "Option::is_none")]
    max_rate_per: Option<String>,
    /// The value at which the counter shows 0 again, such as 65536 for a counter of 16 bits, after `scale`.
    #[serde(skip_serializing_if = "Option::is_none")]
    wrap_at: Option<f64>,
    /// Set it for a meter that also runs backwards. A fall is then a negative step, never a restart.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    both_ways: bool,
    /// Set it for a meter that continues from an older total after a power cut. The fall adds nothing, and each step after it counts.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    falls_back: bool,
    /// For a counter that begins at 0 each day or shift: the name of the `[[window]]` at whose starts it does so. `window` stands
    /// for the first one.
    #[serde(skip_serializing_if = "Option::is_none")]
    restarts_each: Option<String>,
    /// Adds the field `restarts`: how often the counter began again at 0.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    restarts: bool,
    /// The metrics that get this aggregate. If absent: all.
    #[serde(skip_serializing_if = "Option::is_none")]
    metrics: Option<Vec<String>>,
}

/// What the user has declared that a fall of a counter means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CounterKind {
    RestartsOnFall,
    NeverRestarts,
}

impl CounterKind {
    pub fn key(self) -> String {
        match self {
            Self::RestartsOnFall => "output.increase.restarts_on_fall".to_owned(),
            Self::NeverRestarts => "output.increase.never_restarts".to_owned(),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    /// Without one, the meaning of each fall is guessed.
    pub(super) kind: Option<CounterKind>,
    step_max: Option<f64>,
    rate_max: Option<f64>,
    rate_per_ms: i64,
    pub(super) wrap_at: Option<f64>,
    pub(super) both_ways: bool,
    pub(super) has_restarts: bool,
    pub(super) falls_back: bool,
    /// The index of the window definition at whose starts the counter restarts.
    pub(super) schedule: Option<u8>,
    /// Whether a counter that never restarts can return below a total that a limit has rejected.
    pub(super) remembers_rejections: bool,
}

impl Settings {
    /// Leaves out the settings that do not apply to this kind.
    pub(super) fn of_kind(self, kind: CounterKind) -> Self {
        let schedule = if kind == CounterKind::RestartsOnFall { self.schedule } else { None };
        Self { kind: Some(kind), wrap_at: None, both_ways: false, falls_back: false, schedule, ..self }
    }

    pub(super) fn has_limit(&self) -> bool {
        self.step_max.is_some() || self.rate_max.is_some()
    }

    /// Whether a fall to this value can be one to an older total.
    pub(super) fn is_fall_back(&self, value: f64) -> bool {
        self.falls_back && value > 0.0
    }

    /// The most that the counter can move in this many steps and this time.
    pub(super) fn limit(&self, steps: f64, elapsed_ms: f64) -> Option<f64> {
        let by_rate = self.rate_max.map(|rate| rate * elapsed_ms / self.rate_per_ms as f64);
        self.step_max.map(|step| step * steps).into_iter().chain(by_rate).reduce(f64::max)
    }
}

impl IncreaseSection {
    /// Takes the two lists, which change no state that a running session needs.
    pub(crate) fn copy_kinds(&mut self, other: &Self) {
        self.restarts_on_fall.clone_from(&other.restarts_on_fall);
        self.never_restarts.clone_from(&other.never_restarts);
    }

    /// Returns the listed metrics with their kinds.
    pub(crate) fn compile_kinds(&self, errors: &mut Errors) -> Vec<(String, CounterKind)> {
        let restarting = self.restarts_on_fall.iter().map(|name| (name.clone(), CounterKind::RestartsOnFall));
        let lasting = self.never_restarts.iter().map(|name| (name.clone(), CounterKind::NeverRestarts));
        let kinds: Vec<_> = restarting.chain(lasting).collect();
        for (name, kind) in &kinds {
            if self.metrics.as_ref().is_some_and(|metrics| !metrics.contains(name)) {
                errors.add(&kind.key(), format!("{name:?} has no increase; add it to output.increase.metrics"));
            }
        }
        let key = CounterKind::NeverRestarts.key();
        for name in self.never_restarts.iter().filter(|name| self.restarts_on_fall.contains(name)) {
            errors.add(&key, format!("{name:?} is also in restarts_on_fall; remove it from one of the lists"));
        }
        let rivals =
            [("wrap_at", self.wrap_at.is_some()), ("both_ways", self.both_ways), ("falls_back", self.falls_back)];
        for (rival, is_set) in rivals {
            if is_set && !self.never_restarts.is_empty() {
                errors.add(
                    &key,
                    format!(
                        "ignores every fall, but with {rival} a counter continues from one; remove one of the keys"
                    ),
                );
            }
        }
        kinds
    }

    /// `windows` has the name of each window definition, and whether its windows follow one another without overlapping.
    pub(crate) fn compile(&self, windows: &[(Option<&str>, bool)], errors: &mut Errors) -> Option<PerMetric<Settings>> {
        for (key, number) in [("max_step", self.max_step), ("max_rate", self.max_rate), ("wrap_at", self.wrap_at)] {
            if let Some(number) = number.filter(|number| !(number.is_finite() && *number > 0.0)) {
                errors.add(&format!("output.increase.{key}"), format!("{number} must be a number above 0"));
            }
        }
        let per_key = "output.increase.max_rate_per";
        errors.out_of_place(per_key, self.max_rate_per.is_some() && self.max_rate.is_none(), "use with max_rate");
        for (key, is_set) in [("falls_back", self.falls_back), ("restarts_each", self.restarts_each.is_some())] {
            errors.out_of_place(
                &format!("output.increase.{key}"),
                is_set && self.both_ways,
                "meters without both_ways",
            );
        }
        let schedule = self.restarts_each.as_deref().and_then(|name| {
            let index = windows.iter().position(|(found, _)| *found == Some(name)).or((name == "window").then_some(0));
            let index = index.filter(|index| windows.get(*index).is_some_and(|(_, is_tiled)| *is_tiled));
            if index.is_none() {
                let message = format!(
                    "{name:?} is not the name of a tumbling or calendar [[window]]; add one for the day or shift"
                );
                errors.add("output.increase.restarts_each", message);
            }
            u8::try_from(index?).ok()
        });
        let settings = Settings {
            kind: None,
            falls_back: self.falls_back,
            schedule,
            step_max: self.max_step,
            rate_max: self.max_rate,
            rate_per_ms: errors.length_ms(per_key, self.max_rate_per.as_deref().unwrap_or("1h"))?,
            wrap_at: self.wrap_at,
            both_ways: self.both_ways,
            has_restarts: self.restarts,
            remembers_rejections: true,
        };
        Some(PerMetric { settings, metrics: self.metrics.clone() })
    }
}

impl PerMetric<Settings> {
    pub(crate) fn fingerprint(&self, canonical: &mut Canonical) {
        let Settings {
            step_max,
            rate_max,
            rate_per_ms,
            wrap_at,
            both_ways,
            has_restarts,
            falls_back,
            schedule,
            remembers_rejections: _,
            kind: _,
        } = self.settings;
        let bits = |number: Option<f64>| number.map_or(0, |number| number.to_bits().cast_signed());
        self.fingerprint_as(canonical, "output.increase", &step_max.unwrap_or(0.0).to_be_bytes());
        canonical.number("output.increase.max_rate", bits(rate_max), 0);
        canonical.number("output.increase.max_rate_per", rate_per_ms, 3_600_000);
        canonical.number("output.increase.wrap_at", bits(wrap_at), 0);
        canonical.number("output.increase.both_ways", both_ways.into(), 0);
        canonical.number("output.increase.restarts", has_restarts.into(), 0);
        canonical.number("output.increase.falls_back", falls_back.into(), 0);
        canonical.number("output.increase.restarts_each", schedule.map_or(-1, i64::from), -1);
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Increase(pub(super) ExactSum);

impl Fold for Increase {
    type Settings = Settings;

    /// Rules version 1: every fall is a restart. The `meter` module has the rules of version 2.
    fn step(&mut self, from: Point, to: Option<Point>, _: Bounds, settings: Settings) {
        let Some(to) = to else { return };
        let has_reset = to.value < from.value;
        let step = if has_reset { to.value } else { to.value - from.value };
        if step < 0.0 || settings.step_max.is_some_and(|step_max| step > step_max) {
            return;
        }
        // The floating-point difference `step` is rounded, so add its two operands separately to keep the sum exact.
        self.0.add(to.value);
        if !has_reset {
            self.0.add(-from.value);
        }
    }

    fn write_fields<'a>(&self, sink: &mut impl FieldSink<'a>, _: Settings) {
        sink.field(name!("increase"), Value::Double(self.0.rounded(1)));
    }

    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Option<Self> {
        ExactSum::decode(reader).map(Self)
    }
}
