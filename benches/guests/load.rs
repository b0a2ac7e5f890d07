//! The program in the containers of the network benchmarks: a load generator, and a server.
//!
//! `load drive PORT` runs one command for each connection to that port, so that the benchmark can read its counters
//! around exactly the measured work:
//!
//! | sender | line |
//! |---|---|
//! | benchmark | the command: `VERB ADDRESS MILLISECONDS CONNECTIONS` |
//! | client, after its warm-up | `ready` |
//! | benchmark | `go` |
//! | client | `COUNT NANOSECONDS P50 P99`, with the percentiles of one round in nanoseconds; or `error: …` |

use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};
use wasip2::http::outgoing_handler;
use wasip2::http::types::{Fields, FutureIncomingResponse, OutgoingRequest, Scheme};

/// The warm-up lasts this fraction of the measurement.
const WARM_UP_DIVISOR: u32 = 10;
const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: load\r\n\r\n";
const CLOSING_RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 6\r\n\r\nhello\n";

fn main() -> io::Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [verb, port] = &args[..] else { return Err(io::Error::other(format!("unknown arguments {args:?}"))) };
    let serve = match verb.as_str() {
        "drive" => drive,
        "answer-once" => answer_once,
        _ => return Err(io::Error::other(format!("unknown verb {verb}"))),
    };
    for stream in TcpListener::bind(format!("0.0.0.0:{port}"))?.incoming() {
        if let Err(error) = serve(&mut stream?) {
            eprintln!("{error}");
        }
    }
    Ok(())
}

fn drive(control: &mut TcpStream) -> io::Result<()> {
    let command = line(control)?;
    run(&command, control).or_else(|error| writeln!(control, "error: {:?}", error.to_string()))
}

/// Runs a command. A round of an HTTP verb sends one request for each connection, and then reads all responses.
fn run(command: &str, control: &mut TcpStream) -> io::Result<()> {
    let [verb, to, millis, connections] = command.split(' ').collect::<Vec<_>>()[..] else {
        return Err(io::Error::other(format!("malformed command {command:?}")));
    };
    let (length, connections) = (Duration::from_millis(number(millis)?), number(connections)?);
    let connect = || (0..connections).map(|_| TcpStream::connect(to)).collect::<io::Result<Vec<_>>>();
    let exchange = |streams: &mut [TcpStream]| {
        streams.iter_mut().try_for_each(|stream| stream.write_all(REQUEST))?;
        streams.iter_mut().try_for_each(read_response).map(|()| connections)
    };
    match verb {
        "kept" => {
            let mut streams = connect()?;
            measure(control, length, || exchange(&mut streams))
        }
        "new" => measure(control, length, || exchange(&mut connect()?)),
        "wasi-http" => measure(control, length, || {
            let pending = (0..connections).map(|_| request(to)).collect::<io::Result<Vec<_>>>()?;
            pending.into_iter().try_for_each(finish).map(|()| connections)
        }),
        _ => Err(io::Error::other(format!("unknown verb {verb}"))),
    }
}

fn line(stream: &mut TcpStream) -> io::Result<String> {
    let (mut text, mut byte) = (String::new(), [0]);
    loop {
        stream.read_exact(&mut byte)?;
        match byte[0] {
            b'\n' => return Ok(text),
            byte => text.push(byte.into()),
        }
    }
}

fn number(text: &str) -> io::Result<u64> {
    text.parse().map_err(io::Error::other)
}

fn wait_for_go(control: &mut TcpStream) -> io::Result<()> {
    control.write_all(b"ready\n")?;
    line(control).map(drop)
}

/// Repeats a round, which returns its number of requests, and reports the result.
fn measure(control: &mut TcpStream, length: Duration, mut round: impl FnMut() -> io::Result<u64>) -> io::Result<()> {
    let begun = Instant::now();
    while begun.elapsed() < length / WARM_UP_DIVISOR {
        round()?;
    }
    wait_for_go(control)?;
    let (begun, mut elapsed, mut count, mut times) = (Instant::now(), Duration::ZERO, 0, Vec::new());
    while times.is_empty() || elapsed < length {
        count += round()?;
        let now = begun.elapsed();
        times.push((now - elapsed).as_nanos() as u64);
        elapsed = now;
    }
    times.sort_unstable();
    let [p50, p99] = [50, 99].map(|percent| times[times.len() * percent / 100]);
    control.write_all(format!("{count} {} {p50} {p99}\n", elapsed.as_nanos()).as_bytes())
}

/// Reads one response to its end, and fails unless its status is 200.
fn read_response(stream: &mut TcpStream) -> io::Result<()> {
    let (mut buffer, mut len) = ([0; 1024], 0);
    while !is_complete(&buffer[..len])? {
        match stream.read(&mut buffer[len..])? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => len += count,
        }
    }
    match buffer.starts_with(b"HTTP/1.1 200") {
        true => Ok(()),
        false => Err(io::Error::other(String::from_utf8_lossy(&buffer[..len]))),
    }
}

fn is_complete(response: &[u8]) -> io::Result<bool> {
    let Some(head) = response.windows(4).position(|window| window == b"\r\n\r\n") else { return Ok(false) };
    let text = std::str::from_utf8(&response[..head]).unwrap_or_default();
    let mut lines = text.split("\r\n").filter_map(|line| line.split_once(": "));
    Ok(match lines.find(|(name, _)| name.eq_ignore_ascii_case("content-length")) {
        Some((_, length)) => response.len() >= head + 4 + number(length)? as usize,
        None => response.ends_with(b"\r\n0\r\n\r\n"),
    })
}

fn request(to: &str) -> io::Result<FutureIncomingResponse> {
    let request = OutgoingRequest::new(Fields::new());
    request
        .set_scheme(Some(&Scheme::Http))
        .and(request.set_authority(Some(to)))
        .and(request.set_path_with_query(Some("/")))
        .map_err(|()| io::Error::other(format!("invalid address {to}")))?;
    outgoing_handler::handle(request, None).map_err(io::Error::other)
}

/// Reads the response to a request to its end, and fails unless its status is 200.
fn finish(pending: FutureIncomingResponse) -> io::Result<()> {
    pending.subscribe().block();
    let response = pending.get().expect("it is ready").expect("it is taken once").map_err(io::Error::other)?;
    if response.status() != 200 {
        return Err(io::Error::other(format!("status {}", response.status())));
    }
    let body = response.consume().expect("the body is taken once");
    let (mut stream, mut buffer) = (body.stream().expect("the stream is taken once"), [0; 1024]);
    while io::Read::read(&mut stream, &mut buffer)? > 0 {}
    Ok(())
}

/// Answers one request and closes the connection, so that a `wasi:http` client cannot reuse it.
fn answer_once(stream: &mut TcpStream) -> io::Result<()> {
    let (mut buffer, mut len) = ([0; 1024], 0);
    while !buffer[..len].windows(4).any(|window| window == b"\r\n\r\n") {
        match stream.read(&mut buffer[len..])? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => len += count,
        }
    }
    stream.write_all(CLOSING_RESPONSE)
}
