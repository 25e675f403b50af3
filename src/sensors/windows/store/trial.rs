//! What `try` and `config init` learn from a store beyond its outputs.

use hotspare_readings::Reader;
use hotspare_types::sensors::DeviceTroubles;

use super::Store;

/// How an alarm rule has fared in this process.
#[derive(Clone, Debug, Default)]
pub struct RuleCounts {
    pub evaluated: u64,
    /// How often `raise` was true.
    pub matched: u64,
    pub raised: u64,
    pub failed: u64,
    pub first_failure: Option<String>,
}

impl Store {
    /// From now on, [`Self::rule_counts`] counts more than failures.
    pub fn count_matches(&mut self) {
        self.engine.count_matches();
    }

    #[must_use]
    pub fn rule_counts(&self, rule: &str) -> RuleCounts {
        let matches = self.engine.alarms().matches(rule);
        let failures = self.engine.alarms().failures(rule);
        RuleCounts {
            evaluated: matches.evaluated,
            matched: matches.matched,
            raised: matches.raised,
            failed: failures.map_or(0, |failures| failures.count),
            first_failure: failures.and_then(|failures| failures.first.as_ref()).map(ToString::to_string),
        }
    }

    #[must_use]
    pub fn device_troubles(&self) -> DeviceTroubles {
        self.engine.device_troubles(&self.settings)
    }

    /// The decoder, which has the schemas of the state.
    pub fn reader(&mut self) -> &mut Reader {
        &mut self.reader
    }
}
