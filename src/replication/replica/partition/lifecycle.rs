//! Decides what the task of a partition does next. Pure: events and the directive go in, and commands come out.

use std::time::{Duration, Instant};

use hotspare_types::Epoch;

use crate::control::{Directive, Duty, Order, TenureEnd};
use crate::standby::Dropped;

/// The pause before a failed tenure is tried again. If it was fenced, a legitimate successor may have done that.
const RENEW_AFTER: Duration = Duration::from_secs(1);
/// The pause after a tenure that was interrupted right after it began.
const RESUME_AFTER: Duration = Duration::from_millis(200);
/// The first and the longest pause between failed rebuilds.
const REBUILD_AFTER: (Duration, Duration) = (Duration::from_secs(1), Duration::from_mins(1));

#[derive(Default)]
pub(super) struct Lifecycle {
    state: State,
    /// The last epoch for which this process attempted a promotion, and when to try that epoch again, if at all.
    attempted: Epoch,
    renew_at: Option<Instant>,
    /// The pause that preceded the last rebuild.
    pub(super) rebuild_backoff: Duration,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    New,
    Following,
    Leading {
        since: Instant,
    },
    /// Without a replica, until this time.
    BackingOff {
        until: Instant,
        is_distrusted: bool,
    },
    Unusable,
}

pub(super) enum Event<'a> {
    /// The replica follows the changelog.
    Following,
    TenureEnded(&'a TenureEnd),
    Dropped(Dropped),
}

#[derive(Debug, PartialEq)]
pub(super) enum Command {
    Restore {
        is_distrusted: bool,
    },
    /// Wait for a new directive, at most this long. A replica follows the changelog meanwhile.
    Wait(Option<Duration>),
    /// Run a tenure. `is_renewed` means that this process has held the epoch before.
    Lead {
        order: Order,
        is_renewed: bool,
    },
}

impl Lifecycle {
    /// Returns `None` when the task is to end. `is_barred` keeps a refused promotion from being repeated.
    pub(super) fn next<O>(&mut self, directive: &Directive<O>, is_barred: bool, now: Instant) -> Option<Command> {
        let command = match (self.state, &directive.duty) {
            (_, Duty::ShutDown | Duty::Release) => return None,
            (State::New, _) => Command::Restore { is_distrusted: false },
            (State::BackingOff { until, .. }, _) if until > now => Command::Wait(Some(until - now)),
            (State::BackingOff { is_distrusted, .. }, _) => Command::Restore { is_distrusted },
            (State::Following, Duty::Lead(order)) => {
                let may_renew = !is_barred || directive.requested_restart().is_some();
                let renew_at = if may_renew { self.renew_at } else { None };
                let is_renewed = order.epoch <= self.attempted;
                if is_renewed && renew_at.is_none_or(|at| at > now) {
                    return Some(Command::Wait(renew_at.map(|at| at - now)));
                }
                self.state = State::Leading { since: now };
                self.attempted = order.epoch;
                self.renew_at = None;
                Command::Lead { order: order.clone(), is_renewed }
            }
            (State::Following | State::Leading { .. } | State::Unusable, _) => Command::Wait(None),
        };
        Some(command)
    }

    pub(super) fn on(&mut self, event: Event<'_>, now: Instant) {
        match event {
            Event::Following => self.state = State::Following,
            Event::TenureEnded(TenureEnd::Stopped | TenureEnd::Overtaken(_)) => {}
            Event::TenureEnded(TenureEnd::Interrupted(_)) => {
                self.renew_at =
                    Some(if matches!(self.tenure(now), Some((_, true))) { now } else { now + RESUME_AFTER });
            }
            Event::TenureEnded(
                TenureEnd::Fenced { .. } | TenureEnd::Barred(_) | TenureEnd::TimedOut(_) | TenureEnd::Failed(_),
            ) => {
                self.renew_at = Some(now + RENEW_AFTER);
            }
            Event::Dropped(Dropped::Unusable) => self.state = State::Unusable,
            Event::Dropped(Dropped::Rebuild { distrust, was_in_sync }) => {
                // The rebuild of a replica that never caught up is likely to fail again.
                let longer = (self.rebuild_backoff * 2).clamp(REBUILD_AFTER.0, REBUILD_AFTER.1);
                self.rebuild_backoff = if was_in_sync { Duration::ZERO } else { longer };
                self.state = State::BackingOff { until: now + self.rebuild_backoff, is_distrusted: distrust };
            }
        }
    }

    /// The epoch of the running tenure, and whether it has lasted long enough that its end calls for no pause.
    pub(super) fn tenure(&self, now: Instant) -> Option<(Epoch, bool)> {
        if let State::Leading { since } = self.state {
            Some((self.attempted, now - since >= RENEW_AFTER))
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::order;

    #[test]
    fn failed_rebuilds_wait_longer_each_time() {
        let (mut lifecycle, now) = (Lifecycle::default(), Instant::now());
        let mut pause_s = |was_in_sync| {
            lifecycle.on(Event::Dropped(Dropped::Rebuild { distrust: true, was_in_sync }), now);
            match lifecycle.next(&Directive::<()>::default(), false, now) {
                Some(Command::Wait(Some(pause))) => pause.as_secs(),
                Some(Command::Restore { is_distrusted: true }) => 0,
                other => panic!("{other:?}"),
            }
        };
        assert_eq!([false; 8].map(&mut pause_s), [1, 2, 4, 8, 16, 32, 60, 60]);
        assert_eq!([true, false].map(pause_s), [0, 1]);
    }

    #[test]
    fn an_epoch_is_tried_again_only_after_a_failure_and_not_while_it_is_barred() {
        let (mut lifecycle, begin) = (Lifecycle::default(), Instant::now());
        let mut run = |epoch, is_barred, second, end: TenureEnd| {
            let now = begin + Duration::from_secs(second);
            lifecycle.on(Event::Following, now);
            let directive = Directive { duty: Duty::Lead(order(epoch, "ours")), ..Directive::<()>::default() };
            let Command::Lead { is_renewed, .. } = lifecycle.next(&directive, is_barred, now)? else { return None };
            lifecycle.on(Event::TenureEnded(&end), now);
            Some(is_renewed)
        };
        let failed = || TenureEnd::Failed(String::new());
        assert_eq!([run(1, false, 0, failed()), run(1, false, 0, failed())], [Some(false), None]);
        assert_eq!([run(1, true, 1, failed()), run(1, false, 1, TenureEnd::Stopped)], [None, Some(true)]);
        assert_eq!([run(1, false, 9, failed()), run(2, true, 9, failed())], [None, Some(false)]);
    }
}
