//! A relay on loopback that spoils chosen requests to a test's S3 server.

use dhow_testing::Seaweed;
use std::collections::VecDeque;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

#[derive(Clone, Copy, Debug)]
pub enum Fault {
    FlipRequest,
    FlipResponse,
    LoseRequest,
    LoseResponse,
    /// Answers with this status and error code.
    Refuse(u16, &'static str),
}

/// The faults to come, in order. Each waits for a request whose first line contains its text.
type Script = Mutex<VecDeque<(&'static str, Fault)>>;

pub struct Relay {
    address: SocketAddr,
    script: Arc<Script>,
}

impl Relay {
    pub fn start(s3: &Seaweed) -> Relay {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let relay = Relay { address: listener.local_addr().unwrap(), script: Arc::default() };
        let (script, port) = (Arc::downgrade(&relay.script), s3.port());
        std::thread::spawn(move || {
            while let (Ok((client, _)), Some(script)) = (listener.accept(), script.upgrade()) {
                std::thread::spawn(move || serve(&client, port, &script));
            }
        });
        relay
    }

    /// The URL of the bucket.
    pub fn url(&self) -> String {
        format!("http://{}/backups", self.address)
    }

    /// Runs `work` with these faults, and checks that all have happened.
    #[track_caller]
    pub fn spoil<T>(&self, faults: &[(&'static str, Fault)], work: impl FnOnce() -> T) -> T {
        self.script.lock().unwrap().extend(faults);
        let result = work();
        let left = self.script.lock().unwrap();
        assert!(left.is_empty(), "no request met {left:?}");
        result
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.script = Arc::default();
        let _woken = TcpStream::connect(self.address);
    }
}

/// Returns the lines before a body, and the length of that body.
fn read_head(input: &mut BufReader<&TcpStream>) -> (Vec<String>, Option<usize>) {
    let head: Vec<_> = input.lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
    (head, length)
}

fn serve(mut client: &TcpStream, port: u16, script: &Script) -> io::Result<()> {
    let mut input = BufReader::new(client);
    let (head, length) = read_head(&mut input);
    let Some(first) = head.first() else { return Ok(()) };
    let mut body = vec![0; length.unwrap_or(0)];
    input.read_exact(&mut body)?;
    let fault = {
        let mut script = script.lock().unwrap();
        let is_due = script.front().is_some_and(|(text, _)| first.contains(text));
        is_due.then(|| script.pop_front().unwrap().1)
    };
    match fault {
        Some(Fault::FlipRequest) => *body.last_mut().unwrap() ^= 1,
        Some(Fault::LoseRequest) => return Ok(()),
        Some(Fault::Refuse(status, code)) => {
            return write!(
                client,
                "HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n<Error><Code>{code}</Code></Error>"
            );
        }
        _ => {}
    }
    let mut server = TcpStream::connect(("127.0.0.1", port))?;
    write!(server, "{}\r\nconnection: close\r\n\r\n", head.join("\r\n"))?;
    // SeaweedFS refuses a request before it has read the body. Then it resets the connection.
    let _sent = server.write_all(&body);
    let mut output = BufReader::new(&server);
    let (answer, length) = read_head(&mut output);
    let mut response = format!("{}\r\n\r\n", answer.join("\r\n")).into_bytes();
    // It may keep the connection open after any response, so the end of the stream is not awaited.
    if !first.starts_with("HEAD") {
        if answer.iter().any(|line| line.eq_ignore_ascii_case("transfer-encoding: chunked")) {
            while !response.ends_with(b"\r\n0\r\n\r\n") && output.read_until(b'\n', &mut response)? > 0 {}
        } else {
            output.take(length.unwrap_or(0) as u64).read_to_end(&mut response)?;
        }
    }
    match fault {
        Some(Fault::FlipResponse) => *response.last_mut().unwrap() ^= 1,
        Some(Fault::LoseResponse) => response.clear(),
        _ => {}
    }
    client.write_all(&response)
}
