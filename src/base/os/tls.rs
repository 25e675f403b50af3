//! The cryptography provider of all TLS connections.

use std::sync::{Arc, LazyLock};

use rustls::crypto::CryptoProvider;

static PROVIDER: LazyLock<Arc<CryptoProvider>> =
    LazyLock::new(|| Arc::new(rustls::crypto::aws_lc_rs::default_provider()));

#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    PROVIDER.clone()
}
