//! The body and the headers of a webhook, by the Standard Webhooks conventions.

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use crate::event::{Event, TEST_REASON, timestamp};

const SECRET_BYTES: std::ops::RangeInclusive<usize> = 24..=64;

/// Returns `None` unless the text has at least one secret, and nothing else.
pub(crate) fn parse_secrets(text: &str) -> Option<Vec<hmac::Key>> {
    let mut keys = Vec::new();
    for line in text.split_whitespace() {
        let secret = STANDARD.decode(line.strip_prefix("whsec_").unwrap_or(line)).ok()?;
        if !SECRET_BYTES.contains(&secret.len()) {
            return None;
        }
        keys.push(hmac::Key::new(hmac::HMAC_SHA256, &secret));
    }
    if keys.is_empty() { None } else { Some(keys) }
}

pub(crate) fn body(event: &Event, cluster: &str) -> String {
    let fields = event.fields();
    let kind = if fields.reason == TEST_REASON { TEST_REASON } else { &fields.state };
    let time = timestamp(fields.time_ms);
    format!(
        r#"{{"type":"alarm.{kind}","timestamp":"{time}","cluster":{},"data":{}}}"#,
        Value::from(cluster),
        event.text
    )
}

pub(crate) fn headers(id: String, body: &str, keys: &[hmac::Key], now_ms: i64) -> Vec<(&'static str, String)> {
    let now_s = now_ms / 1000;
    let signed = format!("{id}.{now_s}.{body}");
    let signatures: Vec<_> =
        keys.iter().map(|key| format!("v1,{}", STANDARD.encode(hmac::sign(key, signed.as_bytes())))).collect();
    let mut headers = vec![("webhook-id", id), ("webhook-timestamp", now_s.to_string())];
    if !keys.is_empty() {
        headers.push(("webhook-signature", signatures.join(" ")));
    }
    headers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_secret_signs_the_id_the_time_and_the_body() {
        let keys =
            parse_secrets(&format!("whsec_{}\r\n{}\n", STANDARD.encode([1; 24]), STANDARD.encode([2; 32]))).unwrap();
        let event = Event::parse(Event::sample("warm", "a", "a1", "raised").to_string().as_bytes()).unwrap();
        let found = headers(event.webhook_id(None), "{}", &keys, 7_999);
        // Computed with Python's `hmac`.
        let signature =
            "v1,8u3CVGcuiahT6wXI133RrxXvc38lrSZvM9yUa+dlMFM= v1,v6/Xr7HTrBtS3rPFlesfIw+qBvZA44t7eUvc2asBVwA=";
        assert_eq!(Vec::from_iter(found.iter().map(|(_, value)| value)), ["a1-raised", "7", signature]);
        assert!(["", "whsec_c2hvcnQ=", "no base64!"].into_iter().all(|text| parse_secrets(text).is_none()));
    }
}
