//! Compiles the expressions of a mapping, with the variables that its settings provide. SEMANTICS 3.11.

use crate::checks::Errors;
use crate::expression::Expression;
use crate::pointer::Pointer;
use crate::section::InputSection;
use crate::settings::tables::ValueSection;
use crate::settings::variable::{Root, Variable};

impl Errors {
    pub(crate) fn expression(
        &mut self,
        key: &str,
        text: &str,
        input: &InputSection,
        value: Option<&ValueSection>,
    ) -> Option<Expression<Variable>> {
        let compiled = Expression::compile(text, &|name, path| resolve(name, path, input, value));
        compiled.map_err(|message| self.add(key, message)).ok()
    }
}

/// `value` is the table that holds the expression, if that is an `[[input.value]]`.
fn resolve(
    name: &str,
    path: &[String],
    input: &InputSection,
    value: Option<&ValueSection>,
) -> Result<Variable, String> {
    let wildcards = input.each.as_ref().map_or(0, |each| each.split('/').filter(|token| *token == "*").count());
    let level = |index: Option<&String>| {
        let level = index.and_then(|index| index.parse().ok()).filter(|level| *level < wildcards);
        level.ok_or_else(|| format!("{name} needs a constant index below {wildcards}, the number of * in input.each"))
    };
    let only_if = |is_known: bool, variable, needs: &str| {
        if is_known { Ok(variable) } else { Err(format!("{name} exists only {needs}")) }
    };
    match (name, path) {
        ("body", _) => Ok(Variable::Field(Root::Body, Pointer::of_path(path))),
        ("document", _) => Ok(Variable::Field(Root::Document, Pointer::of_path(path))),
        ("parents", _) => Ok(Variable::Field(Root::Parent(level(path.first())?), Pointer::of_path(&path[1..]))),
        ("names", [] | [_]) => level(path.first()).map(Variable::Name),
        ("key", _) if input.key.is_some() => Ok(Variable::Field(Root::Key, Pointer::of_path(path))),
        ("key", []) => Ok(Variable::Key),
        ("key", _) => Err("key is a string, unless [input.key] decodes it".to_owned()),
        ("headers", [header]) => Ok(Variable::Header(header.clone())),
        ("headers", _) => Err("write headers[\"NAME\"]".to_owned()),
        ("timestamp", []) => Ok(Variable::Timestamp),
        ("topic", []) => Ok(Variable::Topic(input.topic.clone())),
        ("member", []) => only_if(!input.unnest.is_empty(), Variable::Member, "with input.unnest"),
        ("value", []) => {
            let needs = "in an [[input.value]] with a pointer; for the field of that name, write body.value";
            only_if(value.is_some_and(|value| value.pointer.is_some()), Variable::Value, needs)
        }
        ("field", []) => only_if(value.is_some_and(|it| it.members), Variable::ValueName, "with members = true"),
        ("names" | "timestamp" | "topic" | "member" | "value" | "field", _) => Err(format!("{name} has no members")),
        _ => Err(format!("unknown variable {name}; for a field of the reading, write body.{name}")),
    }
}
