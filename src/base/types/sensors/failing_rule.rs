//! The alarm rules that cannot be evaluated. They give a problem in the status.

use serde::{Deserialize, Serialize};

/// An alarm rule whose conditions keep failing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailingRule {
    /// A lower bound on the series that the rule fails for.
    pub series: u64,
    /// One of their devices, and its error.
    pub device: String,
    pub error: String,
    /// The error without data of the device. It is for this node's metrics.
    #[serde(skip)]
    pub summary: String,
}

impl FailingRule {
    #[must_use]
    pub fn describe(&self, rule: &str) -> String {
        let Self { series, device, error, .. } = self;
        format!(
            "alarm rule {rule} keeps failing for at least {series} series, so it raises and clears nothing there. For device \
             {device:?}: {error}. Repair: correct the rule or the mapping, or test an optional field with has()"
        )
    }
}
