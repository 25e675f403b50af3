//! Limits concurrent requests per class (health probes, scrapes, queries and so on), so that one class cannot starve another.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::{Body, Bytes, HttpBody};
use axum::http::Method;
use http_body::{Frame, SizeHint};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::ServerOptions;
use super::error::HttpError;
use super::idle::InFlightRequest;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestClass {
    Health,
    Scrape,
    Operation,
    Wait,
    Query,
    Events,
    Other,
}

impl RequestClass {
    const ALL: [Self; 7] =
        [Self::Health, Self::Scrape, Self::Operation, Self::Wait, Self::Query, Self::Events, Self::Other];

    /// Classifies a request by its method and route pattern.
    pub(super) fn of(method: &Method, route: &str) -> Self {
        match route {
            "/livez" | "/readyz" | "/startupz" | "/active" | "/standby" => Self::Health,
            "/metrics" => Self::Scrape,
            "/v1/operations/{id}" => Self::Wait,
            "/v1/windows" | "/v1/alarms" => Self::Query,
            "/v1/events" | "/v1/outputs" | "/v1/alarm-events" => Self::Events,
            _ if !method.is_safe() => Self::Operation,
            "/v1/devices" | "/v1/devices/missing" | "/v1/devices/unlisted" => Self::Query,
            _ => Self::Other,
        }
    }

    /// Returns the request class's name for error messages, the `*` part of its `http.*_max` setting, and its concurrency limit.
    fn limit(self, options: &ServerOptions) -> (&'static str, &'static str, usize) {
        match self {
            Self::Health => ("health checks", "requests", options.requests_max),
            Self::Scrape => ("scrapes", "requests", options.requests_max),
            Self::Operation => ("changes", "requests", options.requests_max),
            Self::Wait => ("waits for operations", "requests", options.requests_max),
            Self::Query => ("queries", "queries", options.queries_max),
            Self::Events => ("event streams", "events", options.events_max),
            Self::Other => ("reads", "requests", options.requests_max),
        }
    }
}

pub(super) struct Permits([Arc<Semaphore>; RequestClass::ALL.len()]);

impl Permits {
    pub(super) fn new(options: &ServerOptions) -> Self {
        Self(RequestClass::ALL.map(|class| Arc::new(Semaphore::new(class.limit(options).2))))
    }

    pub(super) fn try_acquire(
        &self,
        class: RequestClass,
        options: &ServerOptions,
    ) -> Result<OwnedSemaphorePermit, HttpError> {
        Arc::clone(&self.0[class as usize]).try_acquire_owned().map_err(|_| {
            let (name, key, max) = class.limit(options);
            let detail = format!("{max} {name} are in progress, which is the limit of http.{key}_max; try again");
            HttpError::unavailable("overloaded", detail)
        })
    }
}

/// A response body that holds its permit until the last byte is sent, which takes hours for an event stream.
pub(super) struct BodyWithPermit {
    pub(super) body: Body,
    pub(super) _permit: OwnedSemaphorePermit,
    pub(super) _in_flight: Option<InFlightRequest>,
}

impl HttpBody for BodyWithPermit {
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
