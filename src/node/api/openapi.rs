//! The OpenAPI 3.1 document. Its schemas and POST routes are generated from the Rust types.

use hotspare_cluster_core::operation::{Operation, Preflight};
use hotspare_types::sensors::device_table::ChangeResult;
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Map, Value, json};

use crate::devices::{self, DeviceList, RemoveRow, RowDoc, SetCells};
use crate::document::{PartitionDoc, StatusDoc};
use crate::operations::{
    AcceptedResponse, Inject, InjectResponse, Join, JoinResponse, ROUTES, Route, SendTest, TokenRole,
};
use crate::request::inline_schema;
use crate::responses::{
    AlarmsDoc, CanStopDoc, ErrorDoc, HistoryDoc, HistoryEntry, NodeList, OperationEntry, OperationList, PartitionList,
    RecordsDoc, WindowsDoc,
};

/// The name, JSON type and description of a query parameter.
pub type Parameter = (&'static str, &'static str, &'static str);

const PARTITION: Parameter = ("partition", "integer", "Only this partition.");
const MAX_AGE: Parameter = ("max_age", "string", "Maximum age of the replica's data, such as `1s`.");
const PROBE: &[Parameter] = &[
    ("verbose", "boolean", "List every check as text."),
    ("exclude", "string", "Ignore this check. Can be repeated."),
];
pub const WAIT: &[Parameter] = &[("wait", "string", "Wait up to this long for the next change, such as `10s`.")];
pub const HISTORY: &[Parameter] = &[
    PARTITION,
    (
        "kind",
        "string",
        "`outage`, `initial`, `failover`, `switchover`, `incident`, `standstill`, `operation` or `drill`.",
    ),
    ("limit", "integer", "The entries of each list on a page, from 1 to 1000. Default: 100."),
    ("before", "integer", "Only events with a lower `seq`, and no other lists."),
    ("cursor", "string", "The `next` value of the previous page."),
];
pub const WINDOWS: &[Parameter] = &[
    ("device", "string", "Only this device."),
    ("metric", "string", "Only this metric."),
    PARTITION,
    ("from_ms", "integer", "Only windows that end after this Unix time in milliseconds."),
    ("to_ms", "integer", "Only windows that start before this Unix time in milliseconds."),
    MAX_AGE,
    ("role", "string", "The replicas that may respond: `any` (default) or `active`."),
    ("limit", "integer", "The approximate number of windows on a page, if lower than the node's limit."),
    ("cursor", "string", "The `next` value of the previous page."),
    ("closed", "integer", "Also return this many closed windows per series, at most 100. Needs `device`."),
];
pub const ALARMS: &[Parameter] = &[
    ("alarm", "string", "Only the rule of this name."),
    ("label", "string", "Only alarms with this label, as `NAME=VALUE`. Can be repeated."),
    ("newest", "integer", "Count the alarms, and return the newest of each rule on one page: from 0 to 500 each."),
    ("after", "string", "With `newest`: continue after this alarm, written as JSON: `[raised_ms, device, metric]`."),
    ("device", "string", "Only this device."),
    ("metric", "string", "Only this metric."),
    PARTITION,
    MAX_AGE,
    ("limit", "integer", "The approximate number of alarms on a page, if lower than the node's limit."),
    ("cursor", "string", "The `next` value of the previous page."),
];

pub const EVENTS: &[Parameter] = &[("gzip", "boolean", "Compress the stream.")];
pub const RECORDS: &[Parameter] = &[
    ("device", "string", "Only this device."),
    ("since_ms", "integer", "Start with the records published at this Unix time in milliseconds. Default: now."),
    ("cursor", "string", "The `next` value of the previous response. Overrides `since_ms`."),
    ("wait", "string", "Wait up to this long for the first record, such as `5s`."),
];

pub const EXPORT: &[Parameter] = &[
    ("version", "integer", "Default: the newest."),
    ("for_edit", "boolean", "Name the version in the file, so that only its edited cells are applied."),
];
pub const ROW: &[Parameter] = &[("device", "string", "The name of the device. Required.")];
pub const DEVICE_LIST: &[Parameter] = &[("limit", "integer", "At most this many names. Default: all.")];
pub const APPLY_FILE: &[Parameter] = &[
    ("remove", "integer", "Remove the rows that the file lacks. This must be their number."),
    ("strict", "boolean", "Refuse the file if its summary has a warning."),
    ("dry_run", "boolean", "Only say what would change."),
    ("now", "boolean", "Also apply the change to input that is waiting."),
    ("reason", "string", "Recorded in the history."),
];
pub const CHANGE_ROW: &[Parameter] = APPLY_FILE.split_at(2).1;

/// The header with which a changing request names its cluster.
pub const CLUSTER_HEADER: &str = "Hotspare-Cluster";
/// Where the status page leaves its token when it moves to another node.
pub const HANDOVER_PATH: &str = "/handover/{ticket}";
const PREFLIGHT_PATH: &str = "/v1/preflight/{action}";

fn content<T: JsonSchema>(schemas: &mut SchemaGenerator) -> Value {
    json!({"application/json": {"schema": schemas.subschema_for::<T>()}})
}

/// The path, query parameters, response content and summary of each GET route.
fn get_routes(schemas: &mut SchemaGenerator) -> Vec<(&'static str, &'static [Parameter], Value, &'static str)> {
    let media = |media_type: &str| json!({media_type: {}});
    vec![
        ("/", &[], media("text/html"), "The status page."),
        ("/assets/{name}", &[], media("*/*"), "A static file of the status page."),
        ("/runbooks", &[], media("text/html"), "The runbooks that alerts and problems link to."),
        ("/livez", PROBE, media("text/plain"), "Liveness probe."),
        ("/readyz", PROBE, media("text/plain"), "Readiness probe."),
        ("/startupz", PROBE, media("text/plain"), "Startup probe."),
        ("/active", &[PARTITION], media("text/plain"), "Succeeds if this node runs an active."),
        ("/standby", &[PARTITION, MAX_AGE], media("text/plain"), "Succeeds on a standby. Needs `partition`."),
        ("/metrics", &[], media("text/plain"), "Prometheus metrics."),
        ("/v1/openapi.json", &[], media("application/json"), "This document."),
        ("/v1/status", &[], content::<StatusDoc>(schemas), "The cluster as this node sees it."),
        ("/v1/nodes", &[], content::<NodeList>(schemas), "All nodes."),
        ("/v1/partitions", &[], content::<PartitionList>(schemas), "All partitions."),
        ("/v1/partitions/{partition}", &[], content::<PartitionDoc>(schemas), "One partition."),
        (
            "/v1/history",
            HISTORY,
            content::<HistoryDoc<HistoryEntry, OperationEntry>>(schemas),
            "Outages, promotions, incidents and operations.",
        ),
        ("/v1/events", EVENTS, media("text/event-stream"), "Changes as server-sent events. Honors Last-Event-ID."),
        ("/v1/windows", WINDOWS, content::<WindowsDoc>(schemas), "The open windows of the cluster."),
        ("/v1/alarms", ALARMS, content::<AlarmsDoc>(schemas), "The open alarms of the cluster."),
        ("/v1/outputs", RECORDS, content::<RecordsDoc>(schemas), "A long poll of the published windows."),
        ("/v1/alarm-events", RECORDS, content::<RecordsDoc>(schemas), "A long poll of the alarm events."),
        (devices::TABLE_PATH, EXPORT, media("text/csv"), "The device table."),
        (devices::ROW_PATH, ROW, content::<RowDoc>(schemas), "One row of the device table."),
        (devices::MISSING_PATH, DEVICE_LIST, content::<DeviceList>(schemas), "Listed devices that have not reported."),
        (devices::UNLISTED_PATH, DEVICE_LIST, content::<DeviceList>(schemas), "Reporting devices without a row."),
        ("/v1/operations", &[], content::<OperationList>(schemas), "Recent operations, newest first."),
        ("/v1/operations/{id}", WAIT, content::<Operation>(schemas), "One operation."),
        ("/v1/can-stop/{slot}", &[], content::<CanStopDoc>(schemas), "Whether these comma-separated nodes can stop."),
        (PREFLIGHT_PATH, &[], content::<Preflight>(schemas), "A dry run. Takes the operation's fields as parameters."),
    ]
}

fn responses(status: &str, description: &str, content: &Value) -> Value {
    json!({status: {"description": description, "content": content}, "default": {"$ref": "#/components/responses/Error"}})
}

fn get(path: &str, query: &[Parameter], content: &Value, summary: &str) -> Value {
    let mut parameters = Vec::new();
    for name in path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}')) {
        parameters.push(json!({"name": name, "in": "path", "required": true, "schema": {"type": "string"}}));
    }
    for (name, kind, description) in query {
        parameters.push(json!({"name": name, "in": "query", "description": description, "schema": {"type": kind}}));
    }
    if path == PREFLIGHT_PATH {
        parameters[0]["schema"]["enum"] = ROUTES.iter().map(Route::name).collect();
        parameters.push(json!({"name": "fields", "in": "query", "explode": true, "schema": {"type": "object"}}));
    }
    json!({"summary": summary, "parameters": parameters, "responses": responses("200", "Success.", content)})
}

fn post(role: TokenRole, body: &Value, content: &Value) -> Value {
    json!({
        "summary": body["description"].as_str().and_then(|text| text.lines().next()),
        "security": [{"token": [role.to_string()]}],
        "parameters": [{"$ref": "#/components/parameters/Cluster"}],
        "requestBody": {"required": true, "content": {"application/json": {"schema": body}}},
        "responses": responses("202", "Accepted.", content),
    })
}

fn post_devices(query: &[Parameter], body: &Value, summary: &str, schemas: &mut SchemaGenerator) -> Value {
    let mut post = get("", query, &content::<ChangeResult>(schemas), summary);
    post["security"] = json!([{"token": [devices::ROLE.to_string()]}]);
    post["requestBody"] = json!({"required": true, "content": body});
    if let Some(parameters) = post["parameters"].as_array_mut() {
        parameters.push(json!({"$ref": "#/components/parameters/Cluster"}));
    }
    post
}

fn post_operation(route: &Route, schemas: &mut SchemaGenerator) -> Value {
    let mut body = (route.body_schema)();
    body["description"] = (route.schema)()["description"].take();
    body["additionalProperties"] = json!(false);
    let mut post = post(route.role, &body, &content::<AcceptedResponse>(schemas));
    post["parameters"] =
        json!([{"$ref": "#/components/parameters/Cluster"}, {"$ref": "#/components/parameters/IdempotencyKey"}]);
    post["responses"]["200"] =
        json!({"description": "The dry run succeeded.", "content": content::<Preflight>(schemas)});
    if route.needs_reason {
        post["description"] = json!("`reason` is required, except in a dry run.");
    }
    post
}

#[must_use]
pub fn document() -> Value {
    let settings = SchemaSettings::draft2020_12().for_serialize();
    let schemas =
        &mut settings.with(|settings| settings.definitions_path = "/components/schemas".into()).into_generator();
    let mut paths = Value::Object(Map::new());
    for (path, query, content, summary) in get_routes(schemas) {
        paths[path]["get"] = get(path, query, &content, summary);
    }
    for route in ROUTES {
        paths[route.path]["post"] = post_operation(route, schemas);
    }
    paths[Inject::PATH]["post"] = post(Inject::ROLE, &inline_schema::<Inject>(), &content::<InjectResponse>(schemas));
    paths[SendTest::PATH]["post"] =
        post(SendTest::ROLE, &inline_schema::<SendTest>(), &content::<Vec<String>>(schemas));
    paths[Join::PATH]["post"] = post(Join::ROLE, &inline_schema::<Join>(), &content::<JoinResponse>(schemas));
    paths[devices::TABLE_PATH]["post"] =
        post_devices(APPLY_FILE, &json!({"text/csv": {}}), "Applies a file of devices.", schemas);
    paths[devices::ROW_PATH]["post"] =
        post_devices(CHANGE_ROW, &content::<SetCells>(schemas), "Changes one row of the device table.", schemas);
    paths[devices::REMOVE_PATH]["post"] =
        post_devices(CHANGE_ROW, &content::<RemoveRow>(schemas), "Removes one row of the device table.", schemas);
    paths[HANDOVER_PATH] = handover();
    let error = json!({"application/problem+json": {"schema": schemas.subschema_for::<ErrorDoc>()}});
    json!({
        "openapi": "3.1.0",
        "info": {"title": "hotspare", "version": "1", "description": "Releases add fields, but never rename or remove one."},
        "security": [{}, {"token": ["read"]}],
        "paths": paths,
        "components": {
            "schemas": schemas.take_definitions(true),
            "responses": {"Error": {"description": "An error or a refusal.", "content": error}},
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
            "parameters": {"IdempotencyKey": {
                "name": "Idempotency-Key",
                "in": "header",
                "description": "Requests with the same key start only one operation.",
                "schema": {"type": "string", "minLength": 1, "maxLength": 200},
            }, "Cluster": {
                "name": CLUSTER_HEADER,
                "in": "header",
                "description": "The name of the cluster that the request is meant for. Any other cluster refuses it.",
                "schema": {"type": "string"},
            }},
        },
    })
}

fn handover() -> Value {
    let operation = |summary: &str, status: &str| {
        json!({
            "summary": summary,
            "parameters": [{"name": "ticket", "in": "path", "required": true, "schema": {"type": "string"}}],
            "responses": {status: {"description": "Done."}, "default": {"$ref": "#/components/responses/Error"}},
        })
    };
    json!({
        "delete": operation("Returns the token of this ticket, once. Only for the status page.", "200"),
        "post": operation("Keeps the token in the body for 30 s, under a random ticket. Only for the status page.", "204"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Renders each route and each schema on one line.
    fn render(value: &Value, depth: usize) -> String {
        let Some(object) = value.as_object().filter(|_| depth < 3) else { return value.to_string() };
        let indent = "  ".repeat(depth);
        let line = |(key, value)| format!("{indent}  \"{key}\": {}", render(value, depth + 1));
        format!("{{\n{}\n{indent}}}", object.iter().map(line).collect::<Vec<_>>().join(",\n"))
    }

    #[test]
    fn the_openapi_document_is_up_to_date() {
        let mut document = document();
        document.sort_all_objects();
        hotspare_types::testing::assert_up_to_date("docs/reference/openapi.json", &(render(&document, 0) + "\n"));
    }
}
