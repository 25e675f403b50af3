//! Every error code of the protocol, and silence, for every request of replicas and probes: for one node, and for all.
//!
//! The client sends further requests, for consumer groups and for the administration of topics. No commit waits for them.

use hotspare_kafka::model::{Code, Failure, Request};
use hotspare_os::simulation::HostId;

/// The requests that fail together. Fetches of the input fail with the probes, and also where no probe notices it.
const REQUESTS: [&[Request]; 12] = [
    &[Request::Produce],
    &[Request::AddPartitionsToTxn],
    &[Request::EndTxn],
    &[Request::InputFetch],
    &[Request::InputFetch, Request::ProbeFetch],
    &[Request::Metadata],
    &[Request::ListOffsets],
    &[Request::TopicFetch],
    &[Request::ReadBack],
    &[Request::FindCoordinator],
    &[Request::InitProducerId],
    &[Request::ApiVersions],
];

/// Consecutive seeds are this far apart in the list of faults, so that a few of them are a broad sample. It is a prime.
const STRIDE: usize = 7_919;

/// The same response to all requests of a kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestFault {
    requests: &'static [Request],
    pub failure: Failure,
    /// `None` if all nodes have the fault.
    pub host: Option<HostId>,
}

impl RequestFault {
    /// Seeds from 1 to the length of this list run each fault once.
    pub fn all() -> Vec<Self> {
        let known = (-1..i16::MAX).filter_map(Code::try_from_code).take_while(|code| !matches!(code, Code::Unknown(_)));
        let codes = known.chain([Code::Unknown(i16::MAX)]);
        let mut all = Vec::new();
        for (number, failure) in codes.map(Failure::Refused).chain([Failure::NoResponse]).enumerate() {
            for requests in REQUESTS {
                all.extend([Some(HostId(number % 3)), None].map(|host| Self { requests, failure, host }));
            }
        }
        all.retain(|fault| fault.why_impossible().is_none());
        all
    }

    pub fn of_seed(seed: u64) -> Self {
        let all = Self::all();
        all[usize::try_from(seed).expect("a 64-bit host") * STRIDE % all.len()]
    }

    /// Why no broker can produce this fault. The other faults all run, also those with the codes of unrelated requests.
    fn why_impossible(self) -> Option<&'static str> {
        let Failure::Refused(code) = self.failure else { return None };
        let is_for_one_node = self.host.is_some();
        match (self.requests[0], code) {
            (Request::ApiVersions, _) => Some("a connection is open only after its broker has accepted this request"),
            (
                Request::Produce,
                Code::NotEnoughReplicas | Code::NotEnoughReplicasAfterAppend | Code::RequestTimedOut,
            ) if is_for_one_node => Some("only the leader sends it, and its followers are the same for every producer"),
            (
                Request::InitProducerId | Request::AddPartitionsToTxn | Request::EndTxn,
                Code::ConcurrentTransactions | Code::CoordinatorLoadInProgress | Code::CoordinatorNotAvailable,
            ) if is_for_one_node => Some("only the coordinator sends it, and all nodes use the same transactional id"),
            (Request::ListOffsets, Code::OffsetNotAvailable) if is_for_one_node => {
                Some("only the leader sends it, and its high watermark is the same for every client")
            }
            (Request::Produce, Code::MessageTooLarge | Code::RecordListTooLarge) if is_for_one_node => {
                Some("the limit belongs to the topic, and a successor would write the same record")
            }
            (
                Request::Produce | Request::AddPartitionsToTxn | Request::EndTxn,
                Code::ProducerFenced | Code::InvalidProducerEpoch | Code::InvalidProducerIdMapping,
            ) if !is_for_one_node => Some("every new epoch is outdated only if a foreign producer keeps taking the id"),
            _ => None,
        }
    }

    pub fn hits(self, host: HostId, request: Request) -> bool {
        self.host.is_none_or(|faulty| faulty == host) && self.requests.contains(&request)
    }

    /// Whether a running active commits in spite of the fault, so that only a promotion meets it.
    pub fn needs_promotion(self) -> bool {
        !matches!(
            self.requests[0],
            Request::Produce | Request::AddPartitionsToTxn | Request::EndTxn | Request::InputFetch
        )
    }
}
