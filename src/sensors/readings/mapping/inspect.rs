//! Exposes a record's decoded documents, and the paths that the mapping reads in them, for diagnostics.

use super::{Mapping, RecordsSettings, Scratch};
use crate::InputRecord;
use crate::decode::codec::{Pass, Schemas};
use crate::decode::document::{Document, NodeId};
use crate::decode::fault::RecordPart;
use crate::pointer::Pointer;
use crate::settings::compiled::InputSettings;
use crate::settings::variable::Root;

impl Mapping {
    /// Decodes the bytes of a record's value or key to JSON.
    pub(crate) fn to_json(
        &self,
        scratch: &mut Scratch,
        schemas: &Schemas,
        part: RecordPart,
        record: &InputRecord<'_>,
    ) -> Option<serde_json::Value> {
        if part == RecordPart::Value && self.has_many_documents() {
            let bytes_max = self.container_bytes_max.unwrap_or(0);
            let (mut datums, input) = (Vec::new(), (record, record.value?));
            let visit = &mut |document: &Document<'_>| datums.push(document.to_json(NodeId::ROOT));
            self.value
                .for_each_document(&mut scratch.value, input, self.decode.as_ref(), Pass::First { bytes_max }, visit)
                .ok()?;
            return Some(datums.into());
        }
        let (codec, decode) =
            if part == RecordPart::Key { (self.key.as_ref()?, None) } else { (&self.value, self.decode.as_ref()) };
        Some(
            codec
                .decode(&mut scratch.value, schemas, (record, part.of(record)?), (decode, None))
                .ok()?
                .to_json(NodeId::ROOT),
        )
    }

    /// The documents of a record's uncompressed value, as JSON.
    pub(crate) fn documents(
        &self,
        scratch: &mut Scratch,
        schemas: &Schemas,
        settings: &InputSettings,
        record: &InputRecord<'_>,
    ) -> Option<Vec<serde_json::Value>> {
        let json = self.to_json(scratch, schemas, RecordPart::Value, record).or_else(|| {
            let quoted = self.quoted(settings, record.value?)?;
            self.to_json(scratch, schemas, RecordPart::Value, &InputRecord { value: Some(&quoted), ..record.clone() })
        })?;
        Some(match json {
            serde_json::Value::Array(documents) if self.has_many_documents() => documents,
            document => vec![document],
        })
    }

    /// The paths in a document to which a pointer can lead, with `*` for the levels of a batch.
    pub(crate) fn paths_of(&self, root: Root, pointer: &Pointer) -> Vec<Vec<String>> {
        let mut own = pointer.path();
        let each = self.each.as_ref().map(Pointer::path).unwrap_or_default();
        let mut prefixes = match (root, &self.records) {
            (Root::Key, _) => Vec::new(),
            (Root::Document, _) => vec![Vec::new()],
            (Root::Parent(level), _) => {
                vec![each.split_inclusive(|step| step == "*").take(level + 1).flatten().cloned().collect()]
            }
            (Root::Body, None) => vec![each],
            (Root::Body, Some(RecordsSettings { pointer, takes_object, .. })) => {
                let elements = [pointer.path(), vec!["*".to_owned()]].concat();
                [elements].into_iter().chain(takes_object.then(|| pointer.path())).collect()
            }
        };
        if let Some(array) =
            self.unnest.iter().find(|it| root == Root::Body && pointer.tokens().starts_with(it.tokens()))
        {
            own.insert(array.tokens().len(), "*".to_owned());
        }
        prefixes.iter_mut().for_each(|path| path.extend_from_slice(&own));
        prefixes
    }
}
