//! Type aliases that instantiate the generic types of `hotspare_replica` with the window store.

use hotspare_replica::{queries, status};
use hotspare_windows::store::{QueryPage, Store};

pub type QueryResponse = queries::QueryResponse<QueryPage>;
pub type ReplicaStatus = status::StatusOf<Store>;
pub type Statuses = status::Statuses<Store>;
