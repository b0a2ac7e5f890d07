//! SOCKS5 without authentication (RFC 1928).

use crate::{Refusal, Target};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

pub(crate) const VERSION: u8 = 5;
/// "No authentication".
const OPEN: u8 = 0;
const CONNECT: u8 = 1;
const COMMAND_UNKNOWN: u8 = 7;

/// Reads what follows the first byte: where the client wants to go.
pub(crate) async fn greet(socket: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> io::Result<Target> {
    let mut methods = vec![0; usize::from(socket.read_u8().await?)];
    socket.read_exact(&mut methods).await?;
    if !methods.contains(&OPEN) {
        socket.write_all(&[VERSION, 0xff]).await?;
        return Err(io::Error::other("the client requires authentication"));
    }
    socket.write_all(&[VERSION, OPEN]).await?;
    let mut request = [0; 4];
    socket.read_exact(&mut request).await?;
    let [_, command, _, kind] = request;
    let host = match kind {
        1 => Ipv4Addr::from_bits(socket.read_u32().await?).to_string(),
        3 => {
            let mut name = vec![0; usize::from(socket.read_u8().await?)];
            socket.read_exact(&mut name).await?;
            String::from_utf8(name).map_err(io::Error::other)?
        }
        4 => Ipv6Addr::from_bits(socket.read_u128().await?).to_string(),
        _ => return Err(io::Error::other("unknown address type")),
    };
    let port = socket.read_u16().await?;
    if command != CONNECT {
        socket.write_all(&reply(COMMAND_UNKNOWN)).await?;
        return Err(io::Error::other("only the CONNECT command is supported"));
    }
    Ok(Target { host, port })
}

/// How the connect went.
pub(crate) fn answer(refusal: Option<&Refusal>) -> Vec<u8> {
    reply(match refusal {
        None => 0,
        Some(Refusal::Denied) => 2,
        Some(Refusal::NotFound(_) | Refusal::Unreachable) => 4,
        Some(Refusal::Refused) => 5,
    })
}

/// The address by which the server connected is told to be none: clients do not look at it.
fn reply(code: u8) -> Vec<u8> {
    vec![VERSION, code, 0, 1, 0, 0, 0, 0, 0, 0]
}
