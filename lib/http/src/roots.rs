//! The certificate authorities that this machine trusts.

use rustls::pki_types::CertificateDer;
use std::fs::Metadata;
use std::path::Path;

/// The paths at which Linux distributions keep their CA bundle.
const BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Loads the system's CA certificates, or those that `SSL_CERT_FILE` and `SSL_CERT_DIR` name. Blocks, and reads them
/// again on every call. Unreadable ones are logged and skipped.
pub fn system_roots() -> Vec<CertificateDer<'static>> {
    let found = rustls_native_certs::load_native_certs();
    for error in &found.errors {
        tracing::warn!(%error, "failed to load a system CA certificate");
    }
    found.certs
}

/// Finds the distribution's CA bundle, for callers that reload it when its metadata changes. Ignores the environment.
pub fn system_bundle() -> Option<(&'static Path, Metadata)> {
    BUNDLES.into_iter().map(Path::new).find_map(|path| Some((path, path.metadata().ok()?)))
}
