//! Compiles a Protobuf schema into a decoding plan.

use std::collections::BTreeMap;
use std::sync::Arc;

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

use super::files;
use crate::decode::document::{Name, Names};

#[derive(Debug)]
pub(crate) struct Plan {
    pub(super) messages: Vec<Message>,
    /// The indices of the file's own messages, in the order of their declaration.
    pub(super) top_level: Vec<usize>,
    pub(super) names: Arc<Names>,
}

#[derive(Debug)]
pub(super) struct Message {
    full_name: String,
    /// Sorted by number.
    pub(super) fields: Vec<Field>,
    pub(super) nested: Vec<usize>,
    pub(super) form: Form,
    /// Whether it is an object without repeated fields, maps and oneofs.
    pub(super) is_simple: bool,
}

/// How a message appears in the document.
#[derive(Clone, Copy, Debug)]
pub(super) enum Form {
    Object,
    MapEntry,
    /// As its only field.
    Wrapper,
    /// As the field that is set.
    Variant,
    Timestamp,
    Duration,
    Decimal,
}

#[derive(Debug)]
pub(super) struct Field {
    pub(super) number: u64,
    pub(super) name: Name,
    pub(super) kind: Type,
    pub(super) wire_type: u8,
    pub(super) cardinality: Cardinality,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cardinality {
    /// An absent field has the zero value of its type.
    Implicit,
    Optional,
    /// A member of the `oneof` with this index.
    OneOf(i32),
    Repeated,
    Map,
}

#[derive(Debug)]
#[repr(u8)]
pub(super) enum Type {
    Null,
    Bool,
    Int32,
    Int64,
    Unsigned,
    Zigzag,
    Float,
    Double,
    String,
    Bytes,
    Enum(Arc<BTreeMap<i32, Name>>),
    Message(usize),
}

pub(super) const VARINT: u8 = 0;
pub(super) const FIXED64: u8 = 1;
pub(super) const DELIMITED: u8 = 2;
pub(super) const GROUP_START: u8 = 3;
pub(super) const GROUP_END: u8 = 4;
pub(super) const FIXED32: u8 = 5;

impl Plan {
    pub(crate) fn compile(text: &str, references: &BTreeMap<String, String>) -> Result<Self, String> {
        let file = files::parse(text, references)?;
        let mut compiler = Compiler { counts_map_entries: files::descriptor(text).is_some(), ..Compiler::default() };
        let top_level = file.messages().map(|message| compiler.index(message)).collect();
        let mut messages = Vec::new();
        while let Some(message) = compiler.queue.get(messages.len()).cloned() {
            messages.push(compiler.message(&message));
        }
        Ok(Self { messages, top_level, names: Arc::new(compiler.names) })
    }

    /// Finds a message by its name, with or without the package.
    pub(crate) fn find(&self, name: &str) -> Option<usize> {
        let is_package = |prefix: &str| prefix.is_empty() || prefix.ends_with('.');
        self.messages.iter().position(|message| message.full_name.strip_suffix(name).is_some_and(is_package))
    }

    /// The message of records that do not name one: the configured message, or the only one.
    pub(crate) fn select(&self, name: Option<&str>) -> Option<usize> {
        match (name, self.top_level.as_slice()) {
            (None, [only]) => Some(*only),
            _ => self.find(name?),
        }
    }

    pub(crate) fn top_level_names(&self) -> Vec<&str> {
        self.top_level.iter().map(|index| self.messages[*index].full_name.as_str()).collect()
    }
}

#[derive(Default)]
struct Compiler {
    /// Whether the generated entry types of maps have a message index. They do in descriptors, but not in text.
    counts_map_entries: bool,
    queue: Vec<MessageDescriptor>,
    indices: BTreeMap<String, usize>,
    enums: BTreeMap<String, Arc<BTreeMap<i32, Name>>>,
    names: Names,
}

impl Compiler {
    fn index(&mut self, message: MessageDescriptor) -> usize {
        *self.indices.entry(message.full_name().to_owned()).or_insert_with(|| {
            self.queue.push(message);
            self.queue.len() - 1
        })
    }

    fn message(&mut self, message: &MessageDescriptor) -> Message {
        let mut fields: Vec<_> = message.fields().map(|field| self.field(&field, message.is_map_entry())).collect();
        fields.sort_by_key(|field| field.number);
        let form = match (message.package_name(), message.name(), fields.len()) {
            (.., 2) if message.is_map_entry() => Form::MapEntry,
            ("google.protobuf", "Timestamp", 2) => Form::Timestamp,
            ("google.protobuf", "Duration", 2) => Form::Duration,
            ("google.protobuf", "Value", _) => Form::Variant,
            ("google.protobuf", name, 1) if name == "Struct" || name.ends_with("Value") => Form::Wrapper,
            ("google.type", "Decimal", 1) => Form::Wrapper,
            ("confluent.type", "Decimal", 3) => Form::Decimal,
            _ => Form::Object,
        };
        let counts_map_entries = self.counts_map_entries;
        let nested = message.child_messages().filter(|child| counts_map_entries || !child.is_map_entry());
        let nested = nested.map(|child| self.index(child)).collect();
        let is_single = |field: &Field| matches!(field.cardinality, Cardinality::Implicit | Cardinality::Optional);
        let is_simple = matches!(form, Form::Object) && fields.iter().all(is_single);
        Message { full_name: message.full_name().to_owned(), fields, nested, form, is_simple }
    }

    fn field(&mut self, field: &FieldDescriptor, is_in_map: bool) -> Field {
        let (kind, wire_type) = match field.kind() {
            _ if field.is_group() => (Type::Null, GROUP_START),
            Kind::Double => (Type::Double, FIXED64),
            Kind::Float => (Type::Float, FIXED32),
            Kind::Int32 => (Type::Int32, VARINT),
            Kind::Int64 => (Type::Int64, VARINT),
            Kind::Uint32 | Kind::Uint64 => (Type::Unsigned, VARINT),
            Kind::Sint32 | Kind::Sint64 => (Type::Zigzag, VARINT),
            Kind::Fixed32 => (Type::Unsigned, FIXED32),
            Kind::Fixed64 => (Type::Unsigned, FIXED64),
            Kind::Sfixed32 => (Type::Int32, FIXED32),
            Kind::Sfixed64 => (Type::Int64, FIXED64),
            Kind::Bool => (Type::Bool, VARINT),
            Kind::String => (Type::String, DELIMITED),
            Kind::Bytes => (Type::Bytes, DELIMITED),
            Kind::Message(message) => (Type::Message(self.index(message)), DELIMITED),
            Kind::Enum(symbols) if symbols.full_name() == "google.protobuf.NullValue" => (Type::Null, VARINT),
            Kind::Enum(symbols) => {
                let symbols = self.enums.entry(symbols.full_name().to_owned()).or_insert_with(|| {
                    // In reverse, so that the first of several aliases wins.
                    let values = symbols.enum_descriptor_proto().value.iter().rev();
                    Arc::new(values.map(|value| (value.number(), self.names.add(value.name()))).collect())
                });
                (Type::Enum(Arc::clone(symbols)), VARINT)
            }
        };
        let declared = field.field_descriptor_proto();
        let cardinality = match declared.oneof_index {
            _ if field.is_map() => Cardinality::Map,
            _ if field.is_list() => Cardinality::Repeated,
            Some(index) if !declared.proto3_optional() => Cardinality::OneOf(index),
            _ if field.supports_presence() && !is_in_map => Cardinality::Optional,
            _ => Cardinality::Implicit,
        };
        Field { number: field.number().into(), name: self.names.add(field.name()), kind, wire_type, cardinality }
    }
}
