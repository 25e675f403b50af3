use std::io::{BufRead as _, BufReader, Read as _};
use std::net::Shutdown;

use super::operations::{alice, server_with};
use super::*;

fn open(address: SocketAddr, request: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    stream
}

/// Polls until the response is as expected, because requests on other connections arrive asynchronously.
fn poll_until(address: SocketAddr, path: &str, is_expected: impl Fn(&TestResponse) -> bool) {
    let responses = std::iter::repeat_with(|| {
        std::thread::sleep(Duration::from_millis(10));
        Server::request_at(address, "GET", path)
    });
    assert!(responses.take(1000).any(|response| is_expected(&response)), "{path}");
}

#[test]
fn the_longest_idle_connection_is_evicted() {
    let server = Server::start(ServerOptions { connections_max: 3, ..fixture::options() });
    let mut idle: Vec<_> = (0..3).map(|_| open(server.address, "")).collect();
    assert_eq!(server.get("/livez").status, 200);
    assert_eq!(idle[0].read(&mut [0; 9]).unwrap(), 0, "it was closed");
    // The newest idle connection is still served.
    idle[2].write_all(b"GET /livez HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").unwrap();
    let mut response = String::new();
    idle[2].read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
}

#[test]
fn long_polls_block_only_other_long_polls() {
    let (server, _tokens) = server_with(ServerOptions { requests_max: 2, ..fixture::options() });
    let operation = serde_json::json!({"id":"op-7","kind":"resume","partition":null,"by":"alice","reason":"",
        "request_id":null,"at":"2026-03-01T14:02:11.532Z","ended_at":null,"state":"running","detail":null,"steps":[]});
    server.source.operations.lock().push(serde_json::from_value(operation).unwrap());
    let wait = "GET /v1/operations/op-7?wait=5s HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";
    let waits = [(); 3].map(|()| open(server.address, wait));
    let is_refused = |response: &TestResponse| response.body.contains("route=\"/v1/operations/{id}\",code=\"503\"} 1");
    poll_until(server.address, "/metrics", is_refused);
    for path in ["/livez", "/v1/status"] {
        assert_eq!(server.get(path).status, 200, "{path}");
    }
    assert_eq!(server.post("/v1/switchover", &alice(), r#"{"all":true}"#).status, 202);
    server.source.operations.lock()[0].state = hotspare_cluster_core::operation::OperationState::Done;
    let mut responses = waits.map(|mut wait| {
        let mut response = String::new();
        wait.read_to_string(&mut response).unwrap();
        response
    });
    responses.sort();
    assert!(responses[..2].iter().all(|response| response.starts_with("HTTP/1.1 200")), "{responses:?}");
    assert!(responses[2].contains(r#""type":"overloaded""#), "{responses:?}");
    assert!(responses[2].contains("2 waits for operations are in progress"), "{responses:?}");
}

#[test]
fn a_slow_body_holds_no_permit() {
    let (server, _tokens) = server_with(ServerOptions { requests_max: 1, ..fixture::options() });
    let begun = "POST /v1/switchover HTTP/1.1\r\nHost: a\r\nContent-Length: 12\r\n\r\n{";
    let _slow = open(server.address, begun);
    for _ in 0..20 {
        assert_eq!(server.post("/v1/switchover", &alice(), r#"{"all":true}"#).status, 202);
    }
}

#[test]
fn an_event_stream_outlives_the_request_timeout_and_frees_its_permit() {
    let short = Duration::from_millis(100);
    let options = ServerOptions {
        events_max: 1,
        connections_max: 1,
        request_timeout: short,
        header_timeout: short,
        ..fixture::options()
    };
    let server = Server::start(options);
    let ask = || open(server.address, "GET /v1/events HTTP/1.1\r\nHost: a\r\n\r\n");
    let mut stream = BufReader::new(ask());
    // The event stream must outlive the request timeout: a status event arrives every second, which is ten times that timeout.
    let mut wait_for_status = || {
        let mut line = String::new();
        while !line.starts_with("event: status") {
            line.clear();
            assert!(stream.read_line(&mut line).unwrap() > 0, "the stream has ended");
        }
    };
    wait_for_status();
    wait_for_status();
    let refused = server.get("/v1/events");
    assert!(refused.body.contains("1 event streams are in progress"), "{}", refused.body);
    assert_eq!(server.get("/livez").status, 200);
    wait_for_status();
    stream.get_ref().shutdown(Shutdown::Both).unwrap();
    // The stream never ends, so read only its status line.
    let again = std::iter::repeat_with(|| {
        std::thread::sleep(Duration::from_millis(10));
        let mut begin = [0; 12];
        ask().read_exact(&mut begin).map(|()| begin)
    });
    assert!(again.take(1000).any(|begin| begin.is_ok_and(|begin| begin == *b"HTTP/1.1 200")));
}
