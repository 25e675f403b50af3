//! Supplies schemas to commands that read existing records.

use std::sync::Arc;
use std::time::Instant;

use hotspare_config::sections::EndpointSection;
use hotspare_machine::record::InputRecord;
use hotspare_readings::{SchemaBundle, SchemaId};
use hotspare_types::Offset;
use hotspare_windows::store::{Store, StoredSchemas};

use crate::api::subject;
use crate::cache::Registry;
use crate::http::RegistryError;
use crate::unknown::UnknownIds;

/// Takes schemas from a partition's state, or else from the registry.
pub struct SchemaSource {
    stored: StoredSchemas,
    registry: Registry,
    unknown: UnknownIds,
    highest_known: Option<SchemaId>,
}

impl SchemaSource {
    #[must_use]
    pub fn new(settings: &EndpointSection, stored: StoredSchemas) -> Self {
        Self { stored, registry: Registry::new(settings), unknown: UnknownIds::default(), highest_known: None }
    }

    /// Returns `None` for an unknown id. `ids` are those of the value and the key of a record in `topic`.
    pub fn get(
        &mut self,
        id: SchemaId,
        topic: &str,
        ids: [Option<SchemaId>; 2],
    ) -> Result<Option<SchemaBundle>, RegistryError> {
        let found = match self.stored.get(id) {
            Some(bundle) => Some(bundle.clone()),
            None if self.unknown.covers(id, Offset(0), self.highest_known.into_iter()) => return Ok(None),
            None => self.registry.lookup(id, &subject(topic, id, ids), Instant::now())?.map(Arc::unwrap_or_clone),
        };
        match found {
            Some(_) => self.highest_known = self.highest_known.max(Some(id)),
            None => self.unknown.insert(id, Offset(i64::MAX)),
        }
        Ok(found)
    }

    /// Adds the schemas that the record needs. Call it before the record is applied.
    pub fn supply(&mut self, store: &mut Store, record: &InputRecord<'_>) -> Result<(), RegistryError> {
        for id in store.missing_schemas(record) {
            if store.accepts_schemas()
                && let Some(bundle) =
                    self.get(id, store.settings().topic(), store.settings().input().schema_ids(record))?
            {
                store.add_schema(id, record.offset, &bundle);
            }
        }
        Ok(())
    }
}
