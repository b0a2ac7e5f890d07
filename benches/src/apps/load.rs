//! Calls the applications at a low rate, and checks that each response comes from the right program.

use crate::programs::Program;
use anyhow::{Context as _, ensure};
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// The longest wait for a response, or for an application to start.
const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Latency {
    pub(super) p50_ms: f64,
    pub(super) p99_ms: f64,
}

pub(super) fn until_answering(programs: &[Program], addresses: &[SocketAddr]) -> anyhow::Result<()> {
    for (program, address) in programs.iter().zip(addresses) {
        let begun = Instant::now();
        while let Err(error) = call(program, *address, 0) {
            ensure!(begun.elapsed() < TIMEOUT, "the application at {address} does not answer: {error:#}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }
    Ok(())
}

/// Calls each application once a second, evenly spaced.
///
/// A request that must wait for a slow earlier one counts from the time when it was due.
pub(super) fn call_each(programs: &[Program], addresses: &[SocketAddr], seconds: u32) -> anyhow::Result<Latency> {
    let (apps, mut due, mut times) = (u32::try_from(addresses.len())?, Instant::now(), Vec::new());
    for (input, (program, address)) in (0..seconds * apps).zip(programs.iter().zip(addresses).cycle()) {
        due += Duration::from_secs(1) / apps;
        let begun = match due.checked_duration_since(Instant::now()) {
            Some(early) => {
                std::thread::sleep(early);
                Instant::now()
            }
            None => due,
        };
        call(program, *address, input.into()).with_context(|| format!("calling the application at {address}"))?;
        times.push(begun.elapsed());
    }
    times.sort_unstable();
    let [p50_ms, p99_ms] = [50, 99].map(|percent| times[(times.len() * percent).div_ceil(100) - 1].as_secs_f64() * 1e3);
    Ok(Latency { p50_ms, p99_ms })
}

/// Sends one request on a new connection, and reads to the end of the response's body.
fn call(program: &Program, address: SocketAddr, input: u64) -> anyhow::Result<()> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(format!("GET /{input} HTTP/1.1\r\nHost: app\r\nConnection: close\r\n\r\n").as_bytes())?;
    let (mut buffer, mut len) = ([0; 1024], 0);
    while !buffer[..len].ends_with(b"}\n") {
        match stream.read(&mut buffer[len..])? {
            0 => break,
            count => len += count,
        }
    }
    let (response, answer) = (String::from_utf8_lossy(&buffer[..len]), program.answer(input));
    ensure!(response.starts_with("HTTP/1.1 200") && response.contains(&answer), "expected {answer} in {response:?}");
    Ok(())
}
