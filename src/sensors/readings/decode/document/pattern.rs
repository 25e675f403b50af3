//! A parser fast path. Most records differ from the previous one only in their numbers and strings. For such a record
//! it is enough to scan these values and compare the bytes between them with the last fully parsed record.

use std::cell::RefCell;
use std::sync::Arc;

use super::parser::number_end;
use super::{Kind, Node, NodeId};
use crate::pointer::{Pointer, Token};
use crate::scan::{is_equal, plain_end};

/// The last fully parsed record, used as a template for the following ones.
#[derive(Debug, Default)]
pub(super) struct Pattern {
    text: String,
    nodes: Vec<Node>,
    /// The indices of the nodes that may differ in a matching record: numbers, and strings without escapes.
    varying: Vec<usize>,
    /// Cached pointer lookups, valid for every record that matches the pattern.
    pub(super) lookups: Lookups,
}

/// A cache of resolved pointers.
#[derive(Debug, Default)]
pub(crate) struct Lookups(RefCell<Vec<ResolvedPointer>>);

impl Lookups {
    pub(super) fn clear(&mut self) {
        self.0.get_mut().clear();
    }

    /// Calls `find` only on a cache miss.
    #[inline(always)]
    pub(crate) fn resolve(&self, pointer: &Pointer, find: impl FnOnce() -> Option<NodeId>) -> Option<NodeId> {
        if let Some(known) = self.0.borrow().iter().find(|known| Arc::ptr_eq(&known.tokens, pointer.tokens())) {
            return known.node_id;
        }
        self.remember(pointer, find())
    }

    #[inline(never)]
    fn remember(&self, pointer: &Pointer, node_id: Option<NodeId>) -> Option<NodeId> {
        self.0.borrow_mut().push(ResolvedPointer { tokens: Arc::clone(pointer.tokens()), node_id });
        node_id
    }
}

/// A pointer and its node, or `None` if the pointer does not resolve.
#[derive(Debug)]
struct ResolvedPointer {
    tokens: Arc<[Token]>,
    node_id: Option<NodeId>,
}

impl Pattern {
    pub(super) fn learn(&mut self, text: &str, nodes: &[Node]) {
        self.text.clear();
        self.text.push_str(text);
        self.nodes.clear();
        self.nodes.extend_from_slice(nodes);
        self.varying.clear();
        let varies = |node: &Node| matches!(node.kind, Kind::Number | Kind::Text);
        self.varying.extend(nodes.iter().enumerate().filter(|(_, node)| varies(node)).map(|(node_id, _)| node_id));
        self.lookups.clear();
    }

    /// The JSON text of the template record. Matching records read their keys and escaped strings from it.
    pub(super) fn text(&self) -> &str {
        &self.text
    }

    /// For the nodes of a builder or a projection: keeps the cached lookups if only scalar values differ from the last document.
    #[inline(never)]
    pub(super) fn learn_structure(&mut self, text: &str, nodes: &[Node]) {
        let is_alike = |(old, new): (&Node, &Node)| {
            old.next == new.next
                && match new.kind {
                    Kind::Name | Kind::Array | Kind::Object => (old.kind, old.start) == (new.kind, new.start),
                    Kind::Key | Kind::EscapedName => {
                        old.kind == new.kind
                            && is_same(self.text.as_bytes().get(old.range()), text.as_bytes().get(new.range()))
                    }
                    _ => true,
                }
        };
        if self.nodes.len() != nodes.len() || !self.nodes.iter().zip(nodes).all(is_alike) {
            self.learn(text, nodes);
        }
    }

    /// Fills `nodes` if `text` matches the pattern. The byte ranges of the `varying` nodes then refer to `text`, and all others
    /// to the pattern's text. After `false`, the content of `nodes` is unspecified.
    pub(super) fn try_match(&self, text: &str, nodes: &mut Vec<Node>) -> bool {
        // A short record must not pay for copying the nodes of a long one.
        if text.len() < self.nodes.len() {
            return false;
        }
        nodes.clone_from(&self.nodes);
        let (pattern, text) = (self.text.as_bytes(), text.as_bytes());
        // The offsets in the pattern and in the text up to which both match.
        let (mut before, mut at) = (0, 0);
        for node_id in &self.varying {
            let Some(node) = nodes.get_mut(*node_id) else { return false };
            let (start, end) = (node.start as usize, node.end as usize);
            let here = at + (start - before);
            if !is_same(pattern.get(before..start), text.get(at..here)) {
                return false;
            }
            before = end;
            match node.kind {
                Kind::Number => match number_end(text, here) {
                    Ok(end) => at = end,
                    Err(_) => return false,
                },
                _ => at = plain_end(text, here),
            }
            #[allow(clippy::cast_possible_truncation, reason = "texts are shorter than 4 GiB")]
            {
                (node.start, node.end) = (here as u32, at as u32);
            }
        }
        !nodes.is_empty() && is_same(pattern.get(before..), text.get(at..))
    }
}

#[inline(always)]
fn is_same(expected: Option<&[u8]>, found: Option<&[u8]>) -> bool {
    expected.zip(found).is_some_and(|(expected, found)| is_equal(expected, found))
}
