//! Compiles an Avro schema into a decoding plan.

use std::collections::BTreeMap;
use std::sync::Arc;

use apache_avro::Schema;
use apache_avro::schema::{InnerDecimalSchema, UuidSchema};
use serde_json::Value;

use crate::formats::document::{Name, Names};

#[derive(Debug)]
pub(crate) struct Plan {
    pub(super) root: Type,
    pub(super) named: Vec<Type>,
    pub(super) names: Arc<Names>,
}

#[derive(Debug)]
#[repr(u8)]
pub(super) enum Type {
    Null,
    Boolean,
    Integer,
    Float,
    Double,
    String,
    /// With the length, if it is fixed.
    Bytes(Option<usize>),
    Uuid(Option<usize>),
    Decimal {
        length: Option<usize>,
        scale: i64,
    },
    BigDecimal,
    Date,
    Timestamp(Precision),
    LocalTimestamp(Precision),
    Enum(Box<[Name]>),
    Array(Box<Type>),
    Map(Box<Type>),
    Union(Box<[Type]>),
    Record(Box<[(Name, Type)]>),
    /// An index into [`Plan::named`].
    Named(usize),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Precision {
    Millis,
    Micros,
    Nanos,
}

impl Plan {
    pub(crate) fn compile(text: &str, references: &BTreeMap<String, String>) -> Result<Self, String> {
        let mut references = references.values().map(|text| without_defaults(text)).collect::<Result<Vec<_>, _>>()?;
        // Several reference names may lead to one schema.
        references.sort();
        references.dedup();
        let (root, references) =
            Schema::parse_str_with_list(&without_defaults(text)?, references).map_err(|error| error.to_string())?;
        let mut compiler = Compiler::default();
        for reference in &references {
            compiler.compile(reference);
        }
        let root = compiler.compile(&root);
        let named = compiler.named.into_iter().collect::<Result<_, _>>();
        let named = named.map_err(|name| format!("the type {name} is not defined"))?;
        Ok(Self { root, named, names: Arc::new(compiler.names) })
    }
}

/// Removes defaults. They do not affect the bytes, and registries hold schemas with defaults that the parser rejects.
fn without_defaults(text: &str) -> Result<String, String> {
    fn strip(value: &mut Value) {
        match value {
            Value::Array(elements) => elements.iter_mut().for_each(strip),
            Value::Object(members) => {
                members.remove("default");
                members.values_mut().for_each(strip);
            }
            _ => {}
        }
    }
    let mut schema = serde_json::from_str(text).map_err(|error| format!("it is not JSON: {error}"))?;
    strip(&mut schema);
    Ok(schema.to_string())
}

#[derive(Default)]
struct Compiler {
    indices: BTreeMap<String, usize>,
    /// Each named type, or its name until its definition is reached.
    named: Vec<Result<Type, String>>,
    names: Names,
}

impl Compiler {
    fn index(&mut self, name: &apache_avro::schema::Name) -> usize {
        *self.indices.entry(name.fullname(None)).or_insert_with_key(|name| {
            self.named.push(Err(name.clone()));
            self.named.len() - 1
        })
    }

    fn compile(&mut self, schema: &Schema) -> Type {
        let compiled = match schema {
            Schema::Ref { name } => return Type::Named(self.index(name)),
            Schema::Null => Type::Null,
            Schema::Boolean => Type::Boolean,
            Schema::Int | Schema::Long | Schema::TimeMillis | Schema::TimeMicros => Type::Integer,
            Schema::Float => Type::Float,
            Schema::Double => Type::Double,
            Schema::String | Schema::Uuid(UuidSchema::String) => Type::String,
            Schema::Bytes => Type::Bytes(None),
            Schema::Fixed(fixed) | Schema::Duration(fixed) => Type::Bytes(Some(fixed.size)),
            Schema::Uuid(UuidSchema::Bytes) => Type::Uuid(None),
            Schema::Uuid(UuidSchema::Fixed(fixed)) => Type::Uuid(Some(fixed.size)),
            Schema::Decimal(decimal) => Type::Decimal {
                length: if let InnerDecimalSchema::Fixed(fixed) = &decimal.inner { Some(fixed.size) } else { None },
                scale: decimal.scale as i64,
            },
            Schema::BigDecimal => Type::BigDecimal,
            Schema::Date => Type::Date,
            Schema::TimestampMillis => Type::Timestamp(Precision::Millis),
            Schema::TimestampMicros => Type::Timestamp(Precision::Micros),
            Schema::TimestampNanos => Type::Timestamp(Precision::Nanos),
            Schema::LocalTimestampMillis => Type::LocalTimestamp(Precision::Millis),
            Schema::LocalTimestampMicros => Type::LocalTimestamp(Precision::Micros),
            Schema::LocalTimestampNanos => Type::LocalTimestamp(Precision::Nanos),
            Schema::Enum(schema) => Type::Enum(schema.symbols.iter().map(|symbol| self.names.add(symbol)).collect()),
            Schema::Array(array) => Type::Array(Box::new(self.compile(&array.items))),
            Schema::Map(map) => Type::Map(Box::new(self.compile(&map.types))),
            Schema::Union(union) => Type::Union(union.variants().iter().map(|branch| self.compile(branch)).collect()),
            Schema::Record(record) => {
                let fields = record.fields.iter();
                Type::Record(fields.map(|field| (self.names.add(&field.name), self.compile(&field.schema))).collect())
            }
        };
        let Some(name) = schema.name() else { return compiled };
        let index = self.index(name);
        self.named[index] = Ok(compiled);
        Type::Named(index)
    }
}
