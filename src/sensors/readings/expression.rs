//! Expressions in the Common Expression Language (CEL). SEMANTICS 3.11.
//!
//! The `cel` crate parses them. Its evaluator is not used: it visits maps in the order of a random hash, has no limit on its
//! work, and allocates for each intermediate value.

mod budget;
mod calendar;
mod check;
mod compile;
mod evaluate;
mod formula;
mod functions;
mod node;
mod operators;
mod syntax;
mod types;
mod value;

use std::sync::Arc;

pub use budget::{Budget, RecordBudget};
pub use check::Purpose;
pub use compile::Resolve;
use compile::{Compiler, Usage};
pub use evaluate::Scope;
use formula::Formula;
use jiff::tz::TimeZone;
use node::Node;
use operators::Comparison;
use syntax::Syntax;
pub use types::{Kind, Names, Type};
pub use value::{Evaluated, Failure, Value};

/// A compiled expression whose variables have the type `V`.
#[derive(Debug)]
pub struct Expression<V>(Arc<Compiled<V>>);

#[derive(Debug)]
struct Compiled<V> {
    text: String,
    root: Node<V>,
    formula: Option<Formula<V>>,
    comparison: Option<(Comparison, [Formula<V>; 2])>,
    usage: Usage<V>,
}

impl<V> Clone for Expression<V> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<V> PartialEq for Expression<V> {
    fn eq(&self, other: &Self) -> bool {
        self.text() == other.text()
    }
}

impl<V> Eq for Expression<V> {}

impl<V: Clone> Expression<V> {
    /// The error describes the first mistake and its position.
    pub fn compile(text: &str, resolve: &Resolve<'_, V>) -> Result<Self, String> {
        let (root, usage) = Compiler::compile(&Syntax::parse(text)?, resolve)?;
        Ok(Self(Arc::new(Compiled {
            text: text.to_owned(),
            formula: Formula::of(&root),
            comparison: Formula::of_comparison(&root),
            root,
            usage,
        })))
    }
}

impl<V> Expression<V> {
    pub fn text(&self) -> &str {
        &self.0.text
    }

    pub fn variables(&self) -> &[V] {
        &self.0.usage.variables
    }

    /// The variables that the expression tests with `has`.
    pub fn tested_variables(&self) -> impl Iterator<Item = &V> {
        let Usage { variables, mentions, .. } = &self.0.usage;
        variables.iter().zip(mentions).filter(|(_, (id, _))| id.is_none()).map(|(variable, _)| variable)
    }

    /// Whether the expression checks if a variable exists, and so may have a result without it.
    pub(crate) fn has_presence_test(&self) -> bool {
        self.0.usage.mentions.iter().any(|(id, _)| id.is_none())
    }

    /// Whether this word is in quotes in the expression, in any case.
    pub(crate) fn quotes(&self, word: &str) -> bool {
        self.text().split(['"', '\'']).any(|part| part.eq_ignore_ascii_case(word))
    }

    /// The time zones whose data the expression needs.
    pub fn zones(&self) -> &[TimeZone] {
        &self.0.usage.zones
    }

    /// Describes the likely mistakes, each with its position and its repair.
    pub fn check(&self, purpose: Purpose, type_of: impl Fn(&V) -> Type) -> Vec<String> {
        let Usage { variables, mentions, .. } = &self.0.usage;
        let typed =
            mentions.iter().zip(variables).filter_map(|((id, name), it)| Some(((*id)?, type_of(it).named(name))));
        Syntax::parse(self.text()).map(|syntax| check::check(&syntax, typed.collect(), purpose)).unwrap_or_default()
    }

    /// The result of [`Self::evaluate`], if the expression only does arithmetic and `get` has a double for each variable.
    #[inline(always)]
    pub(crate) fn compute(&self, get: impl Fn(&V) -> Option<f64>) -> Option<f64> {
        self.0.formula.as_ref()?.compute(&get)
    }

    /// A fast path of [`Self::evaluate`] for a comparison of two numbers. Returns `None` if they are equal as doubles, because
    /// different large integers can round to the same double.
    #[inline(always)]
    pub fn compare(&self, get: impl Fn(&V) -> Option<f64>) -> Option<bool> {
        let (operator, [left, right]) = self.0.comparison.as_ref()?;
        let order = left.compute(&get)?.partial_cmp(&right.compute(&get)?)?;
        order.is_ne().then(|| operator.holds(order))
    }

    #[inline(always)]
    pub fn evaluate<'a>(&'a self, scope: &'a dyn Scope<'a, V>, budget: &mut Budget) -> Evaluated<'a> {
        evaluate::Evaluator::new(scope, budget).evaluate(&self.0.root)
    }
}

#[cfg(test)]
mod tests;
