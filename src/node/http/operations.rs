//! What operators ask for over HTTP. Nothing is decided here: the Raft leader takes or refuses it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Json;
use axum::body::Bytes;
use axum::extract::{ConnectInfo, Path, State};
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use hotspare_cluster::{
    Fault, JoinError, Operation, OperationError, OperationKind, OperationRequest, OperationResponse, PartitionSelector,
    Preflight, Verdict, can_stop,
};
use hotspare_types::units::Timespan;
use hotspare_types::{InputPosition, OperationId, PartitionId, Slot};
use hotspare_windows::settings::Semantics;
use serde::{Deserialize, Serialize};

use super::Shared;
use super::auth::{Role, token_hash};
use super::connection::Caller;
use super::error::HttpError;
use super::query::Parameters;

/// Longest wait for a change of an operation.
const WAIT_MAX: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(10);
const TEXT_CHARS_MAX: usize = 1000;

/// The body of a request; which fields an act takes is checked, so that a misspelt one is not passed over.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ActBody {
    /// These partitions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub partitions: Vec<PartitionId>,
    /// Only this partition, of pause and resume.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partition: Option<PartitionId>,
    /// All partitions whose active is on this node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<Slot>,
    /// All partitions.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub all: bool,
    /// The node that takes them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<Slot>,
    /// The node that is drained, or is not any more.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slot: Option<Slot>,
    /// Its replicas leave too.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub evacuate: bool,
    /// A successor that is far behind is taken too.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_cold: bool,
    /// A node that is never promoted automatically is taken too.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_nofailover: bool,
    /// How long a pause lasts: `1h`.
    #[serde(rename = "for", skip_serializing_if = "Option::is_none")]
    pub lasts: Option<Timespan>,
    /// The format level; by default the highest that any node knows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub level: Option<u32>,
    /// What a drill is to show.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub scenarios: Vec<String>,
    /// The drill that ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drill: Option<OperationId>,
    /// What it has shown, by scenario.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub verdicts: BTreeMap<String, Verdict>,
    /// The same in a sentence.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub detail: String,
    /// The tables `input`, `window` and `output` by which the cluster is to go on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settings: Option<serde_json::Value>,
    /// `semantics_hash` of the settings that they replace; without it whichever count.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<String>,
    /// Where an input is read on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<InputPosition>,
    /// The number of partitions; by default that of the input.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u32>,
    /// Why.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// Only say what would happen.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

impl ActBody {
    /// The act of this name with these values.
    fn act(&self, name: &str) -> Result<OperationKind, HttpError> {
        let bad = |detail: &str| Err(HttpError::bad_request(detail));
        let (takes, needs_reason): (&[&str], bool) = match name {
            "switchover" => (&["partitions", "node", "all", "to", "allow_cold"], false),
            "failover" => (&["partitions", "node", "to", "allow_cold", "allow_nofailover"], true),
            "drain" => (&["slot", "evacuate"], true),
            "undrain" => (&["slot"], false),
            "replace" | "remove" => (&["slot"], true),
            "pause" => (&["partition", "for"], true),
            "resume" => (&["partition"], false),
            "finalize" => (&["level"], false),
            "drill" => (&["scenarios", "for"], false),
            "finish" => (&["drill", "verdicts", "detail"], false),
            "configure" => (&["settings", "before"], false),
            "restart-input" => (&["partitions", "all", "from"], false),
            "adopt-partitions" => (&["count"], false),
            _ => return Err(HttpError::not_found(format!("there is no action \"{name}\""))),
        };
        let given = serde_json::to_value(self).unwrap_or_default();
        let given = given.as_object().into_iter().flat_map(|fields| fields.keys());
        let foreign = given.filter(|field| !["reason", "dry_run"].contains(&field.as_str()));
        if let Some(field) = foreign.into_iter().find(|field| !takes.contains(&field.as_str())) {
            return Err(HttpError::bad_request(format!("{name} takes no \"{field}\"; it takes {}", takes.join(", "))));
        }
        if [&self.reason, &self.detail].iter().any(|text| text.chars().count() > TEXT_CHARS_MAX) {
            return Err(HttpError::bad_request(format!("a text is over {TEXT_CHARS_MAX} characters")));
        }
        if needs_reason && self.reason.trim().is_empty() && !self.dry_run {
            return Err(HttpError::bad_request(format!("{name} needs a \"reason\", for those who wonder later")));
        }
        let (to, allow_cold) = (self.to.clone(), self.allow_cold);
        Ok(match name {
            "switchover" => OperationKind::Switchover { which: self.which()?, to, allow_cold },
            "failover" => OperationKind::Failover {
                which: self.which()?,
                to,
                allow_cold,
                allow_nofailover: self.allow_nofailover,
            },
            "pause" => match self.lasts {
                Some(lasts) => OperationKind::Pause { partition: self.partition, for_ms: lasts.as_ms() },
                None => return bad("pause needs \"for\", such as \"1h\"; at most 24h"),
            },
            "resume" => OperationKind::Resume { partition: self.partition },
            "drill" => match self.lasts {
                Some(lasts) if !self.scenarios.is_empty() => {
                    OperationKind::Drill { scenarios: self.scenarios.clone(), for_ms: lasts.as_ms() }
                }
                _ => return bad("drill needs \"scenarios\" and \"for\", such as \"30s\"; at most 15m"),
            },
            "finish" => match self.drill {
                Some(drill) => {
                    OperationKind::FinishDrill { drill, verdicts: self.verdicts.clone(), detail: self.detail.clone() }
                }
                None => return bad("finish needs the \"drill\", such as \"op-812\""),
            },
            "configure" => match self.settings.clone().map(Semantics::from_json) {
                Some(Ok(settings)) => OperationKind::Configure {
                    settings: settings.settings_json().to_string(),
                    before: self.before.clone(),
                },
                Some(Err(errors)) => {
                    let errors: Vec<_> = errors.iter().map(ToString::to_string).collect();
                    return bad(&format!("settings: {}", errors.join("; ")));
                }
                None => return bad("configure needs the \"settings\": an object with input, window and output"),
            },
            "restart-input" => match self.from {
                Some(from) => OperationKind::RestartInput { which: self.which()?, from },
                None => return bad("restart-input needs \"from\": \"start\" or \"end\""),
            },
            "adopt-partitions" => match self.count {
                Some(count) => OperationKind::AdoptPartitions { count },
                None => return bad("the number of the input's partitions is not known yet: name it as \"count\""),
            },
            "finalize" => match self.level {
                Some(level) => OperationKind::Finalize { level },
                None => return bad("finalize needs the \"level\" of formats"),
            },
            _ => match self.slot.clone() {
                Some(slot) if name == "drain" => OperationKind::Drain { slot, evacuate: self.evacuate },
                Some(slot) if name == "remove" => OperationKind::Remove { slot },
                Some(slot) if name == "replace" => OperationKind::Replace { slot },
                Some(slot) => OperationKind::Undrain { slot },
                None => return bad("the \"slot\" of a node is needed"),
            },
        })
    }

    fn which(&self) -> Result<PartitionSelector, HttpError> {
        match (&self.partitions[..], &self.node, self.all) {
            ([], None, true) => Ok(PartitionSelector::All),
            ([], Some(slot), false) => Ok(PartitionSelector::Node(slot.clone())),
            ([_, ..], None, false) => Ok(PartitionSelector::Partitions(self.partitions.clone())),
            _ => Err(HttpError::bad_request("name exactly one of \"partitions\", \"node\" and \"all\"")),
        }
    }
}

#[derive(Serialize)]
struct Begun {
    operation: OperationId,
}

/// `POST /v1/{action}`.
pub(super) async fn act(
    State(shared): State<Arc<Shared>>,
    ConnectInfo(Caller { from, .. }): ConnectInfo<Caller>,
    headers: HeaderMap,
    uri: Uri,
    body: Bytes,
) -> Result<Response, HttpError> {
    let action = uri.path().rsplit('/').next().unwrap_or_default();
    let body = serde_json::from_slice::<ActBody>(&body);
    let by = match &body {
        // Whoever may look may ask what would be.
        Ok(body) if body.dry_run && shared.rules.read_open => String::new(),
        Ok(body) if body.dry_run => shared.auth.check(&headers, Some(from), Role::Read)?,
        _ => shared.auth.check(&headers, Some(from), Role::needed_for(action))?,
    };
    is_json(&headers)?;
    let mut body = body.map_err(|error| bad_body(&error))?;
    if let Some(why) = shared.rules.drill_refusal.filter(|_| action == "drill") {
        return Err(HttpError::new("refused", StatusCode::CONFLICT, why));
    }
    if action == "finalize" {
        body.level = body.level.or_else(|| highest_level(&shared));
    }
    if action == "adopt-partitions" {
        body.count = body.count.or_else(|| shared.source.view().partitions_of_input);
    }
    let request_id = headers.get("idempotency-key").map(|id| id.to_str().map(str::trim).unwrap_or_default());
    if request_id.is_some_and(|id| id.is_empty() || id.len() > 200) {
        return Err(HttpError::bad_request("Idempotency-Key must have 1 to 200 visible characters"));
    }
    let act = body.act(action)?;
    let request = OperationRequest {
        act,
        by,
        reason: body.reason,
        request_id: request_id.map(str::to_owned),
        dry_run: body.dry_run,
    };
    match shared.source.submit(request, token_hash(&headers)).await {
        Ok(OperationResponse::Begun(operation)) => {
            let location = format!("/v1/operations/{operation}");
            Ok((StatusCode::ACCEPTED, [(header::LOCATION, location)], Json(Begun { operation })).into_response())
        }
        Ok(OperationResponse::WouldDo(preflight)) => Ok(Json(preflight).into_response()),
        Err(error) => Err(problem(error)),
    }
}

/// The highest level of formats that any node knows, as far as it is known here.
fn highest_level(shared: &Shared) -> Option<u32> {
    shared.source.view().nodes.iter().filter_map(|node| node.format_level).max()
}

fn is_json(headers: &HeaderMap) -> Result<(), HttpError> {
    let kind = headers.get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    if kind.split(';').next().map(str::trim) == Some("application/json") {
        return Ok(());
    }
    let detail = "the body must be JSON, with content-type application/json";
    Err(HttpError::new("unsupported_media_type", StatusCode::UNSUPPORTED_MEDIA_TYPE, detail))
}

fn bad_body(error: &serde_json::Error) -> HttpError {
    HttpError::bad_request(format!("the body: {error}"))
}

/// The body of `POST /v1/drill/inject`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InjectBody {
    /// For this drill, which goes on.
    pub drill: OperationId,
    /// To this node.
    pub slot: Slot,
    /// What.
    pub fault: Fault,
}

/// The answer of `POST /v1/drill/inject`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Injected {
    /// It happens so many milliseconds after the node has said so.
    pub in_ms: u64,
}

/// `POST /v1/drill/inject`: a node does something to itself.
pub(super) async fn inject(
    State(shared): State<Arc<Shared>>,
    ConnectInfo(Caller { from, .. }): ConnectInfo<Caller>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, HttpError> {
    shared.auth.check(&headers, Some(from), Role::Operate)?;
    is_json(&headers)?;
    let InjectBody { drill, slot, fault } = serde_json::from_slice(&body).map_err(|error| bad_body(&error))?;
    match shared.source.inject(slot.clone(), drill, fault, token_hash(&headers)).await {
        Ok(in_ms) => Ok((StatusCode::ACCEPTED, Json(Injected { in_ms })).into_response()),
        Err(why) => Err(HttpError::new("refused", StatusCode::CONFLICT, format!("{slot}: {why}"))),
    }
}

/// The body of `POST /v1/join`.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct JoinBody {
    discard_state: bool,
}

/// The answer of `POST /v1/join`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Joins {
    /// The folder on that node in which its old identity and Raft log are.
    pub aside: String,
}

/// `POST /v1/join`: this very node, which was removed, joins under a new id.
pub(super) async fn join(
    State(shared): State<Arc<Shared>>,
    ConnectInfo(Caller { from, .. }): ConnectInfo<Caller>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, HttpError> {
    shared.auth.check(&headers, Some(from), Role::Admin)?;
    is_json(&headers)?;
    let body: JoinBody = serde_json::from_slice(&body).map_err(|error| bad_body(&error))?;
    if !body.discard_state {
        let detail = "a removed node joins only without its old state: set \"discard_state\" to true";
        return Err(HttpError::new("refused", StatusCode::CONFLICT, detail));
    }
    match shared.source.rejoin().await {
        Ok(aside) => {
            let joins = Joins { aside: aside.display().to_string() };
            Ok((StatusCode::ACCEPTED, Json(joins)).into_response())
        }
        Err(JoinError::Refused(detail)) => Err(HttpError::new("refused", StatusCode::CONFLICT, detail)),
        Err(JoinError::Failed(detail)) => Err(HttpError::new("internal", StatusCode::INTERNAL_SERVER_ERROR, detail)),
    }
}

fn problem(error: OperationError) -> HttpError {
    let detail = error.to_string();
    match error {
        OperationError::NoLeader => HttpError::unavailable("no_leader", detail),
        OperationError::Unknown(_) => HttpError::unavailable("unknown", detail),
        OperationError::NotFound(_) => HttpError::not_found(detail),
        OperationError::Refused(preflight) => {
            HttpError::new("refused", StatusCode::CONFLICT, detail).with_preflight(*preflight)
        }
    }
}

/// `GET /v1/preflight/{action}`: a dry run, answered by the Raft leader.
pub(super) async fn preflight(
    State(shared): State<Arc<Shared>>,
    Path(action): Path<String>,
    uri: Uri,
) -> Result<Json<Preflight>, HttpError> {
    let names =
        ["partition", "node", "all", "to", "slot", "evacuate", "allow_cold", "allow_nofailover", "for", "level"];
    let parameters = Parameters::of(&uri)?.only(&names)?;
    let slot = |name| parameters.text(name).map(|slot| Slot(slot.to_owned()));
    let partition = parameters.parse("partition", "its number, from 0")?.map(PartitionId);
    let changes = matches!(action.as_str(), "switchover" | "failover");
    let body = ActBody {
        partitions: partition.filter(|_| changes).into_iter().collect(),
        partition: partition.filter(|_| !changes),
        node: slot("node"),
        all: parameters.flag("all"),
        to: slot("to"),
        slot: slot("slot"),
        evacuate: parameters.flag("evacuate"),
        allow_cold: parameters.flag("allow_cold"),
        allow_nofailover: parameters.flag("allow_nofailover"),
        lasts: parameters.parse("for", "a duration such as 1h")?,
        level: match parameters.parse("level", "a level of formats, such as 3")? {
            None if action == "finalize" => highest_level(&shared),
            level => level,
        },
        dry_run: true,
        ..ActBody::default()
    };
    let act = body.act(&action)?;
    let request = OperationRequest { act, by: String::new(), reason: String::new(), request_id: None, dry_run: true };
    match shared.source.submit(request, None).await {
        Ok(OperationResponse::WouldDo(preflight)) => Ok(Json(preflight)),
        Ok(OperationResponse::Begun(id)) => {
            Err(HttpError::new("internal", StatusCode::INTERNAL_SERVER_ERROR, id.to_string()))
        }
        Err(error) => Err(problem(error)),
    }
}

/// `GET /v1/operations`.
#[derive(Serialize)]
pub(super) struct Operations {
    operations: Vec<Operation>,
}

/// The operations that are kept, newest first.
pub(super) async fn operations(State(shared): State<Arc<Shared>>) -> Json<Operations> {
    let mut operations = shared.source.operations();
    operations.reverse();
    Json(Operations { operations })
}

/// `GET /v1/operations/{id}[?wait=10s]`: with `wait` it answers at the next change, or after that time.
pub(super) async fn operation(
    State(shared): State<Arc<Shared>>,
    Path(id): Path<String>,
    uri: Uri,
) -> Result<Json<Operation>, HttpError> {
    let parameters = Parameters::of(&uri)?.only(&["wait"])?;
    let wait: Option<Timespan> = parameters.parse("wait", "a duration such as 10s")?;
    let wait = wait.map_or(Duration::ZERO, Timespan::get).min(WAIT_MAX).min(shared.rules.request_timeout / 2);
    let id: OperationId = id.parse().map_err(HttpError::not_found)?;
    let begin = Instant::now();
    let get = || shared.source.operations().into_iter().find(|operation| operation.id == id);
    let mut first = None;
    loop {
        let now = get();
        // One that was just taken may not be known here yet.
        let same = first.as_ref().is_some_and(|first| *first == now);
        let waits = now.as_ref().is_none_or(Operation::is_running) && (first.is_none() || same);
        if !waits || begin.elapsed() >= wait {
            return now.map(Json).ok_or_else(|| HttpError::not_found(format!("{id} is not known here")));
        }
        first.get_or_insert(now);
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// `/v1/can-stop/{slot}`: 200, or 409 with what would break.
pub(super) async fn may_stop(
    State(shared): State<Arc<Shared>>,
    Path(slots): Path<String>,
) -> Result<Json<MayStop>, HttpError> {
    let view = shared.observe().0;
    let slots: Vec<Slot> = slots.split(',').map(|slot| Slot(slot.to_owned())).collect();
    let objections = can_stop(&view, &slots).map_err(HttpError::not_found)?;
    if objections.is_empty() {
        return Ok(Json(MayStop { can_stop: true, slots }));
    }
    Err(HttpError::new("refused", StatusCode::CONFLICT, objections.join("; ")))
}

/// The answer of `/v1/can-stop`.
#[derive(Serialize)]
pub(super) struct MayStop {
    can_stop: bool,
    slots: Vec<Slot>,
}
