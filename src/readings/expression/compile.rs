//! Turns the parser's syntax tree into a [`Node`], and reports mistakes with their positions.

use std::sync::Arc;

use cel::common::ast::{CallExpr, EntryExpr, Expr, IdedExpr, LiteralValue, SourceInfo, operators};
use regex_lite::RegexBuilder;
use strum::VariantArray;

use super::functions::Function;
use super::node::{Loop, Node};
use super::value::Value;

const TEXT_BYTES_MAX: usize = 4096;
const DEPTH_MAX: u16 = 32;
const PATTERN_BYTES_MAX: usize = 16 << 10;

/// Finds the variable with this name, followed by constant members and indices: `body.a[0]` is `("body", ["a", "0"])`.
pub type Resolve<'a, V> = dyn Fn(&str, &[String]) -> Result<V, String> + 'a;

pub(super) struct Compiler<'a, V> {
    text: &'a str,
    resolve: &'a Resolve<'a, V>,
    positions: SourceInfo,
    locals: Vec<String>,
    pub(super) variables: Vec<V>,
    pub(super) has_presence_test: bool,
}

impl<'a, V: Clone> Compiler<'a, V> {
    pub(super) fn new(text: &'a str, resolve: &'a Resolve<'a, V>) -> Self {
        let positions = SourceInfo::default();
        Self { text, resolve, positions, locals: Vec::new(), variables: Vec::new(), has_presence_test: false }
    }

    pub(super) fn compile(&mut self) -> Result<Node<V>, String> {
        let text = self.text;
        if text.len() > TEXT_BYTES_MAX {
            return Err(format!("has {} bytes; the limit is {TEXT_BYTES_MAX}", text.len()));
        }
        let parser = || cel::parser::Parser::new().max_recursion_depth(DEPTH_MAX).enable_ident_escape_syntax(true);
        // Every replica compiles stored settings, so a panic in the parser must not stop them all.
        let parsed = std::panic::catch_unwind(|| parser().parse_with_source_info(text));
        let (root, positions) = parsed.map_err(|_| "is not valid CEL".to_owned())?.map_err(|errors| {
            let Some(error) = errors.errors.first().filter(|error| error.pos.0 > 0) else {
                return format!("is nested more than {DEPTH_MAX} levels deep");
            };
            // The list of all tokens that could follow is of no help.
            let message = error.msg.trim_start_matches("Syntax error: ").split(" expecting {").next();
            self.mistake_at(error.pos.0.unsigned_abs(), error.pos.1.unsigned_abs(), message.unwrap_or_default())
        })?;
        self.positions = positions;
        self.node(&root)
    }

    fn mistake_at(&self, line: usize, column: usize, message: &str) -> String {
        let written = self.text.lines().nth(line.saturating_sub(1)).unwrap_or_default();
        let line = if self.text.trim().contains('\n') { format!("line {line}, ") } else { String::new() };
        format!("{line}column {column}: {message}\n    {written}\n    {:>column$}", "^")
    }

    fn mistake(&self, at: &IdedExpr, message: &str) -> String {
        let offset = self.positions.offset_for(at.id).map_or(0, |(start, _)| start as usize);
        let before = &self.text[..self.text.floor_char_boundary(offset)];
        let column = before.chars().rev().take_while(|character| *character != '\n').count();
        self.mistake_at(before.matches('\n').count() + 1, column + 1, message)
    }

    fn node(&mut self, expr: &IdedExpr) -> Result<Node<V>, String> {
        if let Some((variable, text)) = self.variable(expr, None)? {
            return Ok(Node::Variable(variable, text));
        }
        Ok(match &expr.expr {
            Expr::Literal(literal) => Node::Literal(match literal {
                LiteralValue::Null => Value::Null,
                LiteralValue::Boolean(flag) => Value::Bool(*flag.inner()),
                LiteralValue::Int(number) => Value::Int(*number.inner()),
                LiteralValue::Double(number) => Value::Double(*number.inner()),
                LiteralValue::String(text) => Value::text(text.inner().to_owned()),
                LiteralValue::UInt(_) | LiteralValue::Bytes(_) => {
                    return Err(self.mistake(expr, "uint and bytes are not supported; use an int or a string"));
                }
            }),
            Expr::Ident(name) => Node::Local(self.local(name).unwrap_or_default()),
            Expr::Select(select) => {
                let name = Node::Literal(Value::text(select.field.clone()));
                if !select.test {
                    Node::Index(Box::new([self.node(&select.operand)?, name]))
                } else if let Some((variable, _)) = self.variable(&select.operand, Some(&select.field))? {
                    self.has_presence_test = true;
                    Node::HasVariable(variable)
                } else {
                    Node::In(Box::new([name, self.node(&select.operand)?]))
                }
            }
            Expr::Call(call) => self.call(expr, call)?,
            Expr::List(list) => {
                let items = self.nodes(&list.elements)?;
                match items.iter().map(constant).collect() {
                    Some(items) => Node::Literal(Value::List(Arc::new(items))),
                    None => Node::List(items),
                }
            }
            Expr::Map(map) => {
                let mut entries = Vec::new();
                for entry in &map.entries {
                    let EntryExpr::MapEntry(entry) = &entry.expr else { continue };
                    let key = self.node(&entry.key)?;
                    if constant(&key).is_some()
                        && entries.iter().any(|[other, _]: &[_; 2]| constant(other) == constant(&key))
                    {
                        return Err(self.mistake(&entry.key, "the map already has this key"));
                    }
                    entries.push([key, self.node(&entry.value)?]);
                }
                match entries.iter().map(|[key, value]| constant(key).zip(constant(value))).collect() {
                    Some(entries) => Node::Literal(Value::Map(Arc::new(entries))),
                    None => Node::Map(entries),
                }
            }
            Expr::Comprehension(parts) => {
                let (items, initial) = (self.node(&parts.iter_range)?, self.node(&parts.accu_init)?);
                self.locals.extend([parts.accu_var.clone(), parts.iter_var.clone()]);
                let (condition, step) = (self.node(&parts.loop_cond)?, self.node(&parts.loop_step)?);
                let result = self.node(&parts.result)?;
                self.locals.truncate(self.locals.len() - 2);
                Node::Loop(Box::new(Loop { items, initial, condition, step, result }))
            }
            Expr::Struct(_) | Expr::Unspecified => return Err(self.mistake(expr, "messages are not supported")),
        })
    }

    fn nodes<'e>(&mut self, exprs: impl IntoIterator<Item = &'e IdedExpr>) -> Result<Vec<Node<V>>, String> {
        exprs.into_iter().map(|expr| self.node(expr)).collect()
    }

    fn local(&self, name: &str) -> Option<usize> {
        self.locals.iter().rposition(|local| local == name)
    }

    /// `None` unless the expression is a variable with constant members and indices. `member` is appended to those.
    fn variable(&mut self, mut expr: &IdedExpr, member: Option<&str>) -> Result<Option<(V, Arc<str>)>, String> {
        let mut path = Vec::from_iter(member.map(str::to_owned));
        let name = loop {
            let (operand, step) = match &expr.expr {
                Expr::Ident(name) if self.local(name).is_none() => break name,
                Expr::Select(select) if !select.test => (&*select.operand, select.field.clone()),
                Expr::Call(call) if call.func_name == operators::INDEX => match call.args.as_slice() {
                    [operand, IdedExpr { expr: Expr::Literal(index), .. }] => match index {
                        LiteralValue::String(name) => (operand, name.inner().to_owned()),
                        LiteralValue::Int(index) => (operand, index.inner().to_string()),
                        _ => return Ok(None),
                    },
                    _ => return Ok(None),
                },
                _ => return Ok(None),
            };
            path.insert(0, step);
            expr = operand;
        };
        let variable = (self.resolve)(name, &path).map_err(|message| self.mistake(expr, &message))?;
        self.variables.push(variable.clone());
        path.insert(0, name.clone());
        Ok(Some((variable, path.join(".").into())))
    }

    fn call(&mut self, expr: &IdedExpr, call: &CallExpr) -> Result<Node<V>, String> {
        let target = call.target.as_deref();
        let is_math = target.is_some_and(|target| matches!(&target.expr, Expr::Ident(name) if name == "math"));
        let name = if is_math { format!("math.{}", call.func_name) } else { call.func_name.clone() };
        let arguments = Vec::from_iter(target.filter(|_| !is_math).into_iter().chain(&call.args));
        let mut pair = |a, b| Ok::<_, String>(Box::new([self.node(a)?, self.node(b)?]));
        Ok(match (name.as_str(), arguments.as_slice()) {
            // Only the parser's macros can name an accumulator.
            (operators::ADD, [IdedExpr { expr: Expr::Ident(name), .. }, IdedExpr { expr: Expr::List(list), .. }])
                if name.starts_with('@') =>
            {
                Node::Append(self.local(name).unwrap_or_default(), Box::new(self.node(&list.elements[0])?))
            }
            (operators::LOGICAL_AND, &[a, b]) => Node::Logic(false, pair(a, b)?),
            (operators::LOGICAL_OR, &[a, b]) => Node::Logic(true, pair(a, b)?),
            (operators::INDEX, &[a, b]) => Node::Index(pair(a, b)?),
            (operators::IN, &[a, b]) => Node::In(pair(a, b)?),
            (operators::CONDITIONAL, &[a, b, c]) => {
                Node::Conditional(Box::new([self.node(a)?, self.node(b)?, self.node(c)?]))
            }
            (operators::NOT_STRICTLY_FALSE, &[a]) => Node::IsNotFalse(Box::new(self.node(a)?)),
            ("matches", &[text, pattern]) => {
                let Node::Literal(Value::Text(written)) = self.node(pattern)? else {
                    return Err(self.mistake(pattern, "the pattern must be a string literal"));
                };
                let regex = RegexBuilder::new(&written).size_limit(PATTERN_BYTES_MAX).build();
                let regex = regex.map_err(|error| self.mistake(pattern, &format!("invalid pattern: {error}")))?;
                Node::Matches(Box::new(self.node(text)?), regex)
            }
            (name, &[a, b]) if let Ok(operator) = name.parse() => Node::Arithmetic(operator, pair(a, b)?),
            (name, &[a, b]) if let Ok(operator) = name.parse() => Node::Comparison(operator, pair(a, b)?),
            (name, _) => match name.parse::<Function>() {
                Ok(function) if function.arity().contains(&arguments.len()) => {
                    Node::Call(function, self.nodes(arguments)?)
                }
                Ok(_) => return Err(self.mistake(expr, &format!("wrong number of arguments for {name}"))),
                Err(_) => {
                    let known = Function::VARIANTS.iter().map(ToString::to_string).filter(|name| name.len() > 1);
                    let known = Vec::from_iter(known).join(", ");
                    return Err(self.mistake(expr, &format!("unknown function {name}; use one of matches, {known}")));
                }
            },
        })
    }
}

fn constant<V>(node: &Node<V>) -> Option<Value<'static>> {
    if let Node::Literal(value) = node { Some(value.clone()) } else { None }
}
