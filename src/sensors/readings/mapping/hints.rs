//! Guesses why a record was rejected and which setting helps, for `hotspare try --explain`.

use crate::decode::codec::{self, INVALID_EMBEDDED};
use crate::decode::document::{DecodeSettings, NodeId, Scratch, document_end, from_base64, quote_non_finite};
use crate::decode::fault::Fault;
use crate::decode::gzip;
use crate::decode::value::Content;
use crate::mapping::evidence::{Candidate, Evidence};
use crate::outcome::{Outcome, Reason};
use crate::settings::format::Format;

const UTF16_HINT: &str = "the value is UTF-16: configure the producer to write UTF-8";

/// Recognizes a value that could not be decoded because it has another format than the configured one.
pub(crate) fn other_format(candidate: &Candidate<'_>, format: Format, value: &[u8]) -> Option<String> {
    use Reason::*;
    let Err(Outcome::Rejected(
        reason @ (SchemaRegistryFraming
        | BadJson
        | BadSenml
        | BadInflux
        | BadAvro
        | BadProtobuf
        | BadCbor
        | BadMsgpack
        | BadCsv),
    )) = candidate.reading
    else {
        return None;
    };
    let has_schema = matches!(format, Format::Avro | Format::Protobuf);
    let hint = match value {
        [0, b'{' | b'[', ..] => UTF16_HINT,
        _ if gzip::is_gzip(value) => "the value is gzip: set compression = \"gzip\" in [input]",
        [0, _, _, _, _, b'{' | b'[', ..] if reason == SchemaRegistryFraming && !has_schema => {
            "the value is JSON after a schema id: set framing = \"confluent\" in [input.schema]"
        }
        [0, _, _, _, _, ..] if reason == SchemaRegistryFraming && !has_schema => {
            "set format = \"avro\" or \"protobuf\" in [input], or let hotspare config init find the format"
        }
        [0, 0, _, _, _, ..] if has_schema => "the value seems to begin with a schema id: check input.schema.framing",
        _ => {
            let found = codec::binary_formats(value).next().or_else(|| looks_like_csv(value).then_some(Format::Csv));
            let found = found.filter(|found| *found != format && (reason, *found) != (BadInflux, Format::Csv))?;
            return Some(format!("the value looks like {found}: set format = \"{found}\" in [input]"));
        }
    };
    Some(hint.to_owned())
}

fn looks_like_csv(value: &[u8]) -> bool {
    let is_line = |text: &str| !text.contains(['{', '[', '=']) && text.matches([',', ';', '\t']).count() >= 2;
    std::str::from_utf8(value).is_ok_and(is_line)
}

/// Recognizes JSON that is wrapped in a string, and common syntax errors.
pub(crate) fn json(candidate: &Candidate<'_>, decode: Option<&DecodeSettings>, value: &[u8]) -> Option<&'static str> {
    let mut scratch = Scratch::default();
    match (candidate.evidence, candidate.reading.err()?) {
        (Evidence::Fault(Fault::Malformed { message: INVALID_EMBEDDED, .. }), _) => {
            let DecodeSettings::Embedded { pointer, is_base64: false, .. } = decode? else { return None };
            let document = scratch.parse(value, None).ok()?;
            let content = document.content(document.resolve(NodeId::ROOT, pointer)?);
            matches!(content, Content::Text(text) if looks_like_base64(&text))
                .then_some("the string is base64: set decode_base64 = true in [input]")
        }
        (_, Outcome::Rejected(Reason::NoDevice | Reason::NoTime | Reason::NoValue | Reason::NoRecords)) => {
            value.iter().find(|byte| byte.is_ascii_graphic()).filter(|byte| **byte == b'"')?;
            let Content::Text(text) = scratch.parse(value, None).ok()?.content(NodeId::ROOT) else { return None };
            let is_json = Scratch::default().parse(text.as_bytes(), None).ok()?.is_object(NodeId::ROOT);
            (is_json && decode.is_none())
                .then_some("the value is a string that holds JSON: set decode = \"\" in [input]")
        }
        _ => json_syntax(candidate, value),
    }
}

/// Guesses what a value with a JSON syntax error really contains.
pub(crate) fn json_syntax(candidate: &Candidate<'_>, value: &[u8]) -> Option<&'static str> {
    let at = candidate.error_offset()?;
    if matches!(value, [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..] | [_, 0, _, 0, ..]) {
        return Some(UTF16_HINT);
    }
    let Ok(text) = std::str::from_utf8(value) else { return Some("the value is not valid UTF-8") };
    if quote_non_finite(value).is_some_and(|quoted| document_end(&quoted, 0).is_ok()) {
        return Some(
            "the value has a bare nan or inf: set allow_nan = true in [input], so that the record's other values are \
             counted",
        );
    }
    if looks_like_base64(text.trim()) {
        return Some("the value is base64: configure the producer to write JSON");
    }
    let is_second = document_end(value, 0) == Ok(at) && document_end(value, at).is_ok();
    is_second.then_some("a second JSON document begins there: set documents = \"many\" in [input]")
}

/// Whether the text is base64 and long enough that this is unlikely to be chance.
fn looks_like_base64(text: &str) -> bool {
    text.len() >= 8 && from_base64(text).is_some()
}
