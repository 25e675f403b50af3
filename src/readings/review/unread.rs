//! Finds elements of a batch that the mapping does not read.

use serde_json::Value;

use crate::mapping::Mapping;
use crate::number;
use crate::pointer::Pointer;
use crate::settings::rules::{InputRules, Selector};

const WILDCARD: &str = "*";

/// Looks for a number in an array whose path differs from that of a mapped value in only one step.
pub(super) fn find(mapping: &Mapping, rules: &InputRules, document: &Value) -> Option<String> {
    let read: Vec<_> = rules.value_pointers().into_iter().map(|pointer| mapping.path_of(pointer)).collect();
    let is_read = |path: &[String]| {
        let covers = |(step, name): (&String, &String)| step == WILDCARD || step == name;
        read.iter().any(|outer| outer.len() <= path.len() && outer.iter().zip(path).all(covers))
    };
    for rule in &rules.values {
        for pointer in rule.selector.fields() {
            let mut path = mapping.path_of(pointer);
            path.extend(matches!(rule.selector, Selector::Members(_)).then(|| WILDCARD.to_owned()));
            for step in (0..path.len()).filter(|step| path[*step] != WILDCARD) {
                let mut wider = path.clone();
                WILDCARD.clone_into(&mut wider[step]);
                let mut search = Search { from: step, is_read: &is_read, path: Vec::new() };
                if search.finds(document, &wider, false) {
                    let [unread, mapped] = [&search.path, &path].map(|path| Pointer::of_path(path).text().to_owned());
                    return Some(format!(
                        "parts of a batch are not read, such as {unread:?}; the mapping reads only {mapped:?}. Repair: set \
                         input.each, with a * for each level of the batch"
                    ));
                }
            }
        }
    }
    None
}

struct Search<'a> {
    /// An array counts if it is at this depth or deeper.
    from: usize,
    is_read: &'a dyn Fn(&[String]) -> bool,
    /// The path of what was found.
    path: Vec<String>,
}

impl Search<'_> {
    fn finds(&mut self, value: &Value, steps: &[String], is_in_array: bool) -> bool {
        let Some((step, rest)) = steps.split_first() else {
            let is_number = value.is_number() || value.as_str().is_some_and(number::is_number_text);
            return is_number && is_in_array && !(self.is_read)(&self.path);
        };
        let is_in_array = is_in_array || (value.is_array() && self.path.len() >= self.from);
        let elements =
            value.as_array().into_iter().flatten().zip(0u64..).map(|(item, index)| (index.to_string(), item));
        let members = value.as_object().into_iter().flatten().map(|(name, member)| (name.clone(), member));
        elements.chain(members).filter(|(name, _)| step == WILDCARD || step == name).any(|(name, child)| {
            self.path.push(name);
            self.finds(child, rest, is_in_array) || self.path.pop().is_none()
        })
    }
}
