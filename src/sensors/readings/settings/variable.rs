//! The variables that the expressions of a mapping can read. SEMANTICS 3.11.

use crate::pointer::Pointer;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Variable {
    Field(Root, Pointer),
    /// The key as a string, if `[input.key]` does not decode it.
    Key,
    Header(String),
    Timestamp,
    /// Holds the name of the input topic.
    Topic(String),
    /// The member name or index that this wildcard of `input.each` has matched.
    Name(usize),
    /// The member name of a row of `input.unnest`.
    Member,
    /// The field that an `[[input.value]]` selects.
    Value,
    /// The name of that field, with `members`.
    ValueName,
}

/// What a pointer is relative to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Root {
    Body,
    Document,
    Key,
    /// The element or member that this wildcard of `input.each` has matched.
    Parent(usize),
}
