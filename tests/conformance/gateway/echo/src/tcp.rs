//! The line-based server of the TCPRoute and TLSRoute tests.

use std::io;

use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

use crate::serve::{self, Link, Stream};
use crate::{identity, port};

/// The tests expect this exact text.
const GREETING: &str = "Gateway API Test TCP Server\n";

pub async fn start() -> io::Result<()> {
    serve::listen(port("TCP_PORT", 3000), None, handle).await?;
    match serve::acceptor("TLS_SERVER_PRIV_KEY", &[])? {
        Some(tls) => serve::listen(port("TLS_PORT", 8443), Some(tls), handle).await,
        None => Ok(()),
    }
}

async fn handle(stream: Stream, link: Link) {
    let is_tls = link.tls.is_some();
    let mut description = identity();
    description["tcpport"] = json!(port("TCP_PORT", 3000).to_string());
    description["tlsport"] = json!(port("TLS_PORT", 8443).to_string());
    description["isTLS"] = json!(is_tls);
    description["tls"] = link.tls.unwrap_or_default();
    let mut stream = BufReader::new(stream);
    let mut reply = GREETING.to_owned();
    while stream.write_all(reply.as_bytes()).await.is_ok() && stream.flush().await.is_ok() {
        let mut line = String::new();
        if stream.read_line(&mut line).await.unwrap_or(0) == 0 {
            return;
        }
        reply = match line.trim_end() {
            "PING" => "PONG\n".to_owned(),
            "IS_TLS" => format!("{is_tls}\n"),
            "TEST" => format!("{description}\n"),
            _ => String::new(),
        };
    }
}
