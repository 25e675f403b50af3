//! Evaluates the tree of an expression.

use std::sync::Arc;

use super::node::{Loop, Node};
use super::operators;
use super::value::{Budget, Evaluated, Failure, Value};

/// Supplies the variables of an expression.
pub trait Scope<'a, V> {
    /// `None` if the variable is absent. Reading a string, list or map spends from the budget.
    fn get(&self, variable: &V, budget: &mut Budget) -> Option<Evaluated<'a>>;

    fn has(&self, variable: &V) -> bool;
}

pub(super) struct Evaluator<'a, V> {
    scope: &'a dyn Scope<'a, V>,
    budget: Budget,
    /// An accumulator can hold a failure, which a later item of `all` or `exists` may overrule.
    locals: Vec<Evaluated<'a>>,
}

impl<'a, V> Evaluator<'a, V> {
    pub(super) fn new(scope: &'a dyn Scope<'a, V>) -> Self {
        Self { scope, budget: Budget::default(), locals: Vec::new() }
    }

    fn pair(&mut self, [left, right]: &'a [Node<V>; 2]) -> Result<[Value<'a>; 2], Failure> {
        Ok([self.evaluate(left)?, self.evaluate(right)?])
    }

    fn all(&mut self, nodes: &'a [Node<V>]) -> Result<Vec<Value<'a>>, Failure> {
        nodes.iter().map(|node| self.evaluate(node)).collect()
    }

    fn condition(&mut self, node: &'a Node<V>) -> Result<bool, Failure> {
        match self.evaluate(node)? {
            Value::Bool(flag) => Ok(flag),
            other => Err(Failure::of_operands("a condition", &[other])),
        }
    }

    pub(super) fn evaluate(&mut self, node: &'a Node<V>) -> Evaluated<'a> {
        self.budget.spend(1)?;
        Ok(match node {
            Node::Literal(value) => value.borrowed(),
            Node::Variable(variable, text) => {
                self.scope.get(variable, &mut self.budget).ok_or_else(|| Failure::Absent(Arc::clone(text)))??
            }
            Node::Arithmetic(operator, operands) => operator.apply(self.pair(operands)?, &mut self.budget)?,
            Node::HasVariable(variable) => Value::Bool(self.scope.has(variable)),
            Node::Local(index) => {
                let value = self.locals[*index].clone()?;
                self.budget.spend_on_bytes(value.text_bytes())?;
                value
            }
            Node::Comparison(operator, operands) => {
                Value::Bool(operator.apply(&self.pair(operands)?, &mut self.budget)?)
            }
            // As CEL specifies, a deciding operand on either side overrules a failure of the other.
            Node::Logic(deciding, operands) => {
                let left = self.condition(&operands[0]);
                if left == Ok(*deciding) {
                    return left.map(Value::Bool);
                }
                let right = self.condition(&operands[1]);
                Value::Bool(if right == Ok(*deciding) { *deciding } else { left.and(right)? })
            }
            Node::Conditional(operands) => {
                let branch = if self.condition(&operands[0])? { 1 } else { 2 };
                self.evaluate(&operands[branch])?
            }
            Node::Index(operands) => operators::index(&self.pair(operands)?, &mut self.budget)?,
            Node::In(operands) => Value::Bool(operators::is_in(&self.pair(operands)?, &mut self.budget)?),
            Node::List(items) => Value::List(Arc::new(self.all(items)?)),
            Node::Map(entries) => {
                let entries = entries.iter().map(|entry| self.pair(entry).map(<(_, _)>::from));
                Value::Map(Arc::new(entries.collect::<Result<_, _>>()?))
            }
            Node::Call(function, arguments) => function.call(&self.all(arguments)?, &mut self.budget)?,
            Node::Matches(text, pattern) => match self.evaluate(text)? {
                Value::Text(text) => {
                    self.budget.spend_on_bytes(text.len().saturating_mul(pattern.as_str().len()))?;
                    Value::Bool(pattern.is_match(&text))
                }
                other => return Err(Failure::of_operands("matches", &[other])),
            },
            Node::Loop(nodes) => {
                let outer = self.locals.len();
                let result = self.run(nodes);
                self.locals.truncate(outer);
                result?
            }
            Node::Append(index, item) => {
                let item = self.evaluate(item)?;
                let mut list = std::mem::replace(&mut self.locals[*index], Ok(Value::Null))?;
                if let Value::List(items) = &mut list {
                    Arc::make_mut(items).push(item);
                }
                list
            }
            Node::IsNotFalse(operand) => Value::Bool(self.condition(operand) != Ok(false)),
        })
    }

    fn run(&mut self, nodes: &'a Loop<V>) -> Evaluated<'a> {
        let (items, accumulator) = (self.evaluate(&nodes.items)?, self.locals.len());
        let item = |index: usize| match &items {
            Value::List(items) => Ok(items.get(index).cloned()),
            Value::Map(entries) => Ok(entries.get(index).map(|(key, _)| key.clone())),
            _ => Err(Failure::of_operands("a macro", std::slice::from_ref(&items))),
        };
        let initial = self.evaluate(&nodes.initial);
        self.locals.extend([initial, Ok(Value::Null)]);
        for index in 0.. {
            let Some(item) = item(index)? else { break };
            self.budget.spend_on_bytes(item.text_bytes())?;
            self.locals[accumulator + 1] = Ok(item);
            if !self.condition(&nodes.condition)? {
                break;
            }
            self.locals[accumulator] = self.evaluate(&nodes.step);
        }
        self.evaluate(&nodes.result)
    }
}
