//! One `hotspare node` process.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use super::network::NetworkHost;
use super::{tail_of, wait_until_or_explain};

const GUARD: &str = r#"exec 3<&0
( (read -r word <&3; [ "$word" = leave ] || kill -KILL $$) >/dev/null 2>&1 & )
exec "$@" </dev/null 3<&-"#;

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

#[derive(Debug)]
pub struct Node {
    pub slot: String,
    pub config: PathBuf,
    pub log: PathBuf,
    pub http: String,
    pub env: BTreeMap<String, String>,
    program: Vec<String>,
    starts: u32,
    running: Option<(Child, ChildStdin)>,
}

impl Node {
    pub fn new(slot: &str, config: &Path, log: &Path, http: &str) -> Node {
        let program = vec![
            std::env::var("HOTSPARE_TEST_NODE").unwrap_or_else(|_| crate::program()),
            "node".to_owned(),
            "--config".to_owned(),
            config.display().to_string(),
        ];
        Self::of_program(slot, config, log, http, program)
    }

    pub fn of_program(slot: &str, config: &Path, log: &Path, http: &str, program: Vec<String>) -> Node {
        Node {
            slot: slot.to_owned(),
            config: config.to_owned(),
            log: log.to_owned(),
            http: http.to_owned(),
            env: BTreeMap::new(),
            program,
            starts: 0,
            running: None,
        }
    }

    #[must_use]
    pub fn run_by(&self, program: &str) -> Node {
        let arguments = ["node".to_owned(), "--config".to_owned(), self.config.display().to_string()];
        let program = std::iter::once(program.to_owned()).chain(arguments).collect();
        Self::of_program(&self.slot, &self.config, &self.log, &self.http, program)
    }

    pub fn move_to(&mut self, place: &NetworkHost) {
        self.program.splice(0..0, place.prefix());
    }

    pub fn start(&mut self) {
        assert!(!self.is_running(), "{} is running already", self.slot);
        self.release();
        self.starts += 1;
        let mut log = std::fs::File::options().create(true).append(true).open(&self.log).expect("a log file");
        writeln!(log, "--- start {} of {} {:?}", self.starts, self.slot, self.env).expect("a log line");
        let mut child = Command::new("/bin/sh")
            .args(["-c", GUARD, "guard"])
            .args(&self.program)
            .envs(&self.env)
            .stdin(Stdio::piped())
            .stdout(log.try_clone().expect("a second handle"))
            .stderr(log)
            .spawn()
            .expect("a shell can be run");
        let watch = child.stdin.take().expect("stdin is a pipe");
        self.running = Some((child, watch));
    }

    /// Starts the process with additional environment variables, such as `FAILPOINTS`, for this run only.
    pub fn start_with_env(&mut self, env: &[(&str, &str)]) {
        let before = self.env.clone();
        self.env.extend(env.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())));
        self.start();
        self.env = before;
    }

    pub fn is_running(&mut self) -> bool {
        self.running.as_mut().is_some_and(|(child, _)| matches!(child.try_wait(), Ok(None)))
    }

    /// Whether the process is frozen, by a test or by a failpoint.
    pub fn is_stopped(&self) -> bool {
        let stat = self.pid().and_then(|pid| std::fs::read_to_string(format!("/proc/{pid}/stat")).ok());
        stat.is_some_and(|stat| stat.contains(") T "))
    }

    pub fn pid(&self) -> Option<u32> {
        self.running.as_ref().map(|(child, _)| child.id())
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
        assert!(self.is_running(), "{} is not running; its log ends:\n{}", self.slot, self.log_tail(20));
        if let Some((child, _)) = &self.running {
            kill_process(Pid::from_child(child), signal).expect("the node takes the signal");
        }
    }

    pub fn wait_exit(&mut self, within: Duration) -> ExitStatus {
        let log = self.log.clone();
        let what = format!("{} has ended", self.slot);
        let (child, _) = self.running.as_mut().unwrap_or_else(|| panic!("{} was not started", self.slot));
        let status = wait_until_or_explain(
            &what,
            within,
            || child.try_wait().expect("a child can be waited for"),
            || tail_of(&log, 30),
        );
        self.release();
        status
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

    fn release(&mut self) {
        if let Some((_, mut watch)) = self.running.take() {
            let _ = watch.write_all(b"leave\n");
        }
    }

    pub fn http_get(&self, path: &str) -> Result<HttpResponse, String> {
        let answer = agent().get(format!("http://{}{path}", self.http)).call();
        read_response(answer)
    }

    pub fn http_post(&self, path: &str, body: &serde_json::Value) -> Result<HttpResponse, String> {
        let request = agent().post(format!("http://{}{path}", self.http)).header("content-type", "application/json");
        read_response(request.send(body.to_string()))
    }

    /// Posts JSON with a bearer token.
    pub fn http_post_as(&self, token: &str, path: &str, body: &serde_json::Value) -> Result<HttpResponse, String> {
        let request = agent().post(format!("http://{}{path}", self.http)).header("content-type", "application/json");
        read_response(request.header("authorization", format!("Bearer {token}")).send(body.to_string()))
    }

    pub fn is_ready(&self) -> bool {
        self.http_get("/readyz").is_ok_and(|answer| answer.status == 200)
    }

    /// Whether the node reports itself active for the partition.
    pub fn is_active(&self, partition: u32) -> bool {
        self.http_get(&format!("/active?partition={partition}")).is_ok_and(|answer| answer.status == 200)
    }

    pub fn status(&self) -> Option<serde_json::Value> {
        self.http_get("/v1/status").ok().filter(|answer| answer.status == 200).map(|answer| answer.json())
    }

    /// Sums the samples of a metric whose labels contain `labels`, such as `role="active"`. Returns `None` if no sample
    /// matches.
    pub fn metric(&self, name: &str, labels: &str) -> Option<f64> {
        let page = self.http_get("/metrics").ok().filter(|answer| answer.status == 200)?;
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

    pub fn log_tail(&self, lines: usize) -> String {
        tail_of(&self.log, lines)
    }

    /// Describes the process, readiness and status, for failure messages.
    pub fn describe(&mut self) -> String {
        let process = match (self.is_running(), self.pid()) {
            (true, Some(pid)) => format!("process {pid}"),
            _ => return format!("{}: not running", self.slot),
        };
        let ready = self
            .http_get("/readyz?verbose")
            .map_or_else(|error| error, |answer| format!("{} {}", answer.status, answer.body.trim()));
        let status = self.http_get("/v1/status").map_or_else(|error| error, |answer| answer.body);
        format!("{}: {process}\n  readyz: {ready}\n  status: {status}", self.slot)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some((child, _)) = self.running.as_mut() {
            let _ = child.kill();
            let _ = child.wait();
        }
        self.release();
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

fn read_response(answer: Result<ureq::http::Response<ureq::Body>, ureq::Error>) -> Result<HttpResponse, String> {
    let mut answer = answer.map_err(|error| error.to_string())?;
    let body = answer.body_mut().read_to_string().map_err(|error| error.to_string())?;
    Ok(HttpResponse { status: answer.status().as_u16(), body })
}
