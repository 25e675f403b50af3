//! The tree of a compiled expression.

use std::sync::Arc;

use jiff::tz::TimeZone;
use regex_lite::Regex;

use super::calendar::TimeField;
use super::functions::Function;
use super::operators::{Arithmetic, Comparison};
use super::value::Value;

#[derive(Debug)]
pub(super) enum Node<V> {
    Literal(Value<'static>),
    /// A variable, and how it is written.
    Variable(V, Arc<str>),
    HasVariable(V),
    /// An index into the variables of the enclosing loops and bindings.
    Local(usize),
    Arithmetic(Arithmetic, Box<[Self; 2]>),
    Comparison(Comparison, Box<[Self; 2]>),
    /// `||` if the deciding value is true, and `&&` if it is false.
    Logic(bool, Box<[Self; 2]>),
    Conditional(Box<[Self; 3]>),
    Index(Box<[Self; 2]>),
    In(Box<[Self; 2]>),
    List(Vec<Self>),
    Map(Vec<[Self; 2]>),
    Call(Function, Vec<Self>),
    Matches(Box<Self>, Regex),
    TimeField(TimeField, Box<Self>, TimeZone),
    /// `cel.bind`: the value of a new local, and the result.
    Bind(Box<[Self; 2]>),
    Loop(Box<Loop<V>>),
    /// Takes the list out of a loop's accumulator and appends to it, so that building a list takes linear time.
    Append(usize, Box<Self>),
    /// The loop condition of `all` and `exists`: true for anything but false, even for a failure.
    IsNotFalse(Box<Self>),
}

/// What the parser makes of `all`, `exists`, `exists_one`, `map` and `filter`. It has two locals: the accumulator and the item.
#[derive(Debug)]
pub(super) struct Loop<V> {
    pub(super) items: Node<V>,
    pub(super) initial: Node<V>,
    pub(super) condition: Node<V>,
    pub(super) step: Node<V>,
    pub(super) result: Node<V>,
}
