//! Holds an active's input at a record with a new schema id until the registry has responded.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hotspare_machine::record::InputRecord;
use hotspare_os::task;
use hotspare_os::workers::Task;
use hotspare_readings::{SchemaBundle, SchemaId};
use hotspare_replica::context::{GateState, InputGate};
use hotspare_types::{Offset, Problem};
use hotspare_windows::store::Store;

use crate::api::subject;
use crate::cache::{LookupResult, Registry};
use crate::unknown::{RecentEnds, UnknownIds};

/// The min time between consecutive requests for the same id.
const REPEAT_AFTER: Duration = Duration::from_millis(250);
/// A request without a result is reported as a problem after this time.
const OVERDUE_AFTER: Duration = Duration::from_secs(5);

/// The schema lookups of one tenure.
pub struct SchemaGate {
    registry: Arc<Registry>,
    input_end: Arc<dyn Fn() -> Option<Offset> + Send + Sync>,
    /// The schemas of the held record that have arrived.
    fetched: BTreeMap<SchemaId, Arc<SchemaBundle>>,
    unknown: UnknownIds,
    pub(crate) ends: RecentEnds,
    /// The running request, or else the last one.
    request: Option<Request>,
    /// Why the previous request for the held record failed.
    error: Option<String>,
    is_full: bool,
}

struct Request {
    id: SchemaId,
    subject: String,
    /// The offset of the held record.
    offset: Offset,
    starts_at: Instant,
    /// Returns the start of the lookup, the end offset of the input before it, and the result. `None` once it has.
    response: Option<Task<(Instant, Option<Offset>, LookupResult)>>,
}

impl SchemaGate {
    /// `input_end` requests the end offset of the input partition from Kafka.
    pub fn new(registry: Arc<Registry>, input_end: impl Fn() -> Option<Offset> + Send + Sync + 'static) -> Self {
        let (fetched, unknown, ends) = Default::default();
        Self {
            registry,
            input_end: Arc::new(input_end),
            fetched,
            unknown,
            ends,
            request: None,
            error: None,
            is_full: false,
        }
    }

    fn start_request(&mut self, id: SchemaId, subject: String, offset: Offset) {
        let previous = self.request.as_ref().filter(|previous| previous.id == id);
        let delay = previous.map_or(Duration::ZERO, |it| REPEAT_AFTER.saturating_sub(it.starts_at.elapsed()));
        let (registry, input_end) = (Arc::clone(&self.registry), Arc::clone(&self.input_end));
        let requested = subject.clone();
        let response = Some(self.registry.workers.spawn(async move {
            task::sleep(delay).await;
            let (end, at) = (input_end(), Instant::now());
            // Partitions that have come this far by then share one request.
            registry.workers.yield_now().await;
            (at, end, registry.lookup(id, &requested, at))
        }));
        self.request = Some(Request { id, subject, offset, starts_at: Instant::now() + delay, response });
    }
}

#[async_trait]
impl InputGate<Store> for SchemaGate {
    fn is_needed(&self, store: &Store) -> bool {
        store.uses_registry()
    }

    fn admit(&mut self, store: &mut Store, record: &InputRecord<'_>) -> bool {
        let missing = store.missing_schemas(record);
        if missing.is_empty() {
            return true;
        }
        if !store.accepts_schemas() {
            if !std::mem::replace(&mut self.is_full, true) {
                tracing::error!(partition = %store.partition(), "no space for more schemas; new ids become dead letters");
            }
            return true;
        }
        let is_answered =
            |id| self.fetched.contains_key(&id) || self.unknown.covers(id, record.offset, store.schema_ids());
        if let Some(id) = missing.iter().copied().find(|id| !is_answered(*id)) {
            self.error = None;
            let settings = store.settings();
            self.start_request(id, subject(settings.topic(), id, settings.input().schema_ids(record)), record.offset);
            return false;
        }
        for (id, bundle) in std::mem::take(&mut self.fetched).into_iter().filter(|(id, _)| missing.contains(id)) {
            tracing::info!(partition = %store.partition(), %id, offset = %record.offset, "new schema");
            store.add_schema(id, record.offset, &bundle);
        }
        true
    }

    async fn wait(&mut self, timeout: Duration) -> GateState {
        let Some(request) = &mut self.request else { return GateState::Open };
        let Some(response) = &mut request.response else { return GateState::Open };
        let response = task::timeout(timeout, response).await;
        request.response.take_if(|_| response.is_some());
        let Request { id, offset, starts_at, .. } = *request;
        let subject = request.subject.clone();
        let failure = match response {
            Some((_, _, Ok(Some(bundle)))) => {
                self.fetched.insert(id, bundle);
                return GateState::Open;
            }
            Some((at, end, Ok(None))) => {
                let settled = self.ends.settle(at, end.unwrap_or(offset).max(Offset(offset.0 + 1)));
                if offset < settled {
                    self.unknown.insert(id, settled);
                    return GateState::Open;
                }
                self.error = None;
                self.start_request(id, subject, offset);
                return GateState::Closed(None);
            }
            Some((_, _, Err(error))) => Some(error.to_string()),
            None => None,
        };
        if let Some(error) = failure {
            if self.error.as_ref() != Some(&error) {
                tracing::error!(%id, %offset, error, "input waits for the schema registry");
            }
            self.error = Some(error);
            self.start_request(id, subject, offset);
        }
        let overdue = (starts_at.elapsed() >= OVERDUE_AFTER).then_some("the schema registry has not responded");
        let report = |cause| Problem::SchemaRegistryUnavailable.report(format!("waits for schema {id}: {cause}"));
        GateState::Closed(self.error.as_deref().or(overdue).map(report))
    }
}
