//! Which requests are spoken, and in which versions.

use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest,
    DescribeConfigsRequest, EndTxnRequest, FetchRequest, FindCoordinatorRequest, IncrementalAlterConfigsRequest,
    InitProducerIdRequest, ListOffsetsRequest, MetadataRequest, OffsetCommitRequest, OffsetFetchRequest,
    ProduceRequest,
};
use kafka_protocol::protocol::{Request, VersionRange};

use crate::error::RequestError;

/// A request of ours.
pub(super) trait Spoken: Request {
    /// Its name in Kafka's protocol.
    const NAME: &'static str;
    /// The oldest version that has what is needed, and the newest one that means the same.
    const RANGE: VersionRange;

    /// For how many milliseconds the broker wants no more requests.
    fn throttle_ms(answer: &Self::Response) -> i32;

    /// The newest version that both sides know.
    fn version(address: &str, theirs: Option<&VersionRange>) -> Result<i16, RequestError> {
        match theirs.map(|theirs| theirs.intersect(&Self::RANGE)) {
            Some(both) if !both.is_empty() => Ok(both.max),
            _ => Err(RequestError::Versions {
                address: address.to_owned(),
                what: Self::NAME,
                ours: Self::RANGE.to_string(),
                theirs: theirs.map_or_else(|| "none".to_owned(), ToString::to_string),
            }),
        }
    }
}

macro_rules! spoken {
    ($($request:ident $name:literal $min:literal..$max:literal;)*) => {
        $(impl Spoken for $request {
            const NAME: &'static str = $name;
            const RANGE: VersionRange = VersionRange { min: $min, max: $max };

            fn throttle_ms(answer: &Self::Response) -> i32 {
                answer.throttle_time_ms
            }
        })*
    };
}

spoken! {
    // 4: committed records only; 11: which replica is nearer; 13: topics by their ids.
    FetchRequest "Fetch" 4..13;
    // 3: transactions. From 12 on the broker adds partitions to transactions itself.
    ProduceRequest "Produce" 3..8;
    // 8: what this client may do; 10: the ids of topics.
    MetadataRequest "Metadata" 8..10;
    ListOffsetsRequest "ListOffsets" 2..5;
    OffsetCommitRequest "OffsetCommit" 2..7;
    // 2: all topics of a group. From 8 on it takes several groups.
    OffsetFetchRequest "OffsetFetch" 2..7;
    // From 4 on it takes several keys.
    FindCoordinatorRequest "FindCoordinator" 1..3;
    // 3: a writer can go on under a new epoch.
    InitProducerIdRequest "InitProducerId" 3..4;
    AddPartitionsToTxnRequest "AddPartitionsToTxn" 0..3;
    // From 5 on it gives the writer a new epoch each time.
    EndTxnRequest "EndTxn" 0..3;
    DescribeConfigsRequest "DescribeConfigs" 1..4;
    CreateTopicsRequest "CreateTopics" 2..7;
    IncrementalAlterConfigsRequest "IncrementalAlterConfigs" 0..1;
    CreatePartitionsRequest "CreatePartitions" 0..3;
    // From 6 on topics have ids there.
    DeleteTopicsRequest "DeleteTopics" 1..5;
}
