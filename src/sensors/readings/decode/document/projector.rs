//! Parses records with a projection.

use super::parser::parse_text;
use super::projection::Projection;
use super::{BadJson, DecodeSettings, Document, Scratch};

/// Buffers that are reused between projected records. Its pattern only keeps the lookups, and is never matched.
#[derive(Debug, Default)]
pub(crate) struct Projector(Scratch);

impl Projector {
    /// Like [`Scratch::parse`]. The projection must include the pointer of `decode`.
    #[inline(never)]
    pub(crate) fn parse<'d>(
        &'d mut self,
        bytes: &'d [u8],
        projection: &Projection,
        decode: Option<&DecodeSettings>,
    ) -> Result<Document<'d>, BadJson> {
        let scratch = &mut self.0;
        let text = scratch.begin(bytes)?;
        scratch.nodes.clear();
        parse_text(text, Some(projection), &mut scratch.nodes, &mut scratch.marks)
            .map_err(|at| BadJson { at, is_inner: false })?;
        scratch.pattern.learn_structure(text, &scratch.nodes);
        scratch.document(text, Some(text), decode)
    }
}
