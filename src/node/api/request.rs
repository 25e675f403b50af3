//! What all operation requests have in common: the trait, the encoding and the server's checks.

use hotspare_cluster_core::operation::OperationKind;
use hotspare_cluster_core::view::View;
use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

const TEXT_CHARS_MAX: usize = 1000;

/// What a token allows. Each role includes the roles before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::Display, strum::EnumString)]
#[strum(serialize_all = "lowercase")]
pub enum TokenRole {
    Read,
    /// May move partitions, drain nodes, pause failovers and run drills.
    Operate,
    /// May also change the membership, the settings and the format level.
    Admin,
}

/// A request for an operation that the Raft leader accepts or refuses.
pub trait Request: Serialize + DeserializeOwned + JsonSchema {
    /// The route to POST to. Its last segment must equal [`OperationKind::name`].
    const PATH: &str;
    const ROLE: TokenRole;
    const NEEDS_REASON: bool = false;

    /// Validates the request and fills in defaults from the receiving node's view of the cluster.
    fn resolve(self, view: &View) -> Result<OperationKind, String>;

    /// The JSON body. Unset fields are omitted, because an older server rejects fields that it does not know.
    fn body(&self, reason: &str, dry_run: bool) -> Value {
        let mut body = json!(Body { fields: self, reason: reason.to_owned(), dry_run });
        if let Value::Object(fields) = &mut body {
            fields.retain(|_, value| !is_unset(value));
        }
        body
    }
}

/// The body of an operation request.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Body<F = Map<String, Value>> {
    #[serde(flatten)]
    pub fields: F,
    /// Reason to record in the history, at most 1000 characters.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// Only report what would happen. Needs read access only.
    #[serde(default)]
    pub dry_run: bool,
}

fn is_unset(value: &Value) -> bool {
    matches!(value, Value::Null | Value::Bool(false)) || value.as_array().is_some_and(Vec::is_empty)
}

pub(crate) fn check_length(field: &str, text: &str) -> Result<(), String> {
    if text.chars().count() > TEXT_CHARS_MAX {
        return Err(format!("\"{field}\" is longer than {TEXT_CHARS_MAX} characters"));
    }
    Ok(())
}

/// The JSON schema of a request body, without references.
pub(crate) fn inline_schema<T: JsonSchema>() -> Value {
    let settings = SchemaSettings::draft2020_12().with(|settings| settings.inline_subschemas = true);
    settings.into_generator().subschema_for::<T>().to_value()
}

/// A [`Request`] type as a value, so that the router and the OpenAPI document can loop over all operations.
#[derive(Debug)]
pub struct Route {
    pub path: &'static str,
    pub role: TokenRole,
    pub needs_reason: bool,
    pub(crate) schema: fn() -> Value,
    pub(crate) body_schema: fn() -> Value,
    decode: fn(Value, &View) -> Result<OperationKind, String>,
}

impl Route {
    pub(crate) const fn of<R: Request>() -> Self {
        Self {
            path: R::PATH,
            role: R::ROLE,
            needs_reason: R::NEEDS_REASON,
            schema: inline_schema::<R>,
            body_schema: inline_schema::<Body<R>>,
            decode: |fields, view| R::deserialize(fields).map_err(|error| error.to_string())?.resolve(view),
        }
    }

    #[must_use]
    pub fn name(&self) -> &'static str {
        self.path.rsplit('/').next().unwrap_or_default()
    }

    /// The schemas of the request's own fields, by name.
    pub(crate) fn fields(&self) -> Map<String, Value> {
        (self.schema)()["properties"].as_object().cloned().unwrap_or_default()
    }

    /// Turns a body into an operation. Setting an unknown field is an error, so that a typo cannot go unnoticed.
    pub fn resolve(&self, body: &Body, view: &View) -> Result<OperationKind, String> {
        let (name, known) = (self.name(), self.fields());
        if let Some((field, _)) = body.fields.iter().find(|(key, value)| !known.contains_key(*key) && !is_unset(value))
        {
            let known: Vec<_> = known.keys().map(String::as_str).collect();
            return Err(format!("{name} has no field \"{field}\"; its fields are {}", known.join(", ")));
        }
        check_length("reason", &body.reason)?;
        if self.needs_reason && body.reason.trim().is_empty() && !body.dry_run {
            return Err(format!("{name} needs a \"reason\" for the history"));
        }
        (self.decode)(Value::Object(body.fields.clone()), view).map_err(|error| format!("{name}: {error}"))
    }

    /// Builds the body of a dry run from the query parameters of `/v1/preflight/{action}`.
    pub fn preflight_body(&self, parameters: &[(String, String)]) -> Result<Body, String> {
        let (known, mut body) = (self.fields(), Body { dry_run: true, ..<Body>::default() });
        for (name, text) in parameters {
            let types = known.get(name).map_or(&Value::Null, |schema| &schema["type"]);
            let parsed = || serde_json::from_str(text).unwrap_or_else(|_| json!(text));
            // The JSON schema of an optional field has the type `[T, "null"]`, so use the first element.
            let (field, value) = match types.get(0).unwrap_or(types).as_str() {
                None if name == "partition" && known.contains_key("partitions") => ("partitions", json!([parsed()])),
                Some("boolean") => (name.as_str(), json!(!matches!(text.as_str(), "false" | "0"))),
                Some("string") => (name.as_str(), json!(text)),
                _ => (name.as_str(), parsed()),
            };
            if body.fields.insert(field.to_owned(), value).is_some() {
                return Err(format!("parameter \"{name}\" is given twice"));
            }
        }
        Ok(body)
    }
}
