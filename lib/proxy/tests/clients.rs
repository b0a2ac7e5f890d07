//! Tests all three protocols against an echo server behind the proxy.

#![allow(clippy::unwrap_used)]

use dhow_proxy::{Dial, DialFuture, Refusal, serve};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// Knows the host `echo`, denies `closed`, and breaks connections with `broken`.
struct Names;

impl Dial for Names {
    fn dial(&self, host: String, port: u16) -> DialFuture {
        Box::pin(async move {
            match (host.as_str(), port) {
                ("echo", 7) => {
                    let (near, mut far) = tokio::io::duplex(1024);
                    tokio::spawn(async move {
                        let (mut from, mut to) = tokio::io::split(&mut far);
                        tokio::io::copy(&mut from, &mut to).await.unwrap();
                        to.shutdown().await.unwrap();
                    });
                    Ok(Box::new(near) as _)
                }
                ("echo", _) => Err(Refusal::Refused),
                ("broken", _) => {
                    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
                    let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
                    let (mut far, _) = listener.accept().await.unwrap();
                    far.write_all(b"half").await.unwrap();
                    far.set_zero_linger().unwrap();
                    Ok(Box::new(near) as _)
                }
                ("closed", _) => Err(Refusal::Denied),
                _ => Err(Refusal::NotFound(host)),
            }
        })
    }
}

async fn proxy() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    tokio::spawn(serve(listener, Arc::new(Names)));
    at
}

/// Says something and hears everything.
async fn talk(proxy: SocketAddr, said: &[u8]) -> Vec<u8> {
    let mut client = TcpStream::connect(proxy).await.unwrap();
    client.write_all(said).await.unwrap();
    client.shutdown().await.unwrap();
    let mut heard = Vec::new();
    client.read_to_end(&mut heard).await.unwrap();
    heard
}

#[tokio::test]
async fn every_client_reaches_what_it_names() {
    let proxy = proxy().await;
    let socks = |host: &str, port: u8, text: &str| {
        let name = [&[3, host.len() as u8][..], host.as_bytes(), &[0, port]].concat();
        [&[5, 1, 0, 5, 1, 0][..], &name, text.as_bytes()].concat()
    };
    for (host, port, code, text) in
        [("echo", 7, 0, "hello"), ("echo", 8, 5, ""), ("closed", 7, 2, ""), ("no", 7, 4, "")]
    {
        let heard = talk(proxy, &socks(host, port, text)).await;
        let expected = [&[5, 0, 5, code, 0, 1, 0, 0, 0, 0, 0, 0][..], text.as_bytes()].concat();
        assert_eq!(heard, expected, "{host}:{port}");
    }
    for (said, heard) in [
        ("CONNECT echo:7 HTTP/1.1\r\n\r\nhello", "HTTP/1.1 200 Connection established\r\n\r\nhello"),
        ("GET http://echo:7/ HTTP/1.1\r\n\r\nbody", "GET / HTTP/1.1\r\nConnection: close\r\n\r\nbody"),
    ] {
        assert_eq!(String::from_utf8(talk(proxy, said.as_bytes()).await).unwrap(), heard);
    }
    for (said, status) in [
        ("CONNECT no:7 HTTP/1.1\r\n\r\n", "HTTP/1.1 502 "),
        ("CONNECT closed:7 HTTP/1.1\r\n\r\n", "HTTP/1.1 403 "),
        ("GET / HTTP/1.1\r\n\r\n", "HTTP/1.1 400 "),
    ] {
        let heard = String::from_utf8(talk(proxy, said.as_bytes()).await).unwrap();
        assert!(heard.starts_with(status), "{said}: {heard}");
    }
    assert_eq!(talk(proxy, &[5, 1, 2]).await, [5, 0xff], "who needs a password goes elsewhere");
}

#[tokio::test]
async fn a_broken_connection_is_no_end() {
    let mut client = TcpStream::connect(proxy().await).await.unwrap();
    client.write_all(b"CONNECT broken:7 HTTP/1.1\r\n\r\n").await.unwrap();
    let error = client.read_to_end(&mut Vec::new()).await.unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
}
