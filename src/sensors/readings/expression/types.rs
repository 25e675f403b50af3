//! What the type pass knows about a value: from the settings, from a sample, or from the expression itself.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use strum::VariantArray;

use super::value::Value;
use crate::number;
use crate::text::is_similar;

/// A type remembers this many strings, and this many members of a map.
const EXAMPLES_MAX: usize = 128;
const EXAMPLE_BYTES_MAX: usize = 64;
/// The number of names that a warning lists.
const LISTED_MAX: usize = 10;

/// Null is no kind, because any field can be null.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, VariantArray)]
pub enum Kind {
    Bool,
    Int,
    Double,
    Text,
    Bytes,
    Timestamp,
    List,
    Map,
}

impl Kind {
    pub(super) fn of(value: &Value<'_>) -> Option<Self> {
        Some(match value {
            Value::Null => return None,
            Value::Bool(_) => Self::Bool,
            Value::Int(_) => Self::Int,
            Value::Double(_) | Value::Long(_) => Self::Double,
            Value::Text(_) => Self::Text,
            Value::Bytes(_) => Self::Bytes,
            Value::Timestamp(_) => Self::Timestamp,
            Value::List(_) => Self::List,
            Value::Map(_) => Self::Map,
        })
    }

    /// Values can be equal only if their kinds have the same noun.
    fn noun(self) -> &'static str {
        match self {
            Self::Bool => "a bool",
            Self::Int | Self::Double => "a number",
            Self::Text => "a string",
            Self::Bytes => "bytes",
            Self::Timestamp => "a timestamp",
            Self::List => "a list",
            Self::Map => "a map",
        }
    }

    /// A value that every operation takes if it takes any value of this kind.
    fn specimen(self) -> Value<'static> {
        match self {
            Self::Bool => Value::Bool(true),
            Self::Int => Value::Int(1),
            Self::Double => Value::Double(1.0),
            Self::Text => Value::text("1010"),
            Self::Bytes => Value::Bytes(Arc::new(b"1010".into())),
            Self::Timestamp => Value::Timestamp(0),
            Self::List => Value::List(Arc::default()),
            Self::Map => Value::Map(Arc::default()),
        }
    }
}

/// All the values of `metric` or `topic`.
#[derive(Clone, Debug)]
pub struct Names {
    /// Such as `the input topics`.
    pub title: &'static str,
    pub listed: BTreeSet<String>,
    /// Matches further names.
    pub pattern: Option<regex_lite::Regex>,
    /// Whether further names may exist, so that only a misspelling of a listed one is wrong.
    pub is_partial: bool,
}

impl Names {
    pub fn contains(&self, name: &str) -> bool {
        if self.is_partial && !self.listed.iter().any(|listed| is_similar(name, listed)) {
            return true;
        }
        self.listed.contains(name) || self.pattern.as_ref().is_some_and(|pattern| pattern.is_match(name))
    }
}

impl std::fmt::Display for Names {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let more = if self.listed.len() > LISTED_MAX { " and more" } else { "" };
        write!(f, "{} are {:?}{more}", self.title, Vec::from_iter(self.listed.iter().take(LISTED_MAX)))?;
        self.pattern.iter().try_for_each(|pattern| write!(f, " and those that match {pattern}"))
    }
}

/// The default is a value about which nothing is known.
#[derive(Clone, Debug, Default)]
pub struct Type {
    /// Empty if unknown.
    pub(super) kinds: BTreeSet<Kind>,
    /// Whether only a sample says that there are no other kinds.
    pub(super) is_sampled: bool,
    /// Some of the strings that the value can be.
    pub(super) texts: BTreeSet<String>,
    /// The items of a list, or the values of a map.
    pub(super) items: Option<Rc<Self>>,
    pub(super) members: BTreeMap<String, Rc<Self>>,
    pub(super) names: Option<Rc<Names>>,
    pub(super) constant: Option<Value<'static>>,
    /// The least and the greatest number, if only whole ones between them are possible.
    pub(super) range: Option<(i32, i32)>,
    /// How a variable is written.
    pub(super) name: Option<Arc<str>>,
}

impl From<Kind> for Type {
    fn from(kind: Kind) -> Self {
        Self { kinds: [kind].into(), ..Self::default() }
    }
}

impl From<Names> for Type {
    fn from(names: Names) -> Self {
        Self { names: Some(Rc::new(names)), ..Kind::Text.into() }
    }
}

impl Type {
    pub(super) fn of_constant(value: Value<'static>) -> Self {
        let texts = if let Value::Text(text) = &value { [text.to_string()].into() } else { BTreeSet::new() };
        Self { kinds: Kind::of(&value).into_iter().collect(), texts, constant: Some(value), ..Self::default() }
    }

    pub(super) fn container(kind: Kind, items: Option<Self>) -> Self {
        Self { items: items.map(Rc::new), ..kind.into() }
    }

    pub(super) fn named(self, name: &Arc<str>) -> Self {
        Self { name: Some(Arc::clone(name)), ..self }
    }

    /// Widens the type by a value from a sample.
    pub fn observe(&mut self, value: &Value<'_>) {
        self.is_sampled |= Kind::of(value).is_some_and(|kind| self.kinds.insert(kind));
        match value {
            Value::Text(text) if self.texts.len() < EXAMPLES_MAX && text.len() <= EXAMPLE_BYTES_MAX => {
                self.texts.insert(text.to_string());
            }
            Value::List(items) => {
                items
                    .iter()
                    .take(EXAMPLES_MAX)
                    .for_each(|it| Rc::make_mut(self.items.get_or_insert_default()).observe(it));
            }
            Value::Map(entries) => {
                for (key, member) in entries.iter().take(EXAMPLES_MAX) {
                    let key = key.to_text().unwrap_or_default().into_owned();
                    if self.members.len() < EXAMPLES_MAX || self.members.contains_key(&key) {
                        Rc::make_mut(self.members.entry(key).or_default()).observe(member);
                    }
                }
            }
            _ => {}
        }
    }

    /// The type of a value that is one or the other.
    pub(super) fn or(self, other: Self) -> Self {
        match (&self.constant, &other.constant) {
            (Some(Value::Null), _) => Self { constant: None, ..other },
            (_, Some(Value::Null)) => Self { constant: None, ..self },
            _ if self.kinds.is_empty() || other.kinds.is_empty() => Self::default(),
            _ => Self {
                kinds: &self.kinds | &other.kinds,
                is_sampled: self.is_sampled || other.is_sampled,
                texts: &self.texts | &other.texts,
                ..Self::default()
            },
        }
    }

    /// Any item of a list, or any value of a map.
    pub(super) fn item(&self) -> Self {
        self.items
            .iter()
            .chain(self.members.values())
            .map(|item| Self::clone(item))
            .reduce(Self::or)
            .unwrap_or_default()
    }

    pub(super) fn member(&self, name: &str) -> Self {
        self.members.get(name).or(self.items.as_ref()).map(|member| Self::clone(member)).unwrap_or_default()
    }

    pub(super) fn is(&self, kind: Kind) -> bool {
        self.kinds.len() == 1 && self.kinds.contains(&kind)
    }

    pub(super) fn may_be(&self, kind: Kind) -> bool {
        self.kinds.is_empty() || self.kinds.contains(&kind)
    }

    pub(super) fn is_number(&self) -> bool {
        !self.kinds.is_empty() && self.kinds.iter().all(|kind| matches!(kind, Kind::Int | Kind::Double))
    }

    pub(super) fn may_equal(&self, other: &Self) -> bool {
        self.kinds.is_empty() || other.kinds.is_empty() || !self.nouns().is_disjoint(&other.nouns())
    }

    /// An example, if at least half of the known strings are numbers.
    pub(super) fn number_text(&self) -> Option<&str> {
        let numbers: Vec<_> = self.texts.iter().filter(|text| number::is_number_text(text.trim())).collect();
        numbers.first().filter(|_| numbers.len() * 2 >= self.texts.len()).map(|text| text.as_str())
    }

    /// A typical one of the known strings.
    pub fn example(&self) -> Option<&str> {
        self.number_text().or(self.texts.first().map(String::as_str))
    }

    pub(super) fn text(&self) -> Option<&str> {
        if let Some(Value::Text(text)) = &self.constant { Some(text) } else { None }
    }

    pub(super) fn number(&self) -> Option<f64> {
        self.constant.as_ref()?.to_double()
    }

    /// One value of each possible kind. A list has one item.
    pub(super) fn specimens(&self) -> Vec<Value<'static>> {
        let plain =
            |of: &Self| Vec::from_iter(Kind::VARIANTS.iter().filter(|it| of.may_be(**it)).map(|it| it.specimen()));
        let mut specimens = plain(self);
        if let Some(index) = specimens.iter().position(|it| matches!(it, Value::List(_))) {
            specimens
                .splice(index..=index, plain(&self.item()).into_iter().map(|item| Value::List(Arc::new(vec![item]))));
        }
        specimens
    }

    fn nouns(&self) -> BTreeSet<&'static str> {
        self.kinds.iter().map(|kind| kind.noun()).collect()
    }
}

/// Such as `labels.zone (a string)`.
impl std::fmt::Display for Type {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if let Some(constant) = &self.constant {
            return constant.fmt(f);
        }
        let mut what = Vec::from_iter(self.nouns()).join(" or ");
        if let Some(example) = self.example() {
            what += &format!(" such as {example:?}");
        } else if let Some(example) = self.item().number_text() {
            what += &format!(" of strings such as {example:?}");
        }
        match &self.name {
            name if what.is_empty() => f.write_str(name.as_deref().unwrap_or("a value")),
            Some(name) => write!(f, "{name} ({what}{})", if self.is_sampled { " in the sample" } else { "" }),
            None => f.write_str(&what),
        }
    }
}
