//! The type pass: finds expressions that are valid CEL, but probably mistakes. It never changes a result.
//!
//! It learns what an operation takes and gives by running it on one specimen of each kind, so it cannot disagree with the evaluator.

mod comparisons;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use cel::common::ast::{CallExpr, ComprehensionExpr, EntryExpr, Expr, IdedExpr, MapExpr, operators};

use self::comparisons::Bound;
use super::budget::Budget;
use super::calendar::TimeField;
use super::compile::literal;
use super::functions::Function;
use super::operators::{Arithmetic, Comparison};
use super::syntax::{Syntax, callee};
use super::types::{Kind, Type};
use super::value::{Evaluated, Value};

/// What the result of an expression is used as.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Condition,
    Number,
    /// A name or a time.
    Text,
}

/// A part of an expression.
#[derive(Clone, Default)]
struct Term {
    of: Type,
    /// The operations behind the value that are mistakes if it is used as a double, by id.
    doubts: BTreeMap<u64, Doubt>,
    /// The items of a list or the keys of a map, if they are written out.
    parts: Vec<Type>,
    /// What holds for the variables if the term is true.
    bounds: Vec<Bound>,
    /// The comparisons of which each makes the term true.
    alternatives: Vec<Bound>,
}

#[derive(Clone, PartialEq)]
enum Doubt {
    /// A division of ints, with its operands if they are constant.
    Truncated { dividend: Option<f64>, divisor: Option<f64> },
    /// Holds the description of both operands.
    Joined(String),
}

impl From<Type> for Term {
    fn from(of: Type) -> Self {
        Self { of, ..Self::default() }
    }
}

impl From<Kind> for Term {
    fn from(kind: Kind) -> Self {
        Type::from(kind).into()
    }
}

impl Term {
    fn or(mut self, other: Self) -> Self {
        self.doubts.extend(other.doubts);
        Self { doubts: self.doubts, ..self.of.or(other.of).into() }
    }

    /// The term with the same doubts and another type.
    fn with_type(&self, of: Type) -> Self {
        Self { doubts: self.doubts.clone(), ..of.into() }
    }
}

#[derive(Default)]
struct Checker {
    variables: BTreeMap<u64, Type>,
    locals: Vec<(String, Term)>,
    findings: BTreeMap<u64, String>,
    /// The findings that only the sample supports, with their variable.
    unproven: BTreeMap<u64, Arc<str>>,
    /// The variable of each `==`, `!=` and `in` that can match.
    matched: Vec<Arc<str>>,
    /// The findings about a number in quotes.
    quoted: Vec<u64>,
}

/// `variables` has the type of each variable, by its id in the syntax tree.
pub(super) fn check(syntax: &Syntax<'_>, variables: BTreeMap<u64, Type>, purpose: Purpose) -> Vec<String> {
    let mut checker = Checker { variables, ..Checker::default() };
    let root = &syntax.root;
    if purpose == Purpose::Condition {
        checker.condition(root);
    } else {
        let result = checker.term(root);
        if [Kind::List, Kind::Map, Kind::Bytes].into_iter().any(|kind| result.of.is(kind)) {
            checker
                .report(root.id, format!("the result is {}. Repair: select one number or string from it", result.of));
        } else if purpose == Purpose::Number {
            checker.use_as_double(&result);
        }
    }
    let findings = checker.findings.iter().filter(|(id, _)| !checker.is_precaution(**id));
    findings.map(|(id, message)| syntax.position(*id).warning(message)).collect()
}

impl Checker {
    fn report(&mut self, id: u64, message: String) {
        self.findings.entry(id).or_insert(message);
    }

    /// Whether a comparison provides for data that the sample lacks, as in `value == "OFF" ? 0 : value`. The sign is that the
    /// expression also handles what the sample has.
    fn is_precaution(&self, id: u64) -> bool {
        let Some(name) = self.unproven.get(&id) else { return false };
        let uses = self.variables.values().filter(|variable| variable.name.as_ref() == Some(name)).count();
        let has_other_use = uses > self.unproven.values().filter(|other| *other == name).count();
        self.matched.contains(name) || has_other_use && !self.quoted.contains(&id)
    }

    fn use_as_double(&mut self, term: &Term) {
        for (id, doubt) in &term.doubts {
            let message = match doubt {
                Doubt::Truncated { dividend: Some(a), divisor: Some(b) } => {
                    format!("the integer division {a} / {b} gives {}. Repair: write {a}.0 / {b}.0", (a / b).trunc())
                }
                Doubt::Truncated { divisor, .. } => format!(
                    "this integer division drops the fraction. Repair: divide by {}, or put the division in int() if that is meant",
                    divisor.map_or_else(|| "double(...)".to_owned(), |divisor| format!("{divisor}.0"))
                ),
                Doubt::Joined(operands) => format!("+ joins {operands} as text. Repair: convert each with double()"),
            };
            self.report(*id, message);
        }
    }

    fn local(&self, name: &str) -> Option<&Term> {
        self.locals.iter().rfind(|(local, _)| local == name).map(|(_, term)| term)
    }

    fn term(&mut self, expr: &IdedExpr) -> Term {
        if let Some(variable) = self.variables.get(&expr.id) {
            return variable.clone().into();
        }
        match &expr.expr {
            Expr::Literal(written) => literal(written).map(Type::of_constant).unwrap_or_default().into(),
            Expr::Ident(name) => self.local(name).cloned().unwrap_or_default(),
            Expr::Select(select) => {
                let operand = self.term(&select.operand);
                if select.test { Kind::Bool.into() } else { operand.of.member(&select.field).into() }
            }
            Expr::Call(call) => self.call(expr.id, call),
            Expr::List(list) => {
                let items: Vec<_> = list.elements.iter().map(|item| self.term(item)).collect();
                container(Kind::List, items.iter().map(|item| item.of.clone()).collect(), items)
            }
            Expr::Map(map) => self.map(map),
            Expr::Comprehension(parts) => self.comprehension(parts),
            Expr::Struct(_) | Expr::Unspecified => Term::default(),
        }
    }

    fn condition(&mut self, expr: &IdedExpr) -> Term {
        let term = self.term(expr);
        if !term.of.may_be(Kind::Bool) {
            self.report(expr.id, format!("{} is neither true nor false. Repair: compare it, as in x == 1", term.of));
        }
        term
    }

    fn map(&mut self, map: &MapExpr) -> Term {
        let entries = map.entries.iter().filter_map(|entry| match &entry.expr {
            EntryExpr::MapEntry(entry) => Some((self.term(&entry.key).of, self.term(&entry.value))),
            EntryExpr::StructField(_) => None,
        });
        let (keys, values) = entries.unzip();
        container(Kind::Map, keys, values)
    }

    fn comprehension(&mut self, parts: &ComprehensionExpr) -> Term {
        let range = self.term(&parts.iter_range);
        let item = if range.of.is(Kind::List) { range.with_type(range.of.item()) } else { Term::default() };
        self.locals.extend([(parts.accu_var.clone(), Term::default()), (parts.iter_var.clone(), item)]);
        // `filter` keeps the accumulator in the other branch.
        let step = match &parts.loop_step.expr {
            Expr::Call(call) if call.func_name == operators::CONDITIONAL => {
                self.condition(&call.args[0]);
                self.term(&call.args[1])
            }
            _ => self.term(&parts.loop_step),
        };
        self.locals.truncate(self.locals.len() - 2);
        if matches!(parts.accu_init.expr, Expr::List(_)) { step } else { Kind::Bool.into() }
    }

    fn call(&mut self, id: u64, call: &CallExpr) -> Term {
        let (name, arguments) = callee(call, |name| self.local(name).is_some());
        match (name.as_str(), arguments.as_slice()) {
            (operators::ADD, [IdedExpr { expr: Expr::Ident(accumulator), .. }, added])
                if accumulator.starts_with('@') =>
            {
                Term { parts: Vec::new(), ..self.term(added) }
            }
            (operators::LOGICAL_AND, [a, b]) => {
                let bounds = [self.condition(a).bounds, self.condition(b).bounds].concat();
                let Some(message) = comparisons::contradiction(&bounds) else {
                    return Term { bounds, ..Kind::Bool.into() };
                };
                self.report(id, message);
                Kind::Bool.into()
            }
            (operators::LOGICAL_OR, [a, b]) => {
                let alternatives = [self.condition(a).alternatives, self.condition(b).alternatives].concat();
                let Some(message) = comparisons::tautology(&alternatives) else {
                    return Term { alternatives, ..Kind::Bool.into() };
                };
                self.report(id, message);
                Kind::Bool.into()
            }
            (operators::LOGICAL_NOT, [operand]) => {
                self.condition(operand);
                Kind::Bool.into()
            }
            (operators::CONDITIONAL, [condition, a, b]) => {
                self.condition(condition);
                self.term(a).or(self.term(b))
            }
            ("cel.bind", [IdedExpr { expr: Expr::Ident(local), .. }, value, result]) => {
                let mut value = self.term(value);
                if value.of.name.is_none() || value.of.range.is_some() {
                    value.of.name = Some(local.as_str().into());
                }
                self.locals.push((local.clone(), value));
                let result = self.term(result);
                self.locals.pop();
                Term { bounds: Vec::new(), alternatives: Vec::new(), ..result }
            }
            (name, arguments) => {
                let operands: Vec<_> = arguments.iter().map(|argument| self.term(argument)).collect();
                self.operation(id, name, &operands)
            }
        }
    }

    #[inline(never)]
    fn operation(&mut self, id: u64, name: &str, operands: &[Term]) -> Term {
        if let [target, part] = operands
            && let Some(message) = comparisons::unmatched_names(name, &target.of, &part.of)
        {
            self.report(id, message);
        }
        match (name, operands) {
            (operators::INDEX, [bytes, _]) if bytes.of.is(Kind::Bytes) => Kind::Double.into(),
            (operators::INDEX, [container, key]) => {
                if container.of.is(Kind::Map) {
                    self.lookup(id, &key.of, &container.parts);
                }
                container.with_type(key.of.text().map_or_else(|| container.of.item(), |name| container.of.member(name)))
            }
            (operators::IN, [item, container]) => {
                let is_computed = container.parts.is_empty() && container.of.is(Kind::List);
                self.lookup(
                    id,
                    &item.of,
                    &if is_computed { vec![container.of.item()] } else { container.parts.clone() },
                );
                Kind::Bool.into()
            }
            ("matches", _) => self.try_out(id, name, operands, |it, budget| Function::Contains.call(it, budget)).into(),
            (_, [a, b]) if let Ok(operator) = name.parse() => self.arithmetic(id, operator, a, b),
            (_, [a, b]) if let Ok(operator) = name.parse() => self.comparison(id, operator, a, b),
            _ if let Ok(field) = name.parse::<TimeField>() => {
                Type { range: Some(field.range().into_inner()), name: call_text(name, operands), ..Kind::Int.into() }
                    .into()
            }
            _ => name.parse().map(|function| self.function(id, function, operands)).unwrap_or_default(),
        }
    }

    /// Runs an operation on the constants, or on all combinations of specimens. Reports it if it cannot succeed.
    fn try_out(
        &mut self,
        id: u64,
        name: impl Display,
        operands: &[Term],
        run: impl Fn(&[Value<'static>], &mut Budget) -> Evaluated<'static>,
    ) -> Type {
        let run = |values: &Vec<_>| run(values, &mut Budget::default()).ok();
        let constants: Option<Vec<_>> = operands.iter().map(|operand| operand.of.constant.clone()).collect();
        if let Some(result) = constants.as_ref().and_then(run) {
            return Type::of_constant(result);
        }
        let mut combinations = vec![Vec::new()];
        for specimens in operands.iter().map(|operand| operand.of.specimens()) {
            let extend =
                |first: Vec<_>| specimens.iter().map(move |next| [&first[..], std::slice::from_ref(next)].concat());
            combinations = combinations.into_iter().flat_map(extend).collect();
        }
        let kinds = combinations.iter().filter_map(run).filter_map(|result| Kind::of(&result)).collect();
        let result = Type { kinds, ..Type::default() };
        if result.kinds.is_empty() {
            let shown = Vec::from_iter(operands.iter().map(|operand| operand.of.to_string())).join(" and ");
            let repair = comparisons::conversion(&Vec::from_iter(operands.iter().map(|operand| &operand.of)));
            self.report(id, format!("{name} does not take {shown}, so it always fails. Repair: {repair}"));
        }
        result
    }

    fn function(&mut self, id: u64, function: Function, operands: &[Term]) -> Term {
        use Function::*;
        if operands.len() > 3 {
            let extreme = operands.iter().cloned().reduce(|a, b| self.function(id, function, &[a, b]));
            return extreme.unwrap_or_default();
        }
        let of = self.try_out(id, function, operands, |values, budget| function.call(values, budget));
        match function {
            Double | Round | Ceil | Sqrt | Exp | Log | Pow => operands.iter().for_each(|it| self.use_as_double(it)),
            Int if operands[0].of.is(Kind::Text) => self.use_as_double(&operands[0]),
            Negate | Abs | Greatest | Least | Sum => {
                return Term { doubts: operands.iter().flat_map(|it| it.doubts.clone()).collect(), ..of.into() };
            }
            Timestamp => return Type { name: call_text(function, operands), ..of }.into(),
            Split => return Type::container(Kind::List, Some(Kind::Text.into())).into(),
            _ => {}
        }
        of.into()
    }

    fn arithmetic(&mut self, id: u64, operator: Arithmetic, a: &Term, b: &Term) -> Term {
        let apply = |it: &[Value<'static>], budget: &mut Budget| operator.apply([it[0].clone(), it[1].clone()], budget);
        let mut result = Term::from(self.try_out(id, operator, &[a.clone(), b.clone()], apply));
        if operator.divides() && b.of.number() == Some(0.0) {
            self.report(id, "this divides by zero. Repair: correct the divisor".to_owned());
        }
        if operator == Arithmetic::Add && a.of.number_text().and(b.of.number_text()).is_some() {
            result.of.texts.clone_from(&a.of.texts);
            let joined = || [(id, Doubt::Joined(format!("{} and {}", a.of, b.of)))].into();
            result.doubts = if a.doubts.is_empty() { joined() } else { a.doubts.clone() };
        } else if result.of.is(Kind::Int) {
            result.doubts.extend(remaining_doubts(operator, a, b).chain(remaining_doubts(operator, b, a)));
            let [dividend, divisor] = [a, b].map(|operand| operand.of.number());
            let is_exact = divisor.is_some_and(|divisor| dividend.unwrap_or(1.0) % divisor == 0.0);
            if operator == Arithmetic::Divide && !is_exact {
                result.doubts.insert(id, Doubt::Truncated { dividend, divisor });
            }
        } else if result.of.is_number() {
            self.use_as_double(a);
            self.use_as_double(b);
        }
        result
    }

    fn comparison(&mut self, id: u64, operator: Comparison, a: &Term, b: &Term) -> Term {
        for (one, other) in [(a, b), (b, a)] {
            if !other.of.is(Kind::Int) && !other.of.is(Kind::Text) {
                self.use_as_double(one);
            }
        }
        if matches!(operator, Comparison::Equal | Comparison::NotEqual) {
            self.lookup(id, &a.of, std::slice::from_ref(&b.of));
        } else {
            self.try_out(id, operator, &[a.clone(), b.clone()], |it, budget| {
                operator.apply(&[it[0].clone(), it[1].clone()], budget).map(Value::Bool)
            });
            comparisons::misordered(operator, &a.of, &b.of).into_iter().for_each(|message| self.report(id, message));
        }
        let bounds = Vec::from_iter(Bound::of(operator, &a.of, &b.of));
        Term { alternatives: bounds.clone(), bounds, ..Kind::Bool.into() }
    }

    /// Checks a search for `wanted` among the candidates.
    fn lookup(&mut self, id: u64, wanted: &Type, candidates: &[Type]) {
        let mismatches: Vec<_> = candidates.iter().filter_map(|it| comparisons::mismatch(wanted, it)).collect();
        let can_match = mismatches.len() < candidates.len();
        if can_match && candidates.iter().all(|it| it.constant != Some(Value::Null) && it.text() != Some("")) {
            self.matched.extend(candidates.iter().chain([wanted]).filter_map(|it| it.name.clone()));
        }
        if let Some(mismatch) = mismatches.into_iter().find(|it| !can_match || it.sampled.is_none()) {
            self.unproven.extend(mismatch.sampled.map(|name| (id, name)));
            self.quoted.extend(mismatch.is_quoted.then_some(id));
            self.report(id, mismatch.message);
        }
    }
}

/// Names the result of a call on variables and constants, so that two such calls count as one variable.
fn call_text(function: impl Display, operands: &[Term]) -> Option<Arc<str>> {
    let text = |operand: &Term| match &operand.of.constant {
        Some(constant) => Some(constant.to_string()),
        None => operand.of.name.as_deref().map(str::to_owned),
    };
    let texts: Vec<_> = operands.iter().map(text).collect::<Option<_>>()?;
    Some(format!("{function}({})", texts.join(", ")).into())
}

fn container(kind: Kind, parts: Vec<Type>, items: Vec<Term>) -> Term {
    let (doubts, item) = items.into_iter().reduce(Term::or).map(|item| (item.doubts, item.of)).unzip();
    Term { doubts: doubts.unwrap_or_default(), parts, ..Type::container(kind, item).into() }
}

/// The doubts about an operand, without those that this operation on ints shows to be an idiom.
fn remaining_doubts(operator: Arithmetic, operand: &Term, other: &Term) -> impl Iterator<Item = (u64, Doubt)> {
    operand.doubts.clone().into_iter().filter(move |(_, doubt)| {
        let Doubt::Truncated { dividend: None, divisor: Some(divisor) } = *doubt else { return true };
        let is_idiom = match operator {
            // Takes a digit, as in `ms / 3600000 % 24`.
            Arithmetic::Remainder => true,
            // Rounds down, as in `x / 10 * 10`, or decodes BCD.
            Arithmetic::Multiply => other.of.number().is_some_and(|it| it == divisor || (divisor, it) == (16.0, 10.0)),
            // Assembles bits, as in `high * 16 + low / 16`.
            Arithmetic::Add => divisor.log2().fract() == 0.0 && other.of.constant.is_none(),
            Arithmetic::Subtract | Arithmetic::Divide => false,
        };
        !is_idiom
    })
}

#[cfg(test)]
mod tests;
