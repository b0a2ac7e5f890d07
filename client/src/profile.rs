//! The points at which a user's kubeconfig changes how a client connects and authenticates.

use crate::target::Server;
use crate::{Client, ClientError};
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderValue};
use rustls::ClientConfig;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// A trait object, so that the small agent, which reads no kubeconfig, is linked without plugins and their proxies.
pub(crate) trait Profile: Send + Sync {
    /// Opens a TLS connection.
    fn dial<'a>(
        &'a self,
        server: &'a Server,
        tls: Arc<ClientConfig>,
        timeout: Duration,
    ) -> BoxFuture<'a, io::Result<Box<dyn Stream>>>;

    /// Renews the credential if it is due. A new certificate makes the client reconnect.
    fn renew<'a>(&'a self, client: &'a Client) -> BoxFuture<'a, Result<(), ClientError>>;

    /// Adds the headers that say who is calling.
    fn sign(&self, headers: &mut HeaderMap);

    /// Notes that a request with this `Authorization` got status 401.
    fn reject(&self, sent: Option<&HeaderValue>);
}
