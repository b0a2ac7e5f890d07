//! Upgrades a request of the page to a WebSocket.

use crate::response::{Failure, Request, Response};
use dhow_tasks::Tasks;
use http::header::{CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, UPGRADE};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

const PROTOCOL: &str = "dhow.v1";
/// Maximum size of a message from the page, such as text pasted into a shell. A larger one closes the socket.
const MESSAGE_BYTES_MAX: usize = 1 << 20;

pub(crate) type Socket = WebSocketStream<TokioIo<Upgraded>>;

/// Returns the handshake's response, and runs `serve` once the connection has switched.
pub(crate) fn accept<F: Future<Output = ()> + Send>(
    tasks: &Tasks,
    request: Request,
    serve: impl FnOnce(Socket) -> F + Send + 'static,
) -> Result<Response, Failure> {
    let key = request.headers().get(SEC_WEBSOCKET_KEY).filter(|_| request.headers().contains_key(UPGRADE));
    let key = key.ok_or_else(|| Failure::bad_request("this route is a WebSocket"))?;
    let response = http::Response::builder()
        .status(101)
        .header(CONNECTION, "Upgrade")
        .header(UPGRADE, "websocket")
        .header(SEC_WEBSOCKET_ACCEPT, derive_accept_key(key.as_bytes()))
        .header(SEC_WEBSOCKET_PROTOCOL, PROTOCOL)
        .body(Default::default())
        .expect("Base64 is a valid header value");
    tasks.spawn("WebSocket", async move {
        let limit = Some(MESSAGE_BYTES_MAX);
        let config = WebSocketConfig::default().max_message_size(limit).max_frame_size(limit);
        match hyper::upgrade::on(request).await {
            Ok(stream) => serve(Socket::from_raw_socket(TokioIo::new(stream), Role::Server, Some(config)).await).await,
            Err(error) => tracing::debug!(%error, "a browser did not switch to WebSocket"),
        }
    });
    Ok(response)
}
