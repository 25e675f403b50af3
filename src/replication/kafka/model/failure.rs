//! How a request to the modelled broker fails.

use super::Code;
use crate::error::LogError;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The request may or may not have taken effect.
    #[error("no response")]
    NoResponse,
    #[error("broker refused with {0}")]
    Refused(#[from] Code),
}

impl From<Failure> for LogError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Refused(Code::OffsetOutOfRange) => Self::OffsetOutOfRange { offset: -1 },
            failure => Self::unavailable(failure.to_string()),
        }
    }
}
