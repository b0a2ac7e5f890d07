//! Logs each line that a sensor sends on the container's serial port, at 9600 baud.
//!
//! `sensor [PORT [QUERY]]`: `QUERY` is sent before each reading, for instruments that only answer.

use dhow::serial::ports::{self, Error, Parity, Port, Settings};
use std::thread::sleep;
use std::time::Duration;

wit_bindgen::generate!({
    path: "../../wit/deps/serial.wit",
    inline: "package sample:sensor; world sensor { import dhow:serial/ports@0.1.0; }",
    world: "sample:sensor/sensor",
    generate_all,
});

const SETTINGS: Settings = Settings { baud_rate: 9600, data_bits: 8, parity: Parity::None, stop_bits: 1 };
const LINE_BYTES_MAX: usize = 1024;

fn main() {
    let mut args = std::env::args().skip(1);
    let name = args.next().or_else(|| ports::names().pop()).expect("the container requests a serial port");
    let query = args.next();
    // A sensor that sends by itself may be silent for long.
    let timeout_ms = if query.is_some() { 1_000 } else { 600_000 };
    let mut last_error = String::new();
    let mut report = |result: Result<Option<String>, Error>| match result {
        Ok(Some(line)) => {
            println!("{name}: {line}");
            last_error.clear();
        }
        Ok(None) => {}
        Err(error) => {
            if last_error != error.to_string() {
                last_error = error.to_string();
                eprintln!("{name}: {last_error}");
            }
            sleep(Duration::from_millis(500));
        }
    };
    let port = loop {
        match ports::open(&name, SETTINGS) {
            Ok(port) => break port,
            Err(Error::AccessDenied) => {
                eprintln!("access denied: add `serial.dhow.dev/{name}: 1` to the container's `resources.limits`");
                std::process::exit(1);
            }
            Err(error) => report(Err(error)),
        }
    };
    println!("{name} is open");
    loop {
        let asked = query.as_ref().map_or(Ok(0), |query| port.write(format!("{query}\n").as_bytes(), timeout_ms));
        report(asked.and_then(|_| read_line(&port, timeout_ms)));
        if query.is_some() {
            sleep(Duration::from_millis(500));
        }
    }
}

/// Returns `None` after a timeout.
fn read_line(port: &Port, timeout_ms: u32) -> Result<Option<String>, Error> {
    let mut line = Vec::new();
    while line.len() < LINE_BYTES_MAX {
        match port.read(1, timeout_ms)?[..] {
            [] => return Ok(None),
            [b'\n'] => break,
            ref bytes => line.extend(bytes),
        }
    }
    Ok(Some(String::from_utf8_lossy(&line).trim().to_owned()))
}
