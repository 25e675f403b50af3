//! `[input.schema]` and `[input.key.schema]`: the framing, and schemas that come from files instead of a registry.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::avro;
use super::framing::Framing;
use super::schemas::{Schema, SchemaBundle, SchemaKind, Schemas};
use crate::SchemaId;
use crate::canonical::Canonical;
use crate::checks::Errors;

/// Each commit records the settings, and with them the schema files.
pub(super) const CONTENT_BYTES_MAX: usize = 64 << 10;

/// How records name their schema, and where the schemas are. Without `file` and `ids`, Avro and Protobuf schemas come
/// from the schema registry. Paths are relative to the configuration file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct SchemaSection {
    /// `confluent`, `apicurio` (8-byte ids), `none`, and for avro `container` or `single_object`. Default: `none` for json or with only `file`, otherwise `confluent`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub framing: Option<Framing>,
    /// The `.avsc` or `.proto` file for all records whose schema id is not in `ids`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// The schema file for each schema id, such as `{ 1 = "v1.avsc", 2 = "v2.avsc" }`. With `single_object`, the keys are only labels.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub ids: BTreeMap<String, String>,
    /// Files that the schema files import or refer to.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub imports: Vec<String>,
    /// protobuf: the message type of records that do not name one. Required if their schema has several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The content of schema files, by path. A file that is given here is not read from disk.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub contents: BTreeMap<String, String>,
}

impl SchemaSection {
    /// Reads the files into `contents`, so that they are replicated with the settings.
    pub fn load(&mut self, table: &str, directory: &Path, errors: &mut Errors) {
        let files = self.file.iter().map(|file| ("file", file)).chain(self.ids.values().map(|file| ("ids", file)));
        for (key, file) in files.chain(self.imports.iter().map(|file| ("imports", file))) {
            if self.contents.contains_key(file) {
                continue;
            }
            let path = directory.join(file);
            match hotspare_types::text_file::read(&path) {
                Ok(text) => _ = self.contents.insert(file.clone(), without_indentation(&text)),
                Err(error) => errors.add(&format!("{table}.{key}"), format!("cannot read {path:?}: {error}")),
            }
        }
    }

    /// Hashes the content of the files. Their paths do not affect results.
    pub(super) fn fingerprint(&self, canonical: &mut Canonical) {
        let files = self.file.iter().map(|file| ("file", file)).chain(self.imports.iter().map(|file| ("import", file)));
        for (role, file) in files.chain(self.ids.iter().map(|(id, file)| (id.as_str(), file))) {
            canonical.text(
                &format!("schema.{role}"),
                without_indentation(self.contents.get(file).map_or("", |text| text.trim())).as_str(),
            );
        }
        if let Some(message) = &self.message {
            canonical.text("schema.message", message);
        }
    }
}

/// Also normalizes line ends, so that all nodes hash a file alike.
fn without_indentation(text: &str) -> String {
    Vec::from_iter(text.lines().map(str::trim)).join("\n")
}

/// The compiled schema files.
#[derive(Clone, Debug, Default)]
pub(super) struct SchemaFiles {
    pub(super) by_id: Schemas,
    pub(super) fallback: Option<Arc<Schema>>,
}

impl SchemaFiles {
    /// `None` if the section names no schema file.
    pub(super) fn compile(
        section: &SchemaSection,
        table: &str,
        (kind, framing): (SchemaKind, Framing),
        errors: &mut Errors,
    ) -> Option<Self> {
        let key = |name: &str| format!("{table}.{name}");
        let is_bare = framing == Framing::None;
        errors.out_of_place(&key("ids"), is_bare && !section.ids.is_empty(), "records with a schema id");
        if is_bare && section.file.is_none() {
            errors.add(&key("file"), "is required with framing = \"none\": the schema of all records");
        }
        let has_files = section.file.is_some() || !section.ids.is_empty();
        if framing == Framing::Container && has_files {
            errors.add(table, "a container holds its own schema; remove file and ids");
        } else if framing == Framing::SingleObject && !has_files {
            errors.add(&key("file"), "is required with framing = \"single_object\": the schema of the records");
        }
        if !has_files {
            errors.out_of_place(&key("imports"), !section.imports.is_empty(), "use with file or ids");
            return None;
        }
        let bytes: usize = section.contents.values().map(String::len).sum();
        if bytes > CONTENT_BYTES_MAX {
            let repair = "remove comments and unused types, or use a schema registry";
            errors.add(table, format!("the files have {bytes} bytes, more than {CONTENT_BYTES_MAX}; {repair}"));
        }
        let bundle = |file: &String| {
            let imports = section.contents.iter().filter(|(path, _)| section.imports.contains(path) && *path != file);
            let references = imports.map(|(path, text)| (path.clone(), text.clone())).collect();
            Some(SchemaBundle { kind, text: section.contents.get(file)?.clone(), references })
        };
        let compile = |name: &str, file: &String, errors: &mut Errors| {
            let schema = match bundle(file) {
                Some(bundle) => Schema::compile(&bundle),
                None => Schema::Invalid(format!("it is not in {table}.contents")),
            };
            if let Schema::Invalid(error) = &schema {
                let repair = format!("If it needs other files, list them in {table}.imports");
                errors.add(&key(name), format!("{file:?} is not a valid {kind:?} schema: {error}. {repair}"));
            }
            Arc::new(schema)
        };
        let mut files =
            Self { fallback: section.file.as_ref().map(|file| compile("file", file, errors)), ..Self::default() };
        let fingerprint = |file| {
            let bundle = bundle(file).filter(|_| framing == Framing::SingleObject)?;
            avro::fingerprint(&bundle.text, &bundle.references).map(SchemaId::Global)
        };
        if framing == Framing::SingleObject {
            files.by_id.0.extend(section.file.as_ref().and_then(fingerprint).zip(files.fallback.take()));
        }
        for (id, file) in &section.ids {
            match fingerprint(file).or_else(|| SchemaId::parse(id, framing)) {
                Some(id) => _ = files.by_id.0.insert(id, compile("ids", file, errors)),
                None => errors.add(&key("ids"), format!("{id:?} is not a schema id; write a number or a GUID")),
            }
        }
        if let (true, Some(Schema::Protobuf(plan))) = (is_bare, files.fallback.as_deref())
            && plan.select(section.message.as_deref()).is_none()
        {
            let names = plan.top_level_names().join(", ");
            errors.add(&key("message"), format!("must name the message type of the records; the file has {names}"));
        }
        Some(files)
    }
}
