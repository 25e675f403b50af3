//! Shares the lookups of a process, and limits their rate.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hotspare_config::sections::EndpointSection;
use hotspare_os::sync::Mutex;
use hotspare_os::thread;
use hotspare_os::workers::Workers;
use hotspare_readings::{SchemaBundle, SchemaId};

use crate::api;
use crate::http::RegistryError;

/// The pause after a request that found no schema.
const PAUSE_AFTER_MISS: Duration = Duration::from_millis(50);
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
const CACHED_MAX: usize = 64;

pub(crate) type LookupResult = Result<Option<Arc<SchemaBundle>>, RegistryError>;

/// A registry to which this process sends one request at a time.
pub struct Registry {
    settings: EndpointSection,
    recent: Mutex<RecentLookups>,
    /// Runs the lookups of all partitions, which block.
    pub(crate) workers: Workers,
}

#[derive(Default)]
struct RecentLookups {
    /// The id and subject, the start and the result of each request, newest first.
    results: VecDeque<((SchemaId, String), Instant, LookupResult)>,
    warned_at: Option<Instant>,
}

impl Registry {
    #[must_use]
    pub fn new(settings: &EndpointSection) -> Self {
        Self { settings: settings.clone(), recent: Mutex::default(), workers: Workers::new("registry", 2) }
    }

    /// Returns the schema, or `None` if each instance lacked it at some moment after `called_at`.
    pub(crate) fn lookup(&self, id: SchemaId, subject: &str, called_at: Instant) -> LookupResult {
        let key = (id, subject.to_owned());
        let mut recent = self.recent.lock();
        if let Some((_, at, result)) = recent.results.iter().find(|(other, ..)| *other == key)
            && (*at > called_at || matches!(result, Ok(Some(_))))
        {
            return result.clone();
        }
        if let Some((_, at, Ok(None) | Err(_))) = recent.results.front() {
            thread::sleep(PAUSE_AFTER_MISS.saturating_sub(at.elapsed()));
        }
        let (at, result) = (Instant::now(), api::fetch(&self.settings, id, subject));
        if let Ok(Err(reason)) = &result
            && recent.warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL)
        {
            tracing::warn!(%id, reason, "no usable schema; unless it appears within seconds, its records become dead letters");
            recent.warned_at = Some(at);
        }
        let result = result.map(|lookup| lookup.ok().map(Arc::new));
        recent.results.push_front((key, at, result.clone()));
        recent.results.truncate(CACHED_MAX);
        result
    }
}
