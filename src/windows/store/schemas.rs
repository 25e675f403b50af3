//! Keeps the schemas from a registry in the state.

use hotspare_types::changelog::{VERSION, strip_version};

use super::Store;
use crate::changelog::ChangelogError;

impl Store {
    pub(super) fn restore_schema(&mut self, id: &[u8], key: &[u8], value: Option<&[u8]>) -> Result<(), ChangelogError> {
        value.map(|value| strip_version(key, value, VERSION)).transpose()?;
        self.engine.schemas.put(id, value);
        Ok(())
    }

    pub(super) fn undo_schemas(&mut self) {
        for (id, old) in self.engine.schemas.commit() {
            self.engine.schemas.put(&id, old.as_deref());
        }
        self.engine.schemas.commit();
    }
}
