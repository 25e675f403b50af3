//! Compiled Avro and Protobuf schemas, by id.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{avro, protobuf};
use crate::SchemaId;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SchemaKind {
    Avro,
    Protobuf,
    Json,
}

/// A schema with everything that it refers to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaBundle {
    pub kind: SchemaKind,
    /// For Protobuf, `.proto` text or a base64 file descriptor.
    pub text: String,
    /// The texts of all direct and indirect references, by reference name.
    pub references: BTreeMap<String, String>,
}

#[derive(Debug)]
pub(super) enum Schema {
    Avro(avro::Plan),
    Protobuf(protobuf::Plan),
    /// JSON needs no schema to be read.
    Json,
    /// Why the schema does not compile.
    Invalid(String),
}

impl Schema {
    pub(super) fn compile(SchemaBundle { kind, text, references }: &SchemaBundle) -> Self {
        // Every replica compiles a stored schema, so a panic in a parser must not stop them all.
        let compiled = std::panic::catch_unwind(|| match kind {
            SchemaKind::Avro => avro::Plan::compile(text, references).map(Self::Avro),
            SchemaKind::Protobuf => protobuf::Plan::compile(text, references).map(Self::Protobuf),
            SchemaKind::Json => Ok(Self::Json),
        });
        compiled.unwrap_or_else(|_| Err("the schema parser panicked".to_owned())).unwrap_or_else(Self::Invalid)
    }
}

/// The schemas that records may name. A record with any other id is rejected as `unknown_schema`.
#[derive(Clone, Debug, Default)]
pub struct Schemas(pub(super) BTreeMap<SchemaId, Arc<Schema>>);

impl Schemas {
    /// Compiles a schema. If it is invalid, its records are rejected as `bad_schema`.
    pub fn insert(&mut self, id: SchemaId, bundle: &SchemaBundle) {
        self.0.insert(id, Arc::new(Schema::compile(bundle)));
        if let Some(error) = self.error(id) {
            tracing::warn!(%id, error, "cannot compile a schema; its records are rejected");
        }
    }

    pub fn remove(&mut self, id: SchemaId) {
        self.0.remove(&id);
    }

    #[inline]
    pub fn contains(&self, id: SchemaId) -> bool {
        self.0.contains_key(&id)
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }

    /// Why the schema with this id does not compile.
    pub fn error(&self, id: SchemaId) -> Option<&str> {
        if let Schema::Invalid(error) = &**self.0.get(&id)? { Some(error) } else { None }
    }
}
