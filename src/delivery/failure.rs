//! Why a receiver has not accepted a request, and how long to wait then.

use std::time::Duration;

pub(crate) const BACKOFF_MIN: Duration = Duration::from_millis(50);
pub(crate) const BACKOFF_MAX: Duration = Duration::from_secs(5);
const RETRY_AFTER_MAX: Duration = Duration::from_mins(5);

#[derive(Clone, Debug)]
pub struct Failure {
    /// `None` without a response.
    pub status: Option<u16>,
    pub retry_after: Option<Duration>,
    pub text: String,
}

impl From<String> for Failure {
    fn from(text: String) -> Self {
        Self { status: None, retry_after: None, text }
    }
}

impl Failure {
    /// A timeout or a rate limit.
    pub(crate) fn is_overload(&self) -> bool {
        matches!(self.status, None | Some(408 | 429 | 504))
    }

    /// Whether the receiver is up, so that the content of the request may be the cause.
    pub(crate) fn is_refusal(&self) -> bool {
        !self.is_overload() && !matches!(self.status, Some(502 | 503))
    }

    pub(crate) fn requested_pause(&self) -> Duration {
        self.retry_after.unwrap_or_default().min(RETRY_AFTER_MAX)
    }
}

/// The pause that follows this one.
pub(crate) fn backoff(last: Duration, max: Duration) -> Duration {
    (last * 2).max(BACKOFF_MIN).min(max)
}
