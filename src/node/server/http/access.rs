//! Who may read: decides from the listener, the host name and the token.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::{ConnectInfo, Request};
use axum::http::{StatusCode, header};
use axum::response::Response;
use futures_util::{StreamExt as _, future};
use hotspare_api::operations::TokenRole;
use hotspare_cluster_core::operation::TokenHash;
use hotspare_config::sections::ReadAccess;

use super::auth::token_hash;
use super::connection::Caller;
use super::error::HttpError;
use super::permits::RequestClass;
use super::{ServerOptions, Shared, page, runbooks};

/// A stream checks its token again before it sends more, but not more often than this.
pub(super) const RECHECK_AFTER: Duration = Duration::from_millis(100);

/// Returns the token that has admitted the request, or `None` if the request needs none here.
pub(super) fn admit(request: &Request, class: RequestClass, shared: &Shared) -> Result<Option<TokenHash>, HttpError> {
    let options = &shared.options;
    let token = token_hash(request.headers());
    let from = request.extensions().get::<ConnectInfo<Caller>>().map(|ConnectInfo(caller)| caller.from);
    let host = request.headers().get(header::HOST).map(|host| without_port(host.to_str().unwrap_or_default()));
    let path = request.uri().path();
    let is_trusted_host = is_trusted(host, class, options);
    if !is_trusted_host && (token.is_none() || !options.allowed_hosts.is_empty()) {
        let detail = "the host name of the request is not among http.allowed_hosts. Repair: add it there";
        return Err(HttpError::new("host_not_allowed", StatusCode::MISDIRECTED_REQUEST, detail));
    }
    if class == RequestClass::Scrape {
        if options.metrics_open {
            return Ok(None);
        }
        return shared.auth.check_hash(token, from, TokenRole::Read).map(|_| token);
    }
    // The handlers of changes check the token themselves, because the required role depends on the request.
    let is_open =
        options.is_read_open() || !request.method().is_safe() || page::is_page_path(path) || path == runbooks::PATH;
    if is_open && is_trusted_host {
        return Ok(None);
    }
    check_reader(shared, token, from).map(|_| token)
}

/// Returns the name of the token if it may read.
pub(super) fn check_reader(
    shared: &Shared,
    token: Option<TokenHash>,
    from: Option<IpAddr>,
) -> Result<String, HttpError> {
    let options = &shared.options;
    shared.auth.check_hash(token, from, TokenRole::Read).map_err(|mut error| {
        if error.0.kind == "auth_not_configured" && options.read == ReadAccess::Auto && !options.is_on_loopback {
            error.0.detail += ". Reads need a token, because other machines can reach http.listen. Repair: provide that file, or \
                               let everyone read with auth.read = \"open\"";
        }
        error
    })
}

/// Ends the stream of a response once its token is revoked or has expired.
pub(super) fn while_valid(response: Response, token: TokenHash, shared: Arc<Shared>) -> Response {
    let mut checked_at = Instant::now();
    let mut is_valid = move || {
        if checked_at.elapsed() < RECHECK_AFTER {
            return true;
        }
        checked_at = Instant::now();
        shared.auth.check_hash(Some(token), None, TokenRole::Read).is_ok()
    };
    response.map(|body| Body::from_stream(body.into_data_stream().take_while(move |_| future::ready(is_valid()))))
}

/// Any web site can point its own name at loopback, and would then read what is open there.
fn is_trusted(host: Option<&str>, class: RequestClass, options: &ServerOptions) -> bool {
    if host.is_some_and(|host| options.allowed_hosts.iter().any(|allowed| allowed.eq_ignore_ascii_case(host))) {
        return true;
    }
    if !(options.is_on_loopback && options.is_read_open()) {
        return options.allowed_hosts.is_empty();
    }
    // A browser always names the host. Metrics name no device, and listing a proxy must not shut Prometheus out.
    host.is_none_or(is_local) || class == RequestClass::Scrape
}

fn is_local(host: &str) -> bool {
    if let Ok(address) = host.trim_matches(['[', ']']).parse::<IpAddr>() {
        return address.to_canonical().is_loopback();
    }
    host.trim_end_matches('.').rsplit('.').next().is_some_and(|domain| domain.eq_ignore_ascii_case("localhost"))
}

/// Turns `[::1]:7401` into `[::1]`.
fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) && !name.ends_with(':') => name,
        _ => host,
    }
}
