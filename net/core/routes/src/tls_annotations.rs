//! The ingress-nginx annotations for client certificates (`auth-tls-*`) and for TLS to backends (`proxy-ssl-*`).

use crate::guards::{Closes, is_off};
use crate::{ClientCheck, ClientMode, ObjectName, Protocol, ServerCheck, Source, UpstreamTls};
use dhow_net_types::ServiceId;
use std::sync::Arc;

/// The values of these annotations.
#[derive(Clone, Debug, Default)]
pub(crate) struct TlsAnnotations {
    client_authorities: Option<ObjectName>,
    /// `Some(None)` if verification is turned off.
    client_mode: Option<Option<ClientMode>>,
    client_depth: Option<usize>,
    passes_certificate: bool,
    backend_secret: Option<ObjectName>,
    verifies_backend: bool,
    backend_name: Option<String>,
}

/// The verifications that an Ingress has not turned off.
#[derive(Clone, Copy)]
pub(crate) struct Verifies {
    clients: bool,
    backends: bool,
}

impl Verifies {
    /// From the values of `auth-tls-verify-client` and `proxy-ssl-verify`.
    pub(crate) fn read(client_check: &str, backend_check: &str) -> Self {
        Self { clients: client_check != "off", backends: !backend_check.is_empty() && !is_off(backend_check) }
    }

    /// The routes that an invalid value of an annotation closes.
    pub(crate) fn closes(self, name: &str) -> Closes {
        match name {
            "auth-tls-secret" | "auth-tls-verify-client" | "auth-tls-verify-depth" if self.clients => Closes::Hosts,
            "proxy-ssl-secret" | "proxy-ssl-verify" | "proxy-ssl-name" if self.backends => Closes::Paths,
            _ => Closes::Nothing,
        }
    }
}

impl TlsAnnotations {
    /// Takes one annotation: `None` if it is none of these, else whether its value is valid.
    pub(crate) fn take(&mut self, namespace: &str, name: &str, value: &str) -> Option<bool> {
        // A Secret of another namespace is not the Ingress's to use.
        let secret = || match value.split_once('/') {
            Some((of, name)) => (of == namespace && is_name(name)).then(|| ObjectName::new(namespace, name)),
            None => is_name(value).then(|| ObjectName::new(namespace, value)),
        };
        let mode = match value {
            "on" => Some(Some(ClientMode::Required)),
            "optional" => Some(Some(ClientMode::Optional)),
            "optional_no_ca" => Some(Some(ClientMode::Insecure)),
            "off" => Some(None),
            _ => None,
        };
        let taken = match name {
            "auth-tls-secret" => secret().map(|secret| self.client_authorities = Some(secret)),
            "auth-tls-verify-client" => mode.map(|mode| self.client_mode = Some(mode)),
            "auth-tls-verify-depth" => value.parse().ok().map(|depth| self.client_depth = Some(depth)),
            "auth-tls-pass-certificate-to-upstream" => value.parse().ok().map(|on| self.passes_certificate = on),
            "proxy-ssl-secret" => secret().map(|secret| self.backend_secret = Some(secret)),
            "proxy-ssl-verify" => (value == "on" || is_off(value)).then(|| self.verifies_backend = value == "on"),
            "proxy-ssl-name" => is_name(value).then(|| self.backend_name = Some(value.to_owned())),
            _ => return None,
        };
        // Charts often write an empty value for a setting that is not used.
        Some(taken.is_some() || value.is_empty())
    }

    /// The annotation that the others need in order to verify anything, if it is missing.
    pub(crate) fn missing(&self) -> Option<&'static str> {
        let lacks_client = self.client_mode.flatten().is_some() && self.client_authorities.is_none();
        let lacks_backend = self.verifies_backend && self.backend_secret.is_none();
        lacks_client.then_some("auth-tls-secret").or(lacks_backend.then_some("proxy-ssl-secret"))
    }

    pub(crate) fn client_check(&self) -> Option<Arc<ClientCheck>> {
        Some(Arc::new(ClientCheck {
            authorities: vec![Source::secret(self.client_authorities.clone()?)],
            mode: self.client_mode.unwrap_or(Some(ClientMode::Required))?,
            depth_max: self.client_depth.unwrap_or(1),
            passes_certificate: self.passes_certificate,
        }))
    }

    /// The settings for a backend. They have no effect without TLS.
    pub(crate) fn upstream(&self, service: &ServiceId, protocol: Protocol) -> UpstreamTls {
        let Some(secret) =
            self.backend_secret.as_ref().filter(|_| matches!(protocol, Protocol::Https | Protocol::Declared))
        else {
            return UpstreamTls::default();
        };
        let check = self.verifies_backend.then(|| ServerCheck {
            name: self.backend_name.clone().unwrap_or_else(|| format!("{}.{}.svc", service.name, service.namespace)),
            authorities: vec![Source::secret(secret.clone())],
            ..ServerCheck::default()
        });
        let checks = check.map(|check| (String::new(), Arc::new(check))).into_iter().collect();
        UpstreamTls { checks, client_key: Some(secret.clone()) }
    }
}

fn is_name(text: &str) -> bool {
    (1..=253).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte))
}
