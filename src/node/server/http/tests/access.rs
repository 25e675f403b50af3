use hotspare_config::sections::ReadAccess;

use super::operations::{BOB, alice, server_with};
use super::{Server, ServerOptions, fixture};

/// The options of a node that says nothing about access but this.
fn options(sets: &[&str]) -> ServerOptions {
    let minimal = [
        "cluster.name=plant",
        "cluster.expected_slots=a,b,c",
        "kafka.properties.bootstrap.servers=k:1",
        "input.topic=iot",
    ];
    let sets: Vec<String> = minimal.iter().chain(sets).map(|set| (*set).to_owned()).collect();
    ServerOptions::new(&hotspare_config::load(None, std::iter::empty(), &sets).unwrap())
}

fn status_for(server: &Server, path: &str, host: &str, headers: &str) -> u16 {
    let response = server.raw(&format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n{headers}\r\n"));
    response.split(' ').nth(1).unwrap().parse().unwrap()
}

#[test]
fn beyond_loopback_only_health_metrics_and_static_files_need_no_token() {
    const OPEN: [&str; 9] =
        ["/livez", "/readyz", "/startupz", "/active", "/standby", "/metrics", "/", "/assets/{name}", "/runbooks"];
    for listen in ["http.listen=0.0.0.0:7401", "http.listen=[::]:7401", "http.listen=10.0.0.7:7401"] {
        let (with_tokens, _file) = server_with(options(&[listen]));
        for (server, refusal) in [(with_tokens, 401), (Server::start(options(&[listen])), 403)] {
            for (route, _) in super::super::routes::all(true) {
                let path = route.replace(['{', '}'], "");
                let read = server.get(&path);
                assert_eq!(read.status == refusal, !OPEN.contains(&route), "{route}: {}", read.body);
                for body in ["{}", r#"{"dry_run":true}"#] {
                    let change = server.post(&path, "Content-Type: application/json\r\n", body);
                    assert!([refusal, 405].contains(&change.status), "{route}: {}", change.body);
                }
            }
        }
    }
}

#[test]
fn a_node_without_tokens_names_both_repairs() {
    for file in ["auth.tokens_file=", "auth.tokens_file=/nowhere"] {
        let server = Server::start(options(&["http.listen=0.0.0.0:7401", file]));
        let detail = server.get("/v1/windows").json()["detail"].to_string();
        assert!(detail.contains("auth.tokens_file") && detail.contains("auth.read"), "{detail}");
    }
    let server = Server::start(options(&["http.listen=0.0.0.0:7401", "auth.read=open"]));
    assert_eq!(server.get("/v1/windows").status, 200);
}

#[test]
fn open_reads_on_loopback_need_a_local_or_listed_host_name() {
    for sets in [&[][..], &["auth.read=open"], &["http.listen=[::1]:7401"]] {
        let (server, _file) = server_with(options(sets));
        for host in
            ["localhost", "LOCALHOST.:7401", "a.localhost:1", "127.0.0.1:7401", "127.1.2.3", "[::1]", "[::1]:7401"]
        {
            assert_eq!(status_for(&server, "/v1/status", host, ""), 200, "{host}");
        }
        for host in
            ["other.example", "localhost.other.example", "127.0.0.1.other.example", "mylocalhost", "10.0.0.7:7401", "é"]
        {
            assert_eq!(status_for(&server, "/v1/status", host, ""), 421, "{host}");
            assert_eq!(status_for(&server, "/v1/status", host, "Authorization: Bearer x\r\n") / 100, 4, "{host}");
        }
        assert_eq!(status_for(&server, "/v1/status", "proxy.example", &alice()), 200);
        assert_eq!(server.post("/v1/pause", "Content-Type: application/json\r\n", r#"{"dry_run":true}"#).status, 421);
        assert_eq!([server.get("/metrics").status, server.get("/livez").status], [200, 200]);
    }
    let server = Server::start(options(&["http.allowed_hosts=proxy.example"]));
    for (path, wanted) in [("/v1/status", [200, 200, 421]), ("/metrics", [200; 3])] {
        let statuses = ["proxy.example", "127.0.0.1", "other.example"].map(|host| status_for(&server, path, host, ""));
        assert_eq!(statuses, wanted, "{path}");
    }
}

#[test]
fn a_ticket_returns_a_valid_token_once() {
    let (server, _file) = server_with(ServerOptions { read: ReadAccess::Token, ..fixture::options() });
    let [path, other] = ["1", "2"].map(|digit| format!("/handover/{}", digit.repeat(32)));
    assert_eq!(server.post(&path, "", "wrong").status, 401);
    assert_eq!(server.post("/handover/1", "", BOB).status, 400);
    assert_eq!(server.post(&path, "", BOB).status, 204);
    assert_eq!(server.request("DELETE", &other).status, 404);
    assert_eq!(server.request("DELETE", &path).body, BOB);
    assert_eq!(server.request("DELETE", &path).status, 404);
}
