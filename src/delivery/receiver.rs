//! The HTTP requests to one Alertmanager instance or webhook.

use std::io::BufReader;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use aws_lc_rs::hmac;
use hotspare_config::sections::{EndpointSection, authority};
use hotspare_config::{HttpClient, Sections, read_setting_file};
use hotspare_system::sync::Mutex;
use hotspare_system::wall_clock_ms;
use jiff::fmt::rfc2822::DateTimeParser;
use serde_json::json;
use tokio::sync::Semaphore;
use ureq::Body;
use ureq::http::Response;

use crate::alertmanager::{Alert, Source};
use crate::event::Event;
use crate::queue::Failure;
use crate::webhook;

/// After this time, the secrets and certificates are read again.
const FILES_AGE_MAX: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: u64 = 64 << 10;
const LISTING_BYTES_MAX: u64 = 256 << 20;
const ALERTS_PATH: &str = "/api/v2/alerts";
pub(crate) const ALERTS_PER_REQUEST: usize = 256;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Alertmanager,
    Webhook,
}

/// A blocking client for one receiver. Its errors include neither the URL nor the response, because both may contain secrets.
pub struct Receiver {
    pub(crate) kind: Kind,
    pub(crate) cluster: String,
    name: String,
    url: String,
    settings: EndpointSection,
    secret_file: PathBuf,
    client: Mutex<Option<Arc<Client>>>,
    permits: Semaphore,
    accepted: AtomicU64,
    /// An upper bound on how far this node's clock is ahead of the receiver's.
    lead_ms: AtomicI64,
}

struct Client {
    http: HttpClient,
    keys: Vec<hmac::Key>,
    created_at: Instant,
}

impl Receiver {
    #[must_use]
    pub fn all(config: &Sections) -> Vec<Arc<Self>> {
        let delivery = &config.delivery;
        let new = |kind, name, url, settings: &EndpointSection| {
            Arc::new(Self {
                kind,
                cluster: config.cluster.name.clone(),
                name,
                url,
                settings: settings.clone(),
                secret_file: if kind == Kind::Webhook { delivery.webhook_secret_file.clone() } else { PathBuf::new() },
                client: Mutex::default(),
                permits: Semaphore::new(HttpClient::CONNECTIONS_MAX),
                accepted: AtomicU64::new(0),
                lead_ms: AtomicI64::new(0),
            })
        };
        let instances = delivery.alertmanager.urls().map(|url| {
            let name = format!("alertmanager-{}", authority(url).unwrap_or_default());
            new(
                Kind::Alertmanager,
                name,
                format!("{}{ALERTS_PATH}", url.trim_end_matches(ALERTS_PATH)),
                &delivery.alertmanager,
            )
        });
        let webhook = Some(&delivery.webhook).filter(|webhook| !webhook.url.is_empty());
        instances.chain(webhook.map(|it| new(Kind::Webhook, "webhook".to_owned(), it.url.clone(), it))).collect()
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Sends one test event, without a retry.
    pub fn send_test(&self) -> Result<(), String> {
        let source = Source { cluster: self.cluster.clone(), ..Source::default() };
        self.send(&source, &[Event::test(wall_clock_ms())]).map_err(|failure| failure.text)
    }

    /// Fails if a secret or a certificate is unusable.
    pub fn check_files(&self) -> Result<(), String> {
        self.client().map(drop)
    }

    /// The number of requests that the receiver has accepted.
    pub(crate) fn accepted(&self) -> u64 {
        self.accepted.load(Ordering::Relaxed)
    }

    /// Runs a request on another thread, once a connection is free.
    pub(crate) async fn call<T: Send + 'static>(
        self: &Arc<Self>,
        request: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> T {
        let _permit = self.permits.acquire().await;
        let this = Arc::clone(self);
        let result = tokio::task::spawn_blocking(move || request(&this)).await;
        result.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
    }

    pub(crate) fn send(&self, source: &Source, events: &[Arc<Event>]) -> Result<(), Failure> {
        if self.kind == Kind::Alertmanager {
            let now_ms = self.now_ms();
            return self
                .post(&json!(Vec::from_iter(events.iter().map(|it| source.alert(it, now_ms)))).to_string(), &[]);
        }
        events.iter().try_for_each(|event| {
            let body = webhook::body(event, &source.cluster);
            self.post(&body, &webhook::headers(event, &body, &self.client()?.keys, wall_clock_ms()))
        })
    }

    /// Fetches this source's firing alerts from Alertmanager, including silenced ones.
    pub(crate) fn firing(&self, source: &Source) -> Result<Vec<Alert>, Failure> {
        let filters = source.selector().into_iter().map(|(name, value)| ("filter", format!("{name}={value:?}")));
        let mut response = self.check(self.client()?.http.get(&self.url).query_pairs(filters).call())?;
        let body = BufReader::new(response.body_mut().with_config().limit(LISTING_BYTES_MAX).reader());
        let alerts: Vec<Alert> =
            serde_json::from_reader(body).map_err(|_| "the response is no list of alerts".to_owned())?;
        Ok(alerts.into_iter().filter(|alert| source.has_sent(alert)).collect())
    }

    pub(crate) fn resolve(&self, mut alerts: Vec<Alert>) -> Result<(), Failure> {
        alerts.iter_mut().for_each(|alert| alert.resolve(self.now_ms()));
        alerts.chunks(ALERTS_PER_REQUEST).try_for_each(|alerts| self.post(&json!(alerts).to_string(), &[]))
    }

    fn now_ms(&self) -> i64 {
        wall_clock_ms() - self.lead_ms.load(Ordering::Relaxed)
    }

    fn post(&self, body: &str, headers: &[(&str, String)]) -> Result<(), Failure> {
        let request = self.client()?.http.post(&self.url).content_type("application/json");
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, value));
        let mut response = self.check(request.send(body))?;
        self.accepted.fetch_add(1, Ordering::Relaxed);
        // The status decides. The body is read only so that the connection can be used again.
        response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_vec().ok();
        Ok(())
    }

    fn table(&self) -> &'static str {
        if self.kind == Kind::Webhook { "delivery.webhook" } else { "delivery.alertmanager" }
    }

    fn check(&self, result: Result<Response<Body>, ureq::Error>) -> Result<Response<Body>, Failure> {
        let table = self.table();
        let response = result.map_err(|error| {
            let error = error.to_string().replace(&self.url, "the URL");
            format!("no response ({error}). Repair: start the receiver, or correct url and ca_file in [{table}]")
        })?;
        let header = |name: &str| response.headers().get(name)?.to_str().ok();
        if let Some(date) = header("date").and_then(|date| DateTimeParser::new().parse_timestamp(date).ok()) {
            self.lead_ms.store(wall_clock_ms() - date.as_millisecond(), Ordering::Relaxed);
        }
        let status = response.status().as_u16();
        let repair = match status {
            200..=299 => return Ok(response),
            300..=399 => format!("redirects are not followed, so set {table}.url to the final address"),
            401 | 403 => format!("check the credentials in [{table}]"),
            404 | 405 | 410 => format!("check the path in {table}.url"),
            _ => "see the receiver's log".to_owned(),
        };
        let retry_after = header("retry-after").and_then(|seconds| seconds.parse().ok()).map(Duration::from_secs);
        Err(Failure { status: Some(status), retry_after, text: format!("HTTP status {status}. Repair: {repair}") })
    }

    fn client(&self) -> Result<Arc<Client>, String> {
        let mut cached = self.client.lock();
        if let Some(client) = cached.as_ref().filter(|client| client.created_at.elapsed() < FILES_AGE_MAX) {
            return Ok(Arc::clone(client));
        }
        let http = HttpClient::new(&self.settings).map_err(|error| format!("cannot use {}.{error}", self.table()))?;
        let secrets = read_setting_file("webhook_secret_file", &self.secret_file);
        let secrets = secrets.map_err(|error| format!("cannot use delivery.{error}"))?;
        let keys = secrets.as_deref().map_or(Some(Vec::new()), webhook::parse_secrets).ok_or(
            "delivery.webhook_secret_file must hold secrets of 24 to 64 bytes in base64. Repair: create one with \
             echo whsec_$(openssl rand -base64 32)",
        )?;
        Ok(Arc::clone(cached.insert(Arc::new(Client { http, keys, created_at: Instant::now() }))))
    }
}
