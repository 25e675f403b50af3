//! How the mapping reads the fields of every format.

use std::borrow::Cow;

use crate::decode::document::{Document, NodeId};
use crate::decode::value::Content;
use crate::pointer::Pointer;
use crate::settings::variable::Root;

/// The part of a record that holds one device, one time and their values: a JSON object, a SenML record or a line.
pub(crate) trait Body<'d> {
    /// Resolves the pointer relative to the body.
    fn get(&self, pointer: &Pointer) -> Option<Content<'d>>;

    /// Resolves the pointer relative to the whole document.
    fn get_in_document(&self, pointer: &Pointer) -> Option<Content<'d>>;

    /// The members of the object at the pointer. If a name repeats, the last member wins.
    fn members(&self, _pointer: &Pointer) -> Vec<(Cow<'d, str>, Content<'d>)> {
        Vec::new()
    }

    /// Resolves the pointer in the key that `[input.key]` decodes.
    fn get_in_key(&self, _pointer: &Pointer) -> Option<Content<'d>> {
        None
    }

    /// The node at the pointer, in formats that have documents.
    fn locate(&self, _root: Root, _pointer: &Pointer) -> Option<(&Document<'d>, NodeId)> {
        None
    }

    /// The member name or index that this wildcard of `input.each` has matched.
    fn level_name(&self, _level: usize) -> Option<Content<'d>> {
        None
    }

    /// The measurement and the sorted tags of a line.
    fn series(&self) -> Option<String> {
        None
    }

    /// The name of the object member that this body stands for.
    fn member_name(&self) -> Option<Content<'d>> {
        None
    }

    /// The index of the body in its array.
    fn position(&self) -> u32 {
        0
    }

    /// Whether an earlier body has the very same field, because the field is outside the arrays of `input.unnest`.
    fn is_repeated(&self, _pointer: &Pointer) -> bool {
        false
    }
}
