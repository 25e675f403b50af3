//! Asks the nodes, of which some are dead or frozen at times.

use std::time::Duration;

use hotspare_api::client::{Client, ClientArgs, ClientError};
use hotspare_types::units::Timespan;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A node that does not answer for so long is passed over.
const PATIENCE: Duration = Duration::from_secs(1);
/// The Raft leader may be gone, and another one takes an act a little later.
const ACT_WITHIN: Duration = Duration::from_secs(5);

/// A client for each node; the one that answered last is asked first.
pub(super) struct Nodes {
    clients: Vec<Client>,
    first: usize,
}

impl Nodes {
    pub(super) fn new(args: &ClientArgs) -> Self {
        Self::within(args, PATIENCE)
    }

    /// For acts, whose answer waits for a leader.
    pub(super) fn patient(args: &ClientArgs) -> Self {
        Self::within(args, ACT_WITHIN)
    }

    fn within(args: &ClientArgs, timeout: Duration) -> Self {
        let timeout = Timespan::from_ms(u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX));
        let one = |server: &String| Client::new(&ClientArgs { servers: vec![server.clone()], timeout, ..args.clone() });
        Self { clients: args.servers.iter().map(one).collect(), first: 0 }
    }

    pub(super) fn get<T: DeserializeOwned>(&mut self, path: &str) -> Result<T, ClientError> {
        self.ask(|client| client.get(path)?.document())
    }

    /// The same id is the same request, whichever node takes it.
    pub(super) fn post<T: DeserializeOwned>(
        &mut self,
        path: &str,
        body: &impl Serialize,
        id: &str,
    ) -> Result<T, ClientError> {
        let body = serde_json::to_string(body).unwrap_or_default();
        self.ask(|client| client.post(path, &body, id)?.document())
    }

    fn ask<T>(&mut self, ask: impl Fn(&Client) -> Result<T, ClientError>) -> Result<T, ClientError> {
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
