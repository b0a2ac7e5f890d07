//! Passthrough connections: plain TCP, or TLS that the Service terminates.

use crate::client::ClientOrigin;
use dhow_switch::{ServiceWatch, close_on_drop, reset_on_drop, splice};
use rustls::server::Acceptor;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

/// The first message of a client of TLS: it fits into one record, as a rule into one packet.
const HELLO_BYTES_MAX: usize = 16 << 10;
/// How often it is looked whether the rest of it has come.
const LOOK_AGAIN: Duration = Duration::from_millis(5);
/// How long an endpoint may take to accept a connection.
const CONNECT_MAX: Duration = Duration::from_secs(5);

/// The host that a client of TLS wants to speak to. What it says stays to be read.
pub(crate) async fn server_name(socket: &TcpStream) -> io::Result<String> {
    let mut hello = vec![0; HELLO_BYTES_MAX];
    let mut seen = 0;
    loop {
        let length = socket.peek(&mut hello).await?;
        if length == 0 || length == HELLO_BYTES_MAX {
            return Err(io::ErrorKind::InvalidData.into());
        }
        if length == seen {
            sleep(LOOK_AGAIN).await;
            continue;
        }
        seen = length;
        let mut acceptor = Acceptor::default();
        acceptor.read_tls(&mut &hello[..length])?;
        match acceptor.accept() {
            Ok(Some(accepted)) => return Ok(accepted.client_hello().server_name().unwrap_or("").to_ascii_lowercase()),
            Ok(None) => {}
            Err((error, _)) => return Err(io::Error::other(error)),
        }
    }
}

/// Carries a connection to an endpoint of the route for its host. `Err` gives it back: there is no such route.
pub(crate) async fn pass_on(arrival: &ClientOrigin, mut socket: TcpStream, host: &str) -> Result<(), TcpStream> {
    let routing = arrival.routing.borrow().clone();
    let rule = routing.routes.table.listeners.get(&arrival.port).and_then(|listener| listener.find_stream(host));
    let Some(rule) = rule else { return Err(socket) };
    // Whoever is turned away, or cut off later, must not take it for an orderly end.
    reset_on_drop(&socket);
    let draw = (arrival.switch.rng().next_u64() >> 32) as u32;
    let Some(at) = rule.choose(&http::HeaderMap::new(), draw).map(|one| one.upstream) else { return Ok(()) };
    let (mut upstream, mut tried) = (routing.upstreams[at].clone(), Vec::<SocketAddr>::new());
    let mut vigil = ServiceWatch::default();
    loop {
        let Some(chosen) = upstream.choose(&arrival.switch, arrival.addr.ip(), None, &tried) else {
            match routing.wake(&arrival.switch, arrival.routing.clone(), (at, &upstream), &mut vigil).await {
                Some(woken) => (upstream, tried) = (woken, Vec::new()),
                None => break,
            }
            continue;
        };
        let addr = chosen.peer.addr();
        let dial = async {
            chosen.peer.check_namespace(&arrival.switch).await?;
            arrival.switch.dial_for_client(addr).await
        };
        match timeout(CONNECT_MAX, dial).await {
            Ok(Ok(stream)) => {
                arrival.switch.note_connection(&upstream.backends, addr);
                drop(vigil);
                match splice(stream, &mut socket).await {
                    Ok(()) => close_on_drop(&socket),
                    Err(error) => tracing::trace!(%error, client = %arrival.addr, "connection failed"),
                }
                return Ok(());
            }
            _ => {
                arrival.switch.note_refusal(&upstream.backends, addr);
                tried.push(addr);
            }
        }
    }
    tracing::debug!(route = %rule.origin, "no endpoint accepted the connection");
    Ok(())
}
