//! Unsigned tokens for test brokers, compatible with those of librdkafka.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Map, Value, json};

use super::{Token, extension};
use crate::properties::SettingError;

pub(super) const CONFIG: &str = "sasl.oauthbearer.config";

pub(super) fn token(config: &str, now_ms: i64) -> Result<Token, SettingError> {
    let invalid =
        |why: &str| SettingError::new(CONFIG, why, "write it like: principal=admin scope=role1,role2 lifeSeconds=600");
    let (mut principal_claim, mut scope_claim) = ("sub", "scope");
    let (mut principal, mut scope, mut life_s) = (None, None, 3600);
    let mut extensions = Vec::new();
    for pair in config.split_ascii_whitespace() {
        match pair.split_once('=') {
            Some((_, "")) | None => return Err(invalid("each entry must have the form name=value")),
            Some(("principalClaimName", name)) => principal_claim = name,
            Some(("principal", name)) => principal = Some(name),
            Some(("scopeClaimName", name)) => scope_claim = name,
            Some(("scope", names)) => scope = Some(names),
            Some(("lifeSeconds", text)) => {
                life_s = text.parse::<u32>().map_err(|_| invalid("lifeSeconds must be an integer"))?.into();
            }
            Some((name, _)) if name.starts_with("extension_") => {
                extensions.push(extension(CONFIG, &pair["extension_".len()..])?);
            }
            Some(_) => return Err(invalid("the value has an unknown key")),
        }
    }
    let principal = principal.ok_or_else(|| invalid("it has no principal"))?.to_owned();
    let now_s = now_ms / 1000;
    let mut claims = Map::from_iter([("iat".to_owned(), json!(now_s)), ("exp".to_owned(), json!(now_s + life_s))]);
    claims.insert(principal_claim.to_owned(), json!(principal));
    if let Some(scope) = scope {
        claims.insert(scope_claim.to_owned(), scope.split(',').collect());
    }
    let encode = |part: Value| URL_SAFE_NO_PAD.encode(part.to_string());
    let value = format!("{}.{}.", encode(json!({ "alg": "none" })), encode(claims.into()));
    Ok(Token { value, expires_ms: (now_s + life_s) * 1000, principal, extensions })
}
