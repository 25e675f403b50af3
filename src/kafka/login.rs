//! Logins at the brokers (SASL): what is sent, and what the answers must be. Who has the connection makes Kafka's frames.

use std::fmt;

use scram::{Hash, Scram};

use crate::oauth;
use crate::oauth::Token;
use crate::setting::{Properties, SettingError, required, text};

mod scram;
#[cfg(test)]
mod tests;

/// One login on one connection.
pub(super) struct Login {
    mechanism: &'static str,
    exchange: Exchange,
    refusal: Option<String>,
}

enum Exchange {
    /// One message says all; what follows it is the broker's word.
    Plain(Vec<u8>),
    Bearer(Vec<u8>),
    Scram(Box<Scram>),
    Over,
}

/// Why a login failed, though the broker did not refuse it by an error of Kafka's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum LoginError {
    /// The broker has told it within the exchange.
    #[error(
        "the broker refuses the login: {0}. Repair: set sasl.username and sasl.password as they were given to the broker"
    )]
    Refused(String),
    /// It is no broker that knows the password, or it is broken.
    #[error(
        "the broker's answer to the login cannot be right: {0}. Repair: check that bootstrap.servers names your brokers"
    )]
    Wrong(&'static str),
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("mechanism", &self.mechanism).finish_non_exhaustive()
    }
}

impl Login {
    /// By the mechanism of the properties. With OAUTHBEARER it may ask a server for a token, and blocks.
    pub(super) fn begin(properties: &Properties) -> Result<Login, SettingError> {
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
                let why = "hotspare does not speak this mechanism";
                let repair =
                    "use PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER, which a broker can offer beside others";
                return Err(SettingError::new(name, why, repair).showing(other));
            }
        };
        Ok(Login { mechanism, exchange, refusal: None })
    }

    /// Its name in SaslHandshake.
    pub(super) fn mechanism(&self) -> &str {
        self.mechanism
    }

    /// What is sent next, after the broker's last message; none of it begins the exchange. Nothing to send: it is over, and
    /// the broker has taken the login.
    pub(super) fn step(&mut self, challenge: Option<&[u8]>) -> Result<Option<Vec<u8>>, LoginError> {
        match (&mut self.exchange, challenge) {
            (Exchange::Plain(first) | Exchange::Bearer(first), None) => Ok(Some(std::mem::take(first))),
            (Exchange::Plain(_) | Exchange::Over, _) => Ok(None),
            (Exchange::Bearer(_), Some(challenge)) => match (&self.refusal, challenge) {
                (Some(refusal), _) => Err(LoginError::Refused(refusal.clone())),
                (None, []) => Ok(None),
                (None, error) => {
                    self.refusal = Some(String::from_utf8_lossy(error).into_owned());
                    // RFC 7628: the broker closes the exchange only after this.
                    Ok(Some(vec![1]))
                }
            },
            (Exchange::Scram(scram), challenge) => {
                let next = scram.step(challenge)?;
                if next.is_none() {
                    self.exchange = Exchange::Over;
                }
                Ok(next)
            }
        }
    }

    /// Why the broker refuses the token: it tells that before Kafka's error comes, which says less.
    pub(super) fn refusal(&self) -> Option<&str> {
        self.refusal.as_deref()
    }
}

/// The first message of RFC 7628.
fn bearer(token: &Token) -> Vec<u8> {
    let extensions: String = token.extensions.iter().map(|(name, value)| format!("{name}={value}\x01")).collect();
    format!("n,,\x01auth=Bearer {}\x01{extensions}\x01", token.value).into_bytes()
}
