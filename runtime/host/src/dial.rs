//! The connections that the host opens for a program: HTTP, databases and brokers. They use the Pod's network, so that
//! Service names and network policies apply.

pub(crate) mod route;

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use dhow_outbound::{DIRECT_HEAD_START, Proxies, prefer};
use dhow_switch::{NetError, PodNet, Stream};
use dhow_tasks::BoxFuture;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::dial::route::{AGE_VARIABLE, Route};
use crate::grants::Grants;
use crate::tls::{ClientCertificate, Trust, explain_tls};

/// The time limit for a connection, and again for its TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The reason in [`DialError::Tls`] for a server that does not answer.
pub(crate) const HANDSHAKE_TIMED_OUT: &str = "timed out";

/// A failed connection attempt.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    #[error("`{0}` is not in the component's `allowed_outbound_hosts`")]
    NotAllowed(String),
    #[error("connecting to `{0}` failed: {1}")]
    Net(String, NetError),
    #[error(
        "connecting to `{0}` failed: connection refused; that address is the Pod itself, so use the name of a Service, or `host.dhow.internal` with `--allow-loopback-port` of `dhow up` or `dhow agent`"
    )]
    OwnLoopback(String),
    #[error("connecting to `{0}` timed out")]
    TimedOut(String),
    #[error("the TLS handshake with `{0}` failed: {1}")]
    Tls(String, String),
    /// The errors of the direct attempt and of the one through the proxy.
    #[error("{0}; through HTTPS_PROXY: {1}")]
    Proxied(Box<DialError>, String),
    #[error("`{AGE_VARIABLE}` must be a duration between `0s` and `24h`")]
    InvalidAge,
}

/// Opens connections for one program.
#[derive(Clone)]
pub struct Dialer {
    pub net: PodNet,
    pub trust: Trust,
    pub(crate) certificate: Option<Arc<ClientCertificate>>,
    pub grants: Arc<Grants>,
    /// The age after which a pooled connection is not reused. `None` if the container's setting is invalid.
    pub(crate) age_max: Option<Duration>,
}

impl Dialer {
    /// Checks an address that the guest chose. Call it before taking a connection from a pool, too.
    pub fn check(&self, scheme: &str, host: &str, port: u16) -> Result<(), DialError> {
        match self.grants.allows_host(scheme, host, port) {
            true => Ok(()),
            false => Err(DialError::NotAllowed(format!("{scheme}://{host}:{port}"))),
        }
    }

    /// Connects to an address that has passed [`Self::check`], or that the Pod's configuration names.
    pub async fn connect(&self, host: &str, port: u16) -> Result<(Stream, Route), DialError> {
        let age_max = self.age_max.ok_or(DialError::InvalidAge)?;
        let reached = reach(host, port, self.net.connect_host(host, port), Instant::now() + CONNECT_TIMEOUT).await;
        let stream = self.count(host, port, reached)?;
        let route = Route::new(self.net.clone(), host, &stream, age_max);
        Ok((stream, route))
    }

    /// The same for a protocol that begins with TLS, which can pass the node's proxy.
    pub async fn connect_tls(&self, host: &str, port: u16) -> Result<(TlsStream<Stream>, Route), DialError> {
        let age_max = self.age_max.ok_or(DialError::InvalidAge)?;
        let config = self.tls_config().await.map_err(|reason| DialError::Tls(host.to_owned(), reason))?;
        let direct = Box::pin(self.net.connect_host(host, port));
        let deadline = Instant::now() + 2 * CONNECT_TIMEOUT;
        let secured = self.secure((host, port), direct, Arc::new(config), deadline).await;
        let stream = self.count(host, port, secured)?;
        let route = Route::new(self.net.clone(), host, stream.get_ref().0, age_max);
        Ok((stream, route))
    }

    /// Notes the result of a connection in the container's record.
    fn count<T>(&self, host: &str, port: u16, result: Result<T, DialError>) -> Result<T, DialError> {
        let error = result.as_ref().err().map(|error| -> &dyn std::fmt::Display {
            if let DialError::Net(_, cause) = error { cause } else { error }
        });
        self.net.count_dial(host, port, error);
        result
    }

    /// Opens a TLS connection as the agent does: by `direct`, or through `HTTPS_PROXY` if that fails or is slow. `config`
    /// must verify the server's name.
    pub(crate) async fn secure(
        &self,
        (host, port): (&str, u16),
        direct: BoxFuture<'_, Result<Stream, NetError>>,
        config: Arc<ClientConfig>,
        deadline: Instant,
    ) -> Result<TlsStream<Stream>, DialError> {
        let start_tls = |stream| handshake_until(config.clone(), host, stream, deadline);
        let direct = Box::pin(async { start_tls(reach(host, port, direct, deadline).await?).await });
        let Some(proxy) = Proxies::system().for_host(true, host, port) else { return direct.await };
        // The error is `None` if the proxy is not for this host.
        let proxied = async {
            let tunnel = timeout_at(deadline, self.net.connect_through(proxy, host, port)).await;
            let stream = tunnel.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
            let stream = stream.map_err(|error| Some(error.to_string()))?.ok_or(None)?;
            start_tls(stream).await.map_err(|error| Some(error.to_string()))
        };
        prefer(direct, DIRECT_HEAD_START, Box::pin(proxied)).await.map_err(|errors| match errors {
            (direct, Some(proxied)) => DialError::Proxied(Box::new(direct), proxied),
            (direct, None) => direct,
        })
    }

    /// TLS settings with the container's CAs and client certificate, which offer HTTP/2 and HTTP/1.1.
    pub(crate) async fn https_config(&self) -> Result<Arc<ClientConfig>, String> {
        let config = self.trust.client_config().await?;
        match &self.certificate {
            Some(certificate) => certificate.clone().add_to(config).await,
            None => Ok(config),
        }
    }

    /// The same without ALPN.
    pub async fn tls_config(&self) -> Result<ClientConfig, String> {
        let mut config = ClientConfig::clone(&*self.https_config().await?);
        config.alpn_protocols.clear();
        Ok(config)
    }

    /// The host's path to the key of the client certificate. Programs with the same path have the same identity.
    pub fn client_key_file(&self) -> Option<PathBuf> {
        self.certificate.as_ref()?.key_file()
    }

    /// Starts TLS on a connection, and verifies that the server's certificate is valid for `host`.
    pub async fn start_tls<S>(&self, host: &str, stream: S) -> Result<TlsStream<S>, DialError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let config = self.tls_config().await.map_err(|reason| DialError::Tls(host.to_owned(), reason))?;
        handshake(config, host, stream).await
    }
}

/// Waits for a direct connection to `host`.
pub(crate) async fn reach(
    host: &str,
    port: u16,
    connecting: impl Future<Output = Result<Stream, NetError>>,
    deadline: Instant,
) -> Result<Stream, DialError> {
    match timeout_at(deadline, connecting).await {
        Ok(Err(NetError::Refused)) if is_loopback(host) => Err(DialError::OwnLoopback(format!("{host}:{port}"))),
        Ok(connected) => connected.map_err(|error| DialError::Net(format!("{host}:{port}"), error)),
        Err(_) => Err(DialError::TimedOut(format!("{host}:{port}"))),
    }
}

/// Starts TLS on a connection with these settings.
pub async fn handshake<S>(config: ClientConfig, host: &str, stream: S) -> Result<TlsStream<S>, DialError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    handshake_until(Arc::new(config), host, stream, Instant::now() + CONNECT_TIMEOUT).await
}

async fn handshake_until<S>(
    config: Arc<ClientConfig>,
    host: &str,
    stream: S,
    deadline: Instant,
) -> Result<TlsStream<S>, DialError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let failed = |reason: String| DialError::Tls(host.to_owned(), reason);
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(|e| failed(e.to_string()))?;
    match timeout_at(deadline, TlsConnector::from(config).connect(name, stream)).await {
        Ok(connected) => connected.map_err(|error| failed(explain_tls(&error))),
        Err(_) => Err(failed(HANDSHAKE_TIMED_OUT.to_owned())),
    }
}

fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}
