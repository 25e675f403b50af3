//! Sends all alerts of a partition again and again, because Alertmanager forgets them when it restarts.
//!
//! Some rounds are audits. An audit compares Alertmanager's alerts with the open alarms in the state. That repairs differences
//! after a failover, a restore, lost events, or a late request of a replaced active.

use std::time::{Duration, Instant};

use hotspare_windows::store::Cursor;

use super::alerts::{Alerts, Priority};
use super::lost_cluster::LostCluster;
use crate::alert::{Labels, Listed};
use crate::event::Event;
use crate::feed::RETRY_DELAY;
use crate::messages::FeedId;
use crate::outbox::Context;
use crate::ports::{OpenAlarms, PageQuery};

/// Listing alerts is expensive for Alertmanager, so it happens in the first two rounds and then only every Nth round.
const ROUNDS_PER_AUDIT: u64 = 5;
const PAGE_SIZE: usize = 256;

enum Audit {
    Done,
    NeedsListing,
    Listing,
    NeedsPage(Option<Cursor>, Instant),
    Requested,
    /// A successor may have raised the unknown alerts. Waits for proof that this node was still the active at the listing.
    NeedsProof {
        is_partial: bool,
    },
}

pub(super) struct Rounds {
    interval: Duration,
    count: u64,
    next_at: Instant,
    audit: Audit,
    listed_at: Instant,
    /// Whether the alerts include all open alarms.
    pub(super) is_complete: bool,
    lost: Option<LostCluster>,
    /// The alerts of the lost cluster in the current audit.
    abandoned: Vec<Listed>,
}

impl Rounds {
    pub(super) fn new(interval: Duration, lost: Option<LostCluster>, now: Instant) -> Self {
        Self {
            interval,
            count: 0,
            next_at: now + interval,
            audit: Audit::NeedsListing,
            listed_at: now,
            is_complete: false,
            lost,
            abandoned: Vec::new(),
        }
    }

    /// The labels that all alerts of an audit have.
    pub(super) fn selector(&self, alerts: &Alerts) -> Labels {
        let mut selector = alerts.source.selector();
        if let Some(lost) = self.lost.as_ref().map(|lost| lost.source.selector()) {
            selector.retain(|name, value| lost.get(name) == Some(value));
        }
        selector
    }

    /// Returns whether a listing begins now.
    pub(super) fn begin_listing(&mut self) -> bool {
        let is_due = matches!(self.audit, Audit::NeedsListing);
        if is_due {
            self.audit = Audit::Listing;
        }
        is_due
    }

    fn lacks_listing(&self) -> bool {
        matches!(self.audit, Audit::NeedsListing | Audit::Listing)
    }

    pub(super) fn lacks_first_listing(&self) -> bool {
        self.lacks_listing() && !self.is_complete
    }

    pub(super) fn take_listing(&mut self, listed: &[Listed], alerts: &mut Alerts, now: Instant) {
        // Ignore a listing that arrives after the audit has begun without a listing.
        if self.lacks_listing() {
            alerts.begin_audit(listed, now);
            self.abandoned = self.lost.as_mut().map(|lost| lost.abandoned(listed, now)).unwrap_or_default();
            self.listed_at = now;
            self.audit = Audit::NeedsPage(None, now);
        }
    }

    pub(super) fn take_page(&mut self, page: Option<OpenAlarms>, alerts: &mut Alerts, now: Instant) {
        let Some(page) = page else {
            self.audit = Audit::NeedsPage(None, now + RETRY_DELAY);
            return;
        };
        for event in page.events.iter().filter_map(|text| Event::parse(text.as_bytes())) {
            alerts.match_open(&event, now);
        }
        if page.next.is_some() {
            self.audit = Audit::NeedsPage(page.next, now);
        } else {
            self.audit = Audit::NeedsProof { is_partial: page.is_partial };
            self.is_complete = true;
            if let Some(lost) = self.lost.as_mut().filter(|_| !page.is_partial) {
                lost.caught_up_at.get_or_insert(now);
            }
        }
    }

    pub(super) fn poll(&mut self, id: FeedId, alerts: &mut Alerts, cx: &mut Context<'_>) {
        let now = cx.now;
        if let Audit::NeedsPage(from, at) = self.audit
            && at <= now
        {
            self.audit = Audit::Requested;
            cx.request_page(id, PageQuery { rule: None, from, count: PAGE_SIZE });
        }
        // The tenure check runs in parallel with the page requests, because a slow Kafka delays both.
        let is_proven = !alerts.has_unknown() || cx.was_active_at(id, self.listed_at);
        if let Audit::NeedsProof { is_partial } = self.audit
            && is_proven
        {
            alerts.end_audit(is_partial, now);
            self.abandoned.drain(..).for_each(|alert| alerts.end_abandoned(&alert, now));
            self.audit = Audit::Done;
        }
        // The interval begins when the firing alerts are sent, or a slow Alertmanager would never get the resolved ones.
        if alerts.queued_rules(Priority::Firing).next().is_some() {
            self.next_at = now + self.interval;
        }
        if now < self.next_at {
            return;
        }
        self.next_at = now + self.interval;
        self.count += 1;
        alerts.resend(now);
        let is_watching = self.lost.as_ref().is_some_and(|lost| lost.is_watched);
        let is_due = is_watching || self.count == 1 || self.count.is_multiple_of(ROUNDS_PER_AUDIT);
        if matches!(self.audit, Audit::Done) && is_due {
            self.audit = Audit::NeedsListing;
        }
    }
}
