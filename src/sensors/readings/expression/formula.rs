//! A fast path for expressions that only do arithmetic on doubles. It needs a quarter of the evaluator's instructions.

use super::budget::FREE_STEPS;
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

    /// `None` for a comparison that is long enough to spend from the record's budget.
    pub(super) fn of_comparison(node: &Node<V>) -> Option<(Comparison, [Self; 2])> {
        let Node::Comparison(operator, operands) = node else { return None };
        let [left, right] = Self::of_operands(operands)?;
        (left.steps() + right.steps() < FREE_STEPS).then_some((*operator, [left, right]))
    }

    /// An upper bound on the steps that the evaluator takes.
    fn steps(&self) -> usize {
        match self {
            Self::Number(_) => 1,
            Self::Variable(_) => 2,
            Self::Apply(_, operands) => 1 + operands[0].steps() + operands[1].steps(),
        }
    }
}

impl<V> Formula<V> {
    /// `None` if `get` has no double for a variable, or a divisor is zero.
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
        let left = left.compute(get)?;
        let right = right.compute(get)?;
        if operator.divides() && right == 0.0 { None } else { Some(operator.of_doubles(left, right)) }
    }
}
