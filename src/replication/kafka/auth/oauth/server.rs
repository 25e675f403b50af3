//! The OAuth 2 client credentials grant (RFC 6749, section 4.4).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hotspare_os::services::spawn_thread;
use hotspare_os::sync::Mutex;
use hotspare_os::tls::provider;
use serde_json::Value;
use ureq::tls::{Certificate, RootCerts, TlsConfig};

use super::super::tls::authorities::{HTTPS, authorities};
use super::{Claims, DEFAULT_LIFETIME_MS, Token, URL, extensions, is_token, wall_clock_ms};
use crate::properties::{Properties, SettingError, required, text};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a failed token request is cached, so that not every connection waits for a dead endpoint.
const FAILURE_BACKOFF: Duration = Duration::from_secs(1);
/// The longest pause of the thread that renews a token.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The process-wide token cache, with one entry for each distinct set of OAuth properties.
pub(super) static CACHE: Mutex<BTreeMap<Properties, CachedToken>> = Mutex::new(BTreeMap::new());
/// Held by a caller that has to wait for a token, so that the others share its request.
static WAITING: Mutex<()> = Mutex::new(());

pub(super) struct CachedToken {
    outcome: Result<Token, SettingError>,
    pub(super) renew_at: Instant,
    has_thread: bool,
}

impl CachedToken {
    /// A token is usable until it expires, and a failure until the next request is due.
    fn is_usable(&self) -> bool {
        match &self.outcome {
            Ok(token) => is_valid(token),
            Err(_) => Instant::now() < self.renew_at,
        }
    }
}

fn is_valid(token: &Token) -> bool {
    token.expires_ms > wall_clock_ms()
}

/// Returns the cached token. A thread renews it after half of its lifetime, so a caller waits only if there is no valid one.
pub(super) fn token(properties: &Properties) -> Result<Token, SettingError> {
    let mut key = properties.clone();
    key.retain(|name, _| name.starts_with("sasl.oauthbearer.") || name.starts_with("https."));
    let cached = || CACHE.lock().get(&key).filter(|cached| cached.is_usable()).map(|cached| cached.outcome.clone());
    if let Some(outcome) = cached() {
        return outcome;
    }
    let _waiting = WAITING.lock();
    let token = cached().unwrap_or_else(|| renew(&key, properties))?;
    if let Some(cached) = CACHE.lock().get_mut(&key)
        && !cached.has_thread
    {
        let key = key.clone();
        let properties = properties.clone();
        cached.has_thread = spawn_thread("kafka-token", move || keep_renewing(&key, &properties)).is_ok();
    }
    Ok(token)
}

/// Ends when the token has expired and the endpoint gives no new one, as after its secret was rotated.
fn keep_renewing(key: &Properties, properties: &Properties) {
    loop {
        let due_in = CACHE.lock().get(key).map(|cached| cached.renew_at.saturating_duration_since(Instant::now()));
        match due_in {
            Some(Duration::ZERO) if renew(key, properties).is_ok() => {}
            Some(Duration::ZERO) | None => break,
            Some(due_in) => std::thread::sleep(due_in.min(CHECK_INTERVAL)),
        }
    }
    CACHE.lock().entry(key.clone()).and_modify(|cached| cached.has_thread = false);
}

/// Requests a token. If that fails, the old one serves for as long as it is valid.
fn renew(key: &Properties, properties: &Properties) -> Result<Token, SettingError> {
    let requested = request_token(properties);
    let life_ms = requested.as_ref().map_or(0, |token| token.expires_ms.saturating_sub(wall_clock_ms()));
    let renew_at = Instant::now() + Duration::from_millis(u64::try_from(life_ms / 2).unwrap_or(0)).max(FAILURE_BACKOFF);
    let mut cache = CACHE.lock();
    let old = cache.remove(key);
    let has_thread = old.as_ref().is_some_and(|old| old.has_thread);
    let outcome = match (requested, old) {
        (Err(_), Some(CachedToken { outcome: Ok(token), .. })) if is_valid(&token) => Ok(token),
        (requested, _) => requested,
    };
    cache.insert(key.clone(), CachedToken { outcome: outcome.clone(), renew_at, has_thread });
    outcome
}

fn request_token(properties: &Properties) -> Result<Token, SettingError> {
    const NEEDED_BY: &str = "sasl.oauthbearer.method=oidc";
    for (name, supported) in [
        ("sasl.oauthbearer.grant.type", "client_credentials"),
        ("sasl.oauthbearer.metadata.authentication.type", "none"),
    ] {
        if let Some(other) = text(properties, name).filter(|value| *value != supported) {
            let repair =
                "remove it; or have another program write tokens to a file, and name that in token.endpoint.url";
            return Err(
                SettingError::new(name, format!("hotspare supports only {supported}"), repair).with_value(other)
            );
        }
    }
    let url = required(properties, URL, NEEDED_BY)?;
    let id = credential(properties, "sasl.oauthbearer.client.id", "sasl.oauthbearer.client.credentials.client.id")?;
    let secret =
        credential(properties, "sasl.oauthbearer.client.secret", "sasl.oauthbearer.client.credentials.client.secret")?;
    // Keep the URL's user info and query out of error messages, because they may hold secrets.
    let shown = url.split('?').next().filter(|url| !url.contains('@')).unwrap_or("<url>");
    let invalid = |why: String, repair: &str| SettingError::new(URL, why, repair).with_value(shown);

    let form = [("grant_type", "client_credentials")].into_iter();
    let form = form.chain(text(properties, "sasl.oauthbearer.scope").map(|scope| ("scope", scope)));
    let unreachable = |error: ureq::Error| {
        let repair = "check the URL and that this machine reaches it; for a private CA, set https.ca.location";
        invalid(format!("the token request failed: {error}"), repair)
    };
    let mut response = agent(properties, url)?
        .post(url)
        .header("authorization", format!("Basic {}", STANDARD.encode(format!("{id}:{secret}"))))
        .header("accept", "application/json")
        .send_form(form)
        .map_err(unreachable)?;
    let body = response.body_mut().read_to_string().map_err(unreachable)?;
    let body: Value = serde_json::from_str(&body).unwrap_or_default();
    let Some(value) = body["access_token"].as_str().filter(|value| response.status().is_success() && is_token(value))
    else {
        let reason = [&body["error"], &body["error_description"]].into_iter().filter_map(Value::as_str);
        let reason = reason.fold(String::new(), |all, part| format!("{all}: {part}"));
        let repair = "check the URL, client.id, client.secret and scope with the administrator of the token endpoint";
        return Err(invalid(
            format!("the endpoint returned status {} instead of a token{reason}", response.status().as_u16()),
            repair,
        ));
    };
    let claims = Claims::of(value);
    let life_ms = body["expires_in"].as_i64().map_or(DEFAULT_LIFETIME_MS, |seconds| seconds.saturating_mul(1000));
    Ok(Token {
        value: value.to_owned(),
        expires_ms: claims.expires_ms.unwrap_or_else(|| wall_clock_ms().saturating_add(life_ms)),
        principal: claims.subject.unwrap_or_else(|| id.to_owned()),
        extensions: extensions(properties)?,
    })
}

/// librdkafka accepts two property names for each credential.
fn credential<'a>(properties: &'a Properties, name: &'static str, other: &str) -> Result<&'a str, SettingError> {
    match text(properties, other) {
        Some(value) => Ok(value),
        None => required(properties, name, "sasl.oauthbearer.method=oidc"),
    }
}

fn agent(properties: &Properties, url: &str) -> Result<ureq::Agent, SettingError> {
    let mut tls = TlsConfig::builder().unversioned_rustls_crypto_provider(provider());
    if url.starts_with("https:") {
        let trusted = authorities(properties, HTTPS)?;
        let trusted = trusted.iter().map(|authority| Certificate::from_der(authority).to_owned()).collect();
        tls = tls.root_certs(RootCerts::Specific(Arc::new(trusted)));
    }
    let config = ureq::Agent::config_builder()
        .timeout_global(Some(REQUEST_TIMEOUT))
        .http_status_as_error(false)
        .max_redirects(0)
        .tls_config(tls.build())
        .user_agent(concat!("hotspare/", env!("CARGO_PKG_VERSION")));
    Ok(config.build().new_agent())
}
