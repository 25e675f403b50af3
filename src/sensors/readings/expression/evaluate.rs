//! Evaluates the tree of an expression.

use std::sync::Arc;

use jiff::tz::TimeZone;

use super::budget::Budget;
use super::calendar::TimeField;
use super::node::{Loop, Node};
use super::operators;
use super::value::{Evaluated, Failure, Value};

/// Parsing a time and finding its offset take as long as this many steps.
const TIME_FIELD_STEPS: usize = 4;
/// The cost of formatting a failure's message, in steps.
const FAILURE_STEPS: usize = 32;

/// Supplies the variables of an expression.
pub trait Scope<'a, V> {
    /// `None` if the variable is absent. Reading a string, list or map spends from the budget.
    fn get(&self, variable: &V, budget: &mut Budget) -> Option<Evaluated<'a>>;

    fn has(&self, variable: &V) -> bool;

    /// The time zones as the changelog records them. They replace this release's data.
    fn zones(&self) -> &[TimeZone];

    /// Whether dividing a double by zero fails, instead of giving an infinity or NaN.
    fn refuses_zero_divisor(&self) -> bool {
        false
    }
}

pub(super) struct Evaluator<'a, 'b, V> {
    scope: &'a dyn Scope<'a, V>,
    budget: &'b mut Budget,
    /// An accumulator can hold a failure, which a later item of `all` or `exists` may overrule.
    locals: Vec<Evaluated<'a>>,
}

impl<'a, 'b, V> Evaluator<'a, 'b, V> {
    pub(super) fn new(scope: &'a dyn Scope<'a, V>, budget: &'b mut Budget) -> Self {
        Self { scope, budget, locals: Vec::new() }
    }

    fn pair(&mut self, [left, right]: &'a [Node<V>; 2]) -> Result<[Value<'a>; 2], Failure> {
        let left = self.evaluate(left)?;
        // Fast path: the right operand is usually a literal.
        let Node::Literal(right) = right else { return Ok([left, self.evaluate(right)?]) };
        self.budget.spend(1)?;
        Ok([left, right.borrowed()])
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
                self.scope.get(variable, self.budget).ok_or_else(|| Failure::Absent(Arc::clone(text)))??
            }
            Node::Arithmetic(operator, operands) => {
                let operands = self.pair(operands)?;
                if operator.divides() && operands[1].to_double() == Some(0.0) && self.scope.refuses_zero_divisor() {
                    return Err(Failure::ZeroDivisor);
                }
                operator.apply(operands, self.budget)?
            }
            Node::HasVariable(variable) => Value::Bool(self.scope.has(variable)),
            Node::Local(index) => {
                let value = self.locals[*index].clone()?;
                self.budget.spend_on_bytes(value.text_bytes())?;
                value
            }
            Node::Comparison(operator, operands) => Value::Bool(operator.apply(&self.pair(operands)?, self.budget)?),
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
            Node::Index(operands) => operators::index(&self.pair(operands)?, self.budget)?,
            Node::In(operands) => Value::Bool(operators::is_in(&self.pair(operands)?, self.budget)?),
            Node::List(items) => Value::List(Arc::new(self.all(items)?)),
            Node::Map(entries) => {
                let entries = entries.iter().map(|entry| self.pair(entry).map(<(_, _)>::from));
                Value::Map(Arc::new(entries.collect::<Result<_, _>>()?))
            }
            Node::Call(function, arguments) => match &arguments[..] {
                // Most calls need no allocation for their arguments.
                [only] => function.call(&[self.evaluate(only)?], self.budget)?,
                [first, second] => function.call(&[self.evaluate(first)?, self.evaluate(second)?], self.budget)?,
                _ => function.call(&self.all(arguments)?, self.budget)?,
            },
            Node::TimeField(field, time, zone) => self.time_field(*field, time, zone)?,
            Node::Bind(nodes) => self.bind(nodes)?,
            Node::Matches(text, pattern) => match self.evaluate(text)? {
                Value::Text(text) => {
                    self.budget.spend_on_bytes(text.len().saturating_mul(pattern.as_str().len()))?;
                    self.budget.surcharge(4 * text.len())?;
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

    #[inline(never)]
    fn time_field(&mut self, field: TimeField, time: &'a Node<V>, zone: &TimeZone) -> Evaluated<'a> {
        let time = self.evaluate(time)?;
        self.budget.spend(TIME_FIELD_STEPS)?;
        let recorded = self.scope.zones().iter().find(|recorded| recorded.iana_name() == zone.iana_name());
        field.of(&time, recorded.unwrap_or(zone)).map(Value::Int).ok_or_else(|| Failure::of_operands(field, &[time]))
    }

    /// As in CEL, a failure of the bound value matters only where the value is used.
    #[inline(never)]
    fn bind(&mut self, [value, result]: &'a [Node<V>; 2]) -> Evaluated<'a> {
        let value = self.evaluate(value);
        self.locals.push(value);
        let result = self.evaluate(result);
        self.locals.pop();
        result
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
            if self.locals[accumulator].is_err() {
                self.budget.surcharge(FAILURE_STEPS)?;
            }
        }
        self.evaluate(&nodes.result)
    }
}
