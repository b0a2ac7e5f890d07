//! A proxy for local programs: SOCKS5 (RFC 1928), HTTP `CONNECT`, and plain HTTP requests with an absolute URL.
//!
//! [`serve`] accepts all three on one port and opens connections through a [`Dial`].
//!
//! Invariants: does no authentication, so it must listen on loopback. Caches no names or connections. Every handshake
//! has a size limit and a timeout. Knows nothing about Pods.

mod http;
mod socks;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// Clients at a time. More wait to be accepted.
const CLIENTS_MAX: usize = 1024;
/// How long a client may take to say where it wants to go.
const GREETING: Duration = Duration::from_secs(10);
/// How long a failing accept (no descriptors left) rests.
const ACCEPT_REST: Duration = Duration::from_millis(50);

/// Anything that carries bytes both ways.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A connection on its way.
pub type DialFuture = Pin<Box<dyn Future<Output = Result<Box<dyn Stream>, Refusal>> + Send>>;

/// Makes connections for clients.
pub trait Dial: Send + Sync + 'static {
    /// Connects with a port of a host, which is named as the client does it.
    fn dial(&self, host: String, port: u16) -> DialFuture;
}

/// Why there is no connection.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Nobody has the name.
    #[error("`{0}` is not known")]
    NotFound(String),
    /// Nobody listens there.
    #[error("connection refused")]
    Refused,
    /// The host does not answer.
    #[error("host unreachable")]
    Unreachable,
    /// It must not be reached.
    #[error("denied")]
    Denied,
}

/// Where a client wants to go.
#[derive(Debug, PartialEq, Eq)]
struct Target {
    host: String,
    port: u16,
}

/// Serves clients until it is dropped; their connections end with it.
pub fn serve(listener: TcpListener, dial: Arc<dyn Dial>) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(async move {
        let mut clients = JoinSet::new();
        loop {
            tokio::select! {
                accepted = listener.accept(), if clients.len() < CLIENTS_MAX => match accepted {
                    Ok((socket, _)) => drop(clients.spawn(client(socket, dial.clone()))),
                    Err(error) => {
                        tracing::warn!(%error, "accepting a proxy connection failed");
                        tokio::time::sleep(ACCEPT_REST).await;
                    }
                },
                Some(_) = clients.join_next(), if !clients.is_empty() => {}
            }
        }
    })
}

async fn client(mut socket: TcpStream, dial: Arc<dyn Dial>) {
    let _set = socket.set_nodelay(true);
    let greeting = async {
        let first = socket.read_u8().await?;
        match first {
            socks::VERSION => socks::greet(&mut socket).await.map(|target| (target, None)),
            first => http::greet(&mut socket, first).await.map(|(target, request)| (target, Some(request))),
        }
    };
    let (target, request) = match tokio::time::timeout(GREETING, greeting).await {
        Ok(Ok(greeted)) => greeted,
        Ok(Err(error)) => return tracing::debug!(%error, "invalid request from a proxy client"),
        Err(_) => return,
    };
    let Target { host, port } = target;
    let dialled = dial.dial(host.clone(), port).await;
    let answer = match &request {
        None => socks::answer(dialled.as_ref().err()),
        Some(request) => request.answer(&host, dialled.as_ref().err()),
    };
    let passed = async {
        socket.write_all(&answer).await?;
        let Ok(mut far) = dialled else { return socket.shutdown().await };
        if let Some(request) = request {
            far.write_all(&request.first).await?;
        }
        copy_bidirectional(&mut socket, &mut far).await.map(|_| ())
    };
    let passed = passed.await;
    if let Err(error) = passed {
        tracing::trace!(%error, host, port, "proxied connection failed");
        // With an orderly end, what has come would look like the whole answer.
        let _set = socket.set_zero_linger();
    }
}
