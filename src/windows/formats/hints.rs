//! What a value that gives no reading probably is, and what helps: for people, in `hotspare try --explain`.

use super::evidence::{Evidence, Fault};
use super::json::{BadJson, Content, Document, NodeId, Scratch, document_end, from_base64};
use super::senml::BadSenml;
use super::{Candidate, Outcome, Reason};
use crate::settings::{FormatRules, InputRules};

/// Shorter texts can be base64 by chance.
const BASE64_MIN: usize = 8;

impl Candidate<'_> {
    /// What the value of its record probably is, if that is why the candidate gives no reading.
    pub(crate) fn hint(&self, rules: &InputRules, value: Option<&[u8]>) -> Option<String> {
        let (value, outcome) = (value?, self.reading.as_ref().err()?);
        match &self.evidence {
            Evidence::Fault(Fault::Framing) if matches!(value, [0, b'{' | b'[', ..]) => Some(utf16()),
            Evidence::Fault(Fault::Json(bad) | Fault::Senml(BadSenml::Json(bad))) => of_bad_json(*bad, rules, value),
            Evidence::Fault(Fault::Line { at, .. }) => of_bad_line(*at, value),
            Evidence::Fault(Fault::NoRecords) | Evidence::Body(_) => {
                let is_missing = matches!(
                    outcome,
                    Outcome::Rejected(Reason::NoDevice | Reason::NoTime | Reason::NoValue | Reason::NoRecords)
                );
                is_missing.then(|| of_text(rules, value)).flatten()
            }
            Evidence::Fault(_) => None,
        }
    }
}

fn utf16() -> String {
    "the value is UTF-16: let the producer write UTF-8".to_owned()
}

fn of_bad_json(bad: BadJson, rules: &InputRules, value: &[u8]) -> Option<String> {
    if matches!(value, [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..] | [_, 0, _, 0, ..]) {
        return Some(utf16());
    }
    let Ok(text) = std::str::from_utf8(value) else {
        return Some("the value is not UTF-8 from there on".to_owned());
    };
    if bad.is_inner {
        let FormatRules::Json { decode: Some(decode), .. } = &rules.format else { return None };
        let mut scratch = Scratch::default();
        let document = scratch.parse(value, None).ok()?;
        let place = document.resolve(NodeId::ROOT, &decode.pointer)?;
        let is_plain = !decode.is_base64 && holds_base64(&document, place);
        return is_plain.then(|| "the text is base64: set decode_base64 = true in [input]".to_owned());
    }
    if text.len() >= BASE64_MIN && from_base64(text.trim()).is_some() {
        return Some("the value is base64: let the producer write JSON".to_owned());
    }
    let is_second = document_end(value, 0) == Ok(bad.at) && document_end(value, bad.at).is_ok();
    is_second.then(|| "a second JSON document begins there: set documents = \"many\" in [input]".to_owned())
}

fn holds_base64(document: &Document<'_>, place: NodeId) -> bool {
    match document.content(place) {
        Content::Text(text) => text.len() >= BASE64_MIN && from_base64(&text).is_some(),
        _ => false,
    }
}

fn of_bad_line(at: usize, value: &[u8]) -> Option<String> {
    let before = value.get(..at)?;
    let line = before.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
    let backslash = before[line..].windows(2).position(|pair| matches!(pair, [b'\\', b',' | b'=' | b' ']))?;
    let at = line + backslash;
    Some(format!("the backslash at byte {at} escapes what follows it, so the name or tag does not end there"))
}

/// JSON that was written as a text.
fn of_text(rules: &InputRules, value: &[u8]) -> Option<String> {
    let FormatRules::Json { decode: None, .. } = &rules.format else { return None };
    let mut scratch = Scratch::default();
    let document = scratch.parse(value, None).ok()?;
    let Content::Text(text) = document.content(NodeId::ROOT) else { return None };
    let is_json = Scratch::default().parse(text.as_bytes(), None).is_ok_and(|inner| inner.is_object(NodeId::ROOT));
    is_json.then(|| "the value is a text that holds JSON: set decode = \"\" in [input]".to_owned())
}
