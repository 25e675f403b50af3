//! Expressions in the Common Expression Language (CEL). SEMANTICS 3.11.
//!
//! The `cel` crate parses them. Its evaluator is not used: it visits maps in the order of a random hash, has no limit on its
//! work, and allocates for each intermediate value.

mod compile;
mod evaluate;
mod formula;
mod functions;
mod node;
mod operators;
mod value;

use std::sync::Arc;

pub use compile::Resolve;
pub use evaluate::Scope;
use formula::Formula;
use node::Node;
use operators::Comparison;
pub use value::{Budget, Evaluated, Failure, Value};

/// A compiled expression whose variables have the type `V`.
#[derive(Debug)]
pub struct Expression<V>(Arc<Compiled<V>>);

#[derive(Debug)]
struct Compiled<V> {
    text: String,
    root: Node<V>,
    formula: Option<Formula<V>>,
    comparison: Option<(Comparison, [Formula<V>; 2])>,
    variables: Vec<V>,
    has_presence_test: bool,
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
        let mut compiler = compile::Compiler::new(text, resolve);
        let root = compiler.compile()?;
        let (variables, has_presence_test) = (compiler.variables, compiler.has_presence_test);
        Ok(Self(Arc::new(Compiled {
            text: text.to_owned(),
            formula: Formula::of(&root),
            comparison: Formula::of_comparison(&root),
            root,
            variables,
            has_presence_test,
        })))
    }
}

impl<V> Expression<V> {
    pub fn text(&self) -> &str {
        &self.0.text
    }

    pub fn variables(&self) -> &[V] {
        &self.0.variables
    }

    /// Whether the expression checks if a variable exists, and so may have a result without it.
    pub(crate) fn has_presence_test(&self) -> bool {
        self.0.has_presence_test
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

    pub fn evaluate<'a>(&'a self, scope: &'a dyn Scope<'a, V>) -> Evaluated<'a> {
        evaluate::Evaluator::new(scope).evaluate(&self.0.root)
    }
}

#[cfg(test)]
mod tests;
