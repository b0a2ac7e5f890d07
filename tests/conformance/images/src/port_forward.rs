//! The server of the port forwarding tests: it accepts one connection, checks what it receives, and sends chunks.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener};
use std::time::{Duration, Instant};

use crate::flags::Flags;
use crate::server::Server;
use crate::{Outcome, stop};

pub fn main(_flags: Flags) -> Outcome {
    let text = |name: &str| std::env::var(name).unwrap_or_default();
    let number = |name: &str| text(name).parse::<u16>().map_err(|error| format!("{name}: {error}"));
    let host = Some(text("BIND_ADDRESS")).filter(|host| !host.is_empty() && host != "localhost");
    let listener = TcpListener::bind((host.as_deref().unwrap_or("127.0.0.1"), number("BIND_PORT")?));
    let listener = listener.map_err(|error| format!("listening: {error}"))?;
    let mut idle = Server::default();
    while !idle.wait(&listener, Instant::now() + Duration::from_secs(3600)) {}
    let (mut stream, _) = listener.accept().map_err(|error| format!("accepting: {error}"))?;
    println!("Accepted client connection");

    let expected = text("EXPECTED_CLIENT_DATA");
    if !expected.is_empty() {
        let mut received = vec![0; expected.len()];
        let count = stream.read(&mut received).unwrap_or(0);
        if count != expected.len() {
            return Err(format!("Expected to read {} bytes from client, but got {count} instead", expected.len()));
        }
        if received != expected.as_bytes() {
            return Err(format!("expected {expected:?}, but got {:?}", String::from_utf8_lossy(&received)));
        }
        println!("Received expected client data");
    }

    let chunk = vec![b'x'; number("CHUNK_SIZE")?.into()];
    for index in 0..number("CHUNKS")? {
        if index > 0 {
            stop::sleep(Duration::from_millis(number("CHUNK_INTERVAL")?.into()));
        }
        stream.write_all(&chunk).map_err(|error| format!("writing: {error}"))?;
    }
    // The client may have closed already.
    let _closed = stream.shutdown(Shutdown::Write);
    println!("Done");
    Ok(())
}
