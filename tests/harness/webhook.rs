//! A webhook receiver that keeps the events which it accepts, and fails on request.

use std::collections::{BTreeMap, HashSet};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Weak};

use hotspare_os::sync::Mutex;
use serde_json::Value;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Reply {
    Status(u16),
    /// Closes the connection, and loses the request.
    Cut,
    /// Accepts the event, and closes the connection without a response.
    AcceptAndCut,
}

type Policy = Box<dyn FnMut(&Value) -> Reply + Send>;

#[derive(Default)]
struct State {
    policy: Option<Policy>,
    ids: HashSet<String>,
    events: Vec<Value>,
    last_headers: BTreeMap<String, String>,
}

pub struct Webhook {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
}

impl Webhook {
    pub fn start() -> Self {
        Self::start_at("127.0.0.1")
    }

    pub fn start_at(host: &str) -> Self {
        Self::serve_on(TcpListener::bind((host, 0)).expect("a port"))
    }

    pub fn serve_on(listener: TcpListener) -> Self {
        let webhook = Self { address: listener.local_addr().expect("an address"), state: Arc::default() };
        let state = Arc::downgrade(&webhook.state);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten().take_while(|_| state.strong_count() > 0) {
                let state = state.clone();
                std::thread::spawn(move || serve(BufReader::new(stream), &state));
            }
        });
        webhook
    }

    pub fn url(&self) -> String {
        format!("http://{}/secret-path", self.address)
    }

    /// Decides the reply to each event from now on.
    pub fn reply(&self, policy: impl FnMut(&Value) -> Reply + Send + 'static) {
        self.state.lock().policy = Some(Box::new(policy));
    }

    /// The accepted events in order of arrival, without those whose `webhook-id` had come before.
    pub fn events(&self) -> Vec<Value> {
        self.state.lock().events.clone()
    }

    pub fn has(&self, event: &Value) -> bool {
        self.state.lock().ids.contains(&format!("{}-{}", event["id"], event["state"]).replace('"', ""))
    }

    pub fn last_headers(&self) -> BTreeMap<String, String> {
        self.state.lock().last_headers.clone()
    }
}

fn serve(mut stream: BufReader<TcpStream>, state: &Weak<Mutex<State>>) -> Option<()> {
    loop {
        let lines = stream.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
        let header = |line: String| line.split_once(": ").map(|(name, value)| (name.to_lowercase(), value.to_owned()));
        let headers: BTreeMap<_, _> = lines.filter_map(header).collect();
        let mut body = vec![0; headers.get("content-length")?.parse().ok()?];
        stream.read_exact(&mut body).ok()?;
        let mut body: Value = serde_json::from_slice(&body).ok()?;
        // A notification of Alertmanager has neither an envelope nor an id.
        let id = headers.get("webhook-id").cloned();
        let event = if id.is_some() { body["data"].take() } else { body };
        let state = state.upgrade()?;
        let mut state = state.lock();
        let reply = state.policy.as_mut().map_or(Reply::Status(200), |policy| policy(&event));
        if matches!(reply, Reply::Status(200) | Reply::AcceptAndCut) && id.is_none_or(|id| state.ids.insert(id)) {
            state.events.push(event);
        }
        state.last_headers = headers;
        let Reply::Status(status) = reply else { return None };
        let response = format!("HTTP/1.1 {status} Status\r\nlocation: /elsewhere\r\ncontent-length: 0\r\n\r\n");
        stream.get_mut().write_all(response.as_bytes()).ok()?;
    }
}
