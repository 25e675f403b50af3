//! The Kafka requests that this client sends, and their supported versions.

use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest,
    DescribeConfigsRequest, EndTxnRequest, FetchRequest, FindCoordinatorRequest, IncrementalAlterConfigsRequest,
    InitProducerIdRequest, ListOffsetsRequest, MetadataRequest, OffsetCommitRequest, OffsetFetchRequest,
    ProduceRequest,
};
use kafka_protocol::protocol::{Request, VersionRange};

use crate::error::RequestError;

pub(crate) trait SupportedRequest: Request<Response: Send + 'static> + Clone + Send + Sync + 'static {
    const NAME: &'static str;
    /// The supported versions of the request: from the oldest with the fields that this client needs to the newest with the same
    /// semantics.
    const RANGE: VersionRange;

    fn throttle_ms(response: &Self::Response) -> i32;

    /// The newest version that both sides support.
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

macro_rules! supported {
    ($($request:ident $name:literal $min:literal..$max:literal;)*) => {
        $(impl SupportedRequest for $request {
            const NAME: &'static str = $name;
            const RANGE: VersionRange = VersionRange { min: $min, max: $max };

            fn throttle_ms(response: &Self::Response) -> i32 {
                response.throttle_time_ms
            }
        })*
    };
}

supported! {
    // `Fetch` v4 adds `read_committed`, v11 the preferred read replica, and v13 topic ids.
    FetchRequest "Fetch" 4..13;
    // `Produce` v3 adds transactions. From v12, the broker adds partitions to a transaction implicitly.
    ProduceRequest "Produce" 3..8;
    // `Metadata` v8 adds authorized operations, and v10 topic ids.
    MetadataRequest "Metadata" 8..10;
    ListOffsetsRequest "ListOffsets" 2..5;
    OffsetCommitRequest "OffsetCommit" 2..7;
    // `OffsetFetch` v2 can fetch all topics of a group. v8 takes a list of groups instead of one.
    OffsetFetchRequest "OffsetFetch" 2..7;
    // `FindCoordinator` v4 takes a list of keys instead of one.
    FindCoordinatorRequest "FindCoordinator" 1..3;
    // `InitProducerId` v3 lets a producer bump its own epoch.
    InitProducerIdRequest "InitProducerId" 3..4;
    AddPartitionsToTxnRequest "AddPartitionsToTxn" 0..3;
    // From `EndTxn` v5, every transaction bumps the producer epoch.
    EndTxnRequest "EndTxn" 0..3;
    DescribeConfigsRequest "DescribeConfigs" 1..4;
    CreateTopicsRequest "CreateTopics" 2..7;
    IncrementalAlterConfigsRequest "IncrementalAlterConfigs" 0..1;
    CreatePartitionsRequest "CreatePartitions" 0..3;
    // `DeleteTopics` v6 changes the request layout to support topic ids.
    DeleteTopicsRequest "DeleteTopics" 1..5;
}
