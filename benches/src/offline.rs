//! Measures the time from an agent's start, while its control node is silent, to the first answer of its Ingress.
//!
//! The agent runs `samples/shop`. The request needs the saved Ingress, a kept Secret and a Pod with a SQLite claim.

use crate::cluster::{dhow, start_node};
use crate::control::Control;
use crate::figure;
use anyhow::{Context as _, ensure};
use dhow_testing::ON_FULL_DISKS;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

/// An address of its own, because the sample has fixed ports.
const ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 44, 1);
/// Longer than an agent waits before it saves a change.
const SAVE: Duration = Duration::from_secs(7);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(10);
/// The password is the sample's.
const REQUEST: &str =
    "GET /rows HTTP/1.1\r\nhost: shop\r\nauthorization: Basic Y2xlcms6Y2hhbmdlLW1l\r\nconnection: close\r\n\r\n";

pub(crate) fn measure(rounds: usize) -> anyhow::Result<()> {
    ensure!(rounds > 0, "`--rounds` must be at least 1");
    let dir = tempfile::tempdir()?;
    let mut control = Control::start(dir.path())?;
    control.dhow(&["push", "samples/hello-http/hello-http.wasm", "front:1.0"])?;
    control.dhow(&["push", "tests/guests/ledger.wasm", "ledger:1.0"])?;
    control.dhow(&["apply", "-f", "samples/shop/site.yaml", "-f", "samples/shop/shop.yaml"])?;
    let ingress = TcpListener::bind((ADDRESS, 0))?.local_addr()?;
    let token = control.dhow(&["token", "create", "--agent", "--site", "shop"])?;
    let agent = dhow()?.agent(dir.path().join("till"), control.url()).args(["--name", "till", "--keep-secrets"]);
    let agent = agent.args(["--node-ip", &ADDRESS.to_string(), "--ingress-http-port", &ingress.port().to_string()]);
    let mut agent = agent.args(ON_FULL_DISKS).env("DHOW_TOKEN", token);
    let online = start_node(&mut agent)?;
    wait_for_answer(ingress).context("before the outage")?;
    std::thread::sleep(SAVE);
    // A stopped server refuses nothing, like one behind a cut uplink.
    control.signal(libc::SIGSTOP)?;
    drop(online);

    let mut times = Vec::new();
    for _ in 0..rounds {
        let began = Instant::now();
        let _offline = agent.spawn()?;
        wait_for_answer(ingress)?;
        times.push(began.elapsed());
    }
    times.sort();
    let [median, maximum] = [rounds / 2, rounds - 1].map(|at| times[at].as_secs_f64());
    let result = format!("median {median:.2} s, maximum {maximum:.2} s of {rounds}");
    figure("offline start to the first answer of the Ingress", result);
    Ok(())
}

fn wait_for_answer(ingress: SocketAddr) -> anyhow::Result<()> {
    let request = || -> std::io::Result<String> {
        let (mut stream, mut answer) = (TcpStream::connect(ingress)?, String::new());
        stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        stream.write_all(REQUEST.as_bytes())?;
        stream.read_to_string(&mut answer).map(|_| answer)
    };
    let began = Instant::now();
    loop {
        let answer = request();
        if answer.as_ref().is_ok_and(|answer| answer.starts_with("HTTP/1.1 200")) {
            return Ok(());
        }
        ensure!(began.elapsed() < ANSWER_TIMEOUT, "the Ingress does not answer: {answer:?}");
        std::thread::sleep(POLL);
    }
}
