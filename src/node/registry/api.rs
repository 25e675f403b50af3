//! Fetches a schema with its references through Confluent's API, or through Apicurio's for a global id.

use std::collections::{BTreeMap, VecDeque};

use hotspare_config::sections::EndpointSection;
use hotspare_readings::{SchemaBundle, SchemaId, SchemaKind};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::http::{Client, RegistryError, Response};

/// The size limit of a schema with its references. Its changelog record must fit Kafka's default limit of 1 MB.
const BUNDLE_BYTES_MAX: usize = 512 << 10;
const REFERENCES_MAX: usize = 1000;

/// A schema, or the reason why the registry has no usable schema for the id.
pub(crate) type Lookup = Result<SchemaBundle, String>;

struct Schema {
    kind: SchemaKind,
    text: String,
    /// The name and the API path of each direct reference.
    references: Vec<(String, String)>,
}

/// The subject that Confluent's deserializers send with an id. `ids` are those of the record's value and key.
pub(crate) fn subject(topic: &str, id: SchemaId, [of_value, _]: [Option<SchemaId>; 2]) -> String {
    format!("{topic}-{}", if of_value == Some(id) { "value" } else { "key" })
}

/// Tries the instances of the registry in order, until one has the schema. An instance may lag behind the others, so the id is
/// unknown only if all of them say so.
pub(crate) fn fetch(settings: &EndpointSection, id: SchemaId, subject: &str) -> Result<Lookup, RegistryError> {
    let client = Client::new(settings)?;
    let (mut unknown, mut failure) = (None, None);
    for url in settings.urls() {
        match (Instance { client: &client, url, subject }).bundle(id) {
            Ok(Ok(bundle)) => return Ok(Ok(bundle)),
            Ok(Err(reason)) => unknown = Some(reason),
            Err(error) => failure = Some(error),
        }
    }
    failure.map_or_else(|| unknown.map(Err).ok_or(RegistryError::NotConfigured), Err)
}

struct Instance<'a> {
    client: &'a Client,
    url: &'a str,
    subject: &'a str,
}

impl Instance<'_> {
    fn bundle(&self, id: SchemaId) -> Result<Lookup, RegistryError> {
        let Some(Schema { kind, text, references }) = self.by_id(id)? else {
            return Ok(Err("the registry does not know the id".to_owned()));
        };
        let (mut bytes, mut queue) = (text.len(), VecDeque::from(references));
        let mut references = BTreeMap::new();
        while bytes <= BUNDLE_BYTES_MAX && references.len() <= REFERENCES_MAX {
            let Some((name, path)) = queue.pop_front() else { return Ok(Ok(SchemaBundle { kind, text, references })) };
            if references.contains_key(&name) {
                continue;
            }
            let found = if matches!(id, SchemaId::Global(_)) { self.apicurio(&path) } else { self.confluent(&path) };
            let Some(schema) = found? else { return Ok(Err(format!("its reference {path} does not exist"))) };
            bytes += name.len() + schema.text.len();
            references.insert(name, schema.text);
            queue.extend(schema.references);
        }
        Ok(Err(format!("it exceeds {BUNDLE_BYTES_MAX} bytes or {REFERENCES_MAX} references")))
    }

    fn by_id(&self, id: SchemaId) -> Result<Option<Schema>, RegistryError> {
        match id {
            // Registries take ids as signed numbers, and respond to a larger one as to a wrong path.
            SchemaId::Number(number) if i32::try_from(number).is_err() => Ok(None),
            SchemaId::Global(number) if i64::try_from(number).is_err() => Ok(None),
            SchemaId::Number(number) => {
                // The subject selects the context. Producers may name their subjects otherwise, and some registries then deny the id.
                match self.confluent(&format!("/schemas/ids/{number}?subject={}", escaped(self.subject))) {
                    Ok(None) | Err(RegistryError::Refused { status: 403, .. }) => {
                        self.confluent(&format!("/schemas/ids/{number}"))
                    }
                    other => other,
                }
            }
            SchemaId::Global(number) => self.apicurio(&format!("/ids/globalIds/{number}")),
            SchemaId::Guid(_) => match self.confluent(&format!("/schemas/guids/{id}")) {
                // A working registry without this route has no GUIDs.
                Err(RegistryError::Unexpected { status: 404, .. }) => {
                    parse::<Vec<String>>(&self.client.get(&format!("{}/schemas/types", self.url))?).map(|_| None)
                }
                other => other,
            },
        }
    }

    fn confluent(&self, path: &str) -> Result<Option<Schema>, RegistryError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Document {
            schema: String,
            schema_type: Option<String>,
            references: Option<Vec<Reference>>,
        }
        #[derive(Deserialize)]
        struct Reference {
            name: String,
            subject: String,
            version: i64,
        }
        let Some(response) = self.find(&format!("{}{path}", self.url))? else { return Ok(None) };
        let document: Document = parse(&response)?;
        let kind = match document.schema_type.as_deref() {
            Some("PROTOBUF") => SchemaKind::Protobuf,
            Some("JSON") => SchemaKind::Json,
            _ => SchemaKind::Avro,
        };
        let references = document.references.into_iter().flatten().map(|Reference { name, subject, version }| {
            (name, format!("/subjects/{}/versions/{version}?deleted=true", escaped(&subject)))
        });
        Ok(Some(Schema { kind, text: document.schema, references: references.collect() }))
    }

    fn apicurio(&self, path: &str) -> Result<Option<Schema>, RegistryError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Reference {
            name: String,
            group_id: Option<String>,
            artifact_id: String,
            version: String,
        }
        let root = self.url.split_once("/apis/").map_or(self.url, |(root, _)| root);
        let url = format!("{root}/apis/registry/v2{path}");
        let Some(response) = self.find(&url)? else { return Ok(None) };
        let kind = match serde_json::from_str::<Value>(&response.body) {
            Ok(schema) if schema.get("properties").is_some() => SchemaKind::Json,
            Ok(_) => SchemaKind::Avro,
            Err(_) => SchemaKind::Protobuf,
        };
        let references: Vec<Reference> = parse(&self.client.get(&format!("{url}/references"))?)?;
        let references = references.into_iter().map(|Reference { name, group_id, artifact_id, version }| {
            let [group, artifact, version] =
                [group_id.as_deref().unwrap_or("default"), &artifact_id, &version].map(escaped);
            (name, format!("/groups/{group}/artifacts/{artifact}/versions/{version}"))
        });
        Ok(Some(Schema { kind, text: response.body, references: references.collect() }))
    }

    /// Returns `None` only if the registry itself says that it lacks the schema. The 404 of a proxy or of a wrong path is an
    /// error, because it must not turn good records into dead letters.
    fn find(&self, url: &str) -> Result<Option<Response>, RegistryError> {
        let response = self.client.get(url)?;
        if response.status == 200 {
            return Ok(Some(response));
        }
        let error: Value = serde_json::from_str(&response.body).unwrap_or_default();
        let is_unknown = matches!(error["error_code"].as_u64(), Some(40401..=40403))
            || matches!(error["name"].as_str(), Some("ArtifactNotFoundException" | "VersionNotFoundException"));
        if response.status == 404 && is_unknown { Ok(None) } else { Err(response.unexpected()) }
    }
}

fn parse<T: DeserializeOwned>(response: &Response) -> Result<T, RegistryError> {
    serde_json::from_str(&response.body).map_err(|_| response.unexpected())
}

fn escaped(segment: &str) -> String {
    form_urlencoded::byte_serialize(segment.as_bytes()).collect::<String>().replace('+', "%20")
}
