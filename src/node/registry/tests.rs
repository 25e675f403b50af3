//! The client and the gate against a mock registry. `tests/registry/` uses a real one.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use hotspare_config::sections::EndpointSection;
use hotspare_machine::record::InputRecord;
use hotspare_machine::state_machine::StateMachine as _;
use hotspare_os::sync::Mutex;
use hotspare_os::task::block_on;
use hotspare_os::tls::provider;
use hotspare_readings::SchemaId::{Guid, Number};
use hotspare_replica::context::{GateState, InputGate as _};
use hotspare_types::{Epoch, Offset, PartitionId};
use hotspare_windows::settings::Settings;
use hotspare_windows::store::Store;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};

use crate::api::fetch;
use crate::{Registry, SchemaGate};

const SCHEMA: &str = r#"{"type":"record","name":"R","fields":[{"name":"value","type":"int"}]}"#;

#[derive(Default)]
struct Mock {
    responses: Mutex<BTreeMap<String, (u16, Value)>>,
    /// The request line and the headers of each request.
    requests: Mutex<Vec<Vec<String>>>,
}

impl Mock {
    fn start(tls: Option<ServerConfig>) -> (Arc<Self>, EndpointSection) {
        let (listener, mock) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::new(Self::default()));
        let url = format!("{}://{}/", if tls.is_some() { "https" } else { "http" }, listener.local_addr().unwrap());
        let (server, tls) = (Arc::clone(&mock), tls.map(Arc::new));
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                match &tls {
                    Some(tls) => server.serve(StreamOwned::new(ServerConnection::new(tls.clone()).unwrap(), stream)),
                    None => server.serve(stream),
                }
            }
        });
        (mock, EndpointSection { url, timeout: "60s".parse().unwrap(), ..Default::default() })
    }

    fn serve(&self, mut stream: impl Read + Write) {
        let lines = BufReader::new(&mut stream).lines().map_while(Result::ok);
        let request: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        let Some(path) = request.first().and_then(|line| line.split([' ', '?']).nth(1)) else { return };
        let (status, body) = self.responses.lock().get(path).cloned().unwrap_or((404, json!({"error_code": 40403})));
        self.requests.lock().push(request);
        let length = body.to_string().len();
        let response = format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}");
        stream.write_all(response.as_bytes()).and_then(|()| stream.flush()).unwrap();
    }

    fn set(&self, path: &str, status: u16, body: Value) {
        self.responses.lock().insert(path.to_owned(), (status, body));
    }
}

fn store() -> Store {
    let settings = "[input]\ntopic = 't'\nformat = 'avro'\ndevice.from = 'key'\ntime.from = 'record'";
    Store::new(Arc::new(Settings::from_toml(settings).unwrap()), PartitionId(0))
}

/// A reading with the schema id 7.
fn record(offset: i64) -> InputRecord<'static> {
    let (key, value) = (Some(&b"pump"[..]), Some(&[0, 0, 0, 0, 7, 42][..]));
    InputRecord { offset: Offset(offset), timestamp_ms: 1_704_067_200_000, key, value, headers: Vec::new() }
}

/// Applies a record as an active does, or returns the problem that holds it.
fn apply(gate: &mut SchemaGate, store: &mut Store, offset: i64) -> Result<(), String> {
    while !gate.admit(store, &record(offset)) {
        while let GateState::Closed(problem) = block_on(gate.wait(Duration::from_secs(90))) {
            problem.map_or(Ok(()), |problem| Err(problem.text))?;
        }
    }
    store.apply(&record(offset));
    Ok(())
}

fn gate(settings: &EndpointSection) -> SchemaGate {
    let mut gate = SchemaGate::new(Arc::new(Registry::new(settings)), || Some(Offset(1000)));
    gate.ends.lag_max = Duration::ZERO;
    gate
}

#[test]
fn a_record_waits_for_an_instance_that_lags() {
    let (mock, settings) = Mock::start(None);
    let (mut gate, mut store) = (gate(&settings), store());
    gate.ends.lag_max = Duration::from_secs(3600);
    assert!(!gate.admit(&mut store, &record(0)));
    assert_eq!(block_on(gate.wait(Duration::from_secs(90))), GateState::Closed(None));
    mock.set("/schemas/ids/7", 200, json!({"schema": SCHEMA}));
    while block_on(gate.wait(Duration::from_secs(90))) != GateState::Open {}
    apply(&mut gate, &mut store, 0).unwrap();
    assert_eq!(store.counters().counted, 1);
    let requests = mock.requests.lock();
    assert_eq!(requests[0][0], "GET /schemas/ids/7?subject=t-value HTTP/1.1");
    assert_eq!(requests[1][0], "GET /schemas/ids/7 HTTP/1.1");
}

#[test]
fn different_unknown_ids_share_one_wait() {
    let (_mock, settings) = Mock::start(None);
    let (mut gate, mut store) = (gate(&settings), store());
    gate.ends.lag_max = Duration::from_millis(300);
    apply(&mut gate, &mut store, 0).unwrap();
    for id in 8..12 {
        assert!(!gate.admit(&mut store, &InputRecord { value: Some(&[0, 0, 0, 0, id, 42]), ..record(id.into()) }));
        assert_eq!(block_on(gate.wait(Duration::from_secs(90))), GateState::Open, "the first response settles id {id}");
    }
}

#[test]
fn an_id_is_unknown_only_if_every_instance_says_so() {
    let ((failing, first), (second, mut settings)) = (Mock::start(None), Mock::start(None));
    settings.url = format!("{},{}", first.url, settings.url);
    let lookup = || fetch(&settings, Number(7), "t-value").map(|lookup| lookup.is_ok()).ok();
    assert_eq!(lookup(), Some(false));
    second.set("/schemas/ids/7", 503, Value::Null);
    assert_eq!(lookup(), None);
    second.set("/schemas/ids/7", 200, json!({"schema": SCHEMA}));
    assert_eq!(lookup(), Some(true));
    failing.set("/schemas/ids/7", 503, Value::Null);
    assert_eq!(lookup(), Some(true));
}

#[test]
fn an_id_that_is_registered_later_works_from_then_on_and_a_replay_agrees() {
    let (mock, settings) = Mock::start(None);
    let (mut gate, mut active) = (gate(&settings), store());
    (0..1000).for_each(|offset| apply(&mut gate, &mut active, offset).unwrap());
    assert_eq!(active.pending().entries, 0, "unknown ids take no space");
    mock.set("/schemas/ids/7", 200, json!({"schema": SCHEMA}));
    (1000..1003).for_each(|offset| apply(&mut gate, &mut active, offset).unwrap());
    let batch = active.seal(Epoch(1), Offset(1003));
    assert_eq!((batch.dead_letters.len(), active.counters().counted, mock.requests.lock().len()), (1000, 3, 3));

    let (mut standby, mut replay) = (store(), store());
    active.for_each_entry(|key, value| drop(standby.restore(key, Some(value)).unwrap()));
    standby.flush();
    assert_eq!((standby.digest(), standby.missing_schemas(&record(1003))), (active.digest(), vec![]));
    let stored = standby.stored_schemas();
    for record in (0..1003).map(record) {
        stored.supply(&mut replay, &record);
        replay.apply(&record);
    }
    assert_eq!(replay.seal(Epoch(1), Offset(1003)), batch);
}

#[test]
fn a_schema_is_rolled_back_with_its_batch() {
    let (mock, settings) = Mock::start(None);
    mock.set("/schemas/ids/7", 200, json!({"schema": SCHEMA}));
    let (mut gate, mut store) = (gate(&settings), store());
    for is_sealed in [false, true] {
        apply(&mut gate, &mut store, 0).unwrap();
        if is_sealed {
            store.seal(Epoch(1), Offset(1));
            store.unseal();
        }
        store.roll_back();
        assert_eq!((store.digest(), store.recompute_digest()), (0, 0));
        assert_eq!(store.missing_schemas(&record(0)), [Number(7)]);
    }
}

#[test]
fn a_failing_registry_holds_the_record() {
    let (mock, settings) = Mock::start(None);
    for status in [200, 302, 401, 403, 404, 429, 500, 503] {
        mock.set("/schemas/ids/7", status, json!({"error_code": status}));
        let problem = apply(&mut gate(&settings), &mut store(), 0).unwrap_err();
        assert!(problem.contains(&format!("status {status}")), "{problem}");
        assert_eq!(problem.contains("rejects the credentials"), matches!(status, 401 | 403));
    }
    let problem = apply(&mut gate(&EndpointSection::default()), &mut store(), 0).unwrap_err();
    assert!(problem.contains("set schema_registry.url"), "{problem}");
}

#[test]
fn references_are_fetched_once_and_within_limits() {
    let (mock, settings) = Mock::start(None);
    let schema =
        |text: &str, to: &str| json!({"schema": text, "references": [{"name": to, "subject": to, "version": 2}]});
    let path = "/schemas/guids/abababab-abab-abab-abab-abababababab";
    mock.set(path, 200, schema("root", "a/b c"));
    mock.set("/subjects/a%2Fb%20c/versions/2", 200, schema("one", "d"));
    let lookup = || fetch(&settings, Guid([0xab; 16]), "t-value").unwrap();
    assert!(lookup().unwrap_err().contains("/subjects/d/versions/2"));
    mock.set("/subjects/d/versions/2", 200, schema("two", "a/b c"));
    assert_eq!(json!(lookup().unwrap().references), json!({"a/b c": "one", "d": "two"}));
    mock.set("/subjects/d/versions/2", 200, schema(&"x".repeat(600_000), "d"));
    assert!(lookup().unwrap_err().contains("exceeds 524288 bytes"));
}

#[test]
fn logins_and_certificates_are_read_from_files() {
    let [server, client] = ["127.0.0.1", "node"].map(|name| rcgen::generate_simple_self_signed([name.into()]).unwrap());
    let mut clients = RootCertStore::empty();
    clients.add(client.cert.der().clone()).unwrap();
    let verifier = WebPkiClientVerifier::builder_with_provider(clients.into(), provider()).build().unwrap();
    let tls = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions().unwrap();
    let key = server.signing_key.serialize_der().try_into().unwrap();
    let tls = tls.with_client_cert_verifier(verifier).with_single_cert(vec![server.cert.der().clone()], key);
    let (mock, mut settings) = Mock::start(Some(tls.unwrap()));
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        std::fs::write(folder.path().join(name), text).unwrap();
        folder.path().join(name)
    };
    let error = |settings: &EndpointSection| fetch(settings, Number(1), "t-value").unwrap_err().to_string();
    assert!(error(&settings).contains("invalid peer certificate"));
    settings.ca_file = file("ca", &server.cert.pem());
    settings.certificate_file = file("certificate", &client.cert.pem());
    settings.key_file = file("key", &server.signing_key.serialize_pem());
    assert!(error(&settings).contains("schema_registry.key_file"));
    file("key", &client.signing_key.serialize_pem());

    let sends = |settings: &EndpointSection, login: &str| {
        assert!(fetch(settings, Number(1), "t-value").is_ok());
        mock.requests.lock().pop().unwrap().contains(&format!("authorization: {login}"))
    };
    (settings.username, settings.password_file) = ("me".to_owned(), file("password", "secret\r\n"));
    assert!(sends(&settings, "Basic bWU6c2VjcmV0"));
    for token in ["first", "renewed"] {
        settings.token_file = file("token", &format!("{token}\n"));
        assert!(sends(&settings, &format!("Bearer {token}")));
    }
}
