//! `POST /v1/drill/send-test`: shows that this node reaches the receivers of alarms, with its own network and secrets.

use std::sync::Arc;

use axum::Json;
use axum::body::Bytes;
use axum::extract::{ConnectInfo, State};
use axum::http::{HeaderMap, StatusCode};
use hotspare_api::operations::SendTest;
use hotspare_config::Config;
use hotspare_delivery::{Labels, Receiver, TestEvent};

use super::Shared;
use super::connection::Caller;
use super::error::HttpError;
use super::operations::parse_json;

pub(super) async fn send(
    State(shared): State<Arc<Shared>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<(StatusCode, Json<Vec<String>>), HttpError> {
    shared.auth.check(&headers, Some(caller.from), SendTest::ROLE)?;
    let SendTest { slot } = parse_json(&headers, &body)?;
    let config = match shared.source.config() {
        Some(config) if slot.0 == shared.options.slot => config,
        _ => return Err(HttpError::unavailable("not_here", format!("this node is not {slot}"))),
    };
    let sent = tokio::task::spawn_blocking(move || send_to_all(&config, slot.0)).await;
    let receivers = sent.map_err(|error| HttpError::internal(error.to_string()))?.map_err(HttpError::refused)?;
    Ok((StatusCode::ACCEPTED, Json(receivers)))
}

fn send_to_all(config: &Config, slot: String) -> Result<Vec<String>, String> {
    if let Some(refusal) = config.drill.refusal() {
        return Err(refusal.to_owned());
    }
    let receivers = Receiver::all(config);
    if receivers.is_empty() {
        return Err("no receiver is configured. Repair: give all nodes the same [delivery]".to_owned());
    }
    let event = TestEvent { rule: TestEvent::RULE.to_owned(), device: slot, labels: Labels::new() };
    for receiver in &receivers {
        receiver.send_test(config, &event).map_err(|failure| format!("{}: {}", receiver.name(), failure.text))?;
    }
    Ok(receivers.iter().map(|receiver| receiver.name().to_owned()).collect())
}
