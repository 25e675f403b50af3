//! Lists the fields of a sample, and tells which of them the mapping reads.

use std::collections::{BTreeMap, BTreeSet};

use hotspare_readings::inspect::Extent;
use hotspare_readings::inspect::Pointer;
use hotspare_readings::inspect::{Root, Variable};
use hotspare_readings::number;
use hotspare_readings::text::is_similar;
use serde_json::Value;

use crate::infer;

/// Stands for every level of a batch, and for the elements of an array that the mapping does not tell apart.
const WILDCARD: &str = "*";
const FIELDS_MAX: usize = 10_000;
const ID_FIELDS_MAX: usize = 8;
/// The number of distinct values kept per field, to decide whether it looks like a measurement.
const NUMBERS_MAX: usize = 8;
/// A warning lists this many fields, and this many settings are compared with all fields.
const LISTED_MAX: usize = 10;

/// The paths that the mapping reads, as a tree.
#[derive(Default)]
struct ReadPaths {
    extents: Vec<Extent>,
    children: BTreeMap<String, Self>,
}

#[derive(Default)]
pub(super) struct Field {
    pub(super) read: u64,
    pub(super) unread: u64,
    pub(super) kinds: BTreeSet<&'static str>,
    /// Whether the field would be a metric if `booleans` were set.
    needs_booleans: bool,
    /// Some of the unread numbers, from records that no filter leaves out.
    numbers: Vec<f64>,
    /// The depth of the innermost array around the field.
    array_depth: Option<usize>,
}

#[derive(Default)]
pub(super) struct FieldTable {
    read: ReadPaths,
    read_paths: Vec<Vec<String>>,
    body_path: Vec<String>,
    found: Found,
    /// The unread fields that look like the id of a sensor.
    pub(super) id_fields: Vec<(String, Variable)>,
}

#[derive(Default)]
struct Found {
    fields: BTreeMap<Vec<String>, Field>,
    /// The values of the fields for which the table has no room.
    unlisted: u64,
    new_unread: Vec<Vec<String>>,
}

/// A place in a document.
#[derive(Clone, Copy)]
struct Place<'a> {
    /// The nodes that match the path, and those that match its parent.
    nodes: &'a [&'a ReadPaths],
    parents: &'a [&'a ReadPaths],
    /// Whether an expression reads a list or map around the place.
    is_covered: bool,
    is_kept: bool,
    array_depth: Option<usize>,
}

fn text(path: &[String]) -> String {
    Pointer::of_path(path).text().to_owned()
}

fn covers(pattern: &str, step: &str) -> bool {
    pattern == WILDCARD || pattern == step
}

impl FieldTable {
    pub(super) fn new(body_path: Vec<String>, read: impl IntoIterator<Item = (Vec<String>, Extent)>) -> Self {
        let mut table = Self { body_path, ..Self::default() };
        for (path, extent) in read {
            let node = path.iter().fold(&mut table.read, |node, step| node.children.entry(step.clone()).or_default());
            node.extents.push(extent);
            table.read_paths.push(path);
        }
        table
    }

    /// Without `is_kept`, filters leave out all readings of the document.
    pub(super) fn add(&mut self, document: &Value, is_kept: bool) {
        let root = Place { nodes: &[&self.read], parents: &[], is_covered: false, is_kept, array_depth: None };
        self.found.walk(document, &mut Vec::new(), root);
        for path in std::mem::take(&mut self.found.new_unread) {
            let (root, own) =
                path.strip_prefix(&self.body_path[..]).map_or((Root::Document, &path[..]), |it| (Root::Body, it));
            if self.id_fields.len() < ID_FIELDS_MAX
                && !own.iter().any(|it| it == WILDCARD)
                && infer::names_a_sensor(&text(&path))
                && !self.found.is_radio_channel(&path)
            {
                self.id_fields.push((text(&path), Variable::Field(root, Pointer::of_path(own))));
            }
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (String, &Field)> {
        self.found.fields.iter().map(|(path, field)| (text(path), field))
    }

    pub(super) fn unlisted(&self) -> u64 {
        self.found.unlisted
    }

    /// Whether the field of this metric is unread because it is true or false.
    pub(super) fn needs_booleans(&self, metric: &str) -> bool {
        // Line protocol puts the measurement before the name of the field.
        let is_named = |name: &String| name == metric || metric.ends_with(&format!(".{name}"));
        self.found.fields.iter().any(|(path, field)| field.needs_booleans && path.last().is_some_and(is_named))
    }

    /// `values` are the paths of the mapped values.
    pub(super) fn unread(&self, values: &[Vec<String>]) -> Option<String> {
        self.unread_batch(values).or_else(|| self.unread_measurements())
    }

    /// Looks for an unread number in an array whose path differs from that of a mapped value in only one step.
    fn unread_batch(&self, values: &[Vec<String>]) -> Option<String> {
        let unread = || self.found.fields.iter().filter(|(_, field)| !field.numbers.is_empty());
        let (path, mapped) = values.iter().take(LISTED_MAX).find_map(|mapped| {
            let is_sibling = |(path, field): &(&Vec<String>, &Field)| {
                let differs = |depth: &usize| !covers(&mapped[*depth], &path[*depth]);
                let Some(array_depth) = field.array_depth.filter(|_| path.len() == mapped.len()) else { return false };
                let mut steps = (0..path.len()).filter(differs).filter(|depth| path[*depth] != WILDCARD);
                steps.next().is_some_and(|depth| depth <= array_depth) && steps.next().is_none()
            };
            Some((text(unread().find(is_sibling)?.0), text(mapped)))
        })?;
        Some(format!(
            "parts of a batch are not read, such as {path:?}; the mapping reads only {mapped:?}. Repair: set input.each, with a * \
             for each level of the batch"
        ))
    }

    fn unread_measurements(&self) -> Option<String> {
        let unread = self.iter().filter(|(path, field)| infer::looks_measured(path, &field.numbers));
        let paths: Vec<_> = unread.map(|(path, _)| format!("{path:?}")).collect();
        let more =
            if paths.len() > LISTED_MAX { format!(" and {} more", paths.len() - LISTED_MAX) } else { String::new() };
        (!paths.is_empty()).then(|| {
            format!(
                "unread fields look like measurements: {}{more}. Repair: add an [[input.value]] for each that you need",
                paths[..paths.len().min(LISTED_MAX)].join(", ")
            )
        })
    }

    /// Finds the paths of the mapping that no record has, beside an unread field of a similar name.
    pub(super) fn misspelt(&self) -> impl Iterator<Item = String> {
        let fields = &self.found.fields;
        let exists =
            |path: &&Vec<String>| fields.range((*path).clone()..).next().is_some_and(|(it, _)| it.starts_with(path));
        let absent: BTreeSet<_> = self.read_paths.iter().filter(|path| !exists(path)).collect();
        absent.into_iter().take(LISTED_MAX).filter_map(move |path| {
            let mut unread = fields.iter().filter(|(found, field)| field.read == 0 && found.len() == path.len());
            let (found, _) =
                unread.find(|(found, _)| path.iter().zip(*found).all(|(wanted, found)| is_similar(wanted, found)))?;
            Some(format!(
                "no record has the field {:?}, but {:?} is unread. Repair: correct the name",
                text(path),
                text(found)
            ))
        })
    }
}

impl Found {
    /// Beside the strength of a signal, a channel is one of the frequencies between which a device hops.
    fn is_radio_channel(&self, path: &[String]) -> bool {
        let Some((name, parent)) = path.split_last() else { return false };
        let has_sibling = |name: &&str| self.fields.contains_key(&[parent, &[(*name).to_owned()]].concat());
        name.eq_ignore_ascii_case("channel") && ["rssi", "RSSI", "snr", "SNR"].iter().any(has_sibling)
    }

    fn walk(&mut self, value: &Value, path: &mut Vec<String>, mut place: Place<'_>) {
        place.is_covered |= place.nodes.iter().any(|node| node.extents.contains(&Extent::Everything));
        match value {
            Value::Array(elements) => {
                place.array_depth = Some(path.len());
                let is_indexed = place.nodes.iter().any(|node| node.children.keys().any(|step| step != WILDCARD));
                for (index, element) in elements.iter().enumerate() {
                    self.enter(if is_indexed { index.to_string() } else { WILDCARD.to_owned() }, element, path, place);
                }
            }
            Value::Object(members) => members.iter().for_each(|(name, it)| self.enter(name.clone(), it, path, place)),
            leaf => self.count(leaf, path, place),
        }
    }

    fn enter(&mut self, step: String, value: &Value, path: &mut Vec<String>, place: Place<'_>) {
        let children = |step: &str| Vec::from_iter(place.nodes.iter().filter_map(|node| node.children.get(step)));
        let named = if step == WILDCARD { Vec::new() } else { children(&step) };
        let batched = children(WILDCARD);
        let is_level =
            |node: &&ReadPaths| value.is_object() || value.is_array() || node.extents.contains(&Extent::Scalar);
        path.push(if named.is_empty() && batched.iter().any(is_level) { WILDCARD.to_owned() } else { step });
        self.walk(value, path, Place { nodes: &[named, batched].concat(), parents: place.nodes, ..place });
        path.pop();
    }

    fn count(&mut self, leaf: &Value, path: &[String], place: Place<'_>) {
        let quoted = leaf.as_str().map(str::trim).filter(|text| number::is_number_text(text));
        let number = leaf.as_f64().or_else(|| number::to_double(quoted?));
        let takes_member = |extent: &Extent| {
            let Extent::Numbers { booleans, strings } = *extent else { return false };
            leaf.is_number() || booleans && leaf.is_boolean() || strings && quoted.is_some()
        };
        let is_member = place.array_depth.is_none_or(|depth| depth + 1 < path.len());
        let is_read = place.is_covered
            || place.nodes.iter().any(|node| node.extents.contains(&Extent::Scalar))
            || is_member && place.parents.iter().any(|node| node.extents.iter().any(takes_member));
        if self.fields.len() < FIELDS_MAX && !self.fields.contains_key(path) {
            self.fields.insert(path.to_vec(), Field { array_depth: place.array_depth, ..Field::default() });
            self.new_unread.extend((!is_read).then(|| path.to_vec()));
        }
        let Some(field) = self.fields.get_mut(path) else { return self.unlisted += 1 };
        field.kinds.insert(match leaf {
            Value::Bool(_) => "bool",
            Value::Number(_) => "number",
            Value::String(_) if quoted.is_some() => "number in quotes",
            Value::String(_) => "string",
            _ => "null",
        });
        if is_read {
            return field.read += 1;
        }
        field.unread += 1;
        let is_members = |extent: &Extent| matches!(extent, Extent::Numbers { .. });
        field.needs_booleans |=
            leaf.is_boolean() && is_member && place.parents.iter().any(|node| node.extents.iter().any(is_members));
        if place.is_kept && field.numbers.len() < NUMBERS_MAX {
            field.numbers.extend(number.filter(|number| !field.numbers.contains(number)));
        }
    }
}
