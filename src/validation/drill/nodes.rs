//! An API client that skips dead and frozen nodes.

use std::time::Duration;

use hotspare_api::client::{Client, ClientArgs, ClientError};
use hotspare_types::units::Timespan;
use serde::Serialize;
use serde::de::DeserializeOwned;

const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// An operation may have to wait for the election of a Raft leader.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(5);

/// One client for each node. The node that responded last is tried first.
pub(super) struct ClusterClient {
    clients: Vec<Client>,
    first: usize,
}

impl ClusterClient {
    pub(super) fn new(args: &ClientArgs) -> Self {
        Self::with_timeout(args, READ_TIMEOUT)
    }

    pub(super) fn for_operations(args: &ClientArgs) -> Self {
        Self::with_timeout(args, OPERATION_TIMEOUT)
    }

    fn with_timeout(args: &ClientArgs, timeout: Duration) -> Self {
        let timeout = Timespan::from_ms(u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX));
        let one = |server: &String| Client::new(&ClientArgs { servers: vec![server.clone()], timeout, ..args.clone() });
        Self { clients: args.servers.iter().map(one).collect(), first: 0 }
    }

    pub(super) fn get<T: DeserializeOwned>(&mut self, path: &str) -> Result<T, ClientError> {
        self.try_each(|client| client.get(path)?.document())
    }

    pub(super) fn post<T: DeserializeOwned>(
        &mut self,
        path: &str,
        body: &impl Serialize,
        id: &str,
    ) -> Result<T, ClientError> {
        let body = serde_json::to_string(body).unwrap_or_default();
        self.try_each(|client| client.post(path, &body, id)?.document())
    }

    fn try_each<T>(&mut self, ask: impl Fn(&Client) -> Result<T, ClientError>) -> Result<T, ClientError> {
        let (count, mut silent) = (self.clients.len(), Vec::new());
        for number in (0..count).map(|turn| (self.first + turn) % count) {
            let Some(client) = self.clients.get(number) else { continue };
            match ask(client) {
                Err(ClientError::Unreachable(why)) => silent.extend(why),
                Err(error @ ClientError::Refused { status: 500.., .. }) => silent.push(error.to_string()),
                answer => {
                    self.first = number;
                    return answer;
                }
            }
        }
        Err(ClientError::Unreachable(silent))
    }
}
