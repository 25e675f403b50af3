//! The SASL login of a connection.

use std::time::{Duration, Instant};

use hotspare_os::task;
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use kafka_protocol::protocol::StrBytes;

use super::Shared;
use super::traffic::Writer;
use crate::auth::access::Settings;
use crate::error::RequestError;

impl Shared {
    /// Logs in if the listener uses SASL. Returns when to log in again, if the session has a lifetime.
    pub(super) async fn log_in(
        &self,
        writer: &mut Writer,
        settings: &Settings,
    ) -> Result<Option<Instant>, RequestError> {
        if !settings.has_login() {
            return Ok(None);
        }
        // The first login may wait for a token.
        let owned = settings.clone();
        let login = task::io().spawn_blocking(move || owned.login()).await;
        let mut login = login.map_err(|error| self.protocol_error(error))??;
        let address = &self.address;
        let wanted = login.mechanism().to_owned();
        let request = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_string(wanted.clone()));
        let response = self.call_first(writer, 1, &request).await?;
        let offered: Vec<_> = response.mechanisms.iter().map(|mechanism| &**mechanism).collect();
        settings.check_mechanism(address, &wanted, response.error_code, &offered)?;
        let mut challenge = None;
        let mut until = None;
        let begin = Instant::now();
        while let Some(message) =
            login.step(challenge.as_deref()).map_err(|error| settings.login_error(address, &error.to_string()))?
        {
            let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
            let response = self.call_first(writer, 1, &request).await?;
            if response.error_code != 0 {
                let text = login.refusal().or(response.error_message.as_deref()).unwrap_or_default();
                return Err(settings.login_error(address, text));
            }
            if let Ok(lifetime @ 1..) = u64::try_from(response.session_lifetime_ms) {
                // Re-authenticate at 80 % of the session lifetime, so that a slow request still completes.
                until = Some(begin + Duration::from_millis(lifetime) * 8 / 10);
            }
            challenge = Some(response.auth_bytes);
        }
        Ok(until)
    }
}
