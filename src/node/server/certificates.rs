//! Loads the node's certificates at start-up, reloads them on SIGHUP or when the files change, and watches their expiry.

mod validity;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use hotspare_cluster_agent::tls::{NamedFile, PeerTls, TlsError};
use hotspare_config::Config;
use hotspare_kafka::{PropertySource, client_certificates};
use hotspare_os::wall_clock_ms;
use hotspare_types::metrics::Meters;
use hotspare_types::metrics::catalogue::{CERTIFICATE_EXPIRY, CERTIFICATE_PROBLEMS};
use hotspare_types::{Problem, WallTime};
use rustls::pki_types::CertificateDer;
use tokio::signal::unix::Signal;

use self::validity::Validity;
use crate::health::Health;
use crate::http::HttpTls;

/// How often to check the certificate files. A long interval is enough, because certificates are renewed well before they expire.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Loads the HTTP server's certificate. `None` means plaintext.
pub(crate) fn http(config: &Config) -> Result<Option<Arc<HttpTls>>, TlsError> {
    let tls = &config.tls;
    if tls.http_cert.as_os_str().is_empty() {
        return Ok(None);
    }
    let cert = NamedFile { key: "tls.http_cert", path: tls.http_cert.clone() };
    let key = NamedFile { key: "tls.http_key", path: tls.http_key.clone() };
    HttpTls::load(cert, key).map(|loaded| Some(Arc::new(loaded)))
}

type Chain = Vec<CertificateDer<'static>>;

/// One certificate of the node.
enum Source {
    Peers(Arc<PeerTls>),
    Http(Arc<HttpTls>),
    /// The Kafka client reads its files itself, for each new connection.
    Kafka(PropertySource),
}

impl Source {
    fn purpose(&self) -> &'static str {
        match self {
            Self::Peers(_) => "peers",
            Self::Http(_) => "http",
            Self::Kafka(_) => "kafka",
        }
    }

    /// Returns whether the files have changed, and the chain that is in use.
    fn reload(&self) -> (Result<bool, TlsError>, Chain) {
        match self {
            Self::Peers(tls) => (tls.reload(), tls.chain()),
            Self::Http(tls) => (tls.reload(), tls.chain()),
            Self::Kafka(properties) => (Ok(false), client_certificates(properties)),
        }
    }
}

/// Reloads the certificates, and reports those that expire.
pub(super) struct Watch {
    slot: String,
    /// Each with the error of its last reload.
    sources: Vec<(Source, Option<TlsError>)>,
    health: Arc<Health>,
    meters: Meters,
}

impl Watch {
    pub(super) fn new(
        config: &Config,
        peers: Option<Arc<PeerTls>>,
        http: Option<Arc<HttpTls>>,
        health: Arc<Health>,
        meters: Meters,
    ) -> Self {
        let kafka =
            Some(config.kafka_options().clients).filter(|properties| !client_certificates(properties).is_empty());
        let sources = [peers.map(Source::Peers), http.map(Source::Http), kafka.map(Source::Kafka)];
        let sources = sources.into_iter().flatten().map(|source| (source, None)).collect();
        Self { slot: config.node.slot.clone(), sources, health, meters }
    }

    /// Also consumes SIGHUP when no certificates are configured.
    pub(super) async fn run(mut self, mut hangup: Signal) -> Infallible {
        let mut is_sighup = false;
        loop {
            tokio::task::block_in_place(|| self.check(is_sighup));
            is_sighup = tokio::select! {
                _ = hangup.recv() => true,
                () = tokio::time::sleep(POLL_INTERVAL), if !self.sources.is_empty() => false,
            };
            if self.sources.is_empty() {
                tracing::info!("ignoring SIGHUP: no certificates are configured");
            }
        }
    }

    fn check(&mut self, is_sighup: bool) {
        let mut problems = Vec::new();
        for (source, last_error) in &mut self.sources {
            let of = source.purpose();
            let (reloaded, chain) = source.reload();
            match &reloaded {
                Ok(true) => tracing::info!(of, "certificates read again: new connections use them"),
                Ok(false) if is_sighup => tracing::info!(of, "certificates read again: they have not changed"),
                // Log each error once instead of at every poll.
                Err(error) if is_sighup || last_error.as_ref() != Some(error) => {
                    tracing::error!(of, %error, "cannot reload the certificates; keeping the previous ones");
                }
                _ => {}
            }
            *last_error = reloaded.err();
            let name = format!("the certificate of {} for {of}", self.slot);
            let unreadable = |error| format!("{name} cannot be loaded, so the node could not start again: {error}");
            let unreadable = last_error.as_ref().map(|error| Problem::CertificateUnusable.report(unreadable(error)));
            let validity = Validity::of(&chain);
            if let Some(validity) = validity {
                self.meters.set(
                    &CERTIFICATE_EXPIRY,
                    &[of],
                    Duration::from_millis(validity.until.ms_since(WallTime(0))).as_secs_f64(),
                );
            }
            problems.extend(unreadable.or_else(|| validity?.problem(&name, WallTime(wall_clock_ms()))));
        }
        let known = self.health.certificate_problems();
        problems
            .iter()
            .filter(|problem| !known.contains(problem))
            .for_each(|problem| tracing::warn!("{}", problem.text));
        self.meters.set(&CERTIFICATE_PROBLEMS, &[], u32::try_from(problems.len()).map_or(f64::MAX, f64::from));
        self.health.set_certificate_problems(problems);
    }
}
