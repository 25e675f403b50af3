//! Sections of what is around the data: http, auth, tls, log, metrics, drill.

use std::path::PathBuf;

use hotspare_types::units::{ByteSize, Timespan};
use serde::{Deserialize, Serialize};

use super::section;

section! {
    /// `[http]`: the HTTP server of a node.
    pub struct HttpSection {
        /// Address `IP:PORT` of the API.
        pub listen: String = "127.0.0.1:7401".to_owned(),
        /// Address `IP:PORT` of metrics and health. If empty: `listen`.
        pub metrics_listen: String = String::new(),
        /// Largest body of a request.
        pub body_bytes_max: ByteSize = ByteSize::from_kib(64),
        /// Largest head of a request.
        pub header_bytes_max: ByteSize = ByteSize::from_kib(16),
        /// Longest time that a request may take.
        pub request_timeout: Timespan = Timespan::from_secs(10),
        /// Longest wait for the head of a request.
        pub header_timeout: Timespan = Timespan::from_secs(5),
        /// Connections at the same time. Beyond that the one that is idle for longest gives way.
        pub connections_max: u32 = 512,
        /// Requests of a kind at the same time. Health checks, scrapes of metrics, changes, waits for operations and all
        /// others are a kind each.
        pub requests_max: u32 = 128,
        /// Queries for windows at the same time.
        pub queries_max: u32 = 16,
        /// Open status pages and other readers of `/v1/events` at the same time.
        pub events_max: u32 = 128,
        /// Windows in one answer to a query. The last series of an answer is given whole.
        pub query_windows_max: u32 = 10_000,
        /// Host names under which requests are answered. If empty: any.
        pub allowed_hosts: Vec<String> = Vec::new(),
        /// `false`: no status page at `/`. `docs/status-page.md` describes the page.
        pub page: bool = true,
    }
}

/// Who may read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Access {
    /// Everyone.
    Open,
    /// Whoever has a token.
    Token,
}

/// Who may change something.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum WriteAccess {
    /// Whoever has a token of enough rights.
    Token,
    /// Whoever has a certificate of enough rights.
    Certificate,
    /// Either of them.
    Either,
}

/// One of `auth.certificates`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Certificate {
    /// Subject of the certificate.
    pub name: String,
    /// `read`, `operate` or `admin`.
    pub role: String,
}

section! {
    /// `[auth]`: who may do what over HTTP. `docs/security.md` has an example.
    pub struct AuthSection {
        /// Who may read the status: `open` is everybody, `token` is whoever has a token.
        pub read: Access = Access::Open,
        /// Who may read the metrics, as in `read`.
        pub metrics: Access = Access::Open,
        /// Accepted without effect: changes always need a token.
        pub write: WriteAccess = WriteAccess::Token,
        /// File with the tokens, a line `name role token` for each, perhaps with the last day after it. The roles are
        /// `read`, `operate` and `admin`. Without a file nobody can change anything. A changed file counts at once.
        pub tokens_file: PathBuf = PathBuf::new(),
        /// Accepted without effect.
        pub certificates: Vec<Certificate> = Vec::new(),
        /// Wrong tokens a second from one address. Beyond that the address has to wait.
        pub failures_per_s_max: u32 = 10,
    }
}

section! {
    /// `[tls]`: certificates and keys, as PEM files. A renewed file counts within 10 seconds.
    pub struct TlsSection {
        /// Certificate of the HTTP server at `http.listen`. Set it together with `http_key`.
        pub http_cert: PathBuf = PathBuf::new(),
        /// Key of that certificate.
        pub http_key: PathBuf = PathBuf::new(),
        /// Refused: certificates of HTTP clients are not read.
        pub http_client_ca: PathBuf = PathBuf::new(),
        /// Certificate that this node shows to the others. It needs the slot as a DNS name, alone or before a dot.
        /// Set `peer_cert`, `peer_key` and `peer_ca` together, on all nodes.
        pub peer_cert: PathBuf = PathBuf::new(),
        /// Key of that certificate.
        pub peer_key: PathBuf = PathBuf::new(),
        /// Authority that signs the nodes' certificates.
        pub peer_ca: PathBuf = PathBuf::new(),
    }
}

/// How log lines are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum LogFormat {
    /// One JSON object a line.
    Json,
    /// For people.
    Text,
}

section! {
    /// `[log]`: the log on standard error.
    pub struct LogSection {
        /// `error`, `warn`, `info`, `debug` or `trace`. It may name parts of the program:
        /// `info,hotspare::kafka=debug`.
        pub level: String = "info".to_owned(),
        /// `json`: one object a line. `text`: for people.
        pub format: LogFormat = LogFormat::Json,
    }
}

section! {
    /// `[metrics]`: what `/metrics` shows.
    pub struct MetricsSection {
        /// `false`: one value for all partitions of a node, for clusters with so many partitions that Prometheus
        /// suffers.
        pub per_partition: bool = true,
    }
}

section! {
    /// `[traces]`: failovers as OpenTelemetry traces.
    pub struct TracesSection {
        /// Address of a collector that takes OTLP over HTTP, such as `http://127.0.0.1:4318/v1/traces`. If empty: no
        /// traces.
        pub endpoint: String = String::new(),
    }
}

section! {
    /// `[drill]`: faults on purpose. Equal on all nodes.
    pub struct DrillSection {
        /// `true`: `hotspare drill` may kill, freeze and cut off this node. `docs/drills.md` describes drills.
        pub enabled: bool = false,
        /// `true`: no drill may touch this node, even if `drill.enabled` is set. For days on which nothing may fail.
        pub protected: bool = false,
        /// `true`: a drill sends readings of its own devices to the input topic, for inputs that are too quiet to
        /// measure. The names of the devices begin with `hotspare-drill-`.
        pub probe: bool = false,
    }
}

impl DrillSection {
    /// Why no drill may touch this node.
    #[must_use]
    pub fn refusal(&self) -> Option<&'static str> {
        match (self.protected, self.enabled) {
            (true, _) => Some("drill.protected is true there: no drill may touch that node"),
            (false, false) => Some("drill.enabled is false there. Set it to true on all nodes to allow drills"),
            (false, true) => None,
        }
    }
}
