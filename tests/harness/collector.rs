//! An OpenTelemetry collector that keeps the received spans in memory.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::routing::post;
use hotspare_os::sync::Mutex;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message;

/// A span and the `service.instance.id` of the process that sent it.
pub type ReceivedSpan = (String, Span);

pub struct Collector {
    endpoint: String,
    spans: Arc<Mutex<Vec<ReceivedSpan>>>,
    _runtime: tokio::runtime::Runtime,
}

impl Collector {
    pub fn start() -> Collector {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a runtime");
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).expect("a port");
        let endpoint = format!("http://{}/v1/traces", listener.local_addr().expect("an address"));
        let spans: Arc<Mutex<Vec<ReceivedSpan>>> = Arc::default();
        let app = axum::Router::new().route("/v1/traces", post(receive)).with_state(Arc::clone(&spans));
        runtime.spawn(async { axum::serve(listener, app).await });
        Collector { endpoint, spans, _runtime: runtime }
    }

    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// The spans received so far for a history event.
    pub fn spans_of(&self, event_id: &str) -> Vec<ReceivedSpan> {
        let value = Value::StringValue(event_id.to_owned());
        let names_it = |attribute: &KeyValue| {
            let named = attribute.value.as_ref().and_then(|named| named.value.as_ref());
            attribute.key == "hotspare.event_id" && named == Some(&value)
        };
        let spans = self.spans.lock();
        spans.iter().filter(|(_, span)| span.attributes.iter().any(names_it)).cloned().collect()
    }
}

async fn receive(State(spans): State<Arc<Mutex<Vec<ReceivedSpan>>>>, body: Bytes) {
    let request = ExportTraceServiceRequest::decode(body).expect("an OTLP request");
    let mut spans = spans.lock();
    for resource in request.resource_spans {
        let attributes = resource.resource.map(|resource| resource.attributes).unwrap_or_default();
        let instance = attributes.into_iter().find(|attribute| attribute.key == "service.instance.id");
        let instance = format!("{:?}", instance.and_then(|attribute| attribute.value).and_then(|value| value.value));
        spans.extend(
            resource.scope_spans.into_iter().flat_map(|scope| scope.spans).map(|span| (instance.clone(), span)),
        );
    }
}
