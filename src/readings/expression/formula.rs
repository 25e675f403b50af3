//! A fast path for expressions that only do arithmetic on doubles. It needs a quarter of the evaluator's instructions.

use super::functions::Function;
use super::node::Node;
use super::operators::{Arithmetic, Comparison};
use super::value::Value;

#[derive(Debug)]
pub(super) enum Formula<V> {
    Number(f64),
    Variable(V),
    Apply(Arithmetic, Box<[Self; 2]>),
}

impl<V: Clone> Formula<V> {
    /// `None` unless the result is a double whenever the variables are.
    pub(super) fn of(node: &Node<V>) -> Option<Self> {
        let is_int = |node: &Node<V>| matches!(node, Node::Literal(Value::Int(_)));
        match node {
            Node::Variable(variable, _) => Some(Self::Variable(variable.clone())),
            Node::Arithmetic(operator, operands) if !operands.iter().all(is_int) => {
                Some(Self::Apply(*operator, Box::new(Self::of_operands(operands)?)))
            }
            Node::Call(Function::Negate, operands) => {
                Some(Self::Apply(Arithmetic::Multiply, Box::new([Self::of(&operands[0])?, Self::Number(-1.0)])))
            }
            _ => None,
        }
    }

    fn of_operands([left, right]: &[Node<V>; 2]) -> Option<[Self; 2]> {
        let operand = |node: &Node<V>| match node {
            Node::Literal(number) => number.to_double().map(Self::Number),
            _ => Self::of(node),
        };
        Some([operand(left)?, operand(right)?])
    }

    pub(super) fn of_comparison(node: &Node<V>) -> Option<(Comparison, [Self; 2])> {
        let Node::Comparison(operator, operands) = node else { return None };
        Some((*operator, Self::of_operands(operands)?))
    }
}

impl<V> Formula<V> {
    /// `None` if `get` has no double for a variable.
    #[inline(always)]
    pub(super) fn compute(&self, get: &impl Fn(&V) -> Option<f64>) -> Option<f64> {
        match self {
            Self::Number(number) => Some(*number),
            Self::Variable(variable) => get(variable),
            Self::Apply(operator, operands) => Self::apply(*operator, operands, get),
        }
    }

    #[inline(never)]
    fn apply(operator: Arithmetic, [left, right]: &[Self; 2], get: &impl Fn(&V) -> Option<f64>) -> Option<f64> {
        Some(operator.of_doubles(left.compute(get)?, right.compute(get)?))
    }
}
