//! The SASL message exchanges. The connection wraps these messages in Kafka requests.

use std::fmt;

use scram::{Hash, Scram};

use super::oauth;
use super::oauth::Token;
use crate::properties::{Properties, SettingError, required, text};

mod scram;
#[cfg(test)]
mod tests;

pub(crate) struct Login {
    mechanism: &'static str,
    exchange: Exchange,
    refusal: Option<String>,
}

enum Exchange {
    Plain(Vec<u8>),
    Bearer(Vec<u8>),
    Scram(Box<Scram>),
    Complete,
}

/// A SASL failure that is not reported by a Kafka error code.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LoginError {
    #[error(
        "SASL authentication failed: {0}. Repair: set sasl.username and sasl.password to the credentials configured \
         in Kafka"
    )]
    Refused(String),
    /// The server does not know the password or violates the protocol.
    #[error("the broker's SASL response is invalid: {0}. Repair: check that bootstrap.servers names your brokers")]
    InvalidResponse(&'static str),
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("mechanism", &self.mechanism).finish_non_exhaustive()
    }
}

impl Login {
    /// Starts an exchange with the configured mechanism. OAUTHBEARER may block to request a token.
    pub(crate) fn begin(properties: &Properties) -> Result<Login, SettingError> {
        let name = if text(properties, "sasl.mechanism").is_some() { "sasl.mechanism" } else { "sasl.mechanisms" };
        let wanted = text(properties, name).unwrap_or("GSSAPI");
        let by_password = || {
            let user = required(properties, "sasl.username", wanted)?;
            Ok::<_, SettingError>((user, required(properties, "sasl.password", wanted)?))
        };
        let by_scram = |hash| {
            let (user, password) = by_password()?;
            Ok::<_, SettingError>(Exchange::Scram(Box::new(Scram::new(hash, user, password, scram::nonce()))))
        };
        let (mechanism, exchange) = match wanted {
            "PLAIN" => {
                let (user, password) = by_password()?;
                ("PLAIN", Exchange::Plain(format!("\0{user}\0{password}").into_bytes()))
            }
            "SCRAM-SHA-256" => ("SCRAM-SHA-256", by_scram(Hash::Sha256)?),
            "SCRAM-SHA-512" => ("SCRAM-SHA-512", by_scram(Hash::Sha512)?),
            "OAUTHBEARER" => ("OAUTHBEARER", Exchange::Bearer(bearer(&oauth::token(properties)?))),
            other => {
                let why = "hotspare does not support this mechanism";
                let repair = "use PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER, which a broker can enable alongside \
                     other mechanisms";
                return Err(SettingError::new(name, why, repair).with_value(other));
            }
        };
        Ok(Login { mechanism, exchange, refusal: None })
    }

    /// The mechanism name for `SaslHandshake`.
    pub(crate) fn mechanism(&self) -> &str {
        self.mechanism
    }

    /// Returns the next message to send, or `None` once the client is authenticated. The first call has no challenge.
    pub(crate) fn step(&mut self, challenge: Option<&[u8]>) -> Result<Option<Vec<u8>>, LoginError> {
        match (&mut self.exchange, challenge) {
            (Exchange::Plain(first) | Exchange::Bearer(first), None) => Ok(Some(std::mem::take(first))),
            (Exchange::Plain(_) | Exchange::Complete, _) => Ok(None),
            (Exchange::Bearer(_), Some(challenge)) => match (&self.refusal, challenge) {
                (Some(refusal), _) => Err(LoginError::Refused(refusal.clone())),
                (None, []) => Ok(None),
                (None, error) => {
                    self.refusal = Some(String::from_utf8_lossy(error).into_owned());
                    // RFC 7628 requires the client to acknowledge a rejected token with 0x01. The broker then fails the exchange.
                    Ok(Some(vec![1]))
                }
            },
            (Exchange::Scram(scram), challenge) => {
                let next = scram.step(challenge)?;
                if next.is_none() {
                    self.exchange = Exchange::Complete;
                }
                Ok(next)
            }
        }
    }

    /// The broker's reason for rejecting the token, which has more detail than the Kafka error that follows.
    pub(crate) fn refusal(&self) -> Option<&str> {
        self.refusal.as_deref()
    }
}

/// Builds the initial client response of OAUTHBEARER (RFC 7628).
fn bearer(token: &Token) -> Vec<u8> {
    let extensions: String = token.extensions.iter().map(|(name, value)| format!("{name}={value}\x01")).collect();
    format!("n,,\x01auth=Bearer {}\x01{extensions}\x01", token.value).into_bytes()
}
