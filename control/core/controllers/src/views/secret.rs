//! The view of a Secret.

use super::Content;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dhow_pki::{Identity, ServerCert};
use dhow_state::Object;
use std::sync::{Arc, OnceLock};

/// A Secret. Nothing is parsed until it is needed: few are the certificates of Gateways.
#[derive(Clone, Debug)]
pub(crate) struct Secret {
    object: Arc<Object>,
    has_key: OnceLock<bool>,
    content: OnceLock<Box<Content>>,
}

impl Secret {
    pub(super) fn read(object: &Arc<Object>) -> Self {
        Self { object: Arc::clone(object), has_key: OnceLock::new(), content: OnceLock::new() }
    }

    pub(crate) fn content(&self) -> &Content {
        self.content.get_or_init(|| Content::read(&self.object))
    }

    /// The value of a key as text; empty if it is missing.
    pub(crate) fn text(&self, key: &str) -> String {
        let bytes = self.object.part("data")[key].as_str().and_then(|encoded| STANDARD.decode(encoded).ok());
        String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned()
    }

    /// Whether it has a certificate and the key that belongs to it.
    pub(crate) fn has_key(&self) -> bool {
        let check =
            || ServerCert::new(&Identity { cert_pem: self.text("tls.crt"), key_pem: self.text("tls.key") }).is_ok();
        *self.has_key.get_or_init(check)
    }
}
