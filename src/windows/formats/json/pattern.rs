//! Most records of a topic differ from the one before in their numbers and texts only. Such a record is not parsed anew: what stands
//! between those is compared with a record that was, and only they are read.

use std::cell::RefCell;
use std::sync::Arc;

use super::parser::{number_end, plain_end};
use super::{Kind, Node, Place};
use crate::settings::{Pointer, Token};

/// A text that was parsed.
#[derive(Debug, Default)]
pub(super) struct Pattern {
    text: String,
    nodes: Vec<Node>,
    /// The nodes that may differ: numbers, and texts without escapes.
    varying: Vec<usize>,
    /// Where pointers lead in all texts that fit it.
    places: RefCell<Vec<Known>>,
}

/// Where a pointer leads; None if there is nothing.
#[derive(Debug)]
struct Known {
    tokens: Arc<[Token]>,
    place: Option<Place>,
}

impl Pattern {
    pub(super) fn learn(&mut self, text: &str, nodes: &[Node]) {
        self.text.clear();
        self.text.push_str(text);
        self.nodes.clear();
        self.nodes.extend_from_slice(nodes);
        self.varying.clear();
        let varies = |node: &Node| matches!(node.kind, Kind::Number | Kind::Text);
        self.varying.extend(nodes.iter().enumerate().filter(|(_, node)| varies(node)).map(|(place, _)| place));
        self.places.get_mut().clear();
    }

    /// The text in which all names and all texts with escapes stand, at the places that their nodes tell: these do not differ.
    pub(super) fn text(&self) -> &str {
        &self.text
    }

    /// Where a pointer leads from the root, which is looked for once.
    pub(super) fn place(&self, pointer: &Pointer, find: impl FnOnce() -> Option<Place>) -> Option<Place> {
        let mut places = self.places.borrow_mut();
        if let Some(known) = places.iter().find(|known| Arc::ptr_eq(&known.tokens, pointer.tokens())) {
            return known.place;
        }
        let place = find();
        places.push(Known { tokens: Arc::clone(pointer.tokens()), place });
        place
    }

    /// Gives the nodes of a text that differs in those that may only, the others with their places in the pattern. False if it does
    /// not: the nodes mean nothing then.
    pub(super) fn fit(&self, text: &str, nodes: &mut Vec<Node>) -> bool {
        nodes.clone_from(&self.nodes);
        let (pattern, text) = (self.text.as_bytes(), text.as_bytes());
        // Up to where both are the same but for what differed.
        let (mut before, mut at) = (0, 0);
        for place in &self.varying {
            let Some(node) = nodes.get_mut(*place) else { return false };
            let (start, end) = (node.start as usize, node.end as usize);
            let here = at + (start - before);
            if pattern.get(before..start) != text.get(at..here) {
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
        !nodes.is_empty() && pattern.get(before..) == text.get(at..)
    }
}
