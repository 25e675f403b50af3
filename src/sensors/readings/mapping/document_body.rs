//! A body that is a node of a document.

use std::borrow::Cow;

use crate::decode::document::{Document, Lookups, NodeId};
use crate::decode::value::Content;
use crate::mapping::fields::Body;
use crate::pointer::{Pointer, Token};
use crate::scalar::Scalar;
use crate::settings::variable::Root;

/// A whole document, one element of its `records` array, or one match of `input.each`.
#[derive(Clone, Copy)]
pub(crate) struct DocumentBody<'a, 'd> {
    pub(crate) document: &'a Document<'d>,
    pub(crate) key: Option<&'a Document<'d>>,
    pub(crate) node_id: NodeId,
    pub(crate) position: u32,
    /// The match of the last wildcard.
    pub(crate) level: Option<&'a Level<'a, 'd>>,
}

/// What one wildcard of `input.each` has matched.
pub(crate) struct Level<'a, 'd> {
    outer: Option<&'a Level<'a, 'd>>,
    /// The number of wildcards before this one.
    depth: usize,
    /// The member name or the index.
    name: Content<'d>,
    node_id: NodeId,
    /// Caches the fields of the match, which all bodies inside it read.
    lookups: Lookups,
}

impl<'a, 'd> DocumentBody<'a, 'd> {
    pub(crate) fn root(document: &'a Document<'d>, key: Option<&'a Document<'d>>) -> Self {
        Self { document, key, node_id: NodeId::ROOT, position: 0, level: None }
    }

    /// Visits the nodes that the tokens of `input.each` lead to, in order.
    fn for_each_match(self, tokens: &[Token], visit: &mut dyn FnMut(DocumentBody<'_, 'd>)) {
        let (path, rest) = tokens.split_at(tokens.iter().position(Token::is_wildcard).unwrap_or(tokens.len()));
        let Some(node_id) = self.document.walk(self.node_id, path) else { return };
        let Some((_, rest)) = rest.split_first() else { return visit(Self { node_id, ..self }) };
        let elements = (0..).map(|index| Content::Binary(Scalar::Integer(index))).zip(self.document.elements(node_id));
        let members = self.document.unique_members(node_id, |member| member);
        let members = members.into_iter().map(|(name, member)| (Content::Text(name), member));
        let depth = self.level.map_or(0, |outer| outer.depth + 1);
        for (position, (name, node_id)) in (0..).zip(elements.chain(members)) {
            let level = Level { outer: self.level, depth, name, node_id, lookups: Lookups::default() };
            DocumentBody { node_id, position, level: Some(&level), ..self }.for_each_match(rest, visit);
        }
    }

    fn level(&self, depth: usize) -> Option<&'a Level<'a, 'd>> {
        std::iter::successors(self.level, |level| level.outer).find(|level| level.depth == depth)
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
            .map_or_else(Vec::new, |node_id| self.document.unique_members(node_id, |it| self.document.content(it)))
    }

    fn locate(&self, root: Root, pointer: &Pointer) -> Option<(&Document<'d>, NodeId)> {
        let document = if root == Root::Key { self.key? } else { self.document };
        let node_id = match root {
            Root::Body => document.resolve(self.node_id, pointer),
            Root::Document | Root::Key => document.resolve(NodeId::ROOT, pointer),
            Root::Parent(depth) => {
                let level = self.level(depth)?;
                level.lookups.resolve(pointer, || document.resolve(level.node_id, pointer))
            }
        };
        Some((document, node_id?))
    }

    fn level_name(&self, level: usize) -> Option<Content<'d>> {
        Some(self.level(level)?.name.clone())
    }

    fn position(&self) -> u32 {
        self.position
    }
}

/// The nodes of one document that hold readings.
#[derive(Clone, Copy)]
pub(crate) enum Bodies<'a, 'd> {
    None(DocumentBody<'a, 'd>),
    One(DocumentBody<'a, 'd>),
    /// The elements of the `input.records` array.
    Elements(DocumentBody<'a, 'd>),
    /// What `input.each` matches.
    Matches(DocumentBody<'a, 'd>, &'a Pointer),
}

impl<'a, 'd> Bodies<'a, 'd> {
    /// Any node of the document.
    pub(crate) fn node(&self) -> &DocumentBody<'a, 'd> {
        let (Self::None(node) | Self::One(node) | Self::Elements(node) | Self::Matches(node, _)) = self;
        node
    }

    pub(crate) fn len(self) -> usize {
        let mut count = 0;
        self.for_each(|_| count += 1);
        count
    }

    #[inline]
    pub(crate) fn for_each(self, mut visit: impl FnMut(DocumentBody<'_, 'd>)) {
        match self {
            Self::None(_) => {}
            Self::One(body) => visit(body),
            Self::Elements(array) => {
                let elements = array.document.elements(array.node_id).zip(0..);
                elements.for_each(|(node_id, position)| visit(DocumentBody { node_id, position, ..array }));
            }
            Self::Matches(root, each) => root.for_each_match(each.tokens(), &mut visit),
        }
    }
}
