//! Opens WebSockets to an API server, each over its own connection.

use crate::ClientError;
use crate::conn::Client;
use crate::dial::{dial, timeout_for};
use crate::error::{http_error, refusal};
use crate::profile::Stream;
use crate::target::Server;
use bytes::Bytes;
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use std::sync::Arc;
use std::time::Duration;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::client::generate_key;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

/// The longest message that is read; servers send 64 KiB.
const MESSAGE_BYTES_MAX: usize = 4 << 20;

/// The longest refusal that is read; a `Status` object is far shorter.
const REFUSAL_BYTES_MAX: usize = 1 << 20;

pub(crate) type Socket = WebSocketStream<TokioIo<Upgraded>>;

impl Client {
    /// Opens a WebSocket for a sub-protocol. One server after the other is asked while they cannot be reached or cannot
    /// serve.
    pub(crate) async fn websocket(&self, path: &str, protocol: &str) -> Result<(Socket, Arc<Server>), ClientError> {
        self.renew_credential().await?;
        let choice = self.choice();
        let mut tls = ClientConfig::clone(&choice.tls);
        // A connection of HTTP/2 is shared, and cannot be switched.
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];
        let tls = Arc::new(tls);
        let timeout = timeout_for(&choice);
        let mut failure = None;
        for server in &choice.servers {
            match self.open(server, tls.clone(), (path, protocol), timeout).await {
                Ok(socket) => return Ok((socket, server.clone())),
                Err(error) if error.is(503) || matches!(error, ClientError::Connect { .. }) => {
                    failure = failure.or(Some(error));
                }
                Err(error) => return Err(error),
            }
        }
        Err(failure.expect("there is at least one server"))
    }

    async fn open(
        &self,
        server: &Arc<Server>,
        tls: Arc<ClientConfig>,
        (path, protocol): (&str, &str),
        timeout: Duration,
    ) -> Result<Socket, ClientError> {
        let lost = |source| ClientError::Connect { server: server.url.clone(), source };
        let stream: Box<dyn Stream> = match &self.inner.profile {
            Some(profile) => profile.dial(server, tls, timeout).await.map_err(lost)?,
            None => Box::new(dial(&server.host, server.port, tls, timeout).await.map_err(lost)?),
        };
        let broken = |source| http_error(server, source);
        let (mut sender, connection) = dhow_http::handshake(stream).await.map_err(broken)?;
        // It ends when it is switched, or with the request, which reports the error.
        tokio::spawn(async move { drop(connection.await) });
        let key = generate_key();
        let mut request = Request::get(self.full_path(server, path))
            .header(header::HOST, server.authority.as_str())
            .header(header::USER_AGENT, concat!("dhow/", env!("CARGO_PKG_VERSION")))
            .header(header::CONNECTION, "Upgrade")
            .header(header::UPGRADE, "websocket")
            .header(header::SEC_WEBSOCKET_VERSION, "13")
            .header(header::SEC_WEBSOCKET_KEY, &key)
            .header(header::SEC_WEBSOCKET_PROTOCOL, protocol);
        if let Some(token) = self.token() {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}").into_bytes());
        }
        let mut request = request.body(Empty::<Bytes>::new())?;
        let note_status = self.sign(request.headers_mut());
        let answer = sender.send_request(request).await.map_err(broken)?;
        let status = answer.status();
        note_status(status);
        if status != StatusCode::SWITCHING_PROTOCOLS {
            let body = Limited::new(answer.into_body(), REFUSAL_BYTES_MAX).collect().await;
            let body = body.map_err(|error| unreadable(server, error))?.to_bytes();
            return Err(refusal(status.as_u16(), &body));
        }
        let has = |name, value: &str| answer.headers().get(name).is_some_and(|found| found == value);
        if !has(header::SEC_WEBSOCKET_ACCEPT, &derive_accept_key(key.as_bytes()))
            || !has(header::SEC_WEBSOCKET_PROTOCOL, protocol)
        {
            return Err(unreadable(server, format!("the server does not support {protocol}")));
        }
        let upgraded = hyper::upgrade::on(answer).await.map_err(broken)?;
        let config = WebSocketConfig::default()
            .max_message_size(Some(MESSAGE_BYTES_MAX))
            .max_frame_size(Some(MESSAGE_BYTES_MAX));
        Ok(WebSocketStream::from_raw_socket(TokioIo::new(upgraded), Role::Client, Some(config)).await)
    }
}

pub(crate) fn unreadable(server: &Server, what: impl std::fmt::Display) -> ClientError {
    ClientError::Body { server: server.url.clone(), what: what.to_string() }
}
