//! SPDY: frames, header compression and the port-forward session.
//!
//! The input is everything that a client sends before it disconnects. The seeds put their headers into stored zlib blocks,
//! which stay valid under mutation.

use std::sync::LazyLock;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::runtime::Runtime;

use crate::included::server::spdy::{HeaderCodec, ReceivedFrame, read_frame, serve};
use crate::{Outcome, executor};

/// The capacity of the client's connection. It is small, so that the session's tasks run between frames.
const CONNECTION_BYTES: usize = 32;

static RUNTIME: LazyLock<Runtime> = LazyLock::new(executor::runtime);

/// Checks that headers survive a round trip, and that the session ends when its client does.
pub fn run(input: &[u8]) -> Outcome {
    executor::finish(&RUNTIME, input, session(input));
    executor::finish(&RUNTIME, input, frames(input))
}

async fn frames(mut input: &[u8]) -> Outcome {
    let codec = || HeaderCodec::new().expect("the dictionary is valid");
    let (mut theirs, mut ours) = (codec(), codec());
    let mut outcome = Outcome::Rejected;
    loop {
        match read_frame(&mut input, &mut theirs).await {
            Ok(Some(ReceivedFrame::Open { headers, .. })) => {
                let pairs: Vec<_> = headers.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
                // Replacing invalid UTF-8 can make accepted headers longer than the limit of 64 KiB.
                if pairs.iter().map(|(name, value)| 8 + name.len() + value.len()).sum::<usize>() < 60_000 {
                    let block = ours.write(&pairs).expect("headers can be compressed");
                    assert_eq!(ours.read(&block).expect("our headers can be read"), headers);
                }
                outcome = Outcome::Parsed;
            }
            Ok(Some(_)) => outcome = Outcome::Parsed,
            Ok(None) => return outcome,
            Err(_) => return Outcome::Rejected,
        }
    }
}

/// Serves a session. The Pod listens on even ports, where it sends a greeting and discards its input.
async fn session(input: &[u8]) {
    let dial = |port: u16| {
        let pod = port.is_multiple_of(2).then(|| tokio::io::join(&b"hello"[..], tokio::io::sink()));
        std::future::ready(pod.ok_or_else(|| "connection refused".to_owned()))
    };
    let (client, server) = tokio::io::duplex(CONNECTION_BYTES);
    let (mut reader, mut writer) = tokio::io::split(client);
    let send = async {
        writer.write_all(input).await?;
        writer.shutdown().await
    };
    let mut replies = Vec::new();
    // A malformed frame ends the session with an error, and the client's write with it.
    let _results = tokio::join!(serve(server, dial), send, reader.read_to_end(&mut replies));
}
