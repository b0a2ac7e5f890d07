//! Connects and authenticates as the selected context of a kubeconfig says.

use super::Selected;
use super::credentials::{Credential, Renewing, Source, bearer};
use super::file::User;
use super::plugin::Plugin;
use super::proxy::Proxy;
use crate::dial::dial_named;
use crate::profile::{Profile, Stream};
use crate::target::{Server, Tls};
use crate::{Client, ClientError, Config, escape};
use dhow_pki::{Identity, PkiError, Trust, foreign_client_config};
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, header};
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls_pki_types::{CertificateDer, ServerName};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio_rustls::TlsConnector;

pub(super) struct UserProfile {
    roots: Roots,
    server_name: Option<ServerName<'static>>,
    proxy: Option<Proxy>,
    impersonation: HeaderMap,
    source: Option<Arc<Renewing>>,
    /// The source's credential that this client uses.
    used: Mutex<Arc<Credential>>,
}

enum Roots {
    Given(String),
    System(Vec<CertificateDer<'static>>),
    Unverified,
}

impl UserProfile {
    pub(super) fn new(selected: &Selected) -> Result<Self, String> {
        let Selected { config, cluster, user, user_dir, .. } = selected;
        let token =
            config.token.as_deref().map(|token| bearer(token).ok_or("`token` has invalid characters")).transpose()?;
        let source = match (user.token_file.get(), &user.exec) {
            (Some(file), _) => Some(Source::File { path: user_dir.join(file), fallback: token }),
            (None, Some(exec)) if token.is_none() && config.identity.is_none() => {
                Some(Source::Plugin(Box::new(Plugin::new(exec, selected)?)))
            }
            _ => None,
        };
        let server_name = cluster.tls_server_name.get().map(|name| {
            ServerName::try_from(name.to_owned()).map_err(|_| format!("`tls-server-name` is not a host name: `{name}`"))
        });
        // The URL is not quoted, because it may have a password.
        let bad_proxy = "`proxy-url` must be SCHEME://[USER:PASSWORD@]HOST[:PORT], with http, https or socks5";
        Ok(Self {
            roots: match &config.ca_pem {
                Some(pem) => Roots::Given(pem.clone()),
                None if cluster.insecure_skip_tls_verify == Some(true) => Roots::Unverified,
                None => Roots::System(dhow_http::system_roots()),
            },
            server_name: server_name.transpose()?,
            proxy: cluster.proxy_url.get().map(|url| Proxy::parse(url).ok_or(bad_proxy)).transpose()?,
            impersonation: impersonation(user)?,
            source: source.map(Renewing::of),
            used: Mutex::default(),
        })
    }

    pub(super) fn into_client(self, config: Config) -> Result<Client, ClientError> {
        let tls = self.tls(config.identity.as_ref())?;
        let source = self.source.clone();
        let client = Client::assemble(config, tls, Some(Arc::new(self)))?;
        source.map(|source| source.renew()).transpose().map_err(ClientError::Credential)?;
        Ok(client)
    }

    fn tls(&self, identity: Option<&Identity>) -> Result<Tls, PkiError> {
        let trust = match &self.roots {
            Roots::Given(pem) => Trust::Bundle(pem.as_bytes()),
            Roots::System(roots) => Trust::Authorities(roots),
            Roots::Unverified => Trust::Anybody,
        };
        let config = |identity| foreign_client_config(trust, identity, &["h2"]).map(Arc::new);
        Ok(Tls { own: config(identity)?, of_bearers: config(None)? })
    }
}

impl Profile for UserProfile {
    fn dial<'a>(
        &'a self,
        server: &'a Server,
        tls: Arc<ClientConfig>,
        timeout: Duration,
    ) -> BoxFuture<'a, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            let name = self.server_name.clone().map_or_else(|| ServerName::try_from(server.host.clone()), Ok);
            let name = name.map_err(io::Error::other)?;
            let Some(proxy) = &self.proxy else {
                let stream = dial_named(name, (server.host.as_str(), server.port), tls, timeout).await?;
                return Ok(Box::new(stream) as Box<dyn Stream>);
            };
            let stream = tokio::time::timeout(timeout, proxy.connect(server)).await??;
            let stream = tokio::time::timeout(timeout, TlsConnector::from(tls).connect(name, stream)).await??;
            Ok(Box::new(stream) as Box<dyn Stream>)
        })
    }

    fn renew<'a>(&'a self, client: &'a Client) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let Some(source) = self.source.clone() else { return Ok(()) };
            let new = match source.valid() {
                Some(valid) => Ok(valid),
                // A login goes on even if this request is dropped.
                None => {
                    tokio::task::spawn_blocking(move || source.renew()).await.unwrap_or_else(|err| Err(err.to_string()))
                }
            };
            let new = new.map_err(ClientError::Credential)?;
            let mut used = self.used.lock();
            if new.identity.as_ref().map(|it| &it.cert_pem) != used.identity.as_ref().map(|it| &it.cert_pem) {
                let tls = self.tls(new.identity.as_ref())?;
                client.target_mut().set_tls(tls);
            }
            *used = new;
            Ok(())
        })
    }

    fn sign(&self, headers: &mut HeaderMap) {
        headers.extend(self.impersonation.clone());
        if let Some(value) = &self.used.lock().authorization {
            headers.insert(header::AUTHORIZATION, value.clone());
        }
    }

    fn reject(&self, sent: Option<&HeaderValue>) {
        if let Some(source) = &self.source {
            source.reject(sent);
        }
    }
}

fn impersonation(user: &User) -> Result<HeaderMap, String> {
    let mut fields = Vec::new();
    fields.extend(user.as_uid.get().map(|uid| ("uid".to_owned(), uid)));
    fields.extend(user.as_groups.iter().flatten().map(|group| ("group".to_owned(), group.as_str())));
    for (key, values) in user.as_user_extra.iter().flatten() {
        fields.extend(values.iter().map(|value| (format!("extra-{}", escape(key)), value.as_str())));
    }
    match user.as_name.get() {
        Some(name) => fields.push(("user".to_owned(), name)),
        None if fields.is_empty() => {}
        None => return Err("impersonation needs a user: set `as`, or pass --as".to_owned()),
    }
    let header = |(field, value): (String, &str)| {
        let name = HeaderName::try_from(format!("impersonate-{field}")).ok();
        name.zip(HeaderValue::from_bytes(value.as_bytes()).ok())
            .ok_or_else(|| format!("the {field} to impersonate has invalid characters"))
    };
    fields.into_iter().map(header).collect()
}
