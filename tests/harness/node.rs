//! One `hotspare node` process.

use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::process::ExitStatus;
use std::time::Duration;

use hotspare_drill::local::LocalNode;
use rustix::process::Signal;

use super::{tail_of, wait_until_or_explain};

const HTTP_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
pub struct HttpResponse {
    pub status: u16,
    pub body: String,
}

impl HttpResponse {
    /// Parses the body. Returns `null` if it is not JSON.
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.body).unwrap_or_default()
    }
}

/// A [`LocalNode`] with assertions and HTTP helpers.
#[derive(Debug)]
pub struct Node(pub LocalNode);

impl Deref for Node {
    type Target = LocalNode;

    fn deref(&self) -> &LocalNode {
        &self.0
    }
}

impl DerefMut for Node {
    fn deref_mut(&mut self) -> &mut LocalNode {
        &mut self.0
    }
}

pub fn node_program() -> String {
    std::env::var("HOTSPARE_TEST_NODE").unwrap_or_else(|_| crate::program())
}

impl Node {
    pub fn new(slot: &str, config: &Path, log: &Path, http: &str) -> Node {
        Node(LocalNode::new(&node_program(), slot, config, log, http))
    }

    /// Runs an arbitrary command instead of `hotspare node`.
    pub fn of_program(slot: &str, config: &Path, log: &Path, http: &str, command: Vec<String>) -> Node {
        let mut node = Self::new(slot, config, log, http);
        node.command = command;
        node
    }

    /// Returns a stopped node with the same files and another `hotspare` executable.
    #[must_use]
    pub fn run_by(&self, program: &str) -> Node {
        Node(LocalNode::new(program, &self.slot, &self.config, &self.log, &self.http))
    }

    /// Starts the process without waiting for readiness.
    pub fn start(&mut self) {
        assert!(!self.is_running(), "{} is already running", self.slot);
        self.spawn_with_watchdog().expect("the node starts");
    }

    /// Starts the process with additional environment variables, such as `FAILPOINTS`, for this run only.
    pub fn start_with_env(&mut self, env: &[(&str, &str)]) {
        let before = self.env.clone();
        self.env.extend(env.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())));
        self.start();
        self.env = before;
    }

    /// Whether the process is frozen, by a test or by a failpoint.
    pub fn is_stopped(&self) -> bool {
        let stat = self.pid().and_then(|pid| std::fs::read_to_string(format!("/proc/{pid}/stat")).ok());
        stat.is_some_and(|stat| stat.contains(") T "))
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill9(&mut self) {
        self.signal(Signal::KILL);
        self.wait_exit(Duration::from_secs(10));
    }

    pub fn sigstop(&mut self) {
        self.signal(Signal::STOP);
    }

    pub fn sigcont(&mut self) {
        self.signal(Signal::CONT);
    }

    pub fn sigterm(&mut self) {
        self.signal(Signal::TERM);
    }

    /// Makes the node reload its configuration.
    pub fn sighup(&mut self) {
        self.signal(Signal::HUP);
    }

    fn signal(&mut self, signal: Signal) {
        assert!(self.0.signal(signal), "{} is not running; its log ends:\n{}", self.slot, self.log_tail(20));
    }

    pub fn wait_exit(&mut self, within: Duration) -> ExitStatus {
        let (what, log) = (format!("{} has exited", self.slot), self.log.clone());
        wait_until_or_explain(&what, within, || (!self.is_running()).then_some(()), || tail_of(&log, 30));
        self.reap().unwrap_or_else(|| panic!("{} was not started", self.slot))
    }

    pub fn wait_exit_code(&mut self, code: i32, within: Duration) {
        let status = self.wait_exit(within);
        assert_eq!(
            status.code(),
            Some(code),
            "{} ended with {status}; its log ends:\n{}",
            self.slot,
            self.log_tail(30)
        );
    }

    pub fn http_get(&self, path: &str) -> Result<HttpResponse, String> {
        let response = agent().get(format!("http://{}{path}", self.http)).call();
        read_response(response)
    }

    pub fn log_since_start(&self) -> String {
        self.log_text().rsplit("--- start").next().unwrap_or_default().to_owned()
    }

    /// Posts JSON with a bearer token.
    pub fn http_post_as(&self, token: &str, path: &str, body: &serde_json::Value) -> Result<HttpResponse, String> {
        let request = agent().post(format!("http://{}{path}", self.http)).header("content-type", "application/json");
        read_response(request.header("authorization", format!("Bearer {token}")).send(body.to_string()))
    }

    pub fn is_ready(&self) -> bool {
        self.http_get("/readyz").is_ok_and(|response| response.status == 200)
    }

    /// Whether the node reports itself active for the partition.
    pub fn is_active(&self, partition: u32) -> bool {
        self.http_get(&format!("/active?partition={partition}")).is_ok_and(|response| response.status == 200)
    }

    /// The history events that this node knows, oldest first.
    pub fn history(&self) -> Option<Vec<serde_json::Value>> {
        let response = self.http_get("/v1/history?limit=1000").ok().filter(|response| response.status == 200)?;
        Some(response.json()["events"].as_array()?.iter().rev().cloned().collect())
    }

    pub fn status(&self) -> Option<serde_json::Value> {
        self.http_get("/v1/status").ok().filter(|response| response.status == 200).map(|response| response.json())
    }

    /// Sums the samples of a metric whose labels contain `labels`, such as `role="active"`. Returns `None` if no sample
    /// matches.
    pub fn metric(&self, name: &str, labels: &str) -> Option<f64> {
        let page = self.http_get("/metrics").ok().filter(|response| response.status == 200)?;
        let found = Self::samples_of(&page.body, name, labels);
        (!found.is_empty()).then(|| found.iter().sum())
    }

    /// Returns the matching samples from Prometheus text.
    pub fn samples_of(page: &str, name: &str, labels: &str) -> Vec<f64> {
        let sample = |line: &str| {
            let (series, value) = line.rsplit_once(' ')?;
            let (found, rest) = series.split_once('{').unwrap_or((series, ""));
            (found == name && rest.contains(labels)).then(|| value.parse().ok()).flatten()
        };
        page.lines().filter_map(sample).collect()
    }

    /// The log of all runs of this node.
    pub fn log_text(&self) -> String {
        tail_of(&self.log, usize::MAX)
    }

    /// Describes the process, readiness and status, for failure messages.
    pub fn describe(&mut self) -> String {
        let process = match (self.is_running(), self.pid()) {
            (true, Some(pid)) => format!("process {pid}"),
            _ => return format!("{}: not running", self.slot),
        };
        let ready = self
            .http_get("/readyz?verbose")
            .map_or_else(|error| error, |response| format!("{} {}", response.status, response.body.trim()));
        let status = self.http_get("/v1/status").map_or_else(|error| error, |response| response.body);
        format!("{}: {process}\n  readyz: {ready}\n  status: {status}", self.slot)
    }
}

/// Connection pooling is off, because pooled connections break when a node is killed.
fn agent() -> ureq::Agent {
    let config = ureq::Agent::config_builder()
        .timeout_global(Some(HTTP_TIMEOUT))
        .http_status_as_error(false)
        .max_idle_connections(0);
    config.build().into()
}

fn read_response(response: Result<ureq::http::Response<ureq::Body>, ureq::Error>) -> Result<HttpResponse, String> {
    let mut response = response.map_err(|error| error.to_string())?;
    let body = response.body_mut().read_to_string().map_err(|error| error.to_string())?;
    Ok(HttpResponse { status: response.status().as_u16(), body })
}

/// Restarts dead nodes without failpoints and returns their number.
pub fn revive(nodes: &mut [Node]) -> usize {
    nodes.iter_mut().filter_map(|node| (!node.is_running()).then(|| node.start())).count()
}
