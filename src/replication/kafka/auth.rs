//! Encryption and authentication of broker connections.

pub(crate) mod access;
pub(crate) mod oauth;
mod sasl;
pub(crate) mod tls;
