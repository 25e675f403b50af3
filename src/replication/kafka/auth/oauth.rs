//! OAUTHBEARER tokens: from a token endpoint, from a file that another program refreshes, or unsecured for tests.

use std::fmt;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hotspare_os::wall_clock_ms;
use serde_json::Value;

use crate::properties::{Properties, SettingError, flag, read_file, required, text};

mod server;
#[cfg(test)]
mod tests;
mod unsecured;

const URL: &str = "sasl.oauthbearer.token.endpoint.url";
/// The assumed lifetime of a token without an expiry. librdkafka requests a new token before this time ends.
const DEFAULT_LIFETIME_MS: i64 = 5 * 60 * 1000;

#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    pub value: String,
    /// When the token expires, as Unix time in milliseconds.
    pub expires_ms: i64,
    pub principal: String,
    /// The names and values of the SASL extensions to send with the token.
    pub extensions: Vec<(String, String)>,
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token")
            .field("principal", &self.principal)
            .field("expires_ms", &self.expires_ms)
            .finish_non_exhaustive()
    }
}

/// Returns a valid token. May block to request one from the token endpoint.
pub fn token(properties: &Properties) -> Result<Token, SettingError> {
    if let Some(path) = text(properties, URL).and_then(|url| url.strip_prefix("file:")) {
        return from_file(properties, path.strip_prefix("//").unwrap_or(path));
    }
    const METHOD: &str = "sasl.oauthbearer.method";
    match text(properties, METHOD).map(str::to_ascii_lowercase).as_deref() {
        Some("oidc") => server::token(properties),
        None | Some("default") if flag(properties, "enable.sasl.oauthbearer.unsecure.jwt", false)? => {
            unsecured::token(required(properties, unsecured::CONFIG, "an unsecured token")?, wall_clock_ms())
        }
        None | Some("default") => Err(SettingError::new(
            METHOD,
            "OAUTHBEARER has no source of tokens",
            "set it to oidc, and set client.id, client.secret and token.endpoint.url; or read the token from a file: \
             sasl.oauthbearer.token.endpoint.url = \"file:///path\"",
        )),
        Some(other) => Err(SettingError::new(METHOD, "there is no such method", "write oidc").with_value(other)),
    }
}

fn from_file(properties: &Properties, path: &str) -> Result<Token, SettingError> {
    let bytes = read_file(URL, Path::new(path))?;
    let value = String::from_utf8_lossy(&bytes).trim().to_owned();
    if !is_token(&value) {
        let repair = "write only the token to the file, and replace the file atomically";
        return Err(SettingError::new(URL, "there is no token in this file", repair).with_value(path));
    }
    let claims = Claims::of(&value);
    Ok(Token {
        expires_ms: claims.expires_ms.unwrap_or_else(|| wall_clock_ms() + DEFAULT_LIFETIME_MS),
        principal: claims.subject.unwrap_or_else(|| "token".to_owned()),
        extensions: extensions(properties)?,
        value,
    })
}

/// The claims of a JWT. They are not verified here, because the broker does that.
#[derive(Default)]
struct Claims {
    expires_ms: Option<i64>,
    subject: Option<String>,
}

impl Claims {
    fn of(token: &str) -> Claims {
        let payload = token.split('.').nth(1).and_then(|part| URL_SAFE_NO_PAD.decode(part).ok());
        let Some(claims) = payload.and_then(|payload| serde_json::from_slice::<Value>(&payload).ok()) else {
            return Claims::default();
        };
        #[allow(clippy::cast_possible_truncation, reason = "real expiry times fit")]
        let expires_ms = claims["exp"].as_f64().map(|seconds| (seconds * 1000.0) as i64);
        Claims { expires_ms, subject: claims["sub"].as_str().map(str::to_owned) }
    }
}

/// Allows only the characters of RFC 6750. Others could terminate the SASL message early.
fn is_token(value: &str) -> bool {
    !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~+/=".contains(&byte))
}

fn extensions(properties: &Properties) -> Result<Vec<(String, String)>, SettingError> {
    const PROPERTY: &str = "sasl.oauthbearer.extensions";
    let pairs = text(properties, PROPERTY).into_iter().flat_map(|text| text.split(',')).map(str::trim);
    pairs.filter(|pair| !pair.is_empty()).map(|pair| extension(PROPERTY, pair)).collect()
}

/// Parses and validates a SASL extension of the form `name=value`.
fn extension(property: &'static str, pair: &str) -> Result<(String, String), SettingError> {
    match pair.split_once('=') {
        Some((name, value))
            if !name.is_empty()
                && name != "auth"
                && name.bytes().all(|byte| byte.is_ascii_alphabetic())
                && !value.contains(|char: char| char.is_control()) =>
        {
            Ok((name.to_owned(), value.to_owned()))
        }
        _ => Err(SettingError::new(
            property,
            "an extension must be name=value, with an alphabetic name other than auth",
            "write it as name=value",
        )),
    }
}
