//! Keeps the schemas from a registry in the state, so that only the first use of a schema needs the registry.
//!
//! An entry holds the input offset of that first use. Before this offset the id was unknown, and an id without an entry has
//! always been unknown. A replay therefore rejects the same records, although unknown ids take no space.

use std::collections::BTreeMap;

use hotspare_machine::changelog::{VERSION, strip_version};
use hotspare_readings::{InputRecord, SchemaBundle, SchemaId, SchemaKind, Schemas};
use hotspare_types::Offset;
use hotspare_types::bytes::{Reader, write_bytes};

use super::Store;
use super::tables::EntryTable as _;
use crate::changelog::ChangelogError;

/// A partition accepts no further schema once its schemas have this size.
const SCHEMAS_BYTES_MAX: usize = 32 << 20;

/// The schemas of a partition, each with the input offset of its first use.
#[derive(Clone, Debug, Default)]
pub struct StoredSchemas(BTreeMap<SchemaId, (Offset, SchemaBundle)>);

impl StoredSchemas {
    #[must_use]
    pub fn get(&self, id: SchemaId) -> Option<&SchemaBundle> {
        self.0.get(&id).map(|(_, bundle)| bundle)
    }

    /// Gives a replay the schemas that the active had for this record. Call it before the record is applied.
    pub fn supply(&self, store: &mut Store, record: &InputRecord<'_>) {
        for id in store.missing_schemas(record) {
            if let Some((first_use, bundle)) = self.0.get(&id).filter(|(first_use, _)| *first_use <= record.offset) {
                store.add_schema(id, *first_use, bundle);
            }
        }
    }
}

impl Store {
    /// Whether the settings take schemas from a registry.
    #[must_use]
    pub fn uses_registry(&self) -> bool {
        self.settings.input().uses_registry()
    }

    /// The ids of the schemas that the record needs from a registry and that the state lacks.
    #[must_use]
    pub fn missing_schemas(&self, record: &InputRecord<'_>) -> Vec<SchemaId> {
        let ids = self.settings.input().schema_ids(record);
        ids.into_iter().flatten().filter(|id| !self.reader.schemas.contains(*id)).collect()
    }

    #[must_use]
    pub fn accepts_schemas(&self) -> bool {
        self.engine.schemas().bytes() < SCHEMAS_BYTES_MAX
    }

    /// Adds a schema to the open batch, just before the record at `first_use` is applied.
    pub fn add_schema(&mut self, id: SchemaId, first_use: Offset, bundle: &SchemaBundle) {
        self.engine.add_schema(&encode_id(id), &encode(first_use, bundle));
        self.reader.schemas.insert(id, bundle);
    }

    pub fn schema_ids(&self) -> impl Iterator<Item = SchemaId> {
        self.engine.schemas().iter().filter_map(|(id, _)| decode_id(id))
    }

    #[must_use]
    pub fn stored_schemas(&self) -> StoredSchemas {
        let entries = self.engine.schemas().iter();
        StoredSchemas(entries.filter_map(|(id, value)| decode_id(id).zip(decode(value))).collect())
    }

    /// Validates a changelog record, and compiles its schema at once, so that a promotion does not have to.
    pub(crate) fn compile_schema(&mut self, id: &[u8], key: &[u8], value: Option<&[u8]>) -> Result<(), ChangelogError> {
        value.map(|value| strip_version(key, value, VERSION)).transpose()?;
        compile(&mut self.reader.schemas, id, value)
            .ok_or_else(|| ChangelogError::corrupt(key, value, "malformed schema"))
    }

    /// Returns the reader to the schemas of the last commit. Call it before the rollback of the table.
    pub(crate) fn undo_compiled_schemas(&mut self) {
        for (id, old) in self.engine.schemas().committed() {
            compile(&mut self.reader.schemas, id, old);
        }
    }
}

/// Returns `None` for a malformed entry.
fn compile(schemas: &mut Schemas, encoded_id: &[u8], value: Option<&[u8]>) -> Option<()> {
    let id = decode_id(encoded_id)?;
    match value {
        Some(value) => schemas.insert(id, &decode(value)?.1),
        None => schemas.remove(id),
    }
    Some(())
}

/// The length tells the kinds of id apart.
fn encode_id(id: SchemaId) -> Vec<u8> {
    match id {
        SchemaId::Number(number) => number.to_be_bytes().to_vec(),
        SchemaId::Global(number) => number.to_be_bytes().to_vec(),
        SchemaId::Guid(bytes) => bytes.to_vec(),
    }
}

fn decode_id(bytes: &[u8]) -> Option<SchemaId> {
    Some(match bytes.len() {
        4 => SchemaId::Number(u32::from_be_bytes(bytes.try_into().ok()?)),
        8 => SchemaId::Global(u64::from_be_bytes(bytes.try_into().ok()?)),
        _ => SchemaId::Guid(bytes.try_into().ok()?),
    })
}

/// Encodes the version, the kind, the offset, the text, and the name and text of each reference.
fn encode(first_use: Offset, bundle: &SchemaBundle) -> Vec<u8> {
    let kind = match bundle.kind {
        SchemaKind::Avro => 0,
        SchemaKind::Protobuf => 1,
        SchemaKind::Json => 2,
    };
    let mut out = vec![VERSION, kind];
    out.extend_from_slice(&first_use.0.to_be_bytes());
    write_bytes(&mut out, bundle.text.as_bytes());
    for (name, text) in &bundle.references {
        write_bytes(&mut out, name.as_bytes());
        write_bytes(&mut out, text.as_bytes());
    }
    out
}

fn decode(value: &[u8]) -> Option<(Offset, SchemaBundle)> {
    let text = |reader: &mut Reader<'_>| String::from_utf8(reader.bytes()?.to_vec()).ok();
    let mut reader = Reader::new(value.get(1..)?);
    let kind = [SchemaKind::Avro, SchemaKind::Protobuf, SchemaKind::Json].into_iter().nth(reader.byte()?.into())?;
    let first_use = Offset(reader.i64()?);
    let mut bundle = SchemaBundle { kind, text: text(&mut reader)?, references: BTreeMap::new() };
    while !reader.is_at_end() {
        bundle.references.insert(text(&mut reader)?, text(&mut reader)?);
    }
    (encode(first_use, &bundle) == value).then_some((first_use, bundle))
}
