//! Parses a Protobuf schema and its imports, given as `.proto` text or as base64 descriptors.

use std::collections::BTreeMap;

use base64::Engine as _;
use prost::Message as _;
use prost_reflect::FileDescriptor;
use prost_reflect::prost_types::FileDescriptorProto;
use protox::file::{File, FileResolver, GoogleFileResolver};

const ROOT: &str = "(schema)";
/// The parser recurses, so deeper text could overflow the stack.
const NESTING_MAX: usize = 48;

pub(super) fn parse(text: &str, references: &BTreeMap<String, String>) -> Result<FileDescriptor, String> {
    let mut files = references.clone();
    files.insert(ROOT.to_owned(), text.to_owned());
    let mut compiler = protox::Compiler::with_file_resolver(Files(files));
    // The debug form of the error has the file, line and column.
    compiler.open_file(ROOT).map_err(|error| format!("{error:?}"))?;
    compiler.descriptor_pool().get_file_by_name(ROOT).ok_or_else(|| "it is empty".to_owned())
}

pub(super) fn descriptor(text: &str) -> Option<FileDescriptorProto> {
    FileDescriptorProto::decode(&*base64::engine::general_purpose::STANDARD.decode(text.trim()).ok()?).ok()
}

/// Schema texts by their import name, or by a path that ends in it.
struct Files(BTreeMap<String, String>);

impl FileResolver for Files {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        if let Ok(file) = GoogleFileResolver::new().open_file(name) {
            return Ok(file);
        }
        let by_path = || self.0.iter().find(|(path, _)| path.ends_with(&format!("/{name}"))).map(|(_, text)| text);
        let text = self.0.get(name).or_else(by_path).cloned().or_else(|| built_in(name));
        let text = text.ok_or_else(|| protox::Error::file_not_found(name))?;
        match descriptor(&text) {
            Some(file) => Ok(File::from_file_descriptor_proto(FileDescriptorProto { name: Some(name.into()), ..file })),
            None if nesting(&text) > NESTING_MAX => {
                Err(protox::Error::new(format!("{name} is nested more than {NESTING_MAX} levels deep")))
            }
            None => File::from_source(name, &text),
        }
    }
}

/// The deepest nesting of brackets outside comments and strings.
fn nesting(text: &str) -> usize {
    let (mut rest, mut depth, mut deepest) = (text.as_bytes(), 0usize, 0);
    // What ends the current comment or string.
    let mut end: &[u8] = b"";
    while !rest.is_empty() {
        let mut length = 1;
        match (end, rest) {
            (b"", [b'/', b'/', ..]) => end = b"\n",
            (b"", [b'/', b'*', ..]) => (end, length) = (b"*/", 2),
            (b"", [b'"' | b'\'', ..]) => end = &rest[..1],
            (b"", [b'{' | b'[' | b'<', ..]) => depth += 1,
            (b"", [b'}' | b']' | b'>', ..]) => depth = depth.saturating_sub(1),
            (b"\"" | b"'", [b'\\', _, ..]) => length = 2,
            ([_, ..], _) if rest.starts_with(end) => (end, length) = (b"", end.len()),
            _ => {}
        }
        (rest, deepest) = (&rest[length..], deepest.max(depth));
    }
    deepest
}

/// Imports that Confluent's serializers use without registering them.
fn built_in(name: &str) -> Option<String> {
    let google = |message: &str| format!("package google.type; message {message}");
    let definitions = match name {
        "confluent/meta.proto" => {
            let extend =
                |of: &str, name: &str| format!("extend google.protobuf.{of}Options {{ Meta {name}_meta = 1088; }}");
            let options = ["File", "Message", "Field", "Enum"].map(|of| extend(of, &of.to_lowercase())).concat();
            format!(
                "package confluent; import \"google/protobuf/descriptor.proto\"; {options} {} \
                message Meta {{ string doc = 1; map<string, string> params = 2; repeated string tags = 3; }}",
                extend("EnumValue", "enum_value")
            )
        }
        "confluent/type/decimal.proto" | "confluent/types/decimal.proto" => {
            "package confluent.type; message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }".into()
        }
        "google/type/date.proto" => google("Date { int32 year = 1; int32 month = 2; int32 day = 3; }"),
        "google/type/decimal.proto" => google("Decimal { string value = 1; }"),
        "google/type/latlng.proto" => google("LatLng { double latitude = 1; double longitude = 2; }"),
        "google/type/money.proto" => google("Money { string currency_code = 1; int64 units = 2; int32 nanos = 3; }"),
        "google/type/timeofday.proto" => {
            google("TimeOfDay { int32 hours = 1; int32 minutes = 2; int32 seconds = 3; int32 nanos = 4; }")
        }
        _ => return None,
    };
    Some(format!("syntax = \"proto3\"; {definitions}"))
}
