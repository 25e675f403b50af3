//! Exports failovers as OpenTelemetry traces over OTLP/HTTP: a root span and one span per phase.
//!
//! Spans are built from the replicated history, not from local clocks. The Raft leader exports the phases up to its
//! decision; the successor exports the later phases and the root span. Ids are derived from cluster, partition and
//! epoch, so the spans of both nodes form one trace.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use async_trait::async_trait;
use hotspare_cluster_agent::Cluster;
use hotspare_cluster_core::history::{EventKind, EventResult, HistoryEvent};
use hotspare_types::{EventId, WallTime};
use opentelemetry::trace::{SpanContext, SpanId, SpanKind, Status, TraceFlags, TraceId, TraceState};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use opentelemetry_otlp::{ExporterBuildError, SpanExporter, WithExportConfig, WithHttpConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{
    BatchConfigBuilder, BatchSpanProcessor, SpanData, SpanEvents, SpanLinks, SpanProcessor,
};
use sha2::{Digest, Sha256};
use tokio::sync::watch;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The batching delay is short because a killed process loses its unsent spans.
const SEND_EVERY: Duration = Duration::from_millis(500);
const SEND_TIMEOUT: Duration = Duration::from_secs(5);

/// Builds the spans of a failover that this node exports, as the Raft leader or as the successor.
#[derive(Clone, Debug)]
struct SpanBuilder {
    cluster_id: String,
    slot: String,
    is_leader: bool,
}

/// Exports spans for the history events that end after start-up.
pub(super) struct Traces {
    processor: BatchSpanProcessor,
    started_at: WallTime,
    /// Sequence numbers of the events that were exported or skipped; `None` until the history is loaded.
    exported: Option<BTreeSet<u64>>,
}

impl Traces {
    /// `endpoint` is the collector's URL, such as `http://127.0.0.1:4318/v1/traces`.
    pub(super) fn new(endpoint: &str, cluster: &str, slot: &str) -> Result<Self, ExporterBuildError> {
        let exporter = SpanExporter::builder()
            .with_http()
            .with_http_client(BlockingClient::new())
            .with_endpoint(endpoint)
            .build()?;
        let batches = BatchConfigBuilder::default().with_scheduled_delay(SEND_EVERY).build();
        let mut processor = BatchSpanProcessor::builder(exporter).with_batch_config(batches).build();
        processor.set_resource(
            &Resource::builder_empty()
                .with_attributes([
                    KeyValue::new("service.name", "hotspare"),
                    KeyValue::new("service.namespace", cluster.to_owned()),
                    KeyValue::new("service.instance.id", slot.to_owned()),
                    KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
                ])
                .build(),
        );
        Ok(Self { processor, started_at: WallTime(hotspare_os::wall_clock_ms()), exported: None })
    }

    /// Polls the history until `ended` is set, then flushes the remaining spans.
    pub(super) async fn run(mut self, cluster: Cluster, mut ended: watch::Receiver<bool>) {
        let mut tick = tokio::time::interval(POLL_INTERVAL);
        loop {
            tokio::select! {
                _ = ended.wait_for(|ended| *ended) => break,
                _ = tick.tick() => self.export_new_events(&cluster),
            }
        }
        self.export_new_events(&cluster);
        let flush = tokio::task::spawn_blocking(move || self.processor.shutdown_with_timeout(SEND_TIMEOUT));
        if let Ok(Err(error)) = flush.await {
            tracing::warn!(%error, "cannot flush the remaining traces");
        }
    }

    fn export_new_events(&mut self, cluster: &Cluster) {
        let (view, events) = (cluster.view(), cluster.history());
        let builder = SpanBuilder { cluster_id: view.cluster_id, slot: view.slot, is_leader: view.is_leader };
        let Some(exported) = &mut self.exported else {
            // Skip events that ended before this process started. They are known only once the Raft log has been
            // applied.
            if view.leader.is_some() && view.applied_index == view.committed_index {
                self.exported = Some(ended_before(&events, self.started_at));
            }
            return;
        };
        for event in events.iter().filter(|event| event.result != EventResult::Pending) {
            if exported.insert(event.seq) {
                builder.spans(event).into_iter().for_each(|span| self.processor.on_end(span));
            }
        }
        if let Some(oldest) = events.first() {
            *exported = exported.split_off(&oldest.seq);
        }
    }
}

/// The sequence numbers of the events that are older than this process. A failover can begin and end before the first poll.
fn ended_before(events: &[HistoryEvent], started_at: WallTime) -> BTreeSet<u64> {
    let is_old = |event: &&HistoryEvent| event.result != EventResult::Pending && event.at < started_at;
    events.iter().filter(is_old).map(|event| event.seq).collect()
}

impl SpanBuilder {
    fn spans(&self, event: &HistoryEvent) -> Vec<SpanData> {
        if event.kind == EventKind::Initial {
            return Vec::new();
        }
        let phases = event.phases_ms;
        let before = [
            ("prepare", phases.prepare),
            ("last_commit", phases.last_commit),
            ("detect", phases.detect),
            ("held", phases.held),
            ("elect", phases.elect),
            ("decide", phases.decide),
        ];
        let after = [("fence", phases.fence), ("catch_up", phases.catch_up), ("first_output", phases.first_output)];
        let is_successor = event.to.slot.0 == self.slot;
        // `event.at` is the time of the leader's decision, so the earlier phases end at that time.
        let decided_ms = millis(event.at.0);
        let begin_ms = decided_ms - phases.prepare - phases.last_commit - phases.detect - phases.held - phases.elect;
        let mut spans = Vec::new();
        let mut at_ms = begin_ms;
        for (is_mine, phases) in [(self.is_leader, &before[..]), (is_successor, &after[..])] {
            for (name, took_ms) in phases {
                if is_mine && *took_ms > 0.0 {
                    spans.push(self.span(event, name, at_ms, at_ms + took_ms));
                }
                at_ms += took_ms;
            }
        }
        if is_successor {
            let end_ms = at_ms.max(begin_ms + event.total_ms.unwrap_or(0.0));
            spans.push(self.span(event, "", begin_ms, end_ms));
        }
        spans
    }

    /// Builds the span of a phase, or the root span if `phase` is empty.
    fn span(&self, event: &HistoryEvent, phase: &str, begin_ms: f64, end_ms: f64) -> SpanData {
        let event_id = EventId(event.partition, event.epoch).to_string();
        let id = |name: &str| Sha256::digest(format!("{}/{event_id}/{name}", self.cluster_id));
        let (trace, root, own) = (id("trace"), id(""), id(phase));
        let span_id = |digest: &[u8]| SpanId::from_bytes(truncate(digest));
        let is_root = phase.is_empty();
        let kind = serialized_name(&event.kind);
        let mut attributes = vec![KeyValue::new("hotspare.event_id", event_id)];
        if is_root {
            attributes.extend([
                KeyValue::new("hotspare.partition", i64::from(event.partition.0)),
                KeyValue::new("hotspare.epoch", event.epoch.0.cast_signed()),
                KeyValue::new("hotspare.reason", serialized_name(&event.reason)),
                KeyValue::new("hotspare.result", serialized_name(&event.result)),
                KeyValue::new("hotspare.from", event.from.as_ref().map_or(String::new(), |from| from.slot.0.clone())),
                KeyValue::new("hotspare.to", event.to.slot.0.clone()),
                KeyValue::new("hotspare.records_caught_up", event.records_caught_up.cast_signed()),
                KeyValue::new("hotspare.readings_replayed", event.readings_replayed.cast_signed()),
            ]);
        }
        let status = match (&event.result, is_root) {
            (EventResult::Failed, true) => Status::error(event.error.clone().unwrap_or_default()),
            _ => Status::Unset,
        };
        SpanData {
            span_context: SpanContext::new(
                TraceId::from_bytes(truncate(&trace)),
                span_id(&own),
                TraceFlags::SAMPLED,
                false,
                TraceState::default(),
            ),
            parent_span_id: if is_root { SpanId::INVALID } else { span_id(&root) },
            parent_span_is_remote: false,
            span_kind: SpanKind::Internal,
            name: if is_root { kind.into() } else { format!("{kind} {phase}").into() },
            start_time: time(begin_ms),
            end_time: time(end_ms),
            attributes,
            dropped_attributes_count: 0,
            events: SpanEvents::default(),
            links: SpanLinks::default(),
            status,
            instrumentation_scope: InstrumentationScope::builder("hotspare").build(),
        }
    }
}

/// Truncates a hash to the length of a trace id or span id.
fn truncate<const N: usize>(digest: &[u8]) -> [u8; N] {
    digest.first_chunk().copied().unwrap_or([1; N])
}

fn serialized_name(value: &impl serde::Serialize) -> String {
    let value = serde_json::to_value(value).ok();
    value.as_ref().and_then(serde_json::Value::as_str).unwrap_or("unknown").to_owned()
}

#[allow(clippy::cast_precision_loss, reason = "milliseconds of this age are far below 2^53")]
fn millis(time_ms: i64) -> f64 {
    time_ms as f64
}

fn time(time_ms: f64) -> SystemTime {
    UNIX_EPOCH + Duration::try_from_secs_f64(time_ms / 1000.0).unwrap_or_default()
}

/// A blocking HTTP client. Blocking is harmless because the span processor has its own thread.
#[derive(Debug)]
struct BlockingClient(ureq::Agent);

impl BlockingClient {
    fn new() -> Self {
        let config = ureq::Agent::config_builder().timeout_global(Some(SEND_TIMEOUT)).http_status_as_error(false);
        Self(config.build().into())
    }
}

#[async_trait]
impl HttpClient for BlockingClient {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let (parts, body) = request.into_parts();
        let (parts, mut body) = self.0.run(Request::from_parts(parts, body.to_vec()))?.into_parts();
        Ok(Response::from_parts(parts, body.read_to_vec()?.into()))
    }
}

#[cfg(test)]
mod tests;
