//! How many requests of each class are answered at the same time, so that no class keeps another out.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::{Body, Bytes, HttpBody};
use axum::http::Method;
use http_body::{Frame, SizeHint};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::Rules;
use super::idle::Asked;
use super::problem::Problem;

/// What a request is about. Each class has places of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Class {
    Health,
    Scrape,
    Act,
    Wait,
    Query,
    Events,
    Other,
}

impl Class {
    const ALL: [Self; 7] = [Self::Health, Self::Scrape, Self::Act, Self::Wait, Self::Query, Self::Events, Self::Other];

    /// The class of a route, as the router writes it.
    pub(super) fn of(method: &Method, route: &str) -> Self {
        match route {
            "/livez" | "/readyz" | "/startupz" | "/active" | "/standby" => Self::Health,
            "/metrics" => Self::Scrape,
            "/v1/operations/{id}" => Self::Wait,
            "/v1/windows" => Self::Query,
            "/v1/events" => Self::Events,
            _ if !method.is_safe() => Self::Act,
            _ => Self::Other,
        }
    }

    /// What its requests are called, the setting that bounds them, and how many it permits.
    fn limit(self, rules: &Rules) -> (&'static str, &'static str, usize) {
        match self {
            Self::Health => ("health checks", "requests", rules.requests_max),
            Self::Scrape => ("scrapes", "requests", rules.requests_max),
            Self::Act => ("changes", "requests", rules.requests_max),
            Self::Wait => ("waits for operations", "requests", rules.requests_max),
            Self::Query => ("queries", "queries", rules.queries_max),
            Self::Events => ("event streams", "events", rules.events_max),
            Self::Other => ("reads", "requests", rules.requests_max),
        }
    }
}

/// The places of all classes.
pub(super) struct Places([Arc<Semaphore>; Class::ALL.len()]);

impl Places {
    pub(super) fn new(rules: &Rules) -> Self {
        Self(Class::ALL.map(|class| Arc::new(Semaphore::new(class.limit(rules).2))))
    }

    /// A place for a request of this class, if one is free.
    pub(super) fn take(&self, class: Class, rules: &Rules) -> Result<OwnedSemaphorePermit, Problem> {
        Arc::clone(&self.0[class as usize]).try_acquire_owned().map_err(|_| {
            let (name, key, max) = class.limit(rules);
            let detail = format!("{max} {name} are being answered, the most that http.{key}_max permits; try again");
            Problem::unavailable("overloaded", detail)
        })
    }
}

/// A body that holds its place until it is sent, be it a line or a stream of hours.
pub(super) struct Placed {
    pub(super) body: Body,
    pub(super) _place: OwnedSemaphorePermit,
    pub(super) _asked: Option<Asked>,
}

impl HttpBody for Placed {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
