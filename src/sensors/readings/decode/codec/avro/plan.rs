//! Compiles an Avro schema into a decoding plan.

use std::collections::BTreeMap;
use std::sync::{Arc, Once};

use apache_avro::rabin::Rabin;
use apache_avro::schema::{InnerDecimalSchema, RecordSchema, UuidSchema};
use apache_avro::{AvroResult, Schema, validator};
use serde_json::Value;

use crate::decode::document::{Name, Names};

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
    /// Debezium's record of a scale and an unscaled value.
    VariableScaleDecimal,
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
        AnyName::install();
        let mut references =
            references.values().map(|text| without(ANNOTATIONS, text)).collect::<Result<Vec<_>, _>>()?;
        // Several reference names may lead to one schema.
        references.sort();
        references.dedup();
        let (root, references) =
            Schema::parse_str_with_list(&without(ANNOTATIONS, text)?, references).map_err(|error| error.to_string())?;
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

/// These do not affect the bytes. Registries hold schemas whose defaults or comments the parser rejects.
const ANNOTATIONS: &[&str] = &["default", "doc", "aliases", "order"];

/// The CRC-64-AVRO of the schema's parsing canonical form, which has no logical types.
pub(crate) fn fingerprint(text: &str, references: &BTreeMap<String, String>) -> Option<u64> {
    let plain = |text: &String| without(&[ANNOTATIONS, &["logicalType"]].concat(), text).ok();
    let references: Vec<_> = references.values().map(plain).collect::<Option<_>>()?;
    let compute = || {
        let (root, references) = Schema::parse_str_with_list(&plain(&text.to_owned())?, references).ok()?;
        let whole = Schema::parse_str(&root.independent_canonical_form(&references).ok()?).ok()?;
        whole.fingerprint::<Rabin>().bytes.try_into().ok().map(u64::from_le_bytes)
    };
    AnyName::install();
    std::panic::catch_unwind(compute).ok()?
}

fn without(attributes: &[&str], text: &str) -> Result<String, String> {
    fn strip(attributes: &[&str], value: &mut Value) {
        match value {
            Value::Array(elements) => elements.iter_mut().for_each(|element| strip(attributes, element)),
            Value::Object(members) => {
                members.retain(|name, _| !attributes.contains(&name.as_str()));
                members.values_mut().for_each(|member| strip(attributes, member));
            }
            _ => {}
        }
    }
    let mut schema = serde_json::from_str(text).map_err(|error| format!("it is not JSON: {error}"))?;
    strip(attributes, &mut schema);
    Ok(schema.to_string())
}

/// Accepts names that the specification forbids but producers write, such as a namespace with a hyphen.
struct AnyName;

impl AnyName {
    fn install() {
        static INSTALL: Once = Once::new();
        INSTALL.call_once(|| {
            // These fail only if a schema was parsed before, and nothing else in the program parses one.
            _ = validator::set_schema_name_validator(Box::new(Self));
            _ = validator::set_schema_namespace_validator(Box::new(Self));
            _ = validator::set_enum_symbol_name_validator(Box::new(Self));
            _ = validator::set_record_field_name_validator(Box::new(Self));
        });
    }
}

impl validator::SchemaNameValidator for AnyName {
    /// Returns the offset after the namespace.
    fn validate(&self, name: &str) -> AvroResult<usize> {
        Ok(name.rfind('.').map_or(0, |dot| dot + 1))
    }
}

impl validator::SchemaNamespaceValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

impl validator::EnumSymbolNameValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

impl validator::RecordFieldNameValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

fn is_variable_scale_decimal(record: &RecordSchema) -> bool {
    let [scale, value] = record.fields.as_slice() else { return false };
    record.name.fullname(None) == "io.debezium.data.VariableScaleDecimal"
        && matches!((&scale.schema, &value.schema), (Schema::Int, Schema::Bytes))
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
            Schema::Record(record) if is_variable_scale_decimal(record) => Type::VariableScaleDecimal,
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
