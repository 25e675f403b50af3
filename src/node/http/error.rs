//! Error responses in the format `application/problem+json` (RFC 9457).

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use hotspare_cluster::{PartitionPreflight, Preflight};
use serde::Serialize;

/// An error response (RFC 9457).
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct HttpError {
    /// A stable name for the kind of error, such as `refused` or `no_leader`.
    #[serde(rename = "type")]
    kind: &'static str,
    /// The HTTP status.
    status: u16,
    /// What went wrong and how to fix it.
    pub(super) detail: String,
    /// The failed checks of a health probe.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    checks: Vec<hotspare_api::document::Check>,
    /// For a refused operation, the candidates of each partition.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    partitions: Vec<PartitionPreflight>,
}

impl HttpError {
    #[must_use]
    pub(super) fn new(kind: &'static str, status: StatusCode, detail: impl Into<String>) -> Self {
        Self { kind, status: status.as_u16(), detail: detail.into(), checks: Vec::new(), partitions: Vec::new() }
    }

    #[must_use]
    pub(super) fn bad_request(detail: impl Into<String>) -> Self {
        Self::new("bad_request", StatusCode::BAD_REQUEST, detail)
    }

    #[must_use]
    pub(super) fn not_found(detail: impl Into<String>) -> Self {
        Self::new("not_found", StatusCode::NOT_FOUND, detail)
    }

    #[must_use]
    pub(super) fn head_too_large(bytes_max: u64) -> Self {
        let detail = format!("the head of the request is over {bytes_max} bytes (http.header_bytes_max) or 100 lines");
        Self::new("header_too_large", StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, detail)
    }

    #[must_use]
    pub(super) fn unavailable(kind: &'static str, detail: impl Into<String>) -> Self {
        Self::new(kind, StatusCode::SERVICE_UNAVAILABLE, detail)
    }

    #[must_use]
    pub(super) fn with_preflight(mut self, preflight: Preflight) -> Self {
        self.partitions = preflight.partitions;
        self
    }

    #[must_use]
    pub(super) fn with_checks(mut self, checks: Vec<hotspare_api::document::Check>) -> Self {
        self.checks = checks;
        self
    }
}

impl HttpError {
    fn code(&self) -> StatusCode {
        StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    fn json(&self) -> String {
        // Serializing strings and numbers cannot fail.
        serde_json::to_string(self).unwrap_or_default()
    }

    /// Renders a raw HTTP response that closes the connection, for a request that could not be parsed.
    pub(super) fn into_bytes(self) -> Vec<u8> {
        let (code, body) = (self.code(), self.json());
        let headers = "content-type: application/problem+json\r\ncache-control: no-store\r\nconnection: close";
        format!("HTTP/1.1 {code}\r\n{headers}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).into_bytes()
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        let (status, body) = (self.code(), self.json());
        let mut response = (status, body).into_response();
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        if matches!(self.kind, "overloaded" | "timeout" | "no_leader" | "too_many_failures") {
            headers.insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        }
        if status == StatusCode::UNAUTHORIZED {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }
}
