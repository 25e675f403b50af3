//! The HTTP requests to one Alertmanager instance or webhook.

use std::io::BufReader;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use aws_lc_rs::hmac;
use hotspare_config::sections::{EndpointSection, authority, check_url};
use hotspare_config::{HttpClient, Sections, read_setting_file};
use hotspare_kafka::BrokerTime;
use hotspare_os::sync::Mutex;
use hotspare_os::wall_clock_ms;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use ureq::Body;
use ureq::http::Response;

use crate::alert::{Labels, Listed, Update};
use crate::event::{Event, key_of};
use crate::failure::{Failure, parse_date, parse_retry_after};
use crate::ports::{Kind, Transport};
use crate::webhook::payload;

/// After this time, the secrets and certificates are read again.
const FILES_AGE_MAX: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: u64 = 64 << 10;
const LISTING_BYTES_MAX: u64 = 256 << 20;
/// The `Date` of a slower response may be too old to show the receiver's clock.
const DATE_AGE_MAX: Duration = Duration::from_secs(1);
const ALERTS_PATH: &str = "/api/v2/alerts";
const STATUS_PATH: &str = "/api/v2/status";

/// A blocking client for one receiver. Its errors include neither the URL nor the response, because both may contain secrets.
pub struct Receiver {
    pub kind: Kind,
    name: String,
    cluster: String,
    /// Contains only this instance's URL.
    settings: EndpointSection,
    url_file: PathBuf,
    secret_file: PathBuf,
    /// From the last read of the files.
    client: Mutex<Option<Result<Arc<Client>, String>>>,
    /// A lower bound on the receiver's clock.
    clock: Mutex<Option<BrokerTime>>,
}

struct Client {
    http: HttpClient,
    url: String,
    keys: Vec<hmac::Key>,
    created_at: Instant,
}

impl Client {
    /// The hash is stored in Kafka, so it is too short to reveal a key.
    fn address(&self) -> u32 {
        key_of(&self.url) as u32
    }
}

fn parse<T: DeserializeOwned>(mut response: Response<Body>) -> serde_json::Result<T> {
    serde_json::from_reader(BufReader::new(response.body_mut().with_config().limit(LISTING_BYTES_MAX).reader()))
}

impl Receiver {
    #[must_use]
    pub fn all(config: &Sections) -> Vec<Arc<Self>> {
        let delivery = &config.delivery;
        let new = |kind, name, settings| Self {
            kind,
            name,
            cluster: config.cluster.name.clone(),
            settings,
            url_file: PathBuf::new(),
            secret_file: PathBuf::new(),
            client: Mutex::default(),
            clock: Mutex::default(),
        };
        let mut all = Vec::new();
        for url in delivery.alertmanager.urls() {
            let name = format!("alertmanager-{}", authority(url).unwrap_or_default());
            let url = url.trim_end_matches(ALERTS_PATH).to_owned();
            all.push(Arc::new(new(Kind::Alertmanager, name, EndpointSection { url, ..delivery.alertmanager.clone() })));
        }
        if delivery.webhook.has_url() {
            all.push(Arc::new(Self {
                url_file: delivery.webhook.url_file.clone(),
                secret_file: delivery.webhook_secret_file.clone(),
                ..new(Kind::Webhook, "webhook".to_owned(), delivery.webhook.endpoint())
            }));
        }
        all
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Fails if a secret or a certificate is unusable.
    pub fn check_files(&self) -> Result<(), String> {
        self.client().map(drop)
    }

    /// Runs a request on another thread.
    async fn call<T: Send + 'static>(self: &Arc<Self>, request: impl FnOnce(&Self) -> T + Send + 'static) -> T {
        let this = Arc::clone(self);
        let result = tokio::task::spawn_blocking(move || request(&this)).await;
        result.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
    }

    pub(crate) fn send_event(&self, event: &Event, webhook_id: String, address: Option<u32>) -> Result<(), Failure> {
        let client = self.client()?;
        if address.is_some_and(|address| address != client.address()) {
            return Err("the URL has just changed".to_owned().into());
        }
        let body = payload::body(event, &self.cluster);
        self.post(&client, "", &body, &payload::headers(webhook_id, &body, &client.keys, wall_clock_ms()))
    }

    pub(crate) fn send_alerts(&self, updates: &[Update]) -> Result<(), Failure> {
        let now = Instant::now();
        self.post(&*self.client()?, ALERTS_PATH, &Update::body(updates, now, self.clock_ms(now)), &[])
    }

    pub(crate) fn firing(&self, selector: Labels) -> Result<Vec<Listed>, Failure> {
        let filters = selector.into_iter().map(|(name, value)| ("filter", format!("{name}={value:?}")));
        let response =
            self.request(&*self.client()?, ALERTS_PATH, |http, url| http.get(url).query_pairs(filters).call())?;
        Ok(parse(response).map_err(|_| "the response is no list of alerts".to_owned())?)
    }

    /// This request may fail, because a proxy may forward only the requests for alerts.
    fn read_start_time(&self) -> Option<String> {
        #[derive(Deserialize)]
        struct Status {
            uptime: String,
        }

        let response = self.request(&*self.client().ok()?, STATUS_PATH, |http, url| http.get(url).call()).ok()?;
        parse(response).ok().map(|status: Status| status.uptime)
    }

    pub(crate) fn clock_ms(&self, now: Instant) -> i64 {
        self.clock.lock().map_or_else(wall_clock_ms, |clock| clock.at(now))
    }

    fn post(&self, client: &Client, path: &str, body: &str, headers: &[(&str, String)]) -> Result<(), Failure> {
        let mut response = self.request(client, path, |http, url| {
            let request = http.post(url).content_type("application/json");
            headers.iter().fold(request, |request, (name, value)| request.header(*name, value)).send(body)
        })?;
        // Only the status code matters. The body is read only so that the connection can be used again.
        response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_vec().ok();
        Ok(())
    }

    fn table(&self) -> &'static str {
        if self.kind == Kind::Webhook { "delivery.webhook" } else { "delivery.alertmanager" }
    }

    fn request(
        &self,
        client: &Client,
        path: &str,
        send: impl FnOnce(&HttpClient, &str) -> Result<Response<Body>, ureq::Error>,
    ) -> Result<Response<Body>, Failure> {
        let table = self.table();
        let sent_at = Instant::now();
        let response = send(&client.http, &format!("{}{path}", client.url)).map_err(|error| {
            let error = error.to_string().replace(&client.url, "the URL");
            format!("no response ({error}). Repair: start the receiver, or correct url and ca_file in [{table}]")
        })?;
        let header = |name: &str| response.headers().get(name)?.to_str().ok();
        let date_ms = header("date").and_then(parse_date);
        if let Some(time_ms) = date_ms
            && sent_at.elapsed() < DATE_AGE_MAX
        {
            *self.clock.lock() = Some(BrokerTime { time_ms, seen_at: Instant::now() });
        }
        let status = response.status().as_u16();
        let repair = match status {
            200..=299 => return Ok(response),
            300..=399 => format!("redirects are not followed, so set {table}.url to the final address"),
            401 | 403 => format!("check the credentials in [{table}]"),
            404 | 405 | 410 => format!("check the path in {table}.url"),
            _ => "see the receiver's log".to_owned(),
        };
        let retry_after =
            header("retry-after").and_then(|text| parse_retry_after(text, date_ms.unwrap_or_else(wall_clock_ms)));
        Err(Failure { status: Some(status), retry_after, text: format!("HTTP status {status}. Repair: {repair}") })
    }

    fn url(&self) -> Result<String, String> {
        let text = read_setting_file("url_file", &self.url_file)
            .map_err(|error| format!("cannot use delivery.webhook.{error}"))?;
        let Some(text) = text else { return Ok(self.settings.url.clone()) };
        check_url(text.trim()).map_err(|rule| format!("the content of delivery.webhook.url_file {rule}"))?;
        Ok(text.trim().to_owned())
    }

    /// Only CLI commands read the files here. A courier has already read them before its first request.
    fn client(&self) -> Result<Arc<Client>, String> {
        let cached = self.client.lock().clone();
        cached.unwrap_or_else(|| {
            let client = self.new_client();
            self.client.lock().insert(client).clone()
        })
    }

    fn new_client(&self) -> Result<Arc<Client>, String> {
        let settings = EndpointSection { url: self.url()?, ..self.settings.clone() };
        let http = HttpClient::new(&settings).map_err(|error| format!("cannot use {}.{error}", self.table()))?;
        let secrets = read_setting_file("webhook_secret_file", &self.secret_file);
        let secrets = secrets.map_err(|error| format!("cannot use delivery.{error}"))?;
        let keys = secrets.as_deref().map_or(Some(Vec::new()), payload::parse_secrets).ok_or(
            "delivery.webhook_secret_file must hold secrets of 24 to 64 bytes in base64. Repair: create one with \
             echo whsec_$(openssl rand -base64 32)",
        )?;
        Ok(Arc::new(Client { http, url: settings.url, keys, created_at: Instant::now() }))
    }
}

#[async_trait]
impl Transport for Arc<Receiver> {
    async fn read_files(&self) -> Result<u32, String> {
        let cached = self.client.lock().clone();
        if let Some(Ok(client)) = cached
            && client.created_at.elapsed() < FILES_AGE_MAX
        {
            return Ok(client.address());
        }
        let client = self.call(Receiver::new_client).await;
        *self.client.lock() = Some(client.clone());
        Ok(client?.address())
    }

    async fn post_event(&self, event: Arc<Event>, webhook_id: String, address: u32) -> Result<(), Failure> {
        self.call(move |receiver| receiver.send_event(&event, webhook_id, Some(address))).await
    }

    async fn post_alerts(&self, updates: Vec<Update>) -> Result<(), Failure> {
        self.call(move |receiver| receiver.send_alerts(&updates)).await
    }

    async fn start_time(&self) -> Option<String> {
        self.call(Receiver::read_start_time).await
    }

    async fn list_alerts(&self, selector: Labels) -> Result<Vec<Listed>, Failure> {
        self.call(move |receiver| receiver.firing(selector)).await
    }
}
