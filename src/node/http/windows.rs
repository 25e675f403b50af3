//! `GET /v1/windows`: the open windows of a device or of all, from whichever replicas this node holds.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::{StatusCode, Uri};
use futures_util::{StreamExt as _, stream};
use hotspare_cluster::{Liveness, PartitionView, View};
use hotspare_replica::queries::{Dated, Unanswered};
use hotspare_types::units::Timespan;
use hotspare_types::{Epoch, NodeId, Offset, PartitionId, Role, Slot};
use hotspare_windows::store::{Cursor, Query};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::Shared;
use super::problem::Problem;
use super::query::Parameters;

/// How old an answer may be where nothing is said.
const MAX_AGE: Duration = Duration::from_secs(1);
/// Most closed windows of a series.
const CLOSED_MAX: usize = 100;
/// Partitions that are asked for a device at the same time.
const AT_ONCE: usize = 64;

/// The answer of `/v1/windows`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct WindowsDoc {
    /// Whether all partitions that were asked for have answered.
    pub complete: bool,
    /// The others.
    pub missing: Vec<PartitionId>,
    /// HTTP addresses of the nodes that have them.
    pub elsewhere: Vec<String>,
    /// For the parameter `cursor` of the next query; none if nothing follows.
    pub next: Option<String>,
    /// The partitions that answered.
    pub partitions: Vec<PartitionWindows>,
}

/// The open windows of a partition.
#[derive(Debug, Serialize, Deserialize)]
pub struct PartitionWindows {
    /// The partition.
    pub partition: PartitionId,
    /// Objects of SEMANTICS 8 with `"final":false`.
    pub windows: Vec<Box<RawValue>>,
    /// The last closed windows of these series, if they were asked for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub closed: Vec<Box<RawValue>>,
    /// What is in them.
    pub as_of: AsOf,
}

/// Up to where an answer goes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AsOf {
    /// The node that answers.
    pub slot: Slot,
    /// Whether it is the active or a standby.
    pub role: Role,
    /// The tenure of the last commit in the answer; 0: nothing was committed yet.
    pub epoch: Epoch,
    /// Its number.
    pub commit: u64,
    /// The first input record that is not in the answer.
    pub offset: Offset,
    /// Committed records of the changelog that are not in the answer, as far as known.
    pub lag_records: u64,
    /// Everything that was committed so many milliseconds ago is in the answer.
    pub age_ms: u64,
}

/// What is asked for.
struct Wanted {
    query: Query,
    /// Of a cursor: the partition at which it goes on.
    first: PartitionId,
    partition: Option<PartitionId>,
    range_ms: (Option<i64>, Option<i64>),
    max_age: Duration,
    only_active: bool,
    /// So many closed windows of each series.
    closed: usize,
}

impl Wanted {
    fn of(uri: &Uri, windows_max: usize) -> Result<Self, Problem> {
        let names = ["device", "metric", "partition", "from_ms", "to_ms", "max_age", "role", "cursor", "closed"];
        let parameters = Parameters::of(uri)?.only(&names)?;
        let text = |name| parameters.text(name).map(str::to_owned);
        let partition = parameters.parse("partition", "its number, from 0")?.map(PartitionId);
        let cursor = parameters.text("cursor").map(read_cursor).transpose()?;
        let max_age: Option<Timespan> = parameters.parse("max_age", "a duration such as 1s")?;
        let moment = "milliseconds since 1970";
        let range_ms = (parameters.parse("from_ms", moment)?, parameters.parse("to_ms", moment)?);
        let only_active = match parameters.text("role") {
            None | Some("any") => false,
            Some("active") => true,
            Some(other) => {
                return Err(Problem::bad_request(format!("parameter \"role\" is \"{other}\"; write any or active")));
            }
        };
        let closed = parameters.parse("closed", "a number up to 100")?.unwrap_or(0);
        if closed > CLOSED_MAX || (closed > 0 && parameters.text("device").is_none()) {
            return Err(Problem::bad_request(format!(
                "parameter \"closed\" needs \"device\", and is at most {CLOSED_MAX}"
            )));
        }
        let from = cursor.and_then(|(_, from)| from);
        Ok(Self {
            query: Query { device: text("device"), metric: text("metric"), from, windows_max },
            first: cursor.map_or(PartitionId(0), |(partition, _)| partition),
            partition,
            range_ms,
            max_age: max_age.map_or(MAX_AGE, Timespan::get),
            only_active,
            closed,
        })
    }

    /// Whether a window that begins and ends there overlaps with the range.
    fn is_in_range(&self, start_ms: i64, end_ms: i64) -> bool {
        let (from_ms, to_ms) = self.range_ms;
        from_ms.is_none_or(|from_ms| end_ms > from_ms) && to_ms.is_none_or(|to_ms| start_ms < to_ms)
    }

    /// What is asked of a partition.
    fn query(&self, partition: PartitionId) -> Query {
        let from = self.query.from.filter(|_| partition == self.first);
        Query { from, ..self.query.clone() }
    }
}

/// Where the next answer begins: `PARTITION-STATE-SERIES`, or `PARTITION` for its beginning.
fn write_cursor(partition: PartitionId, from: Option<Cursor>) -> String {
    from.map_or_else(|| partition.to_string(), |Cursor { state, series }| format!("{partition}-{state:x}-{series}"))
}

fn read_cursor(text: &str) -> Result<(PartitionId, Option<Cursor>), Problem> {
    let read = || {
        let (partition, from) = text.split_once('-').map_or((text, None), |(partition, from)| (partition, Some(from)));
        let cursor = |from: &str| {
            let (state, series) = from.split_once('-')?;
            Some(Cursor { state: u64::from_str_radix(state, 16).ok()?, series: series.parse().ok()? })
        };
        let from = match from {
            Some(from) => Some(cursor(from)?),
            None => None,
        };
        Some((PartitionId(partition.parse().ok()?), from))
    };
    read().ok_or_else(|| {
        Problem::bad_request(format!("parameter \"cursor\" is \"{text}\"; give back the \"next\" of an answer"))
    })
}

/// `GET /v1/windows`.
pub(super) async fn windows(State(shared): State<Arc<Shared>>, uri: Uri) -> Result<Json<WindowsDoc>, Problem> {
    let wanted = Wanted::of(&uri, shared.rules.query_windows_max)?;
    let view = shared.source.view();
    let asked: Vec<PartitionId> = match wanted.partition {
        Some(partition) if view.partitions.iter().all(|known| known.partition != partition) => {
            let known = view.partitions.len();
            return Err(Problem::not_found(format!("there is no partition {partition}; {known} are known")));
        }
        Some(partition) => vec![partition],
        None => view.partitions.iter().map(|known| known.partition).filter(|known| *known >= wanted.first).collect(),
    };
    // A device is on one partition, and nobody knows on which. All devices are given one partition after the other.
    let at_once = if wanted.query.device.is_some() { AT_ONCE } else { 1 };
    let is_active =
        |id| view.partitions.iter().any(|known| known.partition == id && known.active == Some(view.node_id));
    let ask = |partition| {
        let may_answer = !wanted.only_active || is_active(partition);
        let asking = may_answer.then(|| shared.source.windows(partition, wanted.query(partition), wanted.max_age));
        async move { (partition, if let Some(asking) = asking { asking.await } else { Err(Unanswered::NotHere) }) }
    };
    let mut answers = stream::iter(asked.iter().copied()).map(ask).buffered(at_once);
    let mut document = WindowsDoc::default();
    let (mut missing, mut windows) = (Vec::new(), 0);
    while let Some((partition, answer)) = answers.next().await {
        let dated = match answer {
            Ok(dated) => dated,
            Err(Unanswered::OtherState) => return Err(lost_cursor(partition)),
            Err(why) => {
                missing.push((partition, why));
                continue;
            }
        };
        document.next = dated.answer.found.next.map(|next| write_cursor(partition, Some(next)));
        let mut found = shown(&shared, &wanted, partition, dated);
        if let (Some(device), 1.., false) = (&wanted.query.device, wanted.closed, found.windows.is_empty()) {
            let metric = wanted.query.metric.clone();
            found.closed = shared.source.closed(partition, device.clone(), metric, wanted.closed).await;
        }
        windows += found.windows.len();
        document.partitions.push(found);
        if document.next.is_some() {
            break;
        }
        if windows >= wanted.query.windows_max {
            let following = asked.iter().find(|asked| **asked > partition);
            document.next = following.map(|following| write_cursor(*following, None));
            break;
        }
    }
    drop(answers);
    document.complete = missing.is_empty();
    document.missing = missing.iter().map(|(partition, _)| *partition).collect();
    document.elsewhere = elsewhere(&view, &missing, wanted.only_active);
    match missing.first() {
        Some((partition, why)) if document.partitions.is_empty() => {
            Err(unanswered(*partition, *why, &document.elsewhere, wanted.max_age))
        }
        _ => Ok(Json(document)),
    }
}

fn shown(shared: &Shared, wanted: &Wanted, partition: PartitionId, dated: Dated) -> PartitionWindows {
    let Dated { answer, role, lag_records, age } = dated;
    let windows = answer.found.windows();
    let windows = windows.filter(|window| wanted.is_in_range(window.start_ms, window.end_ms));
    PartitionWindows {
        partition,
        // What was written as an object is one.
        windows: windows.filter_map(|window| RawValue::from_string(window.text).ok()).collect(),
        closed: Vec::new(),
        as_of: AsOf {
            slot: Slot(shared.rules.slot.clone()),
            role,
            epoch: answer.epoch,
            commit: answer.commit,
            offset: answer.next_input,
            lag_records: lag_records.try_into().unwrap_or(0),
            age_ms: age.as_millis().try_into().unwrap_or(u64::MAX),
        },
    }
}

/// The addresses of nodes that have these partitions: of the active, else of a standby.
fn elsewhere(view: &View, missing: &[(PartitionId, Unanswered)], only_active: bool) -> Vec<String> {
    let address = |id: &NodeId| {
        let node = view.nodes.iter().find(|node| node.node_id == *id && *id != view.node_id)?;
        node.report.as_ref().filter(|_| node.state == Liveness::Live)?.http_address.clone()
    };
    let holders = |partition: &PartitionView| {
        let standbys = partition.standbys.iter().filter(|_| !only_active);
        partition.active.iter().chain(standbys).find_map(address)
    };
    let is_missing = |partition: &&PartitionView| missing.iter().any(|(missing, _)| *missing == partition.partition);
    view.partitions.iter().filter(is_missing).filter_map(holders).collect::<BTreeSet<_>>().into_iter().collect()
}

fn lost_cursor(partition: PartitionId) -> Problem {
    let detail =
        format!("the state of partition {partition} was built anew, or another node answers: begin without \"cursor\"");
    Problem::new("cursor_lost", StatusCode::GONE, detail)
}

fn unanswered(partition: PartitionId, why: Unanswered, elsewhere: &[String], max_age: Duration) -> Problem {
    let ask = if elsewhere.is_empty() { "try again".to_owned() } else { format!("ask {}", elsewhere.join(" or ")) };
    let (kind, what) = match why {
        Unanswered::Stale(Some(age)) => {
            ("stale", format!("is {} ms old, and max_age is {} ms", age.as_millis(), max_age.as_millis()))
        }
        Unanswered::Stale(None) => ("stale", "was never up to date".to_owned()),
        Unanswered::Busy => ("overloaded", "is busy".to_owned()),
        Unanswered::NotHere | Unanswered::OtherState => ("not_here", "is not here, or cannot answer".to_owned()),
    };
    Problem::unavailable(kind, format!("the state of partition {partition} {what}: {ask}"))
}
