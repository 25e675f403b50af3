//! The alarms of one series or device, and their deadlines.

pub(super) mod expiry;

use std::sync::Arc;

use hotspare_readings::Candidate;
use hotspare_readings::scan::is_equal;

use self::expiry::{Expired, WaitEnd};
use super::condition::Inputs;
use super::event::Event;
use super::latest::{Gap, Latest, Pace};
use super::order::{Disorder, Followed, Heard};
use super::rules::{Alarms, Kind, Rule, SignOfLife};
use super::selection::Selection;

/// Names a series, or without a metric a device. Subjects with equal deadlines go in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SubjectKey<'a> {
    pub(crate) device: &'a str,
    pub(crate) metric: Option<&'a str>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Subject {
    /// The arrival of the last new reading.
    pub(crate) active_ms: i64,
    /// The time of the last sign of life, if that came before the subject was watched.
    pub(crate) heard_ms: Option<i64>,
    /// Whether the subject has been silent for longer than `retention`.
    pub(crate) is_dead: bool,
    /// The number of changes that the settings had when the subject was last written.
    pub(crate) settings_changes: u32,
    /// Kept only for rules with another `sign_of_life`. Until the next record, the active time stands in.
    pub(crate) signs: Option<Box<Signs>>,
    /// The hash of the device's row, as the subject has last followed it.
    pub(crate) row_hash: u64,
    /// What the device table means for the rules, in order of name. Never empty.
    pub(crate) exclusions: Option<Arc<[Exclusion]>>,
    pub(crate) followed: Option<Followed>,
    pub(crate) disorder: Option<Box<Disorder>>,
    /// What a device holds for the rules that read `latest`.
    pub(crate) latest: Option<Box<Latest>>,
    pub(crate) expired: Option<Box<Expired>>,
    pub(crate) labels: Box<[u8]>,
    pub(crate) selection: Selection,
    /// The number of alarms that were raised.
    pub(crate) raises: u64,
    /// The number of alarms on windows. They have their own count, because a replay can close a window one reading later.
    pub(crate) window_raises: u64,
    /// The open alarms and running durations, in order of name.
    pub(crate) alarms: Vec<Alarm>,
}

/// Says that the device table keeps a rule from watching a subject, or did so after the last sign of life.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Exclusion {
    pub(crate) rule: Arc<str>,
    /// Silence counts from this time.
    pub(crate) ended_ms: Option<i64>,
}

/// The arrivals of a subject's last record, and of its last counted reading.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Signs {
    pub(crate) record_ms: i64,
    pub(crate) counted_ms: i64,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Alarm {
    pub(crate) rule: Arc<str>,
    pub(crate) kind: Kind,
    pub(crate) since_ms: i64,
    /// `None` while the duration runs.
    pub(crate) raised: Option<Raised>,
    /// Only for a duration on `latest`.
    pub(crate) pace: Option<Pace>,
}

impl Alarm {
    /// The start of the running `for` or `clear_for`.
    fn waiting_since_ms(&self) -> Option<i64> {
        self.raised.as_ref().map_or(Some(self.since_ms), |raised| raised.clearing_ms)
    }

    pub(super) fn has_duration(&self) -> bool {
        self.waiting_since_ms().is_some()
    }

    /// Whether this is a running duration on the readings of a series.
    pub(crate) fn is_waiting(&self) -> bool {
        self.kind == Kind::Readings && self.has_duration()
    }

    /// Moves the running duration, if any, with a clock that has stepped.
    pub(super) fn move_duration(&mut self, step_ms: i64) {
        let since_ms = match &mut self.raised {
            Some(raised) => raised.clearing_ms.as_mut(),
            None => Some(&mut self.since_ms),
        };
        for time_ms in since_ms.into_iter().chain(self.pace.as_mut().map(|pace| &mut pace.time_ms)) {
            *time_ms = time_ms.saturating_add(step_ms);
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Raised {
    pub(crate) time_ms: i64,
    pub(crate) number: u64,
    pub(crate) value: Option<f64>,
    /// The JSON object of the event's labels. Rules version 3 does not keep it.
    pub(crate) labels: Option<Arc<str>>,
    /// The JSON object of the cells that the rule has read.
    pub(crate) cells: Option<Arc<str>>,
    /// The JSON object of the values that the rule has read as `latest`.
    pub(crate) latest: Option<Arc<str>>,
    /// The start of the running `clear_for`.
    pub(crate) clearing_ms: Option<i64>,
    /// The time of the first change of the device table after which that duration was running.
    pub(crate) clearing_change_ms: Option<i64>,
}

impl<'a> SubjectKey<'a> {
    pub(super) fn inputs(self, labels: &'a [u8]) -> Inputs<'a> {
        Inputs { device: self.device, metric: self.metric.unwrap_or_default(), labels, ..Inputs::default() }
    }

    /// The device and then the series of a candidate, as far as it names them.
    pub(crate) fn named_by(candidate: &'a Candidate<'_>) -> impl Iterator<Item = Self> {
        let metrics = [None].into_iter().chain(candidate.metric.map(Some));
        metrics.filter_map(|metric| Some(Self { device: candidate.device()?, metric }))
    }
}

/// What happens at a deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Deadline {
    /// These hold the index of the rule.
    Expiry(usize),
    Rule(usize),
    Forget,
    MarkDead,
}

impl Subject {
    #[inline]
    pub(crate) fn exclusions(&self) -> &[Exclusion] {
        self.exclusions.as_deref().unwrap_or_default()
    }

    #[inline]
    pub(super) fn exclusion(&self, rule: &Rule) -> Option<&Exclusion> {
        self.exclusions().iter().find(|exclusion| exclusion.rule == rule.name)
    }

    /// The result of the rule's `only`, or `None` if that reads an absent label.
    #[inline]
    pub(super) fn is_selected(&self, key: SubjectKey<'_>, alarms: &Alarms, rule: &Rule, labels: &[u8]) -> Option<bool> {
        let Some(only) = &rule.only else { return Some(true) };
        if rule.is_selected_by_table {
            return Some(self.exclusion(rule).is_none_or(|exclusion| exclusion.ended_ms.is_some()));
        }
        alarms.dialect.selects(only, key.inputs(labels))
    }

    #[inline]
    pub(super) fn alarm(&self, rule: &Rule) -> Option<&Alarm> {
        self.alarms.iter().find(|alarm| alarm.rule == rule.name)
    }

    #[inline]
    pub(super) fn is_open(&self, rule: &Rule) -> bool {
        self.alarm(rule).is_some_and(|alarm| alarm.raised.is_some())
    }

    /// The newest reading that a rule has read. `None` while it lacks one.
    #[inline]
    pub(crate) fn newest(&self, rule: &Rule) -> Option<Followed> {
        match rule.kind {
            _ if self.lacks_grounds(rule) => None,
            Kind::Latest => self.latest.as_ref()?.newest(&rule.latest_metrics, &rule.awaited_metrics),
            _ => self.followed,
        }
    }

    /// The followed reading, and those that a device holds for each metric.
    pub(crate) fn all_followed(&self) -> impl Iterator<Item = Followed> {
        let values = self.latest.iter().flat_map(|latest| &latest.values);
        values.map(|held| held.followed).chain(self.followed)
    }

    pub(super) fn latest_json(&self, rule: &Rule) -> Option<String> {
        Some(self.latest_for(rule)?.json(&rule.latest_metrics))
    }

    /// The labels that a rule sees between two readings.
    pub(super) fn labels_of(&self, rule: &str) -> &[u8] {
        self.latest.as_ref().and_then(|latest| latest.labels_of(rule)).unwrap_or(&self.labels)
    }

    pub(crate) fn gaps(&self) -> &[Gap] {
        self.latest.as_ref().map_or(&[], |latest| &latest.gaps)
    }

    /// The start of the running duration.
    #[inline]
    pub(super) fn pending_since_ms(&self, rule: &Rule) -> Option<i64> {
        self.alarm(rule).filter(|alarm| alarm.raised.is_none()).map(|alarm| alarm.since_ms)
    }

    /// The event time at which the running `for` or `clear_for` ends.
    #[inline]
    pub(super) fn duration_end_ms(&self, rule: &Rule) -> Option<i64> {
        let alarm = self.alarm(rule)?;
        let wait_ms = if alarm.raised.is_some() { rule.clear_wait_ms } else { rule.wait_ms };
        Some(alarm.waiting_since_ms()?.saturating_add(wait_ms))
    }

    pub(super) fn raised_mut(&mut self, rule: &Rule) -> Option<&mut Raised> {
        self.alarms.iter_mut().find(|alarm| alarm.rule == rule.name)?.raised.as_mut()
    }

    /// Whether a reading changes nothing in this device. That is so for most readings of a record after the first.
    #[inline]
    pub(crate) fn has_heard(&self, heard: &Heard<'_>) -> bool {
        self.followed.is_some_and(|it| it.time_ms == heard.reading.time_ms && it.arrival_ms == heard.arrival_ms)
            && self.disorder.is_none()
            && !heard.is_untimed
            && is_equal(&self.labels, heard.reading.labels)
    }

    /// Moves the followed reading and the running durations to a clock that has stepped, so that the real time counts.
    #[cold]
    pub(super) fn step_clock(&mut self, heard: &Heard<'_>) {
        let Some(last) = self.followed.as_mut() else { return };
        let time_ms = heard.reading.time_ms - last.elapsed_ms(heard.arrival_ms);
        for alarm in self.alarms.iter_mut().filter(|alarm| alarm.is_waiting()) {
            alarm.move_duration(time_ms.saturating_sub(last.time_ms));
        }
        last.time_ms = time_ms;
    }

    /// Moves all later arrivals back to this time.
    pub(crate) fn set_back(&mut self, to_ms: i64) {
        self.active_ms = self.active_ms.min(to_ms);
        let values = self.latest.iter_mut().flat_map(|latest| &mut latest.values);
        let values = values.map(|held| (Some(&mut held.followed), &mut held.disorder));
        for (followed, disorder) in values.chain([(self.followed.as_mut(), &mut self.disorder)]) {
            if let Some(followed) = followed {
                followed.arrival_ms = followed.arrival_ms.min(to_ms);
            }
            if let Some(disorder) = disorder {
                disorder.behind.take_if(|behind| behind.anchor.arrival_ms > to_ms);
            }
        }
        for held in self.latest.iter_mut().flat_map(|latest| &mut latest.values) {
            held.passed_over.take_if(|reading| reading.arrival_ms > to_ms);
        }
        for pace in self.alarms.iter_mut().flat_map(|alarm| &mut alarm.pace) {
            pace.arrival_ms = pace.arrival_ms.min(to_ms);
        }
        for exclusion in self.exclusions.iter_mut().flat_map(Arc::make_mut) {
            exclusion.ended_ms = exclusion.ended_ms.map(|ended_ms| ended_ms.min(to_ms));
        }
        if let Some(signs) = &mut self.signs {
            signs.record_ms = signs.record_ms.min(to_ms);
            signs.counted_ms = signs.counted_ms.min(to_ms);
        }
    }

    pub(super) fn last_sign_ms(&self, sign: SignOfLife) -> i64 {
        match (sign, &self.signs) {
            (SignOfLife::AnyRecord, Some(signs)) => signs.record_ms,
            (SignOfLife::CountedReading, Some(signs)) => signs.counted_ms,
            _ => self.active_ms,
        }
    }

    /// The arrival of the last thing that the subject has noted.
    pub(crate) fn last_heard_ms(&self) -> i64 {
        self.last_sign_ms(SignOfLife::AnyRecord)
    }

    /// Where a dead subject stands in the order of eviction.
    #[inline]
    pub(crate) fn dead_rank(&self) -> Option<i64> {
        self.is_dead.then(|| self.last_heard_ms())
    }

    pub(crate) fn open_alarms(&self) -> impl Iterator<Item = &Alarm> {
        self.alarms.iter().filter(|alarm| alarm.raised.is_some())
    }

    /// The `raised` event of an open alarm.
    pub(crate) fn event<'a>(&'a self, key: SubjectKey<'a>, alarm: &'a Alarm) -> Option<Event<'a>> {
        let Raised { time_ms, number, value, ref labels, ref cells, ref latest, .. } = *alarm.raised.as_ref()?;
        Some(Event {
            rule: &alarm.rule,
            is_raised: true,
            reason: if alarm.kind == Kind::Silence { "silence" } else { "condition" },
            device: key.device,
            metric: key.metric,
            time_ms,
            since_ms: alarm.since_ms,
            raised_ms: time_ms,
            number,
            value,
            labels: self.labels_of(&alarm.rule),
            raised_labels: labels.as_deref(),
            cells: cells.as_deref(),
            latest: latest.as_deref(),
        })
    }

    /// The first deadline of a value. That of a series matters only to an open alarm or a duration.
    pub(crate) fn expiry(
        &self,
        alarms: &Alarms,
        key: SubjectKey<'_>,
        wait_end: WaitEnd<'_>,
    ) -> Option<(i64, Deadline)> {
        let rules = alarms.rules().iter().enumerate();
        let rules = rules
            .filter(|(_, rule)| rule.watches(key.metric) && (rule.kind == Kind::Latest || self.alarm(rule).is_some()));
        rules
            .flat_map(|(index, rule)| {
                self.ageing(rule, wait_end).map(move |value| (value.due_ms, Deadline::Expiry(index)))
            })
            .min()
    }

    /// The first other deadline. `wait_end` gets the rule, if any, and the start and the length of a wait. It returns `None` if
    /// the wait is held.
    pub(crate) fn deadline(
        &self,
        alarms: &Alarms,
        key: SubjectKey<'_>,
        wait_end: impl Fn(Option<&Rule>, i64, i64) -> Option<i64>,
    ) -> Option<(i64, Deadline)> {
        let rules = alarms.rules().iter().enumerate().filter(|(_, rule)| rule.watches(key.metric));
        let raises = rules.filter_map(|(index, rule)| {
            let (start_ms, wait_ms) = match rule.kind {
                Kind::Silence
                    if !self.is_open(rule) && self.is_selected(key, alarms, rule, &self.labels) == Some(true) =>
                {
                    let selected_ms = self.exclusion(rule).and_then(|exclusion| exclusion.ended_ms);
                    (selected_ms.unwrap_or(self.last_sign_ms(rule.sign_of_life)), rule.wait_ms)
                }
                Kind::Readings => {
                    let (end_ms, followed) = self.duration_end_ms(rule).zip(self.followed)?;
                    (followed.arrival_ms, end_ms.saturating_sub(followed.time_ms))
                }
                Kind::Latest => {
                    let (end_ms, pace) = self.duration_end_ms(rule).zip(self.alarm(rule)?.pace)?;
                    (pace.arrival_ms, end_ms.saturating_sub(pace.time_ms))
                }
                Kind::Silence | Kind::Windows(_) => return None,
            };
            Some((wait_end(Some(rule), start_ms, wait_ms)?, Deadline::Rule(index)))
        });
        // Cleared alarms count too, so that no window can bring this deadline forward.
        let has_alarms = self.raises > 0 || self.window_raises > 0 || self.alarms.iter().any(Alarm::is_waiting);
        let kept_ms = alarms.kept_ms(has_alarms || self.exclusions.is_some() || self.latest.is_some());
        // A subject that is kept for its open alarm still gives way to new ones at a limit.
        let (forget_ms, death_ms) =
            if alarms.keeps_open_alarms && self.alarms.iter().any(|alarm| alarm.raised.is_some()) {
                (None, Some(kept_ms))
            } else {
                (Some(kept_ms), alarms.dead_after_ms().filter(|wait_ms| *wait_ms < kept_ms))
            };
        let end_of = |wait_ms| wait_end(None, self.last_heard_ms(), wait_ms);
        let forget = forget_ms.and_then(end_of).map(|due_ms| (due_ms, Deadline::Forget));
        let death = death_ms.filter(|_| !self.is_dead).and_then(end_of);
        raises.chain(forget).chain(death.map(|due_ms| (due_ms, Deadline::MarkDead))).min()
    }

    /// Whether some rule of this name and kind still watches the subject.
    pub(super) fn is_watched(alarm: &Alarm, alarms: &Alarms, metric: Option<&str>) -> bool {
        alarms.watching(metric).any(|rule| rule.name == alarm.rule && rule.kind == alarm.kind)
    }

    pub(crate) fn has_removed_rules(&self, alarms: &Alarms, metric: Option<&str>) -> bool {
        !self.alarms.iter().all(|alarm| Self::is_watched(alarm, alarms, metric))
    }
}
