//! Query parameters. Unknown names are rejected, so that a misspelled filter does not return everything.

use std::str::FromStr;

use axum::extract::Query;
use axum::http::Uri;
use hotspare_api::openapi::Parameter;

use super::error::HttpError;

pub(super) struct Parameters(pub(super) Vec<(String, String)>);

impl Parameters {
    pub(super) fn of(uri: &Uri) -> Result<Self, HttpError> {
        let Query(all) = Query::try_from_uri(uri)
            .map_err(|_| HttpError::bad_request("the part after \"?\" is not of the form name=value&name=value"))?;
        Ok(Self(all))
    }

    /// Rejects unknown and repeated parameters.
    pub(super) fn only(self, known: &[Parameter]) -> Result<Self, HttpError> {
        let known: Vec<_> = known.iter().map(|(name, ..)| *name).collect();
        for (index, (name, _)) in self.0.iter().enumerate() {
            if !known.contains(&name.as_str()) {
                return Err(HttpError::bad_request(format!(
                    "unknown parameter \"{name}\"; this route accepts: {}",
                    known.join(", ")
                )));
            }
            if self.0.iter().take(index).any(|(before, _)| before == name) {
                return Err(HttpError::bad_request(format!("parameter \"{name}\" is given twice")));
            }
        }
        Ok(self)
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.all(name).next()
    }

    /// Whether a flag is present. The values `false` and `0` turn it off.
    pub(super) fn flag(&self, name: &str) -> bool {
        self.text(name).is_some_and(|value| !matches!(value, "false" | "0"))
    }

    pub(super) fn all<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// Parses a parameter. `what` describes the expected form in the error message.
    pub(super) fn parse<T: FromStr>(&self, name: &str, what: &str) -> Result<Option<T>, HttpError> {
        let read = |text: &str| {
            text.parse()
                .map_err(|_| HttpError::bad_request(format!("parameter \"{name}\" is \"{text}\"; write {what}")))
        };
        self.text(name).map(read).transpose()
    }
}
