//! Connections from the host's database and broker clients. They use the Pod's network, so that Service names and
//! network policies apply.

pub(crate) mod route;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use dhow_switch::{NetError, PodNet, Stream};
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::dial::route::{AGE_VARIABLE, Route};
use crate::grants::Grants;
use crate::tls::Trust;

/// The time limit for a connection, and again for its TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A failed connection attempt.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    #[error("`{0}` is not in the component's `allowed_outbound_hosts`")]
    NotAllowed(String),
    #[error("connecting to `{0}` failed: {1}")]
    Net(String, NetError),
    #[error(
        "connecting to `{0}` failed: connection refused; that address is the Pod itself, so use the name of a Service, or `host.dhow.internal` with `dhow up --allow-loopback-port`"
    )]
    OwnLoopback(String),
    #[error("connecting to `{0}` timed out")]
    TimedOut(String),
    #[error("the TLS handshake with `{0}` failed: {1}")]
    Tls(String, String),
    #[error("`{AGE_VARIABLE}` must be a duration between `0s` and `24h`")]
    InvalidAge,
}

/// Opens connections for one program.
#[derive(Clone)]
pub struct Dialer {
    pub net: PodNet,
    pub trust: Trust,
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
        let stream = match tokio::time::timeout(CONNECT_TIMEOUT, self.net.connect_host(host, port)).await {
            Ok(Err(NetError::Refused)) if is_loopback(host) => Err(DialError::OwnLoopback(format!("{host}:{port}"))),
            Ok(connected) => connected.map_err(|error| DialError::Net(format!("{host}:{port}"), error)),
            Err(_) => Err(DialError::TimedOut(format!("{host}:{port}"))),
        }?;
        let route = Route::new(self.net.clone(), host, &stream, age_max);
        Ok((stream, route))
    }

    /// TLS settings with the container's CAs, and without ALPN.
    pub async fn tls_config(&self) -> Result<ClientConfig, String> {
        let mut config = ClientConfig::clone(&*self.trust.client_config().await?);
        config.alpn_protocols.clear();
        Ok(config)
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

/// Starts TLS on a connection with these settings.
pub async fn handshake<S>(config: ClientConfig, host: &str, stream: S) -> Result<TlsStream<S>, DialError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let failed = |reason: String| DialError::Tls(host.to_owned(), reason);
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(|e| failed(e.to_string()))?;
    match tokio::time::timeout(CONNECT_TIMEOUT, TlsConnector::from(Arc::new(config)).connect(name, stream)).await {
        Ok(connected) => connected.map_err(|error| failed(error.to_string())),
        Err(_) => Err(failed("timed out".to_owned())),
    }
}

fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}
