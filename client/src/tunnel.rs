//! Opens TLS connections to the API's port for protocols other than HTTP.

use crate::ClientError;
use crate::conn::Client;
use crate::dial::{CONNECT_TIMEOUT, dial};
use crate::target::Server;
use rustls::ClientConfig;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

impl Client {
    /// Connects to `url` with this client's certificate, for an ALPN protocol. Also returns the address of the socket's
    /// other end, which may be a proxy.
    pub async fn tunnel(&self, url: &str, protocol: &str) -> Result<(TlsStream<TcpStream>, SocketAddr), ClientError> {
        let server = Server::parse(url)?;
        let mut tls = ClientConfig::clone(&self.choice().tls);
        tls.alpn_protocols = vec![protocol.into()];
        let failed = |source| ClientError::Connect { server: url.to_owned(), source };
        let stream = dial(&server.host, server.port, Arc::new(tls), CONNECT_TIMEOUT).await.map_err(failed)?;
        let (socket, session) = stream.get_ref();
        if session.alpn_protocol() != Some(protocol.as_bytes()) {
            return Err(failed(io::Error::other(format!("the server does not support {protocol}"))));
        }
        // The protocol has its own keep-alives, and probes between them may be metered.
        dhow_outbound::keep_alive_after(socket, std::time::Duration::from_secs(3600));
        let peer = socket.peer_addr().map_err(failed)?;
        Ok((stream, peer))
    }
}
