use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use hotspare_config::sections::{HttpSection, ReadAccess};
use hotspare_os::sync::Mutex;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::sync::oneshot;

use super::{HttpTls, ServerOptions, bind, fixture, run_source};

mod access;
mod errors;
mod events;
mod history;
mod https;
mod operations;
mod page;
mod permits;
mod windows;

struct Server {
    address: SocketAddr,
    monitoring: SocketAddr,
    source: Arc<fixture::Fake>,
    end: Option<oneshot::Sender<()>>,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl Server {
    fn start(options: ServerOptions) -> Self {
        Self::start_with(options, None)
    }

    fn start_with(options: ServerOptions, tls: Option<Arc<HttpTls>>) -> Self {
        let source = Arc::new(fixture::Fake { view: Mutex::new(fixture::view()), ..Default::default() });
        source.health.set_started();
        source.health.record_kafka_response(std::time::Instant::now());
        let (end, ended) = oneshot::channel::<()>();
        let (sender, receiver) = std::sync::mpsc::channel();
        let served = Arc::clone(&source);
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                let section = |listen: &str, metrics_listen: &str| HttpSection {
                    listen: listen.to_owned(),
                    metrics_listen: metrics_listen.to_owned(),
                    ..HttpSection::default()
                };
                // Metrics get their own listener only if their address string differs from that of the main listener.
                let listeners = bind(&section("127.0.0.1:0", "[::ffff:127.0.0.1]:0")).await.unwrap();
                let one = bind(&section("127.0.0.1:0", "127.0.0.1:0")).await.unwrap();
                assert!(one.monitoring.is_none());
                let address = |listener: &TcpListener| listener.local_addr().unwrap();
                sender.send((address(&listeners.all), listeners.monitoring.as_ref().map(address))).unwrap();
                run_source(listeners, served, options, tls, async {
                    ended.await.ok();
                })
                .await;
            });
        });
        let (address, watched) = receiver.recv().unwrap();
        Self { address, monitoring: watched.unwrap(), source, end: Some(end), thread: Some(thread) }
    }

    /// Sends bytes and reads until the server closes.
    fn raw(&self, request: &str) -> String {
        Self::raw_at(self.address, request)
    }

    fn raw_at(address: SocketAddr, request: &str) -> String {
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        stream.write_all(request.as_bytes()).unwrap();
        let mut response = Vec::new();
        // The server may reset the connection, but it must not leave it open.
        let ended = stream.read_to_end(&mut response).map_err(|error| error.kind());
        assert_ne!(ended, Err(std::io::ErrorKind::WouldBlock), "the server keeps the connection open");
        String::from_utf8_lossy(&response).into_owned()
    }

    fn request(&self, method: &str, path: &str) -> TestResponse {
        Self::request_at(self.address, method, path)
    }

    fn request_at(address: SocketAddr, method: &str, path: &str) -> TestResponse {
        let text =
            Self::raw_at(address, &format!("{method} {path} HTTP/1.1\r\nHost: node:1\r\nConnection: close\r\n\r\n"));
        let (head, body) = text.split_once("\r\n\r\n").unwrap_or_else(|| panic!("{text:?}"));
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        TestResponse { status, head: head.to_lowercase(), body: body.to_owned() }
    }

    fn post(&self, path: &str, headers: &str, body: &str) -> TestResponse {
        let length = body.len();
        let head = format!("POST {path} HTTP/1.1\r\nHost: node:1\r\nConnection: close\r\nContent-Length: {length}\r\n");
        let text = self.raw(&format!("{head}{headers}\r\n{body}"));
        let (head, body) = text.split_once("\r\n\r\n").unwrap_or_else(|| panic!("{text:?}"));
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        TestResponse { status, head: head.to_lowercase(), body: body.to_owned() }
    }

    fn get(&self, path: &str) -> TestResponse {
        self.request("GET", path)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some(end) = self.end.take() {
            end.send(()).ok();
        }
        if let Some(thread) = self.thread.take() {
            thread.join().ok();
        }
    }
}

struct TestResponse {
    status: u16,
    head: String,
    body: String,
}

impl TestResponse {
    fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|_| panic!("{}", self.body))
    }
}

const TEXT: &str = "text/plain";
const JSON: &str = "application/json";
const PROBLEM: &str = "application/problem+json";

/// Method, path, expected status and expected content type.
const RESPONSES: [(&str, &str, u16, &str); 31] = [
    ("GET", "/livez", 200, TEXT),
    ("GET", "/startupz", 200, TEXT),
    ("GET", "/readyz", 200, TEXT),
    ("GET", "/active", 200, TEXT),
    ("GET", "/active?partition=1", 200, TEXT),
    ("GET", "/active?partition=0", 503, PROBLEM),
    ("GET", "/active?partition=x", 400, PROBLEM),
    ("GET", "/standby?partition=0", 200, TEXT),
    ("GET", "/standby?partition=0&max_age=1s", 200, TEXT),
    ("GET", "/standby?partition=0&max_age=200ms", 503, PROBLEM),
    ("GET", "/standby?partition=1", 503, PROBLEM),
    ("GET", "/standby", 400, PROBLEM),
    ("GET", "/v1/status", 200, JSON),
    ("GET", "/v1/nodes", 200, JSON),
    ("GET", "/v1/partitions", 200, JSON),
    ("GET", "/v1/partitions/1", 200, JSON),
    ("GET", "/v1/partitions/2", 404, PROBLEM),
    ("GET", "/v1/partitions/-1", 404, PROBLEM),
    ("GET", "/v1/history", 200, JSON),
    ("GET", "/v1/history?kind=nonsense", 400, PROBLEM),
    ("GET", "/v1/history?cursor=1-2", 400, PROBLEM),
    ("GET", "/v1/history?limit=0", 400, PROBLEM),
    ("GET", "/v1/history?limit=1001", 400, PROBLEM),
    ("GET", "/v1/history?partitoin=1", 400, PROBLEM),
    ("GET", "/v1/history?partition=1&partition=2", 400, PROBLEM),
    ("GET", "/metrics", 200, "text/plain; version=0.0.4"),
    ("GET", "/nothing", 404, PROBLEM),
    ("POST", "/v1/status", 405, PROBLEM),
    ("DELETE", "/nothing", 404, PROBLEM),
    ("HEAD", "/v1/status", 200, JSON),
    ("HEAD", "/livez", 200, TEXT),
];

#[test]
fn responses_have_the_right_status_and_type_and_are_not_cached() {
    let server = Server::start(fixture::options());
    for (method, path, status, kind) in RESPONSES {
        let response = server.request(method, path);
        assert_eq!(response.status, status, "{method} {path}: {}", response.body);
        assert!(response.head.contains(&format!("content-type: {kind}")), "{method} {path}: {}", response.head);
        assert!(response.head.contains("cache-control: no-store"), "{method} {path}");
        assert_eq!(method == "HEAD", response.body.is_empty(), "{method} {path}");
        if kind == PROBLEM {
            let problem = response.json();
            assert_eq!(problem["status"], status, "{path}");
            assert!(problem["type"].is_string() && problem["detail"].is_string(), "{path}");
        }
    }
    assert!(server.request("POST", "/v1/status").head.contains("allow: get,head"));
}

#[test]
fn readiness_names_what_is_wrong_and_can_leave_it_out() {
    let server = Server::start(fixture::options());
    server.source.health.set_topic_problem(Some("topic \"x\" has cleanup.policy=delete".to_owned()));
    let response = server.get("/readyz");
    assert_eq!(response.status, 503);
    assert_eq!(response.json()["type"], "not_ready");
    assert_eq!(response.json()["checks"][0]["name"], "topics");
    let response = server.get("/readyz?verbose");
    assert_eq!(response.status, 503);
    assert_eq!(
        response.body,
        "[+]identity ok\n[+]leader_seen ok\n[+]raft ok\n[+]not_stopping ok\n[+]not_removed ok\n[+]kafka_client ok\n\
         [-]topics topic \"x\" has cleanup.policy=delete\n[+]replicas ok\n[+]state_bytes ok\n[+]peers ok\n[+]kafka_path ok\n"
    );
    assert_eq!(server.get("/readyz?exclude=topics").status, 200);
    let response = server.get("/readyz?verbose&exclude=topics&exclude=other");
    assert_eq!(response.status, 200);
    assert!(
        response.body.contains("[+]topics excluded\n") && response.body.contains("no check \"other\""),
        "{}",
        response.body
    );
    server.source.health.set_stopping();
    assert_eq!(server.get("/readyz?exclude=topics").json()["checks"][0]["name"], "not_stopping");
    assert_eq!(server.get("/livez").status, 200);
}

#[test]
fn losing_quorum_changes_the_status_and_not_readiness() {
    let server = Server::start(fixture::options());
    assert_eq!(server.get("/readyz").status, 200);
    server.source.view.lock().leader = None;
    assert_eq!(server.get("/readyz").status, 200);
    assert_eq!(server.get("/v1/status").json()["leader"], Value::Null);
}

#[test]
fn a_deposed_active_does_not_say_that_it_is_active() {
    let server = Server::start(fixture::options());
    {
        let mut view = server.source.view.lock();
        view.partitions[1].epoch.0 = 43;
        view.partitions[1].active = Some(view.node_id);
    }
    assert_eq!(server.get("/active?partition=1").status, 200, "promoted again after a fence");
    server.source.view.lock().partitions[1].active = None;
    assert_eq!(server.get("/active?partition=1").status, 503);
}

#[test]
fn host_names_that_are_not_allowed_are_refused() {
    let server = Server::start(ServerOptions { allowed_hosts: vec!["node".to_owned()], ..fixture::options() });
    assert_eq!(server.get("/v1/status").status, 200);
    let server = Server::start(ServerOptions { allowed_hosts: vec!["other".to_owned()], ..fixture::options() });
    assert_eq!(server.get("/v1/status").status, 421);
    assert_eq!(server.get("/livez").status, 200);
}

#[test]
fn protected_routes_are_forbidden_without_a_tokens_file() {
    let server = Server::start(ServerOptions { read: ReadAccess::Token, metrics_open: true, ..fixture::options() });
    assert_eq!(server.get("/v1/status").status, 403);
    assert_eq!(server.get("/metrics").status, 200);
    let server = Server::start(ServerOptions { metrics_open: false, ..fixture::options() });
    assert_eq!(server.get("/metrics").status, 403);
    assert_eq!(server.get("/readyz").status, 200);
}

#[test]
fn a_request_too_large_or_too_slow_is_cut_off() {
    let options = ServerOptions {
        header_bytes_max: 2000,
        body_bytes_max: 1000,
        header_timeout: Duration::from_millis(200),
        request_timeout: Duration::from_millis(100),
        ..fixture::options()
    };
    let server = Server::start(options);
    let long = "x".repeat(2000);
    let response = server.raw(&format!("GET /livez HTTP/1.1\r\nHost: a\r\nConnection: close\r\nLong: {long}\r\n\r\n"));
    assert!(response.starts_with("HTTP/1.1 431"), "{response}");
    let longer = "x".repeat(9000);
    let response =
        server.raw(&format!("GET /livez HTTP/1.1\r\nHost: a\r\nConnection: close\r\nLong: {longer}\r\n\r\n"));
    assert!(!response.contains("200 OK"), "{response}");
    assert_eq!(server.raw("GET /livez HTTP/1.1\r\nHost: a\r\n"), "");
}

#[test]
fn an_open_connection_does_not_block_shutdown() {
    // Only the shutdown can end the connection.
    let mut server = Server::start(ServerOptions { header_timeout: Duration::from_hours(24), ..fixture::options() });
    let mut held = TcpStream::connect(server.address).unwrap();
    held.write_all(b"GET /livez HTTP/1.1\r\n").unwrap();
    assert_eq!(server.get("/livez").status, 200);
    server.end.take().unwrap().send(()).unwrap();
    server.thread.take().unwrap().join().unwrap();
    assert!(TcpStream::connect(server.address).is_err(), "the server still listens");
}

#[test]
fn metrics_and_health_have_a_listener_of_their_own_without_the_rest() {
    let server = Server::start(fixture::options());
    for (path, status) in
        [("/metrics", 200), ("/livez", 200), ("/startupz", 200), ("/v1/status", 404), ("/v1/history", 404)]
    {
        assert_eq!(Server::request_at(server.monitoring, "GET", path).status, status, "{path}");
    }
    assert_eq!(server.get("/metrics").status, 200, "the main listener has them too");
}

#[test]
fn requests_are_counted_by_route_and_code() {
    let server = Server::start(fixture::options());
    for path in ["/v1/partitions/0", "/v1/partitions/1", "/v1/partitions/9", "/nowhere"] {
        server.get(path);
    }
    let text = server.get("/metrics").body;
    for (route, code, count) in
        [("/v1/partitions/{partition}", "200", 2), ("/v1/partitions/{partition}", "404", 1), ("other", "404", 1)]
    {
        let line = format!("route=\"{route}\",code=\"{code}\"}} {count}");
        let has = |name: &str| text.lines().any(|found| found.starts_with(name) && found.ends_with(&line));
        assert!(has("hotspare_http_requests_total") && has("hotspare_http_request_seconds_count"), "{line}\n{text}");
    }
}

#[test]
fn the_openapi_document_has_exactly_the_paths_and_methods_of_the_router() {
    let server = Server::start(fixture::options());
    let document = server.get("/v1/openapi.json").json();
    assert_eq!(document, hotspare_api::openapi::document());
    let paths = document["paths"].as_object().unwrap();
    let routed: BTreeSet<_> = super::routes::all(true).into_iter().map(|(path, _)| path).collect();
    assert_eq!(paths.keys().map(String::as_str).collect::<BTreeSet<_>>(), routed);
    for (path, methods) in paths {
        let head = server.request("PUT", &path.replace(['{', '}'], "")).head;
        let allowed = head.lines().find_map(|line| line.strip_prefix("allow: ")).unwrap();
        let allowed: Vec<_> = allowed.split(',').filter(|method| *method != "head").collect();
        assert_eq!(methods.as_object().unwrap().keys().collect::<Vec<_>>(), allowed, "{path}");
    }
}
