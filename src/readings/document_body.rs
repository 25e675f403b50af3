//! A body that is a node of a document.

use std::borrow::Cow;

use crate::document::{Document, NodeId};
use crate::pointer::Pointer;
use crate::source::Body;
use crate::value::Content;

/// A whole document, or one element of its `records` array.
#[derive(Clone, Copy)]
pub(crate) struct DocumentBody<'a, 'd> {
    pub(crate) document: &'a Document<'d>,
    pub(crate) key: Option<&'a Document<'d>>,
    pub(crate) node_id: NodeId,
    pub(crate) position: u32,
}

impl<'a, 'd> DocumentBody<'a, 'd> {
    pub(crate) fn root(document: &'a Document<'d>, key: Option<&'a Document<'d>>) -> Self {
        Self { document, key, node_id: NodeId::ROOT, position: 0 }
    }
}

impl<'d> Body<'d> for DocumentBody<'_, 'd> {
    #[inline(never)]
    fn get(&self, pointer: &Pointer) -> Option<Content<'d>> {
        self.document.resolve(self.node_id, pointer).map(|node_id| self.document.content(node_id))
    }

    fn get_in_document(&self, pointer: &Pointer) -> Option<Content<'d>> {
        Self::root(self.document, None).get(pointer)
    }

    fn get_in_key(&self, pointer: &Pointer) -> Option<Content<'d>> {
        Self::root(self.key?, None).get(pointer)
    }

    fn members(&self, pointer: &Pointer) -> Vec<(Cow<'d, str>, Content<'d>)> {
        self.document
            .resolve(self.node_id, pointer)
            .map_or_else(Vec::new, |node_id| self.document.unique_members(node_id))
    }

    fn position(&self) -> u32 {
        self.position
    }
}
