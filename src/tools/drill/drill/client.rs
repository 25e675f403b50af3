//! An API client that skips dead and frozen nodes.

use std::panic::resume_unwind;
use std::time::{Duration, Instant};

use hotspare_api::client::{Client, ClientArgs, ClientError};
use hotspare_api::document::StatusDoc;
use hotspare_api::operations::{AcceptedResponse, Request};
use hotspare_types::OperationId;
use hotspare_types::units::Timespan;
use serde::Serialize;
use serde::de::DeserializeOwned;

const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// This timeout allows for a Raft election, which an operation may have to wait for.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an operation is retried while no node accepts it, as during a Raft election.
const RETRY_FOR: Duration = Duration::from_secs(15);
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// One client for each node. The node that responded last is tried first.
pub(crate) struct ClusterClient {
    servers: Vec<String>,
    clients: Vec<Client>,
    first: usize,
}

impl ClusterClient {
    pub(crate) fn new(args: &ClientArgs) -> Self {
        Self::with_timeout(args, READ_TIMEOUT)
    }

    pub(super) fn for_operations(args: &ClientArgs) -> Self {
        Self::with_timeout(args, OPERATION_TIMEOUT)
    }

    fn with_timeout(args: &ClientArgs, timeout: Duration) -> Self {
        let timeout = Timespan::from_ms(u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX));
        let client =
            |server: &String| Client::new(&ClientArgs { servers: vec![server.clone()], timeout, ..args.clone() });
        Self { servers: args.servers.clone(), clients: args.servers.iter().map(client).collect(), first: 0 }
    }

    pub(super) fn get<T: DeserializeOwned>(&mut self, path: &str) -> Result<T, ClientError> {
        self.try_each(|client| client.get(path)?.document())
    }

    pub(crate) fn status(&mut self) -> Result<StatusDoc, ClientError> {
        self.get("/v1/status")
    }

    pub(super) fn submit<R: Request>(&mut self, request: &R, reason: &str) -> Result<OperationId, ClientError> {
        Ok(self
            .post_with_retries::<AcceptedResponse>(R::PATH, &request.body(reason, false), &new_request_id())?
            .operation)
    }

    pub(super) fn post_with_retries<T: DeserializeOwned>(
        &mut self,
        path: &str,
        body: &impl Serialize,
        id: &str,
    ) -> Result<T, ClientError> {
        let start = Instant::now();
        loop {
            match self.post(path, body, id) {
                Err(ClientError::Unreachable(_)) if start.elapsed() < RETRY_FOR => std::thread::sleep(RETRY_DELAY),
                response => return response,
            }
        }
    }

    /// `id` is the idempotency key, so a retry on another node does not repeat the operation.
    pub(super) fn post<T: DeserializeOwned>(
        &mut self,
        path: &str,
        body: &impl Serialize,
        id: &str,
    ) -> Result<T, ClientError> {
        let body = serde_json::to_string(body).unwrap_or_default();
        self.try_each(|client| client.post(path, &body, id)?.document())
    }

    /// Turns to the first of these servers that responds, if any does.
    pub(super) fn prefer(&mut self, servers: &[&String]) {
        let responds =
            |index: &usize| servers.contains(&&self.servers[*index]) && self.clients[*index].get("/livez").is_ok();
        self.first = (0..self.clients.len()).find(responds).unwrap_or(self.first);
    }

    /// Sends all requests at the same time, to the node that responded last.
    pub(super) fn post_together<T: DeserializeOwned + Send>(
        &self,
        path: &str,
        bodies: &[impl Serialize + Sync],
    ) -> Result<Vec<T>, ClientError> {
        let client = self.clients.get(self.first).ok_or(ClientError::Unreachable(Vec::new()))?;
        let post =
            |body| client.post(path, &serde_json::to_string(body).unwrap_or_default(), &new_request_id())?.document();
        std::thread::scope(|scope| {
            let requests: Vec<_> = bodies.iter().map(|body| scope.spawn(move || post(body))).collect();
            requests.into_iter().map(|request| request.join().unwrap_or_else(|panic| resume_unwind(panic))).collect()
        })
    }

    fn try_each<T>(&mut self, request: impl Fn(&Client) -> Result<T, ClientError>) -> Result<T, ClientError> {
        let (count, mut failures) = (self.clients.len(), Vec::new());
        for index in (0..count).map(|turn| (self.first + turn) % count) {
            let Some(client) = self.clients.get(index) else { continue };
            match request(client) {
                Err(ClientError::Unreachable(reasons)) => failures.extend(reasons),
                Err(error @ ClientError::Refused { status: 500.., .. }) => failures.push(error.to_string()),
                response => {
                    self.first = index;
                    return response;
                }
            }
        }
        Err(ClientError::Unreachable(failures))
    }
}

/// Adds the addresses that the nodes advertise, because the drill may take down the node that it was given.
pub(super) fn with_all_nodes(args: &ClientArgs, status: &StatusDoc) -> ClientArgs {
    let mut args = args.clone();
    let needs_tls = args.servers.iter().any(|server| server.starts_with("https:"));
    for address in status.nodes.iter().filter_map(|node| node.http_address.clone()) {
        if !args.servers.contains(&address) && (address.starts_with("https:") || !needs_tls) {
            args.servers.push(address);
        }
    }
    args
}

pub(super) fn new_request_id() -> String {
    uuid::Uuid::new_v4().to_string()
}
