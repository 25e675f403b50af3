use serde_json::{Value, json};

use super::{Server, fixture};

#[test]
fn history_is_newest_first_and_filtered() {
    let server = Server::start(fixture::options());
    for (query, expected) in [
        ("", vec![3, 2, 1]),
        ("?limit=2", vec![3, 2]),
        ("?before=3", vec![2, 1]),
        ("?before=3&limit=1", vec![2]),
        ("?kind=failover", vec![2]),
        ("?kind=initial", vec![1]),
        ("?partition=1", vec![3, 2]),
        ("?partition=7", vec![]),
    ] {
        let json = server.get(&format!("/v1/history{query}")).json();
        let found: Vec<u64> = json["events"].as_array().unwrap().iter().filter_map(|e| e["seq"].as_u64()).collect();
        assert_eq!(found, expected, "{query}");
    }
}

#[test]
fn the_first_page_of_the_history_has_the_incidents() {
    let server = Server::start(fixture::options());
    server.source.view.lock().recent_incidents = fixture::incidents();
    for (query, expected) in [
        ("", [3, fixture::incidents().len()]),
        ("?kind=incident&limit=2", [0, 2]),
        ("?kind=failover", [1, 0]),
        ("?before=3", [2, 0]),
        ("?partition=0", [1, 0]),
    ] {
        let json = server.get(&format!("/v1/history{query}")).json();
        assert_eq!(["events", "incidents"].map(|list| json[list].as_array().unwrap().len()), expected, "{query}");
    }
}

/// Adds a finished operation, which gets the next id.
fn add_operation(server: &Server, mut fields: Value) {
    let mut operations = server.source.operations.lock();
    fields["id"] = format!("op-{}", operations.len() + 1).into();
    fields["at"] = json!(fixture::NOW);
    fields["steps"] = json!([]);
    for (name, value) in [("by", "alice"), ("reason", "rack 4"), ("state", "done")] {
        fields[name] = value.into();
    }
    operations.push(serde_json::from_value(fields).unwrap());
}

fn server_with_all_lists() -> Server {
    let server = Server::start(fixture::options());
    server.source.view.lock().recent_incidents = fixture::incidents();
    add_operation(&server, json!({"kind": "pause", "partition": 1, "for_ms": 60_000}));
    add_operation(&server, json!({"kind": "resume", "partition": 1}));
    add_operation(&server, json!({"kind": "undrain", "slot": "a"}));
    server
}

#[test]
fn operations_have_a_summary_and_are_filtered_by_the_partitions_that_they_affect() {
    let server = server_with_all_lists();
    let all = ["undrain a", "resume automatic changes of partition 1", "pause automatic changes of partition 1 for 1m"];
    for (query, expected) in
        [("", &all[..]), ("?kind=operation&partition=1", &all), ("?partition=0", &all[..1]), ("?kind=failover", &[])]
    {
        let page = server.get(&format!("/v1/history{query}")).json();
        let operations = page["operations"].as_array().unwrap();
        assert_eq!(Vec::from_iter(operations.iter().filter_map(|it| it["summary"].as_str())), expected, "{query}");
        assert!(operations.iter().all(|it| it["by"] == "alice" && it["reason"] == "rack 4"), "{page}");
        assert_eq!(page["complete_since"]["drills"], json!(fixture::NOW));
    }
}

/// All incidents of the fixture have the same time.
#[test]
fn the_pages_have_each_entry_of_each_list_once_while_the_history_grows() {
    let lists = ["events", "incidents", "outages", "operations"];
    for limit in [1, 2, 3] {
        let server = server_with_all_lists();
        let whole = server.get("/v1/history").json();
        assert!(whole["next"].is_null());
        let mut pages = vec![server.get(&format!("/v1/history?limit={limit}")).json()];
        while let Some(next) = pages.last().unwrap()["next"].as_str() {
            add_operation(&server, json!({"kind": "resume"}));
            let page = server.get(&format!("/v1/history?limit={limit}&cursor={next}")).json();
            pages.push(page);
        }
        assert_eq!(pages.len(), fixture::incidents().len().div_ceil(limit));
        for list in lists {
            let paged = Vec::from_iter(pages.iter().flat_map(|page| page[list].as_array().unwrap().clone()));
            assert_eq!(Value::from(paged), whole[list], "{list}, {limit} on a page");
        }
    }
}

#[test]
fn the_drills_are_a_list_of_their_own() {
    let server = server_with_all_lists();
    add_operation(&server, json!({"kind": "drill", "scenarios": ["kill"], "for_ms": 1}));
    let page = server.get("/v1/history?kind=drill").json();
    let ids = Vec::from_iter(page["operations"].as_array().unwrap().iter().map(|operation| &operation["id"]));
    assert_eq!((ids, &page["events"]), (vec![&json!("op-4")], &json!([])));
}

#[test]
fn a_page_is_compressed_only_for_a_client_that_accepts_that() {
    let server = server_with_all_lists();
    for (accepted, is_compressed) in [("br, gzip", true), ("gzip;q=0", false), ("identity", false)] {
        let head = format!("Host: node:1\r\nConnection: close\r\nAccept-Encoding: {accepted}\r\n");
        let response = server.raw(&format!("GET /v1/history HTTP/1.1\r\n{head}\r\n"));
        assert_eq!(response.contains("content-encoding: gzip"), is_compressed, "{accepted}");
        assert_eq!(response.contains(r#""summary":"#) && response.ends_with('}'), !is_compressed, "{accepted}");
    }
}
