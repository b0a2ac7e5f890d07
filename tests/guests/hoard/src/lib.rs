//! Keeps as many large resources as it can. The argument names the case.
//!
//! It prints `created` after the first round. If the host refuses a round, it prints the reason and waits.

mod p2;
mod p3;
mod services;

use std::fmt::Debug;
use std::sync::LazyLock;
use std::time::Duration;

wit_bindgen::generate!({
    path: [
        "../../../wit/deps/io.wit",
        "../../../wit/deps/blobstore.wit",
        "../../../wit/deps/keyvalue.wit",
        "../../../wit/deps/kubernetes.wit",
        "../../../wit/deps/serial.wit",
        "../../../wit/deps/tls.wit",
        "src/imports.wit",
    ],
    world: "dhow:hoard/hoard",
    with: {
        "wasi:io/error@0.2.12": wasip2::io::error,
        "wasi:io/poll@0.2.12": wasip2::io::poll,
        "wasi:io/streams@0.2.12": wasip2::io::streams,
    },
    generate_all,
});

/// Valid as a header's name and as a datagram.
static LARGE: LazyLock<String> = LazyLock::new(|| "x".repeat(60 << 10));

struct Refusal(String);

impl<E: Debug> From<E> for Refusal {
    fn from(error: E) -> Self {
        Self(format!("{error:?}"))
    }
}

type Result<T = ()> = std::result::Result<T, Refusal>;

/// Repeats a round, and never drops what it returns.
async fn hoard<T>(mut round: impl AsyncFnMut() -> Result<T>) -> Result {
    std::mem::forget(round().await?);
    println!("created");
    for count in 1.. {
        std::mem::forget(round().await.map_err(|Refusal(why)| Refusal(format!("after {count} rounds: {why}")))?);
    }
    Ok(())
}

struct Command;

wasip3::cli::command::export!(Command);

impl wasip3::exports::cli::run::Guest for Command {
    async fn run() -> std::result::Result<(), ()> {
        let case = wasip3::cli::environment::get_arguments().pop().ok_or(())?;
        // With little of its 32 MiB left, the host's own work in an unoptimized build is short.
        let _ballast = std::hint::black_box(vec![1_u8; if case == "p2-server" { 0 } else { 27 << 20 }]);
        let outcome = match case.split_once('-') {
            Some(("p2", case)) => p2::run(case).await,
            Some(("p3", case)) => p3::run(case).await,
            _ => services::run(&case).await,
        };
        if let Err(Refusal(why)) = outcome {
            println!("refused {why:.300}");
        }
        std::thread::sleep(Duration::from_secs(3600));
        Ok(())
    }
}
