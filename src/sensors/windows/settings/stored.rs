//! Compiles the JSON text in which settings are stored.

use serde_json::{Map, Value};

use super::{Compiler, Settings};

pub(super) type JsonObject = Map<String, Value>;

pub(super) fn parse(serialized: &str) -> JsonObject {
    serde_json::from_str(serialized).unwrap_or_default()
}

/// Compiles serialized settings with the computation version and time zone data in their `rules` member.
pub(super) fn compile(compiler: &Compiler, mut text: JsonObject) -> Option<Settings> {
    let rules = text.remove("rules").map(serde_json::from_value).transpose().ok()?;
    compiler.compile_stored(Value::Object(text))?.with_rules(rules.unwrap_or_default())
}
