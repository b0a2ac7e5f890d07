//! `wasi:tls`: a TLS client over streams that the guest already has, with the container's CAs and certificate.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use dhow_heap::{Owner, with_owner};
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_rustls::TlsConnector;
use wasmtime_wasi_tls::{Error, TlsProvider, TlsStream, TlsTransport, WasiTlsCtxBuilder, WasiTlsCtxView, WasiTlsView};

use crate::guest::{Guest, Services};

/// Maximum number of TLS sessions of a container. Each buffers up to about 200 KiB. Further handshakes fail.
const SESSIONS_MAX: usize = 256;
/// The time limit for a handshake. It includes the time that a WASI 0.3 guest takes to forward the bytes.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);

impl WasiTlsView for Guest {
    fn tls(&mut self) -> WasiTlsCtxView<'_> {
        let provider = || Box::new(Provider(self.services.clone()));
        let ctx = self.tls.get_or_insert_with(|| WasiTlsCtxBuilder::new().provider(provider()).build());
        WasiTlsCtxView { table: &mut self.table, ctx }
    }
}

/// The permits for a container's sessions.
struct Sessions(Arc<Semaphore>);

struct Provider(Arc<Services>);

impl TlsProvider for Provider {
    #[expect(clippy::disallowed_methods, reason = "one for each container")]
    fn connect(
        &self,
        server_name: String,
        transport: Box<dyn TlsTransport>,
    ) -> Pin<Box<dyn Future<Output = Result<Box<dyn TlsStream>, Error>> + Send>> {
        let sessions = self.0.state.get_or_init(|| Sessions(Arc::new(Semaphore::new(SESSIONS_MAX))));
        let permit = sessions.0.clone().try_acquire_owned();
        let dialer = self.0.dialer.clone();
        Box::pin(crate::accounts::background::sponsored(async move {
            let permit = permit.map_err(|_| {
                Error::msg(format!("the container has reached its limit of {SESSIONS_MAX} TLS sessions"))
            })?;
            let name = ServerName::try_from(server_name).map_err(|_| Error::msg("invalid server name"))?;
            let connector = TlsConnector::from(Arc::new(dialer.tls_config().await.map_err(Error::msg)?));
            let handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, connector.connect(name, transport));
            let stream = handshake.await.map_err(|_| Error::msg("the TLS handshake timed out"))??;
            Ok(Box::new(Session { stream, owner: Owner::current(), _permit: permit }) as Box<dyn TlsStream>)
        }))
    }
}

struct Session {
    stream: tokio_rustls::client::TlsStream<Box<dyn TlsTransport>>,
    /// `wasmtime-wasi-tls` writes in tasks of its own.
    owner: Option<Owner>,
    _permit: OwnedSemaphorePermit,
}

impl TlsStream for Session {}

impl AsyncRead for Session {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for Session {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let Self { stream, owner, .. } = &mut *self;
        // SAFETY: a poll that waits returns, and suspends no coroutine.
        unsafe { with_owner(owner.as_ref(), || Pin::new(stream).poll_write(cx, buf)) }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
