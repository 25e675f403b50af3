//! `input.unnest`: reads parallel arrays, or objects whose member names are data, as rows. SEMANTICS 3.9.

use std::borrow::Cow;
use std::collections::HashMap;

use crate::decode::document::{Document, Lookups, NodeId};
use crate::decode::fault::{Fault, Position};
use crate::decode::value::Content;
use crate::mapping::document_body::DocumentBody;
use crate::mapping::fields::Body;
use crate::outcome::Reason;
use crate::pointer::Pointer;
use crate::settings::compiled::InputSettings;
use crate::settings::variable::Root;

/// The unnested arrays or objects of one body, side by side.
pub(crate) struct Columns<'a, 'd> {
    outer: DocumentBody<'a, 'd>,
    /// Caches the fields of `outer`, which every row reads.
    lookups: Lookups,
    /// Each pointer of `input.unnest`, with its node in each row.
    columns: Vec<(&'a Pointer, Vec<Option<NodeId>>)>,
    /// The member name of each row. Empty for arrays.
    names: Vec<Cow<'d, str>>,
    pub(crate) length: usize,
}

impl<'a, 'd> Columns<'a, 'd> {
    pub(crate) fn of(
        outer: DocumentBody<'a, 'd>,
        pointers: &'a [Pointer],
        settings: &InputSettings,
    ) -> Result<Self, Fault> {
        let invalid = |message| Err(Fault::Malformed { reason: Reason::NoRecords, message, at: Position::Whole });
        let document = outer.document;
        let (mut columns, mut names, mut rows_by_name, mut elements) = (Vec::new(), Vec::new(), HashMap::new(), 0);
        for pointer in pointers {
            let mut column = Vec::new();
            if let Some(node_id) = document.resolve(outer.node_id, pointer) {
                if !matches!(document.content(node_id), Content::Container | Content::Null) {
                    return invalid("input.unnest does not point to an array or object");
                }
                column.extend(document.elements(node_id).map(Some));
                if !column.is_empty() && elements != 0 && column.len() != elements {
                    return invalid("the arrays of input.unnest differ in length");
                }
                elements = elements.max(column.len());
                for (name, member) in document.members(node_id) {
                    let row = *rows_by_name.entry(name.clone()).or_insert_with(|| {
                        names.push(name);
                        names.len() - 1
                    });
                    column.resize(names.len(), None);
                    column[row] = Some(member);
                }
            }
            columns.push((pointer, column));
            if elements.max(names.len()) > settings.readings_max {
                return Err(Fault::TooMany { candidates: elements.max(names.len()) });
            }
        }
        if elements > 0 && !names.is_empty() {
            return invalid("input.unnest points to both arrays and objects");
        }
        let mut table = Self { outer, lookups: Lookups::default(), length: elements.max(names.len()), columns, names };
        if table.length == 0 {
            // A value outside the empty arrays still needs a row.
            let row = Row { table: &table, index: 0 };
            let has_value = settings
                .values
                .iter()
                .flat_map(|value_settings| value_settings.selector.fields())
                .any(|it| row.resolve(it).is_some());
            table.length = usize::from(has_value);
        }
        Ok(table)
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = Row<'_, 'a, 'd>> {
        (0..self.length).map(move |index| Row { table: self, index })
    }

    fn column(&self, pointer: &Pointer) -> Option<&(&'a Pointer, Vec<Option<NodeId>>)> {
        self.columns.iter().find(|(prefix, _)| pointer.tokens().starts_with(prefix.tokens()))
    }
}

/// A body in which each unnested array or object is replaced by one of its items.
#[derive(Clone, Copy)]
pub(crate) struct Row<'t, 'a, 'd> {
    table: &'t Columns<'a, 'd>,
    index: usize,
}

impl Row<'_, '_, '_> {
    fn resolve(&self, pointer: &Pointer) -> Option<NodeId> {
        let DocumentBody { document, node_id, .. } = self.table.outer;
        match self.table.column(pointer) {
            Some((prefix, column)) => {
                document.walk((*column.get(self.index)?)?, &pointer.tokens()[prefix.tokens().len()..])
            }
            None => self.table.lookups.resolve(pointer, || document.resolve(node_id, pointer)),
        }
    }
}

impl<'d> Body<'d> for Row<'_, '_, 'd> {
    fn get(&self, pointer: &Pointer) -> Option<Content<'d>> {
        self.resolve(pointer).map(|node_id| self.table.outer.document.content(node_id))
    }

    fn get_in_document(&self, pointer: &Pointer) -> Option<Content<'d>> {
        self.table.outer.get_in_document(pointer)
    }

    fn get_in_key(&self, pointer: &Pointer) -> Option<Content<'d>> {
        self.table.outer.get_in_key(pointer)
    }

    fn members(&self, pointer: &Pointer) -> Vec<(Cow<'d, str>, Content<'d>)> {
        let document = self.table.outer.document;
        self.resolve(pointer)
            .map_or_else(Vec::new, |node_id| document.unique_members(node_id, |it| document.content(it)))
    }

    fn locate(&self, root: Root, pointer: &Pointer) -> Option<(&Document<'d>, NodeId)> {
        let outer = &self.table.outer;
        if root == Root::Body { Some((outer.document, self.resolve(pointer)?)) } else { outer.locate(root, pointer) }
    }

    fn level_name(&self, level: usize) -> Option<Content<'d>> {
        self.table.outer.level_name(level)
    }

    fn member_name(&self) -> Option<Content<'d>> {
        self.table.names.get(self.index).cloned().map(Content::Text)
    }

    fn position(&self) -> u32 {
        self.index as u32
    }

    fn is_repeated(&self, pointer: &Pointer) -> bool {
        self.index > 0 && self.table.column(pointer).is_none()
    }
}
